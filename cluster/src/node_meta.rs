//! Node metadata in gossip, and its encoding: a few short texts, one for each part that changes
//! independently. Invalid metadata is ignored; it never causes a failure.

use std::collections::BTreeMap;
use std::fmt::Write as _;
use std::net::SocketAddr;
use std::str::{FromStr, Split};

use scatterhoard_ring::{Endpoints, Epoch, Generation, GroupId, MemberState, NodeId, PartitionId};
use tokio::time::Instant;

/// Maximum length of names, zones and versions, as in the cluster map.
const LABEL_BYTES_MAX: usize = 64;

/// Stands for the controller in place of a partition number. Not a digit.
const CONTROLLER: &str = "-";

/// Health text of a node that is not slow, and of a disk that works.
const HEALTHY: &str = "ok";
const FAILED: &str = "failed";

/// Metadata that a node publishes about itself.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct NodeMeta {
    /// Name of the node. At most 64 bytes.
    pub name: String,
    /// Failure domain of the node. At most 64 bytes.
    pub zone: String,
    /// Version of the node's program. At most 64 bytes.
    pub version: String,
    /// Addresses of the node.
    pub endpoints: Endpoints,
    /// Epoch of its cluster map.
    pub epoch: Epoch,
    /// Groups that it leads, as hints.
    pub leaderships: Vec<LeaderHint>,
    /// Memory usage of its replicas.
    pub memory: MemoryAdvert,
    /// Active or leaving.
    pub state: MemberState,
    /// Time when it became too slow to lead, in Unix milliseconds; `None` if it is healthy.
    pub slow_since_ms: Option<u64>,
    /// True if it counts as slow, but has no delays any more. Earlier releases neither send nor read this.
    pub is_on_probation: bool,
    /// True if its data folder cannot be written. Earlier releases neither send nor read this.
    pub has_failed_disk: bool,
    /// The bytes until its disk is nearly full, if it saves its replicas. Earlier releases neither send nor read this.
    pub disk_room_bytes: Option<u64>,
    /// The faults of its links to other members. Earlier releases neither send nor read this.
    pub links: BTreeMap<NodeId, LinkFault>,
}

/// A fault of the link from a node to a running peer.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum LinkFault {
    /// The peer answers no requests.
    Broken,
    /// The link was broken, and has not worked for long enough since.
    Recovering,
    /// The peer answers requests, but no datagrams.
    NoUdp,
}

impl LinkFault {
    const ALL: [Self; 3] = [Self::Broken, Self::Recovering, Self::NoUdp];

    /// Part of the wire format.
    const fn letter(self) -> &'static str {
        match self {
            Self::Broken => "b",
            Self::Recovering => "r",
            Self::NoUdp => "u",
        }
    }
}

/// Memory usage and limit of a node's replicas.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq)]
pub struct MemoryAdvert {
    /// Bytes of keys and values.
    pub used_bytes: u64,
    /// `maxmemory`; 0: no limit.
    pub limit_bytes: u64,
    /// True if keys may be evicted to free memory.
    pub evicts: bool,
    /// The strength of its compression; 0: none. Earlier releases neither send nor read this.
    pub compression: u8,
    /// The most that one of its replicas would grow without compression.
    pub saved_percent: u64,
    /// The bytes by which all of them would grow, rounded up.
    pub saved_bytes: u64,
    /// The part of `used_bytes` in protected databases, rounded down.
    pub protected_bytes: u64,
    /// The number of its eviction policy. `None`: not known.
    pub policy: Option<u8>,
}

impl MemoryAdvert {
    /// Returns true if the node may have compressed values.
    #[must_use]
    pub const fn has_compression(self) -> bool {
        self.compression > 0 || self.saved_percent > 0
    }
}

/// A hint that a node leads a group.
#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord)]
pub struct LeaderHint {
    /// The group.
    pub group: GroupId,
    /// Generation of the group.
    pub generation: Generation,
    /// Term of the leader.
    pub term: u64,
}

