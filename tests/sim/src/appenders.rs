//! A workload for outages: each client appends consecutive numbers to three keys, in one transaction. The keys must stay
//! equal, and [`durability`] checks which numbers may be missing.

use std::cell::RefCell;
use std::net::SocketAddr;
use std::ops::RangeInclusive;
use std::rc::Rc;
use std::time::Duration;

use scatterhoard_check::durability::{self, Append};
use scatterhoard_check::failure::Failure::Durability;
use scatterhoard_resp::Value;
use tokio::time::{sleep, timeout};

use super::client::{CONNECT_TIMEOUT, TIMEOUT};
use super::clock::elapsed;
use super::cluster::TEST_CLIENT_HOST;
use super::redis_connection::{RedisConnection, encode_command};
use super::{Cluster, Port};

/// The database and the keys of each client. The tags are in different thirds of the slots, so the last client's
/// transactions span the pieces of a snapshot.
const CLIENTS: [(&str, [&str; 3]); 4] = [
    ("0", ["{a}:1", "{a}:2", "{a}:3"]),
    ("0", ["{b}:1", "{b}:2", "{b}:3"]),
    ("0", ["{c}:1", "{c}:2", "{c}:3"]),
    ("1", ["{a}:1", "{b}:2", "{c}:3"]),
];

/// The pause of the last client after a write. Each earlier one pauses longer by this much: writes are expensive to simulate.
const PAUSE: Duration = Duration::from_millis(90);

/// The clients. They write until this is dropped.
pub struct Appenders(Rc<RefCell<State>>);

#[derive(Default)]
struct State {
    addresses: Vec<SocketAddr>,
    is_paused: bool,
    appends: [Vec<Append>; CLIENTS.len()],
    periods: [Vec<RangeInclusive<Duration>>; CLIENTS.len()],
}

impl Appenders {
    /// Starts the clients, and waits until each has written and the cluster is stable.
    #[must_use]
    pub fn start(cluster: &mut Cluster) -> Self {
        let this = Self(Rc::default());
        for client in 0..CLIENTS.len() {
            cluster.spawn(TEST_CLIENT_HOST, append(client, Rc::clone(&this.0)));
        }
        this.wait_for_progress(cluster);
        cluster.wait_stable();
        this
    }

    /// Pauses or continues. Requests in progress go on.
    pub fn set_paused(&self, is_paused: bool) {
        self.0.borrow_mut().is_paused = is_paused;
    }

    /// Permits the outage at the end of this period to lose its last writes.
    pub fn allow_loss(&self, period: RangeInclusive<Duration>) {
        self.0.borrow_mut().periods.iter_mut().for_each(|it| it.push(period.clone()));
    }

    /// Permits an outage to lose this span of each client's last acknowledged writes, however long it has waited since.
    pub fn allow_loss_of_last(&self, span: Duration, outage: Duration) {
        let State { appends, periods, .. } = &mut *self.0.borrow_mut();
        for (appends, periods) in appends.iter().zip(periods) {
            let last = appends.iter().filter_map(|it| it.acknowledged).rfind(|&at| at <= outage);
            periods.push(last.unwrap_or(outage).saturating_sub(span)..=outage);
        }
    }

    /// The number of clients with an acknowledged write that was sent at this time or later.
    #[must_use]
    pub fn served_since(&self, start: Duration) -> usize {
        let is_served = |appends: &&Vec<Append>| {
            let mut recent = appends.iter().rev().take_while(|it| it.sent >= start);
            recent.any(|it| it.acknowledged.is_some())
        };
        self.0.borrow().appends.iter().filter(is_served).count()
    }

    /// Waits until each client has made another write. They learn the addresses of new nodes.
    #[track_caller]
    pub fn wait_for_progress(&self, cluster: &mut Cluster) {
        let address = |node| SocketAddr::new(cluster.ip_of(node), Port::AnyKey.number());
        self.0.borrow_mut().addresses = cluster.nodes().into_iter().map(address).collect();
        let start = cluster.elapsed();
        cluster.wait_until("all appenders write", |_| self.served_since(start) == CLIENTS.len());
    }

    /// Waits for progress, and checks the keys. Returns the longest time between two lost writes of a client.
    ///
    /// # Panics
    /// If a transaction is not whole, or a write is lost without [permission](Self::allow_loss).
    #[track_caller]
    pub fn verify(&self, cluster: &mut Cluster) -> Duration {
        self.verify_except(cluster, |_, _| false)
    }

