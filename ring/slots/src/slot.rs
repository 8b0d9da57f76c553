//! Hash slots as in Redis Cluster. The slot of a key depends only on its bytes.

use std::fmt;

use crate::PartitionId;

/// One of 16,384 hash slots. Redis Cluster specification, "Key distribution model".
#[derive(Clone, Copy, PartialEq, Eq, PartialOrd, Ord, Hash)]
pub struct Slot(u16);

impl Slot {
    /// Number of slots.
    pub const COUNT: u16 = 16_384;

    /// Slot 0.
    pub const FIRST: Self = Self(0);

    /// The slot with this number; `None` outside `[0, 16384)`.
    #[must_use]
    pub const fn new(number: u16) -> Option<Self> {
        if number < Self::COUNT { Some(Self(number)) } else { None }
    }

    /// The slot of a key: CRC16 of the key, or of its hash tag if it has one.
    ///
    /// The hash tag is the text between the first `{` and the first `}` after it, unless that is empty. Redis
    /// Cluster specification, "Hash tags".
    #[must_use]
    pub fn for_key(key: &[u8]) -> Self {
        Self(crc16(hash_tag(key).unwrap_or(key)) % Self::COUNT)
    }

    /// `[0, 16384)`.
    #[must_use]
    pub const fn number(self) -> u16 {
        self.0
    }
}

impl fmt::Display for Slot {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        write!(f, "{}", self.0)
    }
}

impl fmt::Debug for Slot {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        write!(f, "slot {}", self.0)
    }
}

/// A logical database. Redis, `SELECT`. Database 0 is sharded over the cluster; each of the others is one partition.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq, PartialOrd, Ord, Hash)]
pub struct Database(u8);

impl Database {
    /// Number of databases that a client can select.
    pub const COUNT: u8 = 16;

    /// Database 0: its slots are spread over the cluster.
    pub const ZERO: Self = Self(0);

    /// The database 0 of the any-key port in a cluster that is configured so. Separate from [`Self::ZERO`].
    pub const UNSHARDED_ZERO: Self = Self(Self::COUNT);

    /// The partition of the unsharded database with index `n` has the id 2000 + `n`.
    const FIRST_PARTITION: u16 = 2000;

    /// The database with this [`number`](Self::number); `None`: there is none.
    #[must_use]
    pub const fn new(number: u8) -> Option<Self> {
        if number <= Self::COUNT { Some(Self(number)) } else { None }
    }

    /// The database that `SELECT index` selects; `None` outside `[0, COUNT)`.
    #[must_use]
    pub fn with_index(index: i32) -> Option<Self> {
        u8::try_from(index).ok().filter(|&index| index < Self::COUNT).map(Self)
    }

    /// A unique number for messages between nodes: `[0, COUNT]`.
    #[must_use]
    pub const fn number(self) -> u8 {
        self.0
    }

    /// The number that clients use: `[0, COUNT)`.
    #[must_use]
    pub const fn index(self) -> u8 {
        self.0 % Self::COUNT
    }

    /// Returns true if the slots are spread over several partitions.
    #[must_use]
    pub const fn is_sharded(self) -> bool {
        self.0 == 0
    }

    /// The only partition of an unsharded database.
    #[must_use]
    pub fn partition(self) -> Option<PartitionId> {
        let id = PartitionId::new(Self::FIRST_PARTITION + u16::from(self.index()));
        (!self.is_sharded()).then_some(id)
    }
}

impl PartitionId {
    /// The database whose keys this partition stores.
    #[must_use]
    pub fn database(self) -> Database {
        match i32::from(self.number()) - i32::from(Database::FIRST_PARTITION) {
            0 => Database::UNSHARDED_ZERO,
            index => Database::with_index(index).unwrap_or(Database::ZERO),
        }
    }
}

/// A slot of one database. Commands are routed by it: the same slot of another database can belong to another
/// partition.
#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord, Hash)]
pub struct DatabaseSlot {
    /// The database.
    pub database: Database,
    /// The slot.
    pub slot: Slot,
}

