//! A borrowed, cheaply copied view of a command's arguments.

use std::fmt;
use std::iter::FusedIterator;
use std::ops::{Index, Range};

/// The arguments of one command, starting with its name. A view: copying it copies no argument.
#[derive(Clone, Copy)]
pub struct Args<'a>(Source<'a>);

/// Storage of the arguments. The parser treats received commands and commands built in code alike.
#[derive(Clone, Copy)]
enum Source<'a> {
    Ranges { bytes: &'a [u8], ranges: &'a [ArgRange] },
    Slices(&'a [&'a [u8]]),
    Vecs(&'a [Vec<u8>]),
}

/// Position of one argument in the bytes of its command. It is half the size of a slice, so a command with a
/// million small arguments needs little more memory than its bytes.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(crate) struct ArgRange {
    start: u32,
    bytes: u32,
}

impl ArgRange {
    /// Maximum end offset of a range.
    pub(crate) const END_MAX: usize = u32::MAX as usize;

    pub(crate) fn new(range: Range<usize>) -> Self {
        assert!(range.end <= Self::END_MAX, "the limits keep requests below 4 GiB");
        Self { start: range.start as u32, bytes: (range.end - range.start) as u32 }
    }

    fn slice(self, bytes: &[u8]) -> &[u8] {
        let start = self.start as usize;
        &bytes[start..start + self.bytes as usize]
    }
}

impl<'a> Args<'a> {
    pub(crate) fn new(bytes: &'a [u8], ranges: &'a [ArgRange]) -> Self {
        Self(Source::Ranges { bytes, ranges })
    }

    /// Number of arguments, including the command's name.
    #[must_use]
    pub fn len(self) -> usize {
        match self.0 {
            Source::Ranges { ranges, .. } => ranges.len(),
            Source::Slices(slices) => slices.len(),
            Source::Vecs(vecs) => vecs.len(),
        }
    }

    /// Returns true if there are no arguments. A decoded [`Request`](crate::Request) has at least one.
    #[must_use]
    pub fn is_empty(self) -> bool {
        self.len() == 0
    }

    /// The argument at this index; 0 is the command's name.
    #[must_use]
    #[inline]
    pub fn get(self, index: usize) -> Option<&'a [u8]> {
        match self.0 {
            Source::Ranges { bytes, ranges } => ranges.get(index).map(|range| range.slice(bytes)),
            Source::Slices(slices) => slices.get(index).copied(),
            Source::Vecs(vecs) => vecs.get(index).map(Vec::as_slice),
        }
    }

    /// The arguments from this index on.
    #[must_use]
    #[inline]
    pub fn words_from(self, first: usize) -> Vec<&'a [u8]> {
        (first..self.len()).map(|index| self.get(index).unwrap_or_default()).collect()
    }

    /// Iterates over the arguments in order, starting with the command's name.
    #[must_use]
    pub fn iter(self) -> ArgsIter<'a> {
        ArgsIter { args: self, indexes: 0..self.len() }
    }
}

impl Index<usize> for Args<'_> {
    type Output = [u8];

    /// # Panics
    /// If the index is out of range.
    #[inline]
    fn index(&self, index: usize) -> &[u8] {
        match self.get(index) {
            Some(arg) => arg,
            None => panic!("argument {index} of a command of {}", self.len()),
        }
    }
}

impl<'a> From<&'a [&'a [u8]]> for Args<'a> {
    fn from(slices: &'a [&'a [u8]]) -> Self {
        Self(Source::Slices(slices))
    }
}

impl<'a, const COUNT: usize> From<&'a [&'a [u8]; COUNT]> for Args<'a> {
    fn from(slices: &'a [&'a [u8]; COUNT]) -> Self {
        Self(Source::Slices(slices))
    }
}

impl<'a> From<&'a Vec<&'a [u8]>> for Args<'a> {
    fn from(slices: &'a Vec<&'a [u8]>) -> Self {
        Self(Source::Slices(slices))
    }
}

impl<'a> From<&'a [Vec<u8>]> for Args<'a> {
    fn from(vecs: &'a [Vec<u8>]) -> Self {
        Self(Source::Vecs(vecs))
    }
}