    /// As [`Self::verify`], without the clients of a key that `is_removed` from its database by an eviction or a flush.
    #[track_caller]
    pub(super) fn verify_except(
        &self,
        cluster: &mut Cluster,
        is_removed: impl Fn(u8, &str) -> bool,
    ) -> Duration {
        self.wait_for_progress(cluster);
        let mut span_max = Duration::ZERO;
        for (client, keys) in CLIENTS.iter().enumerate() {
            if keys.1.iter().any(|key| is_removed(keys.0.parse().expect("a number"), key)) {
                cluster.count("appenders with removed keys");
                continue;
            }
            let (start, addresses) = (cluster.elapsed(), self.0.borrow().addresses.clone());
            let values = cluster.run(TEST_CLIENT_HOST, read(client, addresses));
            let is_whole = values.iter().all(|it| *it == values[0]);
            assert!(is_whole, "{Durability} {keys:?} have parts of transactions: {values:?}");
            let found = values[0].split_terminator(',').map(|it| it.parse().expect("a number"));
            let state = self.0.borrow();
            let before_read = |it: &Append| Append {
                acknowledged: it.acknowledged.filter(|&at| at < start),
                ..*it
            };
            let appends = Vec::from_iter(state.appends[client].iter().map(before_read));
            match durability::check(&appends, &Vec::from_iter(found), &state.periods[client])
                .as_deref()
            {
                Ok([first, .., last]) => span_max = span_max.max(*last - *first),
                Ok(_) => {}
                Err(reason) => panic!("{Durability} {keys:?}: {reason}"),
            }
        }
        span_max
    }
}

pub(super) async fn connect(database: &str, to: SocketAddr) -> Option<RedisConnection> {
    let connected = async {
        let mut connection = RedisConnection::open(to).await.ok()?;
        let select = encode_command(&["SELECT", database]);
        let replies = connection.exchange(&select, 1).await.ok()?;
        matches!(replies[0], Value::Simple(_)).then_some(connection)
    };
    timeout(CONNECT_TIMEOUT, connected).await.ok()?
}

/// The replies to the commands of a transaction, if it has succeeded.
async fn execute(connection: &mut RedisConnection, commands: &[Vec<u8>]) -> Option<Vec<Value>> {
    let bytes = [encode_command(&["MULTI"]), commands.concat(), encode_command(&["EXEC"])].concat();
    let replies = timeout(TIMEOUT, connection.exchange(&bytes, commands.len() + 2)).await;
    let Value::Array(replies) = replies.ok()?.ok()?.pop()? else { return None };
    (!replies.iter().any(|it| matches!(it, Value::Error(_)))).then_some(replies)
}

async fn append(client: usize, state: Rc<RefCell<State>>) {
    let (mut connection, mut attempt) = (None, client);
    loop {
        let factor = if connection.is_some() { CLIENTS.len() - client } else { 1 };
        sleep(PAUSE * factor as u32).await;
        if state.borrow().is_paused {
            continue;
        }
        let Some(open) = &mut connection else {
            attempt = (attempt + 1) % state.borrow().addresses.len();
            let to = state.borrow().addresses[attempt];
            connection = connect(CLIENTS[client].0, to).await;
            continue;
        };
        let number = state.borrow().appends[client].len();
        state.borrow_mut().appends[client].push(Append { sent: elapsed(), acknowledged: None });
        let command = |key| encode_command(&["APPEND", key, &format!("{number},")]);
        match execute(open, &CLIENTS[client].1.map(command)).await {
            Some(_) => state.borrow_mut().appends[client][number].acknowledged = Some(elapsed()),
            None => connection = None,
        }
    }
}

async fn read(client: usize, addresses: Vec<SocketAddr>) -> Vec<String> {
    let commands = CLIENTS[client].1.map(|key| encode_command(&["GET", key]));
    let text = |value| match value {
        Value::Bulk(bytes) => String::from_utf8_lossy(&bytes).into_owned(),
        _ => String::new(),
    };
    loop {
        for &to in &addresses {
            if let Some(mut connection) = connect(CLIENTS[client].0, to).await
                && let Some(values) = execute(&mut connection, &commands).await
            {
                return values.into_iter().map(text).collect();
            }
        }
        sleep(PAUSE).await;
    }
}

impl Drop for Appenders {
    fn drop(&mut self) {
        self.set_paused(true);
    }
}
