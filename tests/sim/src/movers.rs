//! A workload for `MOVE`: one client moves a few keys between two databases. Whatever an outage loses, each key stays in
//! exactly one of them.

use std::cell::Cell;
use std::net::SocketAddr;
use std::rc::{Rc, Weak};
use std::time::Duration;

use scatterhoard_check::failure::Failure::Durability;
use tokio::time::{sleep, timeout};

use super::appenders::connect;
use super::client::TIMEOUT;
use super::cluster::TEST_CLIENT_HOST;
use super::redis_connection::encode_command;
use super::{Cluster, Port};

const DATABASES: [&str; 2] = ["0", "2"];
const KEYS: [&str; 3] = ["moved-a", "moved-b", "moved-c"];
const PAUSE: Duration = Duration::from_millis(150);

/// The client. It ends when this is dropped.
pub(super) struct Mover {
    is_paused: Rc<Cell<bool>>,
}

impl Mover {
    /// Writes the keys, and starts the client. The caller must make them durable.
    pub(super) fn start(cluster: &mut Cluster) -> Self {
        let sets = String::from_iter(KEYS.map(|key| format!("SET {key} {key}\n")));
        let commands = format!("{sets}SELECT {}\nSET other 1", DATABASES[1]);
        cluster.wait_until("the keys to move exist", |it| {
            it.send_once(1, &commands).lines().all(|it| it == "OK")
        });
        let address = |node| SocketAddr::new(cluster.ip_of(node), Port::AnyKey.number());
        let addresses = cluster.nodes().into_iter().map(address).collect();
        let this = Self { is_paused: Rc::default() };
        cluster.spawn(TEST_CLIENT_HOST, run(addresses, Rc::downgrade(&this.is_paused)));
        this
    }

    /// Pauses or continues. A move in progress goes on.
    pub(super) fn set_paused(&self, is_paused: bool) {
        self.is_paused.set(is_paused);
    }

    /// Ends the client, and checks the keys in a healthy cluster. Only a key that `is_removed` from database 0 may be missing.
    pub(super) fn verify(self, cluster: &mut Cluster, is_removed: impl Fn(u8, &str) -> bool) {
        drop(self);
        cluster.wait(TIMEOUT);
        for key in KEYS {
            let commands = DATABASES.map(|it| format!("SELECT {it}\nGET {key}")).join("\n");
            let mut replies = String::new();
            cluster.wait_until("no moved key is locked", |it| {
                replies = it.send_once(1, &commands);
                replies.lines().all(|reply| ["OK", "nil", key].contains(&reply))
            });
            let counts = usize::from(!is_removed(0, key))..=1;
            assert!(
                counts.contains(&replies.matches(key).count()),
                "{Durability} {key} is {replies:?}"
            );
        }
    }
}

async fn run(addresses: Vec<SocketAddr>, is_paused: Weak<Cell<bool>>) {
    for round in 0_usize.. {
        sleep(PAUSE).await;
        let Some(is_paused) = is_paused.upgrade().map(|it| it.get()) else { return };
        let (key, from) = (KEYS[round % KEYS.len()], round % 2);
        let to = addresses[round / (2 * KEYS.len()) % addresses.len()];
        if !is_paused && let Some(mut connection) = connect(DATABASES[from], to).await {
            let command = encode_command(&["MOVE", key, DATABASES[1 - from]]);
            let _any_outcome = timeout(TIMEOUT, connection.exchange(&command, 1)).await;
        }
    }
}