/// A contiguous range of slots `[lo, hi)`, never empty.
#[derive(Clone, Copy, PartialEq, Eq, PartialOrd, Ord, Hash)]
pub struct SlotRange {
    lo: u16,
    hi: u16,
}

impl SlotRange {
    /// All slots.
    pub const ALL: Self = Self { lo: 0, hi: Slot::COUNT };

    /// `[lo, hi)`; `None` if it is empty or not a valid range of slots.
    #[must_use]
    pub const fn new(lo: u16, hi: u16) -> Option<Self> {
        if lo < hi && hi <= Slot::COUNT { Some(Self { lo, hi }) } else { None }
    }

    /// The first slot.
    #[must_use]
    pub const fn first(self) -> Slot {
        Slot(self.lo)
    }

    /// The last slot (inclusive).
    #[must_use]
    pub const fn last(self) -> Slot {
        Slot(self.hi - 1)
    }

    /// Number of slots: `[1, 16384]`.
    #[must_use]
    #[expect(clippy::len_without_is_empty, reason = "ranges are never empty")]
    pub const fn len(self) -> u16 {
        self.hi - self.lo
    }

    /// Returns true if the slot is in the range.
    #[must_use]
    pub const fn contains(self, slot: Slot) -> bool {
        self.lo <= slot.0 && slot.0 < self.hi
    }

    /// The slots that both ranges have; `None` if there is none.
    #[must_use]
    pub fn intersection(self, other: Self) -> Option<Self> {
        Self::new(self.lo.max(other.lo), self.hi.min(other.hi))
    }

    /// Returns true if the ranges have a common slot.
    #[must_use]
    pub fn overlaps(self, other: Self) -> bool {
        self.intersection(other).is_some()
    }

    /// The union of ranges that follow each other without a gap. `None` if they do not, or if there is none.
    #[must_use]
    pub fn joined(ranges: impl IntoIterator<Item = Self>) -> Option<Self> {
        let mut ranges = ranges.into_iter();
        let first = ranges.next()?;
        ranges
            .try_fold(first, |all, next| (all.hi == next.lo).then_some(Self { hi: next.hi, ..all }))
    }

    /// All slots of the range, in order.
    pub fn iter(self) -> impl DoubleEndedIterator<Item = Slot> + ExactSizeIterator {
        (self.lo..self.hi).map(Slot)
    }
}

impl fmt::Display for SlotRange {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        write!(f, "{}-{}", self.lo, self.hi - 1)
    }
}

impl fmt::Debug for SlotRange {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        write!(f, "[{}, {})", self.lo, self.hi)
    }
}

#[cfg(feature = "serde")]
impl serde::Serialize for SlotRange {
    fn serialize<S: serde::Serializer>(&self, serializer: S) -> Result<S::Ok, S::Error> {
        (self.lo, self.hi).serialize(serializer)
    }
}

#[cfg(feature = "serde")]
impl<'de> serde::Deserialize<'de> for SlotRange {
    fn deserialize<D: serde::Deserializer<'de>>(deserializer: D) -> Result<Self, D::Error> {
        let (first, end) = serde::Deserialize::deserialize(deserializer)?;
        Self::new(first, end).ok_or_else(|| serde::de::Error::custom("invalid slot range"))
    }
}

fn hash_tag(key: &[u8]) -> Option<&[u8]> {
    // Most keys have no tag. The last word overlaps the others.
    if let Some(&last) = key.last_chunk()
        && !has_open_brace(last)
        && !key[..key.len() - 1].as_chunks().0.iter().any(|&word| has_open_brace(word))
    {
        return None;
    }
    let open = key.iter().position(|&byte| byte == b'{')?;
    let rest = &key[open + 1..];
    let close = rest.iter().position(|&byte| byte == b'}')?;
    (close > 0).then(|| &rest[..close])
}

/// Compares eight bytes at once. Only a byte that is zero gains its high bit when one is subtracted.
const fn has_open_brace(word: [u8; 8]) -> bool {
    let differences = u64::from_ne_bytes(word) ^ u64::from_ne_bytes([b'{'; 8]);
    differences.wrapping_sub(u64::from_ne_bytes([1; 8]))
        & !differences
        & u64::from_ne_bytes([0x80; 8])
        != 0
}

