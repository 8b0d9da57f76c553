//! The decision of a start about the files that Redis would load: import them, keep the node's own state, or refuse to start.

use super::record::Role;

/// The keys that a node has without the files of Redis.
#[derive(Clone, Copy, Debug)]
pub(super) enum OwnKeys {
    /// The node is new, has left its cluster, or has no persistence.
    Absent,
    UnfinishedImport,
    Saved,
}

/// The files, compared with the record.
#[derive(Clone, Copy, Debug)]
pub(super) enum Files {
    Recorded(Role),
    /// Not recorded, and modified after the node last used its data folder.
    Newer,
    /// Not recorded, with an earlier time. `cp -p` and `mv` keep the time of a backup.
    Older,
    Unreadable,
}

#[derive(Clone, Copy, Debug)]
pub(super) struct Facts {
    pub(super) files: Files,
    pub(super) own_keys: OwnKeys,
    /// False without a record, and with one of release 0.1.2, which may lack files that it has ignored.
    pub(super) has_complete_record: bool,
}

#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(super) enum Decision {
    /// Applies only if the node creates a cluster.
    Import,
    Keep,
    /// The files may have been there at earlier starts, and an upgrade must not stop for them.
    KeepAndWarn,
    /// Only the operator knows which keys count.
    Refuse,
}

pub(super) fn decide(facts: Facts) -> Decision {
    match (facts.own_keys, facts.files) {
        (OwnKeys::Saved, Files::Recorded(_)) => Decision::Keep,
        (OwnKeys::Saved, Files::Older | Files::Unreadable) if !facts.has_complete_record => {
            Decision::KeepAndWarn
        }
        (OwnKeys::Saved, Files::Older | Files::Newer) | (_, Files::Unreadable) => Decision::Refuse,
        (OwnKeys::Absent, Files::Recorded(Role::OnlyCopy)) => Decision::Import,
        // A cluster has continued from these keys, so they would bring back deleted ones.
        (OwnKeys::Absent, Files::Recorded(_)) => Decision::Keep,
        (OwnKeys::Absent, Files::Older | Files::Newer) | (OwnKeys::UnfinishedImport, _) => {
            Decision::Import
        }
    }
}

#[cfg(test)]
mod tests {
    use super::Decision::{Import, Keep, KeepAndWarn, Refuse};
    use super::*;

    #[test]
    fn each_state_of_the_files_has_a_decision() {
        let cases = [
            (OwnKeys::Absent, true),
            (OwnKeys::UnfinishedImport, true),
            (OwnKeys::Saved, true),
            (OwnKeys::Saved, false),
        ];
        for (files, expected) in [
            (Files::Recorded(Role::Seen), [Keep, Import, Keep, Keep]),
            (Files::Recorded(Role::Export), [Keep, Import, Keep, Keep]),
            (Files::Recorded(Role::OnlyCopy), [Import, Import, Keep, Keep]),
            (Files::Newer, [Import, Import, Refuse, Refuse]),
            (Files::Older, [Import, Import, Refuse, KeepAndWarn]),
            (Files::Unreadable, [Refuse, Refuse, Refuse, KeepAndWarn]),
        ] {
            let decisions = cases.map(|(own_keys, has_complete_record)| {
                decide(Facts { files, own_keys, has_complete_record })
            });
            assert_eq!(decisions, expected, "{files:?}");
        }
    }
}
