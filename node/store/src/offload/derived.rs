//! Images of [`Write::Replace`] that name the sources of a value instead of containing it. So a large collection is
//! renamed, copied or stored to another slot without passing through the log.
//!
//! ```text
//! image   8, kind u8, fields of a copy or a store to the replaced key
//! ```
//! This is the only step that reads other slots than its own. It marks them as written, so that a slot from a snapshot
//! shows whether it is newer than the step. If it is, or has not arrived, and the target still needs the step, the value
//! is lost for this replica: the entry is invalid for it, so the snapshot starts again or the replica is replaced.
//! Leaders therefore do not log such a step while they send a snapshot.

use scatterhoard_ring::Slot;

use crate::log::codec::FieldReader;
use crate::log::step_class::StepClass;
use crate::log::write_codec::Field;
use crate::store::EntryScope;
use crate::table::writer::Writer;
use crate::{
    CorruptEntry, EntryVersion, LogEntry, LoggedStep, MultiKeyWrite, Reply, Step, Store, Write,
    keys_of_write,
};

/// No encoded item starts with this byte.
const MARK: u8 = 8;

impl<'a> Write<'a> {
    /// The image that gives the target of this write its new value, with that key. `None` if the write has no such image.
    /// It is only valid in an entry of [`EntryVersion::V2`](crate::EntryVersion::V2), if the write has taken effect.
    #[must_use]
    pub fn derived_image(&self) -> Option<(&'a [u8], Vec<u8>)> {
        let (to, write) = match *self {
            Self::Rename { from, to, .. } | Self::Copy { from, to, .. } => {
                (to, &Self::Copy { from, to, replace: true })
            }
            Self::MultiKey(MultiKeyWrite::Store { to, .. }) => (to, self),
            _ => return None,
        };
        let mut image = vec![MARK];
        write.encode(&mut image);
        Some((to, image))
    }

    /// The write in the image of this one, if it is derived.
    ///
    /// # Errors
    /// The image is invalid.
    #[inline]
    pub fn derivation(&self) -> Result<Option<Self>, CorruptEntry> {
        match *self {
            Self::Replace { key, image: [MARK, rest @ ..], .. } => decode(key, rest).map(Some),
            _ => Ok(None),
        }
    }
}

fn decode<'a>(key: &[u8], encoded: &'a [u8]) -> Result<Write<'a>, CorruptEntry> {
    let mut fields = FieldReader(encoded);
    let write = Write::decode(&mut fields)?;
    match write {
        Write::Copy { to, .. } | Write::MultiKey(MultiKeyWrite::Store { to, .. })
            if to == key && fields.0.is_empty() && write.sort_with_patterns().is_none() =>
        {
            Ok(write)
        }
        _ => Err(CorruptEntry("invalid derivation of a key")),
    }
}

impl LogEntry<'_> {
    /// Returns true if a step is derived, so that the entry cannot be applied to slots of different ages.
    #[must_use]
    pub fn has_derivation(&self) -> bool {
        self.frames().filter(|frame| frame.class() == StepClass::Image).any(|frame| {
            matches!(frame.decode(), Ok(LoggedStep::Write(it)) if matches!(it.write.derivation(), Ok(Some(_))))
        })
    }
}

impl Store {
    /// Checks that each derived value that its slot needs has its sources. It must precede the first step: after the error,
    /// a snapshot starts again, and the store is still used.
    pub(crate) fn check_derivations(
        &self,
        scope: EntryScope,
        entry: &LogEntry<'_>,
    ) -> Result<(), CorruptEntry> {
        for frame in entry.frames().filter(|frame| frame.class() == StepClass::Image) {
            let LoggedStep::Write(Step { slot, write }) = frame.decode()? else { continue };
            let Some(derivation) = write.derivation()? else { continue };
            if scope.entry_version == EntryVersion::V1 {
                return Err(CorruptEntry("a derived value in an entry of the first version"));
            }
            let (_, is_needed) = self.target(scope, slot)?;
            for key in keys_of_write(&derivation) {
                if is_needed && !self.target(scope, Slot::for_key(key))?.1 {
                    return Err(CorruptEntry(
                        "a snapshot has passed the source of a derived value",
                    ));
                }
            }
        }
        Ok(())
    }
}

impl Writer<'_> {
    /// Executes the write in a derived image. The table must have its sources.
    pub(crate) fn replace_by_derivation(
        &mut self,
        key: &[u8],
        derivation: &Write<'_>,
    ) -> Result<Reply<'static>, CorruptEntry> {
        // The cause of the replacement determines the events.
        let events = std::mem::take(self.events);
        let reply = self.write(derivation);
        *self.events = events;
        if let Some(at) = self.find_key(key).value_at {
            let index = self.index.saturating_sub(1);
            self.table.modify(at, |item| item.set_written_index(index));
        }
        reply.map(|_| Reply::Ok)
    }
}
