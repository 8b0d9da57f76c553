//! Infers the order of appends from the reads of a history, and from it the dependencies between transactions.

use std::collections::{BTreeMap, BTreeSet};

use super::graph::{Dependency, Graph};
use super::{Anomaly, Completion, Counterexample, Key, Step, Token, Transaction};

/// Position of a step in the history.
#[derive(Clone, Copy)]
struct StepId {
    transaction: usize,
    step: usize,
}

/// The steps on one key.
#[derive(Default)]
struct Accesses<'a> {
    reads: Vec<(StepId, &'a [Token])>,
    appends: Vec<(StepId, Token)>,
}

struct Inference<'a> {
    history: &'a [Transaction],
    appends: BTreeMap<Token, (StepId, &'a Key)>,
    /// Tokens that were read.
    observed: BTreeSet<Token>,
    /// True for each transaction that was answered, or of which a token was read. All others can be left out.
    committed: Vec<bool>,
    graph: Graph<'a>,
}

/// Returns the dependency graph, or a violation other than a cycle.
pub(super) fn infer(history: &[Transaction]) -> Result<Graph<'_>, Counterexample> {
    let (mut keys, mut appends) = (BTreeMap::<&Key, Accesses<'_>>::new(), BTreeMap::new());
    for (position, transaction) in history.iter().enumerate() {
        for (at, (step, list)) in transaction.results().enumerate() {
            let id = StepId { transaction: position, step: at };
            let accesses = keys.entry(step.key()).or_default();
            accesses.reads.extend(list.map(|list| (id, list)));
            if let Step::Append(key, token) = step {
                assert!(appends.insert(*token, (id, key)).is_none(), "{token} is not unique");
                accesses.appends.push((id, *token));
            }
        }
    }
    let mut inference = Inference {
        history,
        appends,
        observed: BTreeSet::new(),
        committed: history.iter().map(|it| it.done_at().is_some()).collect(),
        graph: Graph::new(history.len()),
    };
    // All orders first: a read of any key may show that a transaction in doubt was committed.
    let orders = keys.iter().map(|(key, accesses)| inference.append_order(key, accesses));
    let orders = orders.collect::<Result<Vec<_>, _>>()?;
    for ((key, accesses), order) in keys.iter().zip(orders) {
        inference.order_observed(key, accesses, &order)?;
        inference.order_unobserved(key, accesses, &order)?;
    }
    inference.order_by_time();
    Ok(inference.graph)
}

impl<'a> Inference<'a> {
    /// Returns the appends in the longest read of a key. All other reads must be prefixes of it.
    fn append_order(
        &mut self,
        key: &Key,
        accesses: &Accesses<'_>,
    ) -> Result<Vec<StepId>, Counterexample> {
        let Some(&(reader, longest)) = accesses.reads.iter().max_by_key(|(_, list)| list.len())
        else {
            return Ok(Vec::new());
        };
        let order = longest.iter().map(|&token| self.observe(key, token, reader.transaction));
        let order = order.collect::<Result<_, _>>()?;
        for (other, list) in &accesses.reads {
            if let Some(at) = list.iter().zip(longest).position(|(one, other)| one != other) {
                let tokens = [list[at], longest[at]];
                let reason = format!("two reads of {key} differ at index {at}: {tokens:?}");
                let mut involved = vec![other.transaction, reader.transaction];
                let writers = tokens.iter().filter_map(|token| self.appends.get(token));
                involved.extend(writers.map(|(writer, _)| writer.transaction));
                return Err(self.violation(Anomaly::IncompatibleOrder, reason, &involved));
            }
        }
        Ok(order)
    }

    /// Records that a token was read, and returns the step that appended it.
    fn observe(
        &mut self,
        key: &Key,
        token: Token,
        reader: usize,
    ) -> Result<StepId, Counterexample> {
        let reason = |problem| format!("T{reader} read {token} in {key}, {problem}");
        let Some(&(writer, target)) = self.appends.get(&token) else {
            let reason = reason("which was never appended");
            return Err(self.violation(Anomaly::GarbageRead, reason, &[reader]));
        };
        let (anomaly, problem) = if target != key {
            (Anomaly::GarbageRead, "which was appended to another key")
        } else if matches!(self.history[writer.transaction].outcome, Completion::Refused(_)) {
            (Anomaly::AbortedRead, "whose append was refused")
        } else if !self.observed.insert(token) {
            (Anomaly::DuplicateAppend, "more than once")
        } else {
            self.committed[writer.transaction] = true;
            return Ok(writer);
        };
        Err(self.violation(anomaly, reason(problem), &[writer.transaction, reader]))
    }

