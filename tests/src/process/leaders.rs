//! The slots that a node leads, according to `CLUSTER SLOTS`.

use std::net::SocketAddr;
use std::time::Duration;

use scatterhoard_ring::{Slot, SlotRange};

use super::resp::{Connection, Value};

/// Number of sampled slots, evenly distributed: several in each partition, whatever its slot range.
const SAMPLES_COUNT: u16 = 48;

const REPLY_TIMEOUT: Duration = Duration::from_millis(500);

/// Returns the sampled slots that a node leads, according to another node.
///
/// # Panics
/// If the other node does not send a valid reply.
#[must_use]
pub fn slots_led_by(addr: SocketAddr, leader: SocketAddr) -> Vec<Slot> {
    let mut connection = Connection::open(addr, REPLY_TIMEOUT).expect("the node listens");
    let reply = connection.call(&[b"CLUSTER", b"SLOTS"]).expect("the node answers");
    let Value::Array(rows) = reply else { panic!("not an array: {reply:?}") };
    let led: Vec<_> = rows.iter().map(row).filter(|&(_, led_by)| led_by == leader).collect();
    (0..SAMPLES_COUNT)
        .filter_map(|sample| Slot::new(sample * (Slot::COUNT / SAMPLES_COUNT)))
        .filter(|&slot| led.iter().any(|(range, _)| range.contains(slot)))
        .collect()
}

/// Parses the slots and the leader's address from a row of `CLUSTER SLOTS`.
fn row(row: &Value) -> (SlotRange, SocketAddr) {
    let read = || {
        let Value::Array(row) = row else { return None };
        let [Value::Integer(first), Value::Integer(last), Value::Array(leader), ..] = &row[..]
        else {
            return None;
        };
        let [Value::Bulk(Some(host)), Value::Integer(port), ..] = &leader[..] else { return None };
        let slots = SlotRange::new(u16::try_from(*first).ok()?, u16::try_from(last + 1).ok()?)?;
        let host: std::net::IpAddr = std::str::from_utf8(host).ok()?.parse().ok()?;
        Some((slots, SocketAddr::new(host, u16::try_from(*port).ok()?)))
    };
    read().unwrap_or_else(|| panic!("not a row of CLUSTER SLOTS: {row:?}"))
}
