//! The values that were read from a key that is only appended to and flushed.
//!
//! Of a text that no read can see, only the length matters. All such texts of one length are replaced by the same one.
//! Otherwise the search would try each order of the appends that a flush in doubt may have removed.

use std::collections::BTreeSet;

use bytes::Bytes;

pub(super) struct ReadTexts {
    texts: BTreeSet<Bytes>,
    /// A byte that none of them has.
    filler: u8,
}

impl ReadTexts {
    /// `None`: the texts have all bytes.
    pub(super) fn new(texts: impl Iterator<Item = Bytes>) -> Option<Self> {
        let texts = BTreeSet::from_iter(texts);
        let filler = (0..=u8::MAX).find(|byte| !texts.iter().any(|text| text.contains(byte)))?;
        Some(Self { texts, filler })
    }

    /// Replaces a value that cannot grow into one that was read.
    pub(super) fn mask_value(&self, value: &mut Bytes) {
        let next = self.texts.range::<Bytes, _>(&*value..).next();
        if !next.is_some_and(|text| text.starts_with(value)) {
            *value = self.filler_for(value);
        }
    }

    /// The replacement of an appended text, if no read has seen it.
    pub(super) fn masked_part(&self, part: &Bytes) -> Option<Bytes> {
        let has_part = |text: &Bytes| text.windows(part.len()).any(|it| it == part);
        (!part.is_empty() && !self.texts.iter().any(has_part)).then(|| self.filler_for(part))
    }

    fn filler_for(&self, text: &[u8]) -> Bytes {
        vec![self.filler; text.len()].into()
    }
}
