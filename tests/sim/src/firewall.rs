//! The firewall of a host: unlike a cut link, it drops only some kinds of traffic to another host.

use std::cell::RefCell;
use std::collections::BTreeSet;
use std::future::poll_fn;
use std::net::IpAddr;
use std::pin::pin;
use std::rc::Rc;
use std::task::{Poll, Waker};

/// A kind of traffic from one host to another.
#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord)]
pub enum Traffic {
    /// The datagrams that the first host sends.
    Udp,
    /// The connections that the first host opens or has opened.
    Tcp,
}

/// The rules for the outgoing traffic of a host. Outlives its processes.
#[derive(Debug, Default)]
pub(super) struct Firewall {
    rules: RefCell<BTreeSet<(Traffic, IpAddr)>>,
    stalled: RefCell<Vec<Waker>>,
}

impl Firewall {
    pub(super) fn block(&self, traffic: Traffic, to: IpAddr) {
        self.rules.borrow_mut().insert((traffic, to));
    }

    pub(super) fn blocks(&self, traffic: Traffic, to: IpAddr) -> bool {
        self.rules.borrow().contains(&(traffic, to))
    }

    pub(super) fn clear(&self) {
        self.rules.take();
        self.stalled.take().into_iter().for_each(Waker::wake);
    }

    /// Runs the relay of a connection to this host, except while it is blocked.
    pub(super) async fn guard(self: Rc<Self>, to: IpAddr, relay: impl Future<Output = ()>) {
        let mut relay = pin!(relay);
        poll_fn(|cx| {
            if self.blocks(Traffic::Tcp, to) {
                self.stalled.borrow_mut().push(cx.waker().clone());
                return Poll::Pending;
            }
            relay.as_mut().poll(cx)
        })
        .await;
    }
}