/// The nodes that seem alive. An observation, never a decision.
#[derive(Clone, Debug, Default, PartialEq, Eq)]
pub struct View {
    /// All nodes that seem alive, including this one.
    pub alive: BTreeMap<NodeId, LiveNode>,
}

/// Observed state of one node.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct LiveNode {
    /// Its latest metadata.
    pub meta: NodeMeta,
    /// Start time of its process: milliseconds since 1970 by its own clock.
    pub incarnation_ms: u64,
    /// Time when its metadata last changed, or when the node appeared.
    pub changed: Instant,
}

/// Key of one metadata text.
#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord)]
pub(crate) enum MetaKey {
    /// Name, zone and version, as configured.
    Labels,
    Endpoints,
    Epoch,
    Leaderships,
    Memory,
    State,
    Health,
    Disk,
    Links,
    Probation,
    DiskRoom,
}

impl MetaKey {
    pub(crate) const ALL: [Self; 11] = [
        Self::Labels,
        Self::Endpoints,
        Self::Epoch,
        Self::Leaderships,
        Self::Memory,
        Self::State,
        Self::Health,
        Self::Disk,
        Self::Links,
        Self::Probation,
        Self::DiskRoom,
    ];

    /// Name of the key in gossip. Part of the wire format.
    pub(crate) const fn name(self) -> &'static str {
        match self {
            Self::Labels => "labels",
            Self::Endpoints => "ends",
            Self::Epoch => "epoch",
            Self::Leaderships => "leads",
            Self::Memory => "memory",
            Self::State => "state",
            Self::Health => "health",
            Self::Disk => "disk",
            Self::Links => "links",
            Self::Probation => "probation",
            Self::DiskRoom => "room",
        }
    }
}

impl NodeMeta {
    /// Encodes the text of this key.
    pub(crate) fn text(&self, key: MetaKey) -> String {
        match key {
            MetaKey::Labels => {
                format!("{}\n{}\n{}", label(&self.name), label(&self.zone), label(&self.version))
            }
            MetaKey::Endpoints => {
                let Endpoints { peer, listen, any_key, http } = self.endpoints;
                format!("{peer} {listen} {any_key} {http}")
            }
            MetaKey::Epoch => format!("{}.{}", self.epoch.generation.number(), self.epoch.index),
            MetaKey::Leaderships => self.leaderships_text(),
            MetaKey::Memory => {
                let MemoryAdvert {
                    used_bytes,
                    limit_bytes,
                    evicts,
                    compression,
                    saved_percent,
                    saved_bytes,
                    protected_bytes,
                    policy,
                } = self.memory;
                let text = format!("{used_bytes} {limit_bytes} {}", u8::from(evicts));
                let more = format!("{compression} {saved_percent} {saved_bytes} {protected_bytes}");
                let has_more = self.memory.has_compression() || protected_bytes > 0;
                match policy {
                    Some(policy) => format!("{text} {more} {policy}"),
                    None if has_more => format!("{text} {more}"),
                    None => text,
                }
            }
            MetaKey::State => match self.state {
                MemberState::Active => "active".to_owned(),
                MemberState::Leaving => "leaving".to_owned(),
            },
            MetaKey::Health => match self.slow_since_ms {
                Some(since_ms) => since_ms.to_string(),
                None => HEALTHY.to_owned(),
            },
            MetaKey::Disk => if self.has_failed_disk { FAILED } else { HEALTHY }.to_owned(),
            MetaKey::Links => {
                let links = self.links.iter();
                let texts =
                    links.map(|(to, fault)| format!("{:x}:{}", to.number(), fault.letter()));
                texts.collect::<Vec<_>>().join(" ")
            }
            MetaKey::Probation => u8::from(self.is_on_probation).to_string(),
            MetaKey::DiskRoom => self.disk_room_bytes.map(|it| it.to_string()).unwrap_or_default(),
        }
    }

