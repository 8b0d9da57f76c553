//! Histories of pipelines: they must be strictly serializable, in an order that agrees with each pipeline.
//!
//! Two commands of a pipeline are ordered if they use the same partition, or if a fence is between them or is one of
//! them. Only a command that is done orders later ones: one in doubt may take effect at any later time.

use super::{Counterexample, Transaction, check_with_order};

/// A command of a pipeline, or the commands from `MULTI` to `EXEC`.
#[derive(Clone, Debug)]
pub struct Command {
    /// True if it follows all earlier commands and precedes all later ones, in any partition.
    pub is_fence: bool,
    /// Its atomic parts, which have no order among them. `WAIT` has none.
    pub parts: Vec<Part>,
}

/// An atomic part of a command.
#[derive(Clone, Debug)]
pub struct Part {
    /// Equal for parts whose keys are certainly in one partition. The slot is valid in spite of reshapes.
    pub partition: u64,
    /// Its steps and its outcome.
    pub transaction: Transaction,
}

/// The pipelines of all clients.
#[derive(Debug, Default)]
pub struct PipelineHistory {
    transactions: Vec<Transaction>,
    /// Positions of an earlier and a later transaction.
    order: Vec<[usize; 2]>,
}

impl PipelineHistory {
    /// Adds a pipeline. The time is quadratic in its length.
    pub fn record(&mut self, pipeline: impl IntoIterator<Item = Command>) {
        // The parts that are done, by position and partition. The first ones precede a fence, or are part of one.
        let mut done: Vec<(usize, u64)> = Vec::new();
        let mut fenced_count = 0;
        for Command { is_fence, parts } in pipeline {
            let earlier_count = done.len();
            for Part { partition, transaction } in parts {
                let position = self.transactions.len();
                for (at, &(earlier, other)) in done[..earlier_count].iter().enumerate() {
                    if is_fence || at < fenced_count || other == partition {
                        self.order.push([earlier, position]);
                    }
                }
                done.extend(transaction.done_at().map(|_| (position, partition)));
                self.transactions.push(transaction);
            }
            if is_fence {
                fenced_count = done.len();
            }
        }
    }

    /// Checks the history.
    ///
    /// # Errors
    /// It is not strictly serializable, or only in an order that contradicts a pipeline.
    ///
    /// # Panics
    /// If two steps append the same token.
    pub fn check(&self) -> Result<(), Counterexample> {
        check_with_order(&self.transactions, &self.order)
    }

    /// The parts of all commands, at the positions that a counterexample names.
    #[must_use]
    pub fn transactions(&self) -> &[Transaction] {
        &self.transactions
    }
}

#[cfg(test)]
mod tests {
    use super::super::Completion;
    use super::super::tests::{done, unknown};
    use super::*;

    /// Parses a step such as `x+1` or `x=1`, with `?` if it is in doubt and `-` if it is refused. The keys `x` and `y` are
    /// in one partition, and `z` is in another.
    fn part(text: &str) -> Part {
        let transaction = match text.split_at(1) {
            ("?", step) => unknown(0, step),
            ("-", step) => {
                Transaction { outcome: Completion::Refused("OOM".to_owned()), ..unknown(0, step) }
            }
            _ => done(0, 9, text),
        };
        Part { partition: text.contains('z').into(), transaction }
    }

    /// Checks concurrent pipelines. `&` joins the parts of a command, and `!` precedes a fence.
    fn check(pipelines: &[&str]) -> Result<(), Counterexample> {
        let command = |text: &str| Command {
            is_fence: text.starts_with('!'),
            parts: text.trim_start_matches('!').split_terminator('&').map(part).collect(),
        };
        let mut history = PipelineHistory::default();
        pipelines.iter().for_each(|pipeline| history.record(pipeline.split(' ').map(command)));
        assert_eq!(super::super::check(history.transactions()), Ok(()), "only order is wrong");
        history.check()
    }

    #[track_caller]
    fn assert_verdicts(accepted: &[&[&str]], rejected: &[&[&str]]) {
        accepted.iter().for_each(|it| assert_eq!(check(it), Ok(()), "{it:?}"));
        rejected.iter().for_each(|it| assert!(check(it).is_err(), "{it:?}"));
    }

    #[test]
    fn a_read_must_not_move_past_a_write_to_any_key_of_its_partition() {
        assert_verdicts(
            &[&["x= x+1 x=1"], &["x+1 y=", "y+2 x=1"], &["y=2 x+1", "x= y+2"]],
            &[
                &["x+1 x="],
                &["x=1 x+1"],
                &["x+1 x+2", "x=2,1"],
                &["x+1 y=", "y+2 x="],
                &["y=2 x+1", "x=1 y+2"],
                &["x+1 y+2", "y=2 x="],
            ],
        );
    }

    #[test]
    fn partitions_are_ordered_only_by_fences() {
        assert_verdicts(
            &[&["x+1 z+2", "z=2 ! x="], &["! x+1 z+2 !", "z=2 ! x="], &["x+1 z=", "z+2 x="]],
            &[
                &["x+1 ! z+2", "z=2 ! x="],
                &["x+1 !z+2", "z=2 ! x="],
                &["!x+1 z+2", "z=2 ! x="],
                &["!x+1 !z=", "!z+2 !x="],
            ],
        );
    }

    #[test]
    fn the_parts_of_a_command_are_ordered_with_other_commands_but_not_with_each_other() {
        assert_verdicts(
            &[&["!x+1&z+2", "z=2 ! x="], &["x+1 y+2", "y=2&x="]],
            &[&["x+1 z+2 x=1&z="], &["!x+1&z+2 y+3", "y=3 ! z="]],
        );
    }

    #[test]
    fn a_write_in_doubt_may_be_late_but_not_early() {
        assert_verdicts(
            &[&["?x+1 x=", "x=1"], &["?x+1 ! z+2", "z=2 ! x=", "x=1"], &["x+1 ?x+2 x=1"]],
            &[&["x=1 ?x+1"], &["x+1 ?x+2", "x=2,1"]],
        );
    }

    #[test]
    fn a_failed_command_does_not_separate_the_others() {
        assert_verdicts(
            &[&["x+1 -x+2 x=1"]],
            &[&["x+1 -x+2 x="], &["x+1 ?y+2 x="], &["x+1 !-y+2 z+3", "z=3 ! x="]],
        );
    }

    #[test]
    fn the_explanation_names_the_order_of_the_pipeline() {
        let explanation = check(&["x+1 x="]).unwrap_err().explanation;
        assert!(explanation.contains("T0 precedes T1 in their pipeline"), "{explanation}");
    }
}
