//! The dependency graph, and the search for a short cycle in it.

use std::collections::VecDeque;

use super::Key;

/// The reason why one transaction must precede another.
#[derive(Clone, Copy, Debug)]
pub(super) enum Dependency<'a> {
    WriteWrite(&'a Key),
    WriteRead(&'a Key),
    ReadWrite(&'a Key),
    RealTime,
    Pipeline,
}

impl Dependency<'_> {
    pub(super) fn describe(self, earlier: usize, later: usize) -> String {
        match self {
            Self::WriteWrite(key) => format!("T{earlier} appended to {key} before T{later}"),
            Self::WriteRead(key) => format!("T{earlier} appended to {key}, and T{later} read that"),
            Self::ReadWrite(key) => format!("T{earlier} read {key} without an append of T{later}"),
            Self::RealTime => format!("T{earlier} was answered before T{later} was sent"),
            Self::Pipeline => format!("T{earlier} precedes T{later} in their pipeline"),
        }
    }
}

/// A directed graph. Its first vertices are the transactions, by their position in the history. The others are
/// auxiliary: one of them orders m transactions before n others with m + n edges instead of m × n.
pub(super) struct Graph<'a> {
    transactions_count: usize,
    edges: Vec<Vec<(usize, Dependency<'a>)>>,
}

#[derive(Clone, Copy)]
enum Visit {
    New,
    OnPath,
    Finished,
}

impl<'a> Graph<'a> {
    pub(super) fn new(transactions_count: usize) -> Self {
        Self { transactions_count, edges: vec![Vec::new(); transactions_count] }
    }

    pub(super) fn add_auxiliary(&mut self) -> usize {
        self.edges.push(Vec::new());
        self.edges.len() - 1
    }

    /// Adds an edge, unless both vertices are the same.
    pub(super) fn add_edge(&mut self, earlier: usize, later: usize, dependency: Dependency<'a>) {
        if earlier != later {
            self.edges[earlier].push((later, dependency));
        }
    }

    /// Returns the transactions of a cycle, each with the reason why it precedes the next one.
    pub(super) fn find_cycle(&self) -> Option<Vec<(usize, Dependency<'a>)>> {
        let cycle = self.shortest_cycle(self.find_vertex_on_cycle()?);
        // That vertex may only be a detour. Real-time edges keep this cycle short, so there are few searches.
        cycle.iter().map(|&(vertex, _)| self.shortest_cycle(vertex)).min_by_key(Vec::len)
    }

    /// Depth-first search. Not recursive, because a path may contain the whole history.
    fn find_vertex_on_cycle(&self) -> Option<usize> {
        let mut visits = vec![Visit::New; self.edges.len()];
        for root in 0..self.transactions_count {
            visits[root] = Visit::OnPath;
            let mut path = vec![(root, self.edges[root].iter())];
            while let Some((vertex, edges)) = path.last_mut() {
                let Some(&(next, _)) = edges.next() else {
                    visits[*vertex] = Visit::Finished;
                    path.pop();
                    continue;
                };
                match visits[next] {
                    Visit::New => {
                        visits[next] = Visit::OnPath;
                        path.push((next, self.edges[next].iter()));
                    }
                    Visit::OnPath => return Some(next),
                    Visit::Finished => {}
                }
            }
        }
        None
    }

    /// Breadth-first search for the cycle through `start` with the fewest transactions.
    fn shortest_cycle(&self, start: usize) -> Vec<(usize, Dependency<'a>)> {
        let mut parents = vec![None; self.edges.len()];
        let mut queue = VecDeque::from([start]);
        while parents[start].is_none() {
            let vertex = queue.pop_front().expect("the start is on a cycle");
            for &(next, dependency) in &self.edges[vertex] {
                if parents[next].is_none() {
                    parents[next] = Some((vertex, dependency));
                    match next < self.transactions_count {
                        true => queue.push_back(next),
                        false => queue.push_front(next),
                    }
                }
            }
        }
        let backwards = std::iter::successors(parents[start], |&(vertex, _)| {
            parents[vertex].filter(|_| vertex != start)
        });
        let mut cycle: Vec<_> =
            backwards.filter(|&(vertex, _)| vertex < self.transactions_count).collect();
        cycle.reverse();
        cycle
    }
}