    /// Decodes metadata from its texts. `None` if a text is missing or invalid.
    pub(crate) fn parse<'a>(text: impl Fn(MetaKey) -> Option<&'a str>) -> Option<Self> {
        let mut labels = text(MetaKey::Labels)?.split('\n');
        let mut next_label =
            || labels.next().filter(|label| label.len() <= LABEL_BYTES_MAX).map(str::to_owned);
        let (name, zone, version) = (next_label()?, next_label()?, next_label()?);
        let mut addrs = text(MetaKey::Endpoints)?.split(' ');
        let endpoints = Endpoints {
            peer: next::<SocketAddr>(&mut addrs)?,
            listen: next(&mut addrs)?,
            any_key: next(&mut addrs)?,
            http: next(&mut addrs)?,
        };
        let (generation, index) = text(MetaKey::Epoch)?.split_once('.')?;
        let generation = Generation::new(generation.parse().ok()?);
        let state = match text(MetaKey::State)? {
            "active" => MemberState::Active,
            "leaving" => MemberState::Leaving,
            _ => return None,
        };
        let slow_since_ms = match text(MetaKey::Health)? {
            HEALTHY => None,
            since_ms => Some(since_ms.parse().ok()?),
        };
        Some(Self {
            name,
            zone,
            version,
            endpoints,
            epoch: Epoch { generation, index: index.parse().ok()? },
            leaderships: parse_leaderships(text(MetaKey::Leaderships)?)?,
            memory: parse_memory(text(MetaKey::Memory)?)?,
            state,
            slow_since_ms,
            is_on_probation: text(MetaKey::Probation) == Some("1"),
            has_failed_disk: text(MetaKey::Disk) == Some(FAILED),
            disk_room_bytes: text(MetaKey::DiskRoom).and_then(|it| it.parse().ok()),
            links: text(MetaKey::Links).unwrap_or("").split(' ').filter_map(parse_link).collect(),
        })
    }

    /// `group:generation:term`, in hexadecimal, separated by spaces; the controller is [`CONTROLLER`].
    fn leaderships_text(&self) -> String {
        let mut out = String::new();
        for LeaderHint { group, generation, term } in &self.leaderships {
            let separator = if out.is_empty() { "" } else { " " };
            let generation = generation.number();
            let written = match group {
                GroupId::Controller => {
                    write!(out, "{separator}{CONTROLLER}:{generation:x}:{term:x}")
                }
                GroupId::Partition(partition) => {
                    write!(out, "{separator}{:x}:{generation:x}:{term:x}", partition.number())
                }
            };
            written.expect("a String accepts all writes");
        }
        out
    }
}

fn parse_memory(text: &str) -> Option<MemoryAdvert> {
    let mut parts = text.split(' ');
    let (used_bytes, limit_bytes) = (next(&mut parts)?, next(&mut parts)?);
    Some(MemoryAdvert {
        used_bytes,
        limit_bytes,
        evicts: next::<u8>(&mut parts)? != 0,
        compression: next(&mut parts).unwrap_or(0),
        saved_percent: next(&mut parts).unwrap_or(0),
        saved_bytes: next(&mut parts).unwrap_or(0),
        protected_bytes: next(&mut parts).unwrap_or(0),
        policy: next(&mut parts),
    })
}

/// `node:fault`, with the node in hexadecimal. `None` also for a fault of a later release.
fn parse_link(text: &str) -> Option<(NodeId, LinkFault)> {
    let (node, letter) = text.split_once(':')?;
    let fault = LinkFault::ALL.into_iter().find(|it| it.letter() == letter)?;
    Some((NodeId::new(u64::from_str_radix(node, 16).ok()?), fault))
}

fn parse_leaderships(text: &str) -> Option<Vec<LeaderHint>> {
    text.split(' ').filter(|part| !part.is_empty()).map(parse_leadership).collect()
}

fn parse_leadership(text: &str) -> Option<LeaderHint> {
    let mut parts = text.split(':');
    let group = match parts.next()? {
        CONTROLLER => GroupId::Controller,
        number => GroupId::Partition(PartitionId::new(u16::from_str_radix(number, 16).ok()?)),
    };
    let generation = Generation::new(u32::from_str_radix(parts.next()?, 16).ok()?);
    let term = u64::from_str_radix(parts.next()?, 16).ok()?;
    Some(LeaderHint { group, generation, term })
}

