//! Stamps: texts that change when cached values may have become old without an entry. Pure.

use serde::Deserialize;

use super::file::{File, Rule};
use super::generations::Generations;

/// The values of `reset_after`, and the events that always reset.
#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord, Deserialize)]
#[serde(rename_all = "lowercase")]
pub(super) enum Cause {
    Columns,
    Failover,
    Recovery,
    #[serde(skip)]
    Triggers,
    #[serde(skip)]
    Skips,
    #[serde(skip)]
    Truncation,
}

pub(super) struct Stamp<'a> {
    pub(super) cause: Cause,
    /// `None`: all of them.
    pub(super) rule: Option<&'a Rule>,
    pub(super) text: String,
}

impl Cause {
    pub(super) const ALL: [Self; 6] = [
        Self::Columns,
        Self::Failover,
        Self::Recovery,
        Self::Triggers,
        Self::Skips,
        Self::Truncation,
    ];

    pub(super) fn name(self) -> &'static str {
        match self {
            Self::Columns => "columns",
            Self::Failover => "failover",
            Self::Recovery => "recovery",
            Self::Triggers => "triggers",
            Self::Skips => "skips",
            Self::Truncation => "truncation",
        }
    }

    pub(super) fn text(self) -> &'static str {
        match self {
            Self::Columns => "its columns have changed",
            Self::Failover => "the database has a new timeline, after a failover or a restore",
            Self::Recovery => "the cluster has started or recovered, and may have lost writes",
            Self::Triggers => "its triggers or partitions have changed",
            Self::Skips => "triggers have skipped entries",
            Self::Truncation => "it was truncated or rebuilt, or its partitions have changed",
        }
    }

    pub(super) fn resets(self, file: &File) -> bool {
        matches!(self, Self::Triggers | Self::Skips | Self::Truncation)
            || file.reset_after.contains(&self)
    }
}

impl Stamp<'_> {
    /// Returns true if its event has happened since the last stamp.
    pub(super) fn shows_event(&self, last: Option<&str>) -> bool {
        match (self.cause, last) {
            (Cause::Skips, _) => self.text != "0" && last != Some(&self.text),
            (_, None) => false,
            (Cause::Recovery, Some(last)) => {
                Generations::parse(&self.text).is_recovery_of(&Generations::parse(last))
            }
            (
                Cause::Columns | Cause::Failover | Cause::Triggers | Cause::Truncation,
                Some(last),
            ) => last != self.text,
        }
    }
}