impl<'a> From<&'a Vec<Vec<u8>>> for Args<'a> {
    fn from(vecs: &'a Vec<Vec<u8>>) -> Self {
        Self(Source::Vecs(vecs))
    }
}

impl<'a> IntoIterator for Args<'a> {
    type Item = &'a [u8];
    type IntoIter = ArgsIter<'a>;

    fn into_iter(self) -> ArgsIter<'a> {
        self.iter()
    }
}

impl PartialEq for Args<'_> {
    fn eq(&self, other: &Self) -> bool {
        self.iter().eq(other.iter())
    }
}

impl Eq for Args<'_> {}

impl fmt::Debug for Args<'_> {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.debug_list().entries(self.iter().map(|arg| arg.escape_ascii().to_string())).finish()
    }
}

/// A shorter request is copied at once, with the headers between its arguments.
const WHOLE_COPY_BYTES_MAX: usize = 1024;

/// A copy of the arguments of one command.
#[derive(Clone, Debug)]
pub struct OwnedArgs {
    bytes: Box<[u8]>,
    ranges: Box<[ArgRange]>,
}

impl OwnedArgs {
    /// Copies arguments.
    ///
    /// # Panics
    /// If they have 4 GiB or more, which no decoded request has.
    #[must_use]
    pub fn new(args: Args<'_>) -> Self {
        if let Source::Ranges { bytes, ranges: ranges @ [.., last] } = args.0
            && let Some(bytes) = bytes.get(..last.start as usize + last.bytes as usize)
            && bytes.len() <= WHOLE_COPY_BYTES_MAX
        {
            return Self { bytes: bytes.into(), ranges: ranges.into() };
        }
        let mut bytes = Vec::with_capacity(args.iter().map(<[u8]>::len).sum());
        let mut ranges = Vec::with_capacity(args.len());
        for arg in args {
            ranges.push(ArgRange::new(bytes.len()..bytes.len() + arg.len()));
            bytes.extend_from_slice(arg);
        }
        Self { bytes: bytes.into(), ranges: ranges.into() }
    }

    /// The arguments.
    #[must_use]
    pub fn args(&self) -> Args<'_> {
        Args::new(&self.bytes, &self.ranges)
    }

    /// The size of its allocations.
    #[must_use]
    pub fn held_bytes(&self) -> usize {
        self.bytes.len() + size_of_val(&*self.ranges)
    }
}

/// Iterator over the arguments of one command. See [`Args::iter`].
#[derive(Clone, Debug)]
pub struct ArgsIter<'a> {
    args: Args<'a>,
    indexes: Range<usize>,
}

impl<'a> Iterator for ArgsIter<'a> {
    type Item = &'a [u8];

    #[inline]
    fn next(&mut self) -> Option<&'a [u8]> {
        self.args.get(self.indexes.next()?)
    }

    fn size_hint(&self) -> (usize, Option<usize>) {
        self.indexes.size_hint()
    }

    fn nth(&mut self, count: usize) -> Option<&'a [u8]> {
        self.args.get(self.indexes.nth(count)?)
    }
}

impl DoubleEndedIterator for ArgsIter<'_> {
    fn next_back(&mut self) -> Option<Self::Item> {
        self.args.get(self.indexes.next_back()?)
    }
}

impl ExactSizeIterator for ArgsIter<'_> {}

impl FusedIterator for ArgsIter<'_> {}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn received_and_created_commands_are_equal() {
        let owned = vec![b"SET".to_vec(), b"k".to_vec(), b"v".to_vec()];
        let slices: [&[u8]; 3] = [b"SET", b"k", b"v"];
        let ranges = [ArgRange::new(0..3), ArgRange::new(4..5), ArgRange::new(6..7)];

        for args in [Args::from(&owned), Args::from(&slices), Args::new(b"SET k v", &ranges)] {
            assert_eq!(args.len(), 3);
            assert_eq!(&args[1], b"k");
            assert_eq!(args.get(3), None);
            assert_eq!(args, Args::from(&slices));
            assert_eq!(args.iter().rev().collect::<Vec<_>>(), [&b"v"[..], b"k", b"SET"]);
            assert_eq!(args.iter().nth(2), Some(&b"v"[..]));
            assert_eq!(format!("{args:?}"), r#"["SET", "k", "v"]"#);
        }
    }
}