/// A label in the form used for gossip: one line, cut to the maximum length.
fn label(text: &str) -> String {
    let mut label = text.replace('\n', " ");
    label.truncate(label.floor_char_boundary(LABEL_BYTES_MAX));
    label
}

fn next<T: FromStr>(parts: &mut Split<'_, char>) -> Option<T> {
    parts.next()?.parse().ok()
}

#[cfg(test)]
mod tests {
    use super::*;

    fn meta() -> NodeMeta {
        let addr = |port| SocketAddr::from(([10, 0, 0, 1], port));
        let endpoints =
            Endpoints { peer: addr(1), listen: addr(2), any_key: addr(3), http: addr(4) };
        let lead = |group, term| LeaderHint { group, generation: Generation::new(1), term };
        NodeMeta {
            name: "n1".to_owned(),
            zone: String::new(),
            version: "0.1.0".to_owned(),
            endpoints,
            epoch: Epoch { generation: Generation::new(2), index: 77 },
            leaderships: vec![
                lead(GroupId::Controller, 3),
                lead(GroupId::Partition(PartitionId::new(12)), 4),
                lead(GroupId::Partition(PartitionId::new(31)), u64::MAX),
            ],
            memory: MemoryAdvert {
                used_bytes: 1 << 40,
                limit_bytes: 1 << 41,
                evicts: true,
                ..MemoryAdvert::default()
            },
            state: MemberState::Active,
            slow_since_ms: None,
            is_on_probation: false,
            has_failed_disk: false,
            disk_room_bytes: None,
            links: Default::default(),
        }
    }

    fn read(texts: &BTreeMap<MetaKey, String>) -> Option<NodeMeta> {
        NodeMeta::parse(|key| texts.get(&key).map(String::as_str))
    }

    fn write(meta: &NodeMeta) -> BTreeMap<MetaKey, String> {
        MetaKey::ALL.into_iter().map(|key| (key, meta.text(key))).collect()
    }

    #[test]
    fn parsing_returns_the_encoded_metadata() {
        let mut meta = meta();
        let texts = write(&meta);
        assert_eq!(texts[&MetaKey::Labels], "n1\n\n0.1.0");
        assert_eq!(texts[&MetaKey::Epoch], "2.77");
        assert_eq!(texts[&MetaKey::Leaderships], "-:1:3 c:1:4 1f:1:ffffffffffffffff");
        assert_eq!(read(&texts), Some(meta.clone()));

        meta.leaderships.clear();
        meta.state = MemberState::Leaving;
        meta.slow_since_ms = Some(1_760_000_000_000);
        meta.is_on_probation = true;
        meta.disk_room_bytes = Some(0);
        meta.links = [9, 10, 255].map(NodeId::new).into_iter().zip(LinkFault::ALL).collect();
        assert_eq!(meta.text(MetaKey::Links), "9:b a:r ff:u");
        meta.memory = MemoryAdvert { policy: Some(7), ..MemoryAdvert::default() };
        assert_eq!(meta.text(MetaKey::Memory), "0 0 0 0 0 0 0 7");
        assert_eq!(read(&write(&meta)), Some(meta));
    }

    #[test]
    fn invalid_metadata_is_rejected() {
        // Earlier releases do not send the texts from that of the disk on.
        for key in MetaKey::ALL.into_iter().filter(|&key| key < MetaKey::Disk) {
            let mut texts = write(&meta());
            texts.insert(key, "\u{1F980}".to_owned());
            assert_eq!(read(&texts), None, "{key:?}");
            texts.remove(&key);
            assert_eq!(read(&texts), None, "{key:?}");
        }
    }

    #[test]
    fn long_labels_are_truncated_between_characters() {
        let mut meta = meta();
        meta.name = "ö".repeat(40);
        meta.zone = "a\nb".to_owned();
        let read = read(&write(&meta)).unwrap();
        assert_eq!((read.name.as_str(), read.zone.as_str()), ("ö".repeat(32).as_str(), "a b"));
    }
}
