//! [Defragmentation](crate::reclaim::defrag) of a tree. It never enters a shared node, so it copies none.

use std::sync::Arc;

use super::{Node, Subtree, Tree};
use crate::reclaim::defrag::Mover;

impl Tree {
    /// Examines the nodes from this position on. Returns a greater position if the budget ends before the tree.
    pub(crate) fn defragment(&mut self, from: usize, mover: &mut Mover<'_>) -> Option<usize> {
        if from == 0
            && let Some(names) = self.names.as_mut().and_then(|names| mover.unshared(names))
        {
            names.defragment(mover);
        }
        self.root.defragment(from, mover)
    }
}

impl Subtree {
    fn defragment(&mut self, from: usize, mover: &mut Mover<'_>) -> Option<usize> {
        // An earlier slice has examined the nodes that begin before the position.
        let node =
            if from == 0 { mover.unshared(&mut self.node) } else { Arc::get_mut(&mut self.node) };
        let children = match node? {
            Node::Leaf(bytes) => {
                mover.vec(bytes);
                return None;
            }
            Node::Branch(children) => children,
        };
        if from == 0 {
            mover.vec(children);
        }
        let mut end = 0;
        for child in children {
            let start = end;
            end += child.count;
            if end <= from {
                continue;
            }
            if let Some(next) = child.defragment(from.saturating_sub(start), mover) {
                return Some(start + next);
            }
            if mover.is_exhausted() {
                return Some(end);
            }
        }
        None
    }
}

/// Remains in the old allocation of a moved node.
impl Default for Node {
    fn default() -> Self {
        Self::Leaf(Vec::new())
    }
}
