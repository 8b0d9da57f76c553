//! Finds the records that two versions of a tree share, in a time that depends only on their difference.

use std::collections::HashMap;
use std::sync::Arc;

use super::{Node, Subtree, Tree};

/// The search does not descend from a level with more changed nodes: about 10 ms of work.
const EXPANDED_NODES_MAX: usize = 8192;

/// Consecutive records that are in both versions.
#[derive(Clone, Copy, Debug)]
pub(crate) struct SharedRun {
    pub(crate) old_start: usize,
    pub(crate) new_start: usize,
    pub(crate) count: usize,
}

/// The nodes of one height that may not be shared, each with the position of its first record.
struct Level<'t> {
    height: usize,
    nodes: Vec<(usize, &'t Subtree)>,
}

impl<'t> Level<'t> {
    fn of_root(tree: &'t Tree) -> Self {
        let path = std::iter::successors(Some(&tree.root), |subtree| children_of(subtree).first());
        Self { height: path.count(), nodes: vec![(0, &tree.root)] }
    }

    fn descend(&mut self) {
        self.height -= 1;
        for (mut start, subtree) in std::mem::take(&mut self.nodes) {
            for child in children_of(subtree) {
                self.nodes.push((start, child));
                start += child.count;
            }
        }
    }
}

fn children_of(subtree: &Subtree) -> &[Subtree] {
    match &*subtree.node {
        Node::Leaf(_) => &[],
        Node::Branch(children) => children,
    }
}

impl Tree {
    /// Runs of records in nodes that both trees share, in ascending order in both. Other records may be equal, too.
    pub(crate) fn shared_runs(&self, old: &Self) -> Vec<SharedRun> {
        let (mut old, mut new, mut runs) = (Level::of_root(old), Level::of_root(self), Vec::new());
        while !old.nodes.is_empty() && !new.nodes.is_empty() {
            if old.height == new.height {
                let address = |subtree: &Subtree| Arc::as_ptr(&subtree.node);
                let mut old_starts: HashMap<_, _> =
                    old.nodes.iter().map(|&(start, it)| (address(it), start)).collect();
                new.nodes.retain(|&(new_start, subtree)| {
                    let old_start = old_starts.remove(&address(subtree));
                    runs.extend(old_start.map(|old_start| SharedRun {
                        old_start,
                        new_start,
                        count: subtree.count,
                    }));
                    old_start.is_none()
                });
                old.nodes.retain(|(_, subtree)| old_starts.contains_key(&address(subtree)));
            }
            let higher = if old.height > new.height { &mut old } else { &mut new };
            if higher.nodes.len() > EXPANDED_NODES_MAX {
                break;
            }
            higher.descend();
        }
        // No operation reorders nodes, so this order is also that of the old tree.
        runs.sort_unstable_by_key(|run| run.new_start);
        runs
    }
}
