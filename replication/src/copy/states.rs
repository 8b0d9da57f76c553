//! The states of a replica's [writer](super::writer), and their transitions. Pure.
//!
//! | from | transition | to |
//! |---|---|---|
//! | `Closed`, `Failed`, `Superseded` | `switch`: a new file is complete | `Appending` |
//! | `Appending` | `rest`: nobody needs its entries | `Resting` |
//! | `Resting` | `resume`: somebody does | `Appending` |
//! | `Resting`, `Excerpted` | `begin_excerpts` | `Closed`, and `Excerpted` after `finish_excerpts` |
//! | `Appending` | `supersede`: a new file is about to be listed | `Superseded` |
//! | `Resting`, `Excerpted` | `supersede` | `Closed` |
//! | `Superseded` | `rest` | `Closed` |
//! | `Appending`, `Superseded` | `fail`: a write or sync has failed | `Failed` |
//! | any | `close`: the file or its queue is gone | `Closed` |
//!
//! So no file is continued after a gap, no entry follows an excerpt, and no file gets an excerpt that its successor may lack.

use std::sync::Arc;

use super::open_file::OpenFile;
use super::tap::Tap;

/// A file with the entries that it lacks.
#[derive(Debug, PartialEq, Eq)]
pub(super) struct Tail<F = OpenFile, T = Arc<Tap>> {
    pub(super) file: F,
    pub(super) tap: T,
}

/// The state of the current file. Tests use other types than files and taps.
#[derive(Debug, Default, PartialEq, Eq)]
pub(super) enum Output<F = OpenFile, T = Arc<Tap>> {
    /// No file is open. Only a new one can save further changes.
    #[default]
    Closed,
    /// The same, because of the disk.
    Failed,
    /// The file gets all entries.
    Appending(Tail<F, T>),
    /// The same, but a newer file may be listed.
    Superseded(Tail<F, T>),
    /// The file is synced, and can get either entries or excerpts.
    Resting(F),
    /// The file is synced, and can get only excerpts.
    Excerpted(F),
}

impl<F, T> Output<F, T> {
    pub(super) fn is_appending(&self) -> bool {
        matches!(self, Self::Appending(_) | Self::Superseded(_))
    }

    /// The file, if it gets entries.
    pub(super) fn tail(&mut self) -> Option<&mut Tail<F, T>> {
        match self {
            Self::Appending(tail) | Self::Superseded(tail) => Some(tail),
            Self::Closed | Self::Failed | Self::Resting(_) | Self::Excerpted(_) => None,
        }
    }

    /// The file, if it can get excerpts.
    pub(super) fn idle_file(&self) -> Option<&F> {
        match self {
            Self::Resting(file) | Self::Excerpted(file) => Some(file),
            Self::Closed | Self::Failed | Self::Appending(_) | Self::Superseded(_) => None,
        }
    }

    pub(super) fn supersede(&mut self) {
        *self = match std::mem::take(self) {
            Self::Appending(tail) | Self::Superseded(tail) => Self::Superseded(tail),
            Self::Closed | Self::Resting(_) | Self::Excerpted(_) => Self::Closed,
            Self::Failed => Self::Failed,
        };
    }

    pub(super) fn switch(&mut self, new: Tail<F, T>) {
        let is_superseded = matches!(self, Self::Closed | Self::Failed | Self::Superseded(_));
        assert!(is_superseded, "the old file may have excerpts that the new one lacks");
        *self = Self::Appending(new);
    }

    pub(super) fn rest(&mut self) {
        assert!(self.is_appending(), "only a file that gets entries begins to rest");
        if let Self::Appending(tail) = std::mem::take(self) {
            *self = Self::Resting(tail.file);
        }
    }

    pub(super) fn resume(&mut self, tap: T) {
        let Self::Resting(file) = std::mem::take(self) else {
            unreachable!("only a resting file without excerpts gets entries again");
        };
        *self = Self::Appending(Tail { file, tap });
    }

    /// Takes the file. If the write fails or is cancelled, it has a gap, and stays closed.
    pub(super) fn begin_excerpts(&mut self) -> F {
        let (Self::Resting(file) | Self::Excerpted(file)) = std::mem::take(self) else {
            unreachable!("only an idle file gets excerpts");
        };
        file
    }

