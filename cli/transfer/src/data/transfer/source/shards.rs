//! The shards of a cluster, from `CLUSTER NODES`: unlike `CLUSTER SLOTS`, it shows migrations.

use anyhow::Context as _;
use scatterhoard_slots::Slot;
use scatterhoard_url::RemoteAddr;

use crate::data::transfer::connection::Connection;
use crate::data::transfer::failure::Failure;
use crate::data::transfer::reply;
use crate::data::transfer::server_info::join_addr;

const WORDS_COUNT: usize = Slot::COUNT as usize / 64;

/// A set of slots.
#[derive(Clone)]
pub(in crate::data::transfer) struct Slots([u64; WORDS_COUNT]);

impl Slots {
    pub(in crate::data::transfer) fn all() -> Self {
        Self([u64::MAX; WORDS_COUNT])
    }

    pub(in crate::data::transfer) fn none() -> Self {
        Self([0; WORDS_COUNT])
    }

    /// The index of the word of a slot, and its bit.
    fn position(slot: Slot) -> (usize, u64) {
        (usize::from(slot.number() / 64), 1 << (slot.number() % 64))
    }

    pub(in crate::data::transfer) fn contains(&self, slot: Slot) -> bool {
        let (index, bit) = Self::position(slot);
        self.0[index] & bit != 0
    }

    fn insert(&mut self, slot: Slot) {
        let (index, bit) = Self::position(slot);
        self.0[index] |= bit;
    }

    pub(in crate::data::transfer) fn remove(&mut self, slot: Slot) {
        let (index, bit) = Self::position(slot);
        self.0[index] &= !bit;
    }

    pub(in crate::data::transfer) fn intersect(&mut self, other: &Self) {
        self.0.iter_mut().zip(other.0).for_each(|(word, other)| *word &= other);
    }

    pub(in crate::data::transfer) fn subtract(&mut self, other: &Self) {
        self.0.iter_mut().zip(other.0).for_each(|(word, other)| *word &= !other);
    }

    pub(in crate::data::transfer) fn unite(&mut self, other: &Self) {
        self.0.iter_mut().zip(other.0).for_each(|(word, other)| *word |= other);
    }

    /// Keeps the slots that only one of the two sets has.
    pub(in crate::data::transfer) fn toggle(&mut self, other: &Self) {
        self.0.iter_mut().zip(other.0).for_each(|(word, other)| *word ^= other);
    }

    pub(in crate::data::transfer) fn overlaps(&self, other: &Self) -> bool {
        self.0.iter().zip(other.0).any(|(word, other)| word & other != 0)
    }

    pub(in crate::data::transfer) fn first(&self) -> Option<u16> {
        if self.is_empty() { None } else { self.iter().next() }
    }

    pub(in crate::data::transfer) fn is_empty(&self) -> bool {
        self.0.iter().all(|&word| word == 0)
    }

    pub(in crate::data::transfer) fn iter(&self) -> impl Iterator<Item = u16> {
        (0..Slot::COUNT).filter(|&number| Slot::new(number).is_some_and(|it| self.contains(it)))
    }
}

/// A cluster as one of its nodes sees it.
pub(in crate::data::transfer) struct ShardMap {
    /// All nodes with an address, including replicas.
    pub(in crate::data::transfer) nodes: Vec<RemoteAddr>,
    pub(in crate::data::transfer) shards: Vec<(RemoteAddr, Slots)>,
    /// The addresses of other nodes, and the same with their announced hostnames.
    hostnames: Vec<(RemoteAddr, RemoteAddr)>,
    /// The slots of this node.
    pub(in crate::data::transfer) owned: Slots,
    /// The same, except for those that it is migrating.
    pub(in crate::data::transfer) stable: Slots,
}

impl ShardMap {
    /// For a server without a cluster.
    pub(in crate::data::transfer) fn single() -> Self {
        Self {
            nodes: Vec::new(),
            shards: Vec::new(),
            hostnames: Vec::new(),
            owned: Slots::all(),
            stable: Slots::all(),
        }
    }

