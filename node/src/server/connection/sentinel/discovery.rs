//! The Sentinel ports of the other nodes. Each process is asked until it has answered once.

use std::collections::BTreeSet;
use std::net::SocketAddr;
use std::time::Duration;

use futures_util::future::join_all;
use scatterhoard_wire::Versioned;
use serde::{Deserialize, Serialize};
use tokio::time::Instant;

use super::{INTERVAL, Sentinel, instance_of};
use crate::peer::request::{Request as _, member_target, requests};
use crate::server::context::ServerContext;
use crate::shared::Shared;

const TIMEOUT: Duration = Duration::from_secs(1);

requests! { Sentinel on Control: SentinelRequest as Empty => SentinelResponse as Bincode; }

#[derive(Default)]
pub(crate) struct SentinelRequest;

/// The advertised Sentinel port of a node.
#[derive(Serialize, Deserialize)]
pub(crate) struct SentinelResponse(Option<SocketAddr>);

impl Versioned for SentinelResponse {}

pub(crate) fn handle_request(shared: &Shared, _: SentinelRequest) -> SentinelResponse {
    let advertised = |mut addr: SocketAddr| {
        if addr.ip().is_unspecified() || addr.ip() == shared.bound.any_key.ip() {
            addr.set_ip(shared.endpoints.any_key.ip());
        }
        addr
    };
    SentinelResponse(shared.config.sentinel.map(advertised))
}

/// Keeps [`Sentinel::others`] up to date. Never returns.
pub(super) async fn run(core: &ServerContext, sentinel: &Sentinel) {
    let (shared, mut answered) = (&core.shared, BTreeSet::new());
    loop {
        shared.tick(INTERVAL).await;
        let Some(map) = shared.cluster_map.newest().filter(|_| shared.is_admitted()) else {
            continue;
        };
        answered.retain(|node| map.members.contains_key(node));
        let mut calls = Vec::new();
        for (&node, member) in &map.members {
            if node != shared.node
                && !answered.contains(&node)
                && !shared.peers.is_unresponsive(node)
            {
                let deadline = Instant::now() + TIMEOUT;
                let call = SentinelRequest.call(&shared.peers, member_target(member), deadline);
                calls.push(async move { Some((member, call.await.ok()?)) });
            }
        }
        for (member, SentinelResponse(addr)) in join_all(calls).await.into_iter().flatten() {
            answered.insert(member.node);
            let Some(addr) = addr else { continue };
            let (new, mut others) = (instance_of(shared, member, addr), sentinel.others.lock());
            // A removed node stays until another replaces it: clients may demand a number of Sentinels.
            let same = others.iter().position(|it| it.address() == new.address());
            match same.or_else(|| others.iter().position(|it| !map.members.contains_key(&it.node)))
            {
                Some(index) => others[index] = new,
                None => others.push(new),
            }
        }
    }
}

#[cfg(test)]
mod tests {
    use scatterhoard_wire::encode;

    use super::*;

    #[test]
    fn the_response_keeps_its_bytes() {
        let addr = SocketAddr::from(([10, 0, 0, 1], 26_379));
        assert_eq!(encode(&SentinelResponse(None)), [1, 0]);
        assert_eq!(encode(&SentinelResponse(Some(addr))), [1, 1, 0, 10, 0, 0, 1, 251, 0x0b, 0x67]);
    }
}
