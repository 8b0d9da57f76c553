//! The part of a stream after its entries.

use std::io::BufRead;

use scatterhoard_rdb::encoding::TYPE_STREAM_5;
use scatterhoard_rdb::stream::{self, Header, Pending};
use scatterhoard_rdb::{Element, Encoding};

use crate::error::require;
use crate::input::Input;
use crate::{Group, PendingEntry, Problem, StreamState};

/// Each pending entry gets a copy of the name of its consumer. The copies may be this many times as large as their input.
const NAMES_EXPANSION_MAX: u64 = 1024;

#[derive(Debug)]
pub(super) struct StreamEnd {
    pub(super) state: StreamState,
    /// The position of the number of groups in the value.
    pub(super) groups_offset: usize,
}

/// The bytes before the groups of a stream that never had an entry.
pub(super) const fn without_entries(encoding: Encoding) -> &'static [u8] {
    if encoding.kind == TYPE_STREAM_5 { &[0; 4] } else { &[0; 9] }
}

pub(super) fn read(
    input: &mut Input<impl BufRead>,
    kind: u8,
    each: &mut impl FnMut(Element<'_>) -> Result<(), Problem>,
) -> Result<StreamEnd, Problem> {
    let start = input.offset;
    let header = stream::walk_entries(input, kind, each)?;
    let groups_start = input.offset;
    let mut groups = stream::read_groups(input, kind, &header)?;
    let consumers = groups.iter().flat_map(|group| &group.consumers);
    let copies = consumers.map(|it| (it.name.len() as u64).saturating_mul(it.pending.len() as u64));
    let fits =
        copies.fold(0, u64::saturating_add) / NAMES_EXPANSION_MAX <= input.offset - groups_start;
    require(fits, "the name of a consumer is too long for so many pending entries")?;
    groups.sort_by(|a, b| a.name.cmp(&b.name));
    let Header { last_id, max_deleted_id, entries_added, .. } = header;
    let groups = groups.into_iter().map(group_of).collect();
    Ok(StreamEnd {
        state: StreamState { last_id, max_deleted_id, entries_added, groups },
        groups_offset: (groups_start - start) as usize,
    })
}

fn group_of(group: stream::Group) -> Group {
    let owners = group.consumers.iter().map(|it| (&it.name[..], &it.pending));
    let pending = owners.chain([(&[][..], &group.released)]).flat_map(|(name, owned)| {
        owned.iter().map(|&Pending { id, delivered_at_ms, deliveries_count }| PendingEntry {
            id,
            consumer: name.to_vec(),
            delivered_at_ms,
            deliveries_count,
        })
    });
    let pending = pending.collect();
    let mut consumers = Vec::from_iter(group.consumers.into_iter().map(|it| it.name));
    consumers.sort();
    let (name, last_delivered_id) = (group.name, group.last_id);
    Group { name, last_delivered_id, entries_read: group.entries_read, consumers, pending }
}