    pub(in crate::data::transfer) fn read(
        connection: &mut Connection,
        addr: &RemoteAddr,
    ) -> Result<Self, Failure> {
        let text = reply::text(connection.query_one(&[b"CLUSTER", b"NODES"])?);
        let map = text.and_then(|text| Self::parse(&text, addr).ok_or(reply::BadReply::Unexpected));
        let map = map.with_context(|| format!("CLUSTER NODES of {addr} failed"))?;
        map.hostnames.iter().for_each(|(addr, named)| connection.hostnames.insert(addr, named));
        Ok(map)
    }

    /// The node itself keeps the address at which it was reached: it may not know its own.
    fn parse(text: &str, own_addr: &RemoteAddr) -> Option<Self> {
        /// Primary, last ping, last pong, epoch and state of the link.
        const SKIPPED_FIELDS_COUNT: usize = 5;
        let mut map = Self { owned: Slots::none(), stable: Slots::none(), ..Self::single() };
        for line in text.lines() {
            let mut fields = line.split(' ').skip(1);
            let (addr, flags) = (fields.next()?, fields.next()?);
            let (mut slots, mut migrating) = (Slots::none(), Slots::none());
            for field in fields.skip(SKIPPED_FIELDS_COUNT) {
                if let Some((slot, _)) = field.strip_prefix('[').and_then(|it| it.split_once("->-"))
                {
                    migrating.insert(Slot::new(slot.parse().ok()?)?);
                } else if !field.starts_with('[') {
                    let (first, last) = field.split_once('-').unwrap_or((field, field));
                    for number in first.parse().ok()?..=last.parse().ok()? {
                        slots.insert(Slot::new(number)?);
                    }
                }
            }
            let addr = if flags.split(',').any(|flag| flag == "myself") {
                map.owned = slots.clone();
                map.stable = slots.clone();
                map.stable.subtract(&migrating);
                Some(own_addr.clone())
            } else {
                let [by_ip, by_name] = parse_addrs(addr).unwrap_or_default();
                map.hostnames.extend(by_ip.clone().zip(by_name.clone()));
                by_ip.or(by_name)
            };
            map.nodes.extend(addr.clone());
            map.shards.extend(addr.filter(|_| !slots.is_empty()).map(|addr| (addr, slots)));
        }
        Some(map)
    }
}

/// The address with the IP and that with the hostname, from `ip:port@peer-port[,hostname[,name=value…]]`.
fn parse_addrs(field: &str) -> Option<[Option<RemoteAddr>; 2]> {
    let (ip, port) = field.split(['@', ',']).next()?.rsplit_once(':')?;
    Some([ip, field.split(',').nth(1).unwrap_or_default()].map(|host| join_addr(host, port)))
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_migrating_slot_has_an_owner_but_is_not_stable() {
        let text = "a :7000@17000 myself,master - 0 0 1 connected 0-2 9 [1->-b] [5-<-b]\n\
                    b ::1:7001@17001,host master - 0 0 2 connected 5 16383\n\
                    c 10.0.0.3:7002@17002,,tls-port=0 slave b 0 0 2 connected\n\
                    d :0@0 master,fail,noaddr - 0 0 3 disconnected 7\n";
        let map = ShardMap::parse(text, &"seed:1".parse().unwrap()).unwrap();
        assert_eq!(map.stable.iter().collect::<Vec<_>>(), [0, 2, 9]);
        let shards = map.shards.iter().map(|(addr, it)| (addr.to_string(), it.iter().collect()));
        let expected =
            [("seed:1".to_owned(), vec![0, 1, 2, 9]), ("[::1]:7001".into(), vec![5, 16383])];
        assert_eq!(shards.collect::<Vec<(_, Vec<_>)>>(), expected);
        assert_eq!(map.nodes.len(), 3);
        assert_eq!(map.hostnames, [(map.nodes[1].clone(), "host:7001".parse().unwrap())]);
        assert!(ShardMap::parse("a b:1 master - 0 0 1 connected 16384", &map.nodes[0]).is_none());
    }
}
