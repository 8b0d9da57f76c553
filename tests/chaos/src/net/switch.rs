//! An emulated network switch: reads the packets of all endpoints, and forwards, delays, duplicates or drops
//! them.
//!
//! Replaces `tc netem`, firewalls and slow cables on kernels without them, for each direction of each pair of
//! endpoints, and counts the packets.

use std::cmp::Reverse;
use std::collections::{BTreeSet, BinaryHeap};
use std::fs::File;
use std::io::{Read, Write};
use std::net::Ipv4Addr;
use std::sync::Arc;
use std::thread;
use std::time::{Duration, Instant};

use parking_lot::{Condvar, Mutex};
use rand::SeedableRng;
use rand::rngs::StdRng;

use super::netem::{LinkState, Netem};

/// Maximum size of a packet. Devices have an MTU of 1500.
const PACKET_BYTES_MAX: usize = 2048;

/// First address of the network. Endpoint 0 is the clients.
const NETWORK: [u8; 3] = [10, 77, 0];
const FIRST_HOST: u8 = 10;

/// Returns the address of an endpoint.
pub fn address(endpoint: usize) -> Ipv4Addr {
    let last = u8::try_from(endpoint).ok().and_then(|endpoint| endpoint.checked_add(FIRST_HOST));
    let last = last.expect("a network has fewer than 200 endpoints");
    Ipv4Addr::new(NETWORK[0], NETWORK[1], NETWORK[2], last)
}

/// Packet counters.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq)]
pub struct PacketStats {
    /// Forwarded once.
    pub forwarded: u64,
    /// Not forwarded.
    pub dropped: u64,
    /// Forwarded with a delay, in addition to that of [`Switch::set_link_delay`].
    pub delayed: u64,
    /// Forwarded twice.
    pub duplicated: u64,
}

/// The properties of a packet by which a firewall selects it.
#[derive(Clone, Copy, Debug)]
pub struct Packet {
    /// The endpoint that has sent it.
    pub source: usize,
    /// The endpoint that is to receive it.
    pub target: usize,
    /// True for UDP.
    pub is_udp: bool,
    /// The destination port of TCP or UDP.
    pub port: u16,
}

impl Packet {
    /// RFC 791, "Internet Header Format". TCP and UDP both begin with the two ports.
    fn parse(source: usize, target: usize, bytes: &[u8]) -> Option<Self> {
        const UDP: u8 = 17;
        let header_bytes = 4 * usize::from(bytes.first()? & 0xf);
        let port = u16::from_be_bytes(*bytes.get(header_bytes + 2..)?.first_chunk()?);
        Some(Self { source, target, is_udp: *bytes.get(9)? == UDP, port })
    }
}

/// The switch. Its threads exit when the devices of its endpoints are closed.
pub struct Switch {
    endpoints_count: usize,
    begun: Instant,
    state: Mutex<State>,
    waiting: Condvar,
}

struct State {
    /// Devices of the endpoints, for writing.
    devices: Vec<Option<Arc<File>>>,
    /// Indexed by source and target.
    links: Vec<LinkState>,
    netem: Vec<Netem>,
    link_delay_us: u64,
    disconnected: BTreeSet<usize>,
    firewall: Box<dyn Fn(Packet) -> bool + Send>,
    delayed: BinaryHeap<Reverse<DelayedPacket>>,
    /// Sequence number that orders delayed packets with the same arrival time.
    sequence: u64,
    packet_stats: PacketStats,
    rng: StdRng,
}

#[derive(PartialEq, Eq, PartialOrd, Ord)]
struct DelayedPacket {
    arrives_us: u64,
    sequence: u64,
    target: usize,
    packet: Vec<u8>,
}

impl Switch {
    /// Creates a network for `endpoints_count` endpoints, without devices.
    pub fn new(endpoints_count: usize, seed: u64) -> Arc<Self> {
        let switch = Arc::new(Self {
            endpoints_count,
            begun: Instant::now(),
            state: Mutex::new(State {
                devices: vec![None; endpoints_count],
                links: vec![LinkState::default(); endpoints_count * endpoints_count],
                netem: vec![Netem::default(); endpoints_count * endpoints_count],
                link_delay_us: 0,
                disconnected: BTreeSet::new(),
                firewall: Box::new(|_| false),
                delayed: BinaryHeap::new(),
                sequence: 0,
                packet_stats: PacketStats::default(),
                rng: StdRng::seed_from_u64(seed),
            }),
            waiting: Condvar::new(),
        });
        let deliverer = Arc::downgrade(&switch);
        thread::spawn(move || {
            while let Some(switch) = deliverer.upgrade() {
                switch.deliver_delayed();
            }
        });
        switch
    }

    /// Sets or replaces the device of an endpoint.
    pub fn attach(self: &Arc<Self>, endpoint: usize, device: File) {
        let device = Arc::new(device);
        self.state.lock().devices[endpoint] = Some(Arc::clone(&device));
        let switch = Arc::clone(self);
        thread::spawn(move || switch.forward_packets(endpoint, &device));
    }

    /// Removes the device of an endpoint. It is deleted unless its namespace still holds it.
    pub fn detach(&self, endpoint: usize) {
        self.state.lock().devices[endpoint] = None;
    }

    /// Disconnects an endpoint, independently of the network conditions.
    pub fn disconnect(&self, endpoint: usize) {
        self.state.lock().disconnected.insert(endpoint);
    }

    /// Reconnects an endpoint. Delayed packets to it are lost.
    pub fn connect(&self, endpoint: usize) {
        let mut state = self.state.lock();
        state.delayed.retain(|Reverse(delayed)| delayed.target != endpoint);
        state.disconnected.remove(&endpoint);
    }