/// CRC-16/XMODEM: polynomial 0x1021, initial value 0. Redis Cluster specification, appendix A.
///
/// Takes eight bytes at a time, whose table lookups do not wait for each other ("slicing by 8").
fn crc16(bytes: &[u8]) -> u16 {
    let of_word = |word: u64| {
        let last_first = CRC16_TABLES.iter().zip(word.to_le_bytes());
        last_first.fold(0, |crc, (table, byte)| crc ^ table[usize::from(byte)])
    };
    // Leading zeros do not change this CRC, so the odd bytes are one word, too.
    let (head, chunks) = bytes.as_rchunks::<8>();
    let crc = match (head.len(), bytes.first_chunk()) {
        (0, _) => 0,
        (length, Some(&first)) => of_word(u64::from_be_bytes(first) >> (64 - 8 * length)),
        (_, None) => of_word(head.iter().fold(0, |word, &byte| word << 8 | u64::from(byte))),
    };
    chunks
        .iter()
        .fold(crc, |crc, &chunk| of_word(u64::from_be_bytes(chunk) ^ (u64::from(crc) << 48)))
}

/// Table `n` has the CRC of each byte followed by `n` zeros.
static CRC16_TABLES: [[u16; 256]; 8] = {
    let mut tables = [[0; 256]; 8];
    let mut zeros_count = 0;
    while zeros_count < tables.len() {
        tables[zeros_count] = crc16_table(zeros_count);
        zeros_count += 1;
    }
    tables
};

const fn crc16_table(zeros_count: usize) -> [u16; 256] {
    let mut map = [0; 256];
    let mut byte = 0;
    while byte < 256 {
        let mut crc = (byte as u16) << 8;
        let mut bit = 0;
        while bit < 8 * (1 + zeros_count) {
            crc = if crc & 0x8000 == 0 { crc << 1 } else { (crc << 1) ^ 0x1021 };
            bit += 1;
        }
        map[byte] = crc;
        byte += 1;
    }
    map
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn slots_are_those_of_redis() {
        assert_eq!(crc16(b"123456789"), 0x31C3);
        assert_eq!(crc16(b""), 0);
        // Replies of redis-server 7.0.15 to CLUSTER KEYSLOT.
        for (key, slot) in [("foo", 12182), ("somekey", 11058), ("foo{hash_tag}", 2515), ("", 0)] {
            assert_eq!(Slot::for_key(key.as_bytes()).number(), slot, "{key}");
        }
    }

    #[test]
    fn a_hash_tag_is_found_at_any_position_among_any_bytes() {
        for byte in (0..=u8::MAX).filter(|&byte| byte != b'{') {
            for position in 0..24 {
                let key = [&vec![byte; position][..], b"{tag}", &[byte; 2]].concat();
                assert_eq!(hash_tag(&key), Some(&b"tag"[..]), "{key:?}");
            }
        }
    }

    #[test]
    fn words_give_the_crc_of_single_bytes_at_each_length() {
        let bytes = Vec::from_iter((1..40).map(|it: u8| it.wrapping_mul(37)));
        let mut crc = 0;
        for (length, byte) in bytes.iter().enumerate() {
            assert_eq!(crc16(&bytes[..length]), crc, "{length}");
            crc = (crc << 8) ^ CRC16_TABLES[0][usize::from((crc >> 8) as u8 ^ byte)];
        }
    }

    #[test]
    fn only_the_first_braces_are_a_hash_tag() {
        let same =
            |a: &str, b: &str| assert_eq!(Slot::for_key(a.as_bytes()), Slot::for_key(b.as_bytes()));
        same("{user1000}.following", "{user1000}.followers");
        same("foo{{bar}}zap", "{bar");
        same("foo{bar}{zap}", "bar");
        assert_eq!(hash_tag(b"foo{}{bar}"), None);
        assert_eq!(hash_tag(b"foo{bar"), None);
        assert_eq!(hash_tag(b"foo}bar{"), None);
    }
}