    /// Orders the appends that were read, and puts each read between two of them.
    fn order_observed(
        &mut self,
        key: &'a Key,
        accesses: &Accesses<'_>,
        order: &[StepId],
    ) -> Result<(), Counterexample> {
        for pair in order.windows(2) {
            self.order_steps(pair[0], pair[1], Dependency::WriteWrite(key))?;
        }
        for &(read, list) in &accesses.reads {
            let (before, after) = order.split_at(list.len());
            if let Some(&append) = before.last() {
                self.order_steps(append, read, Dependency::WriteRead(key))?;
            }
            if let Some(&append) = after.first() {
                self.order_steps(read, append, Dependency::ReadWrite(key))?;
            }
        }
        Ok(())
    }

    /// Puts the committed appends that no transaction read after the longest reads, and so after all other
    /// steps on the key.
    fn order_unobserved(
        &mut self,
        key: &'a Key,
        accesses: &Accesses<'_>,
        order: &[StepId],
    ) -> Result<(), Counterexample> {
        let dependency = Dependency::ReadWrite(key);
        let longest = accesses.reads.iter().filter(|(_, list)| list.len() == order.len());
        let last_reads: BTreeMap<_, _> = longest.map(|&(id, _)| (id.transaction, id)).collect();
        let appends = accesses.appends.iter().filter(|(_, token)| !self.observed.contains(token));
        let appends: Vec<_> =
            appends.map(|&(id, _)| id).filter(|id| self.committed[id.transaction]).collect();
        // A transaction on both sides must be between all others. Through an auxiliary vertex, it would
        // precede itself.
        let both = appends.iter().map(|id| id.transaction).find(|it| last_reads.contains_key(it));
        let middle = both.unwrap_or_else(|| self.graph.add_auxiliary());
        for &reader in last_reads.keys() {
            self.graph.add_edge(reader, middle, dependency);
        }
        for append in appends {
            self.graph.add_edge(middle, append.transaction, dependency);
            if let Some(&read) = last_reads.get(&append.transaction) {
                self.order_steps(read, append, dependency)?;
            }
        }
        Ok(())
    }

    /// Puts each transaction after those that were answered before its invocation, through a chain with one
    /// auxiliary vertex per answer.
    fn order_by_time(&mut self) {
        let transactions = self.history.iter().enumerate();
        let mut answers: Vec<_> =
            transactions.clone().filter_map(|(at, it)| Some((it.done_at()?, at))).collect();
        answers.sort_unstable();
        let chain: Vec<_> = answers.iter().map(|_| self.graph.add_auxiliary()).collect();
        for (&(_, position), &vertex) in answers.iter().zip(&chain) {
            self.graph.add_edge(position, vertex, Dependency::RealTime);
        }
        for pair in chain.windows(2) {
            self.graph.add_edge(pair[0], pair[1], Dependency::RealTime);
        }
        for (position, transaction) in transactions {
            let earlier_count = answers.partition_point(|&(at, _)| at < transaction.invoked);
            if let Some(&vertex) = chain[..earlier_count].last() {
                self.graph.add_edge(vertex, position, Dependency::RealTime);
            }
        }
    }

    fn order_steps(
        &mut self,
        earlier: StepId,
        later: StepId,
        dependency: Dependency<'a>,
    ) -> Result<(), Counterexample> {
        let position = earlier.transaction;
        if position == later.transaction && earlier.step > later.step {
            let (one, other) = (earlier.step + 1, later.step + 1);
            let reason = format!("step {one} of T{position} took effect before its step {other}");
            return Err(self.violation(Anomaly::Internal, reason, &[position]));
        }
        self.graph.add_edge(position, later.transaction, dependency);
        Ok(())
    }

    fn violation(&self, anomaly: Anomaly, reason: String, involved: &[usize]) -> Counterexample {
        Counterexample::new(anomaly, reason, self.history, involved)
    }
}
