//! `XNACK`, which append-only files of Redis 8.8 have, but nodes do not.

use crate::collection::editor::Editor;
use crate::types::stream::groups::open_consumer;
use crate::types::stream::layout::Pending;
use crate::{OpError, StreamId};

/// The number of deliveries after `XNACK`.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum Deliveries {
    /// `SILENT`.
    OneLess,
    /// `FAIL`.
    Same,
    /// `FATAL` and `RETRYCOUNT`.
    Exactly(u64),
}

/// A write that is never logged.
#[derive(Debug)]
#[expect(missing_docs, reason = "each field is named after its command argument")]
#[non_exhaustive]
pub enum LaterStreamWrite<'a> {
    /// `XNACK`. As in a converted payload, the entries go to the consumer with an empty name.
    Release { group: &'a [u8], ids: Vec<StreamId>, deliveries: Deliveries, is_forced: bool },
}

impl LaterStreamWrite<'_> {
    pub(crate) fn apply(&self, editor: &mut Editor<'_>) -> Result<(), OpError> {
        let Self::Release { group, ref ids, deliveries, is_forced } = *self;
        let group = editor.stream().group(group).ok_or(OpError::NoSuchKey)?;
        for &id in ids {
            let stream = editor.stream();
            let forced = (is_forced && stream.entry(id).is_some()).then_some(0);
            let count = stream.pending(group, id).map(|it| it.deliveries_count).or(forced);
            let deliveries_count = match (count, deliveries) {
                (None, _) => continue,
                (Some(count), Deliveries::OneLess) => count.saturating_sub(1),
                (Some(count), Deliveries::Same) | (_, Deliveries::Exactly(count)) => count,
            };
            let consumer = open_consumer(editor, group, b"").number;
            editor.put_pending(group, id, Pending { consumer, delivered_at: 0, deliveries_count });
        }
        Ok(())
    }
}
