//! Loads the nodes that searches need into the processor's caches. Several searches descend together, so that their
//! cache misses overlap.

use super::{Node, Tree, count_lower, prefetch_leaf};
use crate::table::item::prefetch;

/// A prefetch of the path from the root to one leaf.
#[derive(Clone, Copy)]
pub(crate) struct PathPrefetch<'t> {
    /// The node that is being loaded.
    node: &'t Node,
    prefix: u64,
}

impl<'t> PathPrefetch<'t> {
    /// Starts the prefetch for [`Tree::leaf_below`] this prefix.
    pub(crate) fn new(tree: &'t Tree, prefix: u64) -> Self {
        prefetch(&*tree.root.node);
        Self { node: &tree.root.node, prefix }
    }

    /// Runs prefetches to their end, one level of each in turn.
    pub(crate) fn run_all(paths: &mut [Option<Self>]) {
        while paths.iter().any(Option::is_some) {
            paths.iter_mut().for_each(|path| *path = path.and_then(Self::descend));
        }
    }

    /// Starts to load the next level. Returns `None` after the leaf.
    #[inline]
    fn descend(self) -> Option<Self> {
        match self.node {
            Node::Leaf(bytes) => {
                prefetch_leaf(bytes);
                None
            }
            Node::Branch(children) => {
                let node = &*children[count_lower(children, self.prefix).saturating_sub(1)].node;
                prefetch(node);
                Some(Self { node, ..self })
            }
        }
    }
}
