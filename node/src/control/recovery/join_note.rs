//! The note `join` in a data folder, from cluster version 6 on: the addresses of `--join` at the last admission.
//!
//! Copies get another list. So a folder at a new address with the same one has moved, even if no node in that list is left.

use std::collections::BTreeSet;
use std::net::SocketAddr;
use std::sync::Arc;
use std::time::Duration;

use scatterhoard_ring::Feature;
use serde::{Deserialize, Serialize};
use tokio::time::Instant;

use super::answer::TIMEOUT;
use crate::control::context::ControlContext;
use crate::control::discovery::join_list::Addresses;

const NAME: &str = "join";

/// Pause after a failed write.
const RETRY_INTERVAL: Duration = Duration::from_secs(10);

#[derive(PartialEq, Eq, Serialize, Deserialize)]
struct Note {
    own: SocketAddr,
    list: BTreeSet<SocketAddr>,
}

impl Note {
    /// `None` if the list is absent, or has an unresolved name.
    fn new(core: &ControlContext, list: &Addresses) -> Option<Self> {
        let is_known = list.unresolved.is_empty() && !list.resolved.is_empty();
        is_known.then(|| Self { own: core.shared.endpoints.peer, list: list.resolved.clone() })
    }

    async fn read(core: &ControlContext) -> Option<Self> {
        let content = core.shared.storage.as_ref()?.folder.read_note(NAME).await.ok()??;
        serde_json::from_slice(&content).ok()
    }
}

/// Writes the note of a node that has been admitted, as soon as the cluster version has it and the folder is in use.
pub(crate) async fn write(core: Arc<ControlContext>) {
    let Some(storage) = &core.shared.storage else { return };
    let mut maps = core.shared.cluster_map.subscribe();
    while !core.shared.allows(Feature::JoinLists) || !core.shared.is_persistent() {
        let Ok(()) = maps.changed().await else { return };
    }
    let list = core.discovery.join_list.resolve(&core.shared.net, Instant::now() + TIMEOUT).await;
    let note = Note::new(&core, &list);
    if note != Note::read(&core).await {
        let content = serde_json::to_vec(&note).expect("addresses are valid JSON");
        while storage.folder.write_note(NAME, content.clone()).await.is_err() {
            tokio::time::sleep(RETRY_INTERVAL).await;
        }
    }
}

/// The noted addresses.
pub(super) async fn noted_list(core: &ControlContext) -> BTreeSet<SocketAddr> {
    Note::read(core).await.map(|it| it.list).unwrap_or_default()
}

/// Returns true if the list has the noted addresses. The entry for this node itself may have followed its move.
pub(super) async fn is_unchanged(core: &ControlContext, list: &Addresses) -> bool {
    Note::read(core).await.zip(Note::new(core, list)).is_some_and(|(old, new)| {
        let followed = old.list.iter().map(|&it| if it == old.own { new.own } else { it });
        new.list == old.list || new.list == BTreeSet::from_iter(followed)
    })
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn the_note_of_0_1_5_is_read_and_written() {
        let path = scatterhoard_recorded::path("0.1.5/records/join.json");
        let text = std::fs::read_to_string(path).unwrap();
        let note: Note = serde_json::from_str(&text).unwrap();
        assert_eq!((note.own.port(), note.list.len()), (24_153, 3));
        assert_eq!(serde_json::to_string(&note).unwrap(), text.trim_end());
    }
}