    /// Sets the network conditions between all endpoints, for each direction.
    pub fn set_netem(&self, netem: impl Fn(usize, usize) -> Netem) {
        let mut state = self.state.lock();
        for source in 0..self.endpoints_count {
            for target in 0..self.endpoints_count {
                state.netem[source * self.endpoints_count + target] = netem(source, target);
            }
        }
    }

    /// Delays all packets between nodes, in addition to the network conditions. Those of clients are not affected.
    pub fn set_link_delay(&self, delay_ms: u8) {
        self.state.lock().link_delay_us = u64::from(delay_ms) * 1000;
    }

    /// Drops the packets for which `blocks` returns true, instead of those of the last call.
    pub fn set_firewall(&self, blocks: impl Fn(Packet) -> bool + Send + 'static) {
        self.state.lock().firewall = Box::new(blocks);
    }

    /// Returns the packet counters.
    pub fn packet_stats(&self) -> PacketStats {
        self.state.lock().packet_stats
    }

    /// Forwards the packets of an endpoint until its device is closed.
    fn forward_packets(&self, source: usize, device: &Arc<File>) {
        let mut packet = [0; PACKET_BYTES_MAX];
        while let Ok(length) = (&**device).read(&mut packet) {
            if length == 0 {
                return;
            }
            self.send(source, &packet[..length]);
        }
    }

    fn send(&self, source: usize, packet: &[u8]) {
        let Some(target) = target_of(packet).filter(|&target| target < self.endpoints_count) else {
            return;
        };
        let now_us = self.now_us();
        let mut state = self.state.lock();
        let state = &mut *state;
        let link = source * self.endpoints_count + target;
        let disconnected =
            state.disconnected.contains(&source) || state.disconnected.contains(&target);
        let is_blocked = Packet::parse(source, target, packet).is_some_and(&state.firewall);
        let arrivals = if disconnected || is_blocked {
            [None, None]
        } else {
            let netem = state.netem[link];
            state.links[link].send(&netem, now_us, packet.len(), &mut state.rng)
        };
        match arrivals {
            [None, _] => state.packet_stats.dropped += 1,
            [Some(_), None] => state.packet_stats.forwarded += 1,
            [Some(_), Some(_)] => state.packet_stats.duplicated += 1,
        }
        let link_delay_us = if source == 0 || target == 0 { 0 } else { state.link_delay_us };
        for arrives_us in arrivals.into_iter().flatten() {
            state.packet_stats.delayed += u64::from(arrives_us > now_us);
            let arrives_us = arrives_us + link_delay_us;
            if arrives_us <= now_us {
                if let Some(device) = &state.devices[target] {
                    write_packet(device, packet);
                }
                continue;
            }
            state.sequence += 1;
            let (sequence, packet) = (state.sequence, packet.to_vec());
            state.delayed.push(Reverse(DelayedPacket { arrives_us, sequence, target, packet }));
            self.waiting.notify_one();
        }
    }

    /// Delivers packets that are due, then waits for the next one, at most 100 ms.
    fn deliver_delayed(&self) {
        const WAIT_MAX: Duration = Duration::from_millis(100);
        let mut state = self.state.lock();
        let now_us = self.now_us();
        while state.delayed.peek().is_some_and(|Reverse(delayed)| delayed.arrives_us <= now_us) {
            let Some(Reverse(delayed)) = state.delayed.pop() else { break };
            if state.disconnected.contains(&delayed.target) {
                state.packet_stats.dropped += 1;
            } else if let Some(device) = &state.devices[delayed.target] {
                write_packet(device, &delayed.packet);
            }
        }
        let next =
            state.delayed.peek().map(|Reverse(delayed)| delayed.arrives_us.saturating_sub(now_us));
        let wait = next.map_or(WAIT_MAX, |us| Duration::from_micros(us).min(WAIT_MAX));
        self.waiting.wait_for(&mut state, wait);
    }

    fn now_us(&self) -> u64 {
        u64::try_from(self.begun.elapsed().as_micros()).expect("the elapsed time fits into u64")
    }
}

/// Writes a packet to a device. If the device is closed or its queue is full, the packet is lost, as in a
/// real network.
fn write_packet(device: &File, packet: &[u8]) {
    let _lost = (&*device).write(packet);
}

/// Target endpoint of a packet. RFC 791, "Internet Header Format".
fn target_of(packet: &[u8]) -> Option<usize> {
    let header = packet.get(..20)?;
    if header[0] >> 4 != 4 || header[16..19] != NETWORK {
        return None;
    }
    header[19].checked_sub(FIRST_HOST).map(usize::from)
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn the_link_delay_outlasts_faults_spares_clients_and_is_not_counted_as_a_fault() {
        let switch = Switch::new(3, 0);
        switch.set_link_delay(1);
        switch.set_netem(|_, _| Netem::default());
        let mut packet = [0x45; 40];
        for (source, target, queued_count) in [(0, 1, 0), (1, 0, 0), (1, 2, 1), (2, 1, 2)] {
            packet[16..20].copy_from_slice(&address(target).octets());
            switch.send(source, &packet);
            assert_eq!(switch.state.lock().sequence, queued_count);
        }
        assert_eq!(switch.packet_stats(), PacketStats { forwarded: 4, ..PacketStats::default() });
    }

    #[test]
    fn the_destination_address_selects_the_endpoint() {
        let mut packet = [0; 40];
        packet[0] = 0x45;
        packet[16..20].copy_from_slice(&address(3).octets());
        assert_eq!(target_of(&packet), Some(3));
        packet[16] = 11;
        assert_eq!(target_of(&packet), None, "another network");
        packet[16] = 10;
        packet[0] = 0x65;
        assert_eq!(target_of(&packet), None, "another protocol");
        assert_eq!(target_of(&packet[..19]), None);
    }
}