    pub(super) fn finish_excerpts(&mut self, file: F) {
        assert!(matches!(self, Self::Closed), "the state is locked during the write");
        *self = Self::Excerpted(file);
    }

    pub(super) fn fail(&mut self) {
        assert!(self.is_appending(), "only a write of entries makes the current file fail");
        *self = Self::Failed;
    }

    pub(super) fn close(&mut self) {
        *self = Self::Closed;
    }
}

/// The durability of the state with which a replica begins a generation.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq)]
pub(super) enum Bootstrap {
    /// The replica has begun none.
    #[default]
    NotBegun,
    /// A new start would reach that state from the same files, so it needs no file of its own.
    Repeatable,
    /// Its first entry is committed without a file.
    Unsaved,
    /// A file has it, or persistence was off.
    Saved,
}

impl Bootstrap {
    pub(super) fn commit(&mut self) {
        if *self != Self::Repeatable {
            *self = Self::Unsaved;
        }
    }

    pub(super) fn save(&mut self) {
        if *self == Self::Unsaved {
            *self = Self::Saved;
        }
    }
}

/// The origin of the changes to the state machine, for a snapshot of it. It only advances, in this order.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq, PartialOrd, Ord)]
pub(super) enum Source {
    /// Only the local log.
    #[default]
    Log,
    /// Also received snapshots, up to this index.
    Received(u64),
    /// The state is about to be moved or freed.
    Discarded,
}

impl Source {
    pub(super) fn advance(&mut self, to: Self) {
        *self = to.max(*self);
    }
}

#[cfg(test)]
mod tests {
    use super::Output::{Appending, Closed, Excerpted, Failed, Resting, Superseded};
    use super::*;

    type State = Output<&'static str, ()>;
    const OLD: Tail<&str, ()> = Tail { file: "old", tap: () };
    const NEW: Tail<&str, ()> = Tail { file: "new", tap: () };

    /// The result of a transition from each state; `None` if an assertion forbids it.
    fn results(transition: fn(&mut State)) -> [Option<State>; 6] {
        let all =
            [Closed, Failed, Appending(OLD), Superseded(OLD), Resting("old"), Excerpted("old")];
        all.map(|mut state| {
            let run = move || {
                transition(&mut state);
                state
            };
            std::panic::catch_unwind(run).ok()
        })
    }

    #[test]
    fn a_file_is_superseded_before_it_is_replaced_and_never_rests_again() {
        let superseded = [Closed, Failed, Superseded(OLD), Superseded(OLD), Closed, Closed];
        assert_eq!(results(State::supersede), superseded.map(Some));
        let new = || Some(Appending(NEW));
        assert_eq!(results(|it| it.switch(NEW)), [new(), new(), None, new(), None, None]);
        assert_eq!(
            results(State::rest),
            [None, None, Some(Resting("old")), Some(Closed), None, None]
        );
    }

    #[test]
    fn no_entry_follows_an_excerpt_or_a_failure() {
        assert_eq!(
            results(|it| it.resume(())),
            [None, None, None, None, Some(Appending(OLD)), None]
        );
        assert_eq!(results(State::fail), [None, None, Some(Failed), Some(Failed), None, None]);
    }

    #[test]
    fn only_an_idle_file_gets_excerpts_and_an_unfinished_write_closes_it() {
        let unfinished = results(|it| assert_eq!(it.begin_excerpts(), "old"));
        assert_eq!(unfinished, [None, None, None, None, Some(Closed), Some(Closed)]);
        let finished = results(|it| {
            let file = it.begin_excerpts();
            it.finish_excerpts(file);
        });
        assert_eq!(finished[4..], [Some(Excerpted("old")), Some(Excerpted("old"))]);
    }

    #[test]
    fn a_bootstrap_is_unsaved_until_its_first_file_unless_it_is_repeatable() {
        use Bootstrap::{NotBegun, Repeatable, Saved, Unsaved};
        for [mut state, committed, saved] in [[NotBegun, Unsaved, Saved], [Repeatable; 3]] {
            state.commit();
            assert_eq!(state, committed);
            state.save();
            assert_eq!(state, saved);
        }
    }

    #[test]
    fn a_late_snapshot_neither_lowers_the_index_nor_revives_a_discarded_state() {
        for before in [Source::Received(7), Source::Discarded] {
            let mut source = before;
            source.advance(Source::Received(5));
            assert_eq!(source, before);
        }
    }
}
