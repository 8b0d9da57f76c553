//! Longest common subsequence of two strings, by dynamic programming.

use crate::table::item::Item;
use crate::table::reader::Reader;
use crate::{OpError, Reply};

/// Maximum size of the table: two values of 2 KiB. It is filled without interruption, at a few nanoseconds
/// per cell. It also ensures that the length of a subsequence fits into a `u16`.
const CELLS_MAX: usize = 4 << 20;
/// Redis rejects a table that would be larger than a value, with cells of this size.
const REDIS_CELL_BYTES: usize = 4;

/// Reply of `LCS`.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum LcsForm {
    /// The subsequence.
    Text,
    /// Its length: `LEN`.
    Length,
    /// The positions of its contiguous parts, the last one first, and its length: `IDX`.
    Matches {
        /// Shorter parts are omitted.
        length_min: u64,
        /// True if each part includes its length.
        with_lengths: bool,
    },
}

/// A part of the subsequence that is contiguous in both values.
struct Match {
    starts: [usize; 2],
    length: usize,
}

impl<'s> Reader<'s> {
    pub(crate) fn lcs(&self, keys: [&[u8]; 2], form: LcsForm, value_bytes_max: usize) -> Reply<'s> {
        let items = keys.map(|key| self.find_and_touch(key));
        if items.iter().flatten().any(|item| !item.kind().is_string()) {
            return Reply::Error(OpError::LcsWrongType);
        }
        let [a, b] = &items.map(|item| item.map(Item::value).unwrap_or_default());
        let cells_count = (a.len() + 1).saturating_mul(b.len() + 1);
        if cells_count > CELLS_MAX.min(value_bytes_max / REDIS_CELL_BYTES) {
            return Reply::Error(OpError::LcsTooLarge);
        }
        let matches = find_matches(a, b);
        let length = Reply::Int(matches.iter().map(|it| it.length as i64).sum());
        match form {
            LcsForm::Text => {
                let bytes = matches.iter().rev().flat_map(|it| &a[it.starts[0]..][..it.length]);
                Reply::Bulk(bytes.copied().collect())
            }
            LcsForm::Length => length,
            LcsForm::Matches { length_min, with_lengths } => {
                let long = matches.iter().filter(|it| it.length as u64 >= length_min);
                let replies = long.map(|it| {
                    let length = with_lengths.then_some(Reply::Int(it.length as i64));
                    Reply::Tuple(it.ranges().into_iter().chain(length).collect())
                });
                Reply::BulkMap(vec![("matches", Reply::Tuple(replies.collect())), ("len", length)])
            }
        }
    }
}

impl Match {
    /// The first and the last position in each value.
    fn ranges(&self) -> [Reply<'static>; 2] {
        let ends = |start: usize| [start, start + self.length - 1].map(|at| Reply::Int(at as i64));
        self.starts.map(|start| Reply::Tuple(ends(start).into()))
    }
}

/// The parts of a longest subsequence, the last one first. Ties are resolved as in Redis.
fn find_matches(a: &[u8], b: &[u8]) -> Vec<Match> {
    let width = b.len() + 1;
    // Row i and column j: the result's length for `a[..i]` and `b[..j]`.
    let mut lengths = vec![0_u16; (a.len() + 1) * width];
    for (i, in_a) in a.iter().enumerate() {
        let (above, row) = lengths[i * width..].split_at_mut(width);
        let mut length = 0;
        for (j, in_b) in b.iter().enumerate() {
            length = (above[j] + u16::from(in_a == in_b)).max(above[j + 1]).max(length);
            row[j + 1] = length;
        }
    }
    let (mut matches, mut i, mut j) = (Vec::new(), a.len(), b.len());
    while i > 0 && j > 0 {
        let pairs = a[..i].iter().rev().zip(b[..j].iter().rev());
        let length = pairs.take_while(|(in_a, in_b)| in_a == in_b).count();
        if length > 0 {
            (i, j) = (i - length, j - length);
            matches.push(Match { starts: [i, j], length });
        } else if lengths[(i - 1) * width + j] > lengths[i * width + j - 1] {
            i -= 1;
        } else {
            j -= 1;
        }
    }
    matches
}
