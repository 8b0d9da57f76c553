use proptest::collection::vec;
use proptest::prelude::*;

use super::*;
use crate::collection::op::End;
use crate::collection::records::RecordBuffer;
use crate::collection::sequence::Sequence;

fn pack(records: &[Vec<u8>]) -> RecordBuffer {
    records.iter().map(Vec::as_slice).collect()
}

fn contents(tree: &Tree) -> Vec<Vec<u8>> {
    Sequence::Tree(tree).all().map(<[u8]>::to_vec).collect()
}

/// Checks the summaries and sizes of all nodes. Returns the height.
fn check(subtree: &Subtree, leaves: Leaves) -> usize {
    assert!(!subtree.is_too_large(leaves));
    if let Node::Branch(children) = &*subtree.node {
        children.iter().for_each(|child| _ = check(child, leaves));
    }
    check_summaries(subtree)
}

/// As [`check`], but a leaf may have any size.
fn check_summaries(subtree: &Subtree) -> usize {
    assert_eq!(subtree.bytes, subtree.node.own_bytes() + subtree.node.children_bytes());
    assert_eq!(subtree.prefix, prefix_of(subtree.first_record()));
    match &*subtree.node {
        Node::Leaf(bytes) => {
            assert_eq!(Records::parse(bytes).unwrap().len(), subtree.count);
            1
        }
        Node::Branch(children) => {
            assert!(!subtree.is_too_large(Leaves::Narrow));
            assert!(children.iter().all(|child| child.count > 0));
            assert_eq!(children.iter().map(|child| child.count).sum::<usize>(), subtree.count);
            let heights: Vec<_> = children.iter().map(check_summaries).collect();
            assert!(heights.iter().all(|&height| height == heights[0]));
            heights[0] + 1
        }
    }
}

fn record() -> impl Strategy<Value = Vec<u8>> {
    prop_oneof![20 => vec(0..3_u8, 0..12), 1 => vec(any::<u8>(), 40..200)]
}

proptest! {
    #[test]
    fn splices_act_as_on_a_vector_and_leave_clones_unchanged(
        edits in vec((any::<usize>(), prop_oneof![0..3_usize, 0..150_usize], vec(record(), 0..60)), 1..40),
        is_wide: bool,
    ) {
        let (mut tree, mut model) = (Tree::default(), Vec::new());
        tree.count_long_names(is_wide.into());
        for (start, count, new) in edits {
            let (old, old_model) = (tree.clone(), model.clone());
            let start = start % (model.len() + 1);
            let range = start..model.len().min(start + count);
            tree.splice(range.clone(), pack(&new).records(), &mut Vec::new());
            model.splice(range, new);
            if let Some(record) = model.get_mut(start) {
                let kept_bytes = record.len() / 2;
                record[kept_bytes..].fill(count as u8);
                tree.overwrite_end(Cursor::at(start), &record[kept_bytes..]);
            }
            check(&tree.root, if is_wide { Leaves::Wide } else { Leaves::Narrow });
            prop_assert_eq!(&contents(&tree), &model);
            prop_assert_eq!(&contents(&old), &old_model);
            let backwards = Sequence::Tree(&tree).iter(start / 2..start, End::Back);
            prop_assert!(backwards.eq(model[start / 2..start].iter().rev()));
            let mut old_end = 0;
            for run in tree.shared_runs(&old) {
                prop_assert!(run.old_start >= old_end);
                old_end = run.old_start + run.count;
                prop_assert_eq!(&old_model[run.old_start..old_end], &model[run.new_start..][..run.count]);
            }
        }
    }

    #[test]
    fn insertions_between_splices_act_as_on_a_vector(
        edits in vec((0..5_u8, any::<usize>(), prop_oneof![vec(record(), 0..3), vec(record(), 0..60)]), 1..60),
    ) {
        let (mut tree, mut model) = (Tree::default(), Vec::new());
        for (kind, place, new) in edits {
            let (old, old_model) = (tree.clone(), model.clone());
            let at = [0, model.len()].get(usize::from(kind)).map_or(place % (model.len() + 1), |&it| it);
            if kind == 4 {
                let range = at..model.len().min(at + new.len());
                tree.splice(range.clone(), Records::default(), &mut Vec::new());
                model.drain(range);
            } else {
                tree.insert(at, pack(&new).records());
                model.splice(at..at, new);
            }
            check_summaries(&tree.root);
            prop_assert_eq!(&contents(&tree), &model);
            prop_assert_eq!(&contents(&old), &old_model);
            for run in tree.shared_runs(&old) {
                prop_assert_eq!(&old_model[run.old_start..][..run.count], &model[run.new_start..][..run.count]);
            }
        }
    }

    #[test]
    fn sorted_records_are_found_by_content(mut model in vec(record(), 0..300), targets in vec(record(), 20)) {
        model.sort();
        let tree = Tree::new(pack(&model).records());
        for target in targets.iter().chain(&model) {
            let (position, rest) = Sequence::Tree(&tree).seek(target);
            prop_assert_eq!(position, model.partition_point(|record| record < target));
            prop_assert_eq!(position, tree.partition_point(prefix_of(target), |it| it < &target[..]));
            prop_assert!(rest.take(9).eq(model[position..].iter().take(9)));
        }
    }
}

#[test]
fn repeated_insertions_at_one_place_fill_their_leaves() {
    let record = pack(&[vec![7; 5]]);
    let places: [fn(usize) -> usize; 4] = [|_| 0, |count| count, |count| count - 3, |_| 8];
    for place in places {
        let mut tree = Tree::new(pack(&vec![vec![7; 5]; 16]).records());
        (16..8000).for_each(|count| tree.insert(place(count), record.records()));
        let leaves_count = (0..8000).filter(|&at| tree.leaf_at(at).0 == at).count();
        assert!(leaves_count <= 1005, "{leaves_count}");
    }
}

#[test]
fn versions_share_all_but_the_changed_leaves() {
    let old = Tree::new(pack(&vec![vec![7; 5]; 10_000]).records());
    let mut new = old.clone();
    new.splice(5000..5001, pack(&[vec![1], vec![2]]).records(), &mut Vec::new());
    let runs = new.shared_runs(&old);
    assert!(runs.len() < 30 && runs.iter().map(|run| run.count).sum::<usize>() > 9980);
}

#[test]
fn a_large_record_is_not_copied_when_its_neighbours_change() {
    let mut tree = Tree::new(pack(&[vec![7; 10_000]]).records());
    let address = |tree: &Tree, position| Sequence::Tree(tree).get(position).unwrap().as_ptr();
    let before = address(&tree, 0);
    for position in [1, 0] {
        tree.splice(position..position, pack(&[vec![1]]).records(), &mut Vec::new());
    }
    tree.splice(2..3, Records::default(), &mut Vec::new());
    assert_eq!(address(&tree, 1), before);
}

#[test]
fn a_large_record_that_is_replaced_by_several_of_the_same_total_size_is_split() {
    let (old, new) = (pack(&[vec![7; 99]]), pack(&[vec![1; 49], vec![2; 49]]));
    assert_eq!(old.records().as_bytes().len(), new.records().as_bytes().len());
    let mut tree = Tree::new(old.records());
    tree.splice(0..1, new.records(), &mut Vec::new());
    check(&tree.root, Leaves::Narrow);
}

#[test]
fn a_long_range_is_removed_without_freeing_it() {
    let (mut tree, mut removed) =
        (Tree::new(pack(&vec![vec![7; 5]; 10_000]).records()), Vec::new());
    let bytes = tree.bytes();
    tree.splice(1..9999, Records::default(), &mut removed);
    assert!(
        removed.len() < 100 && removed.iter().map(Subtree::bytes).sum::<usize>() > bytes * 9 / 10
    );
    assert_eq!(contents(&tree).len(), 2);
}
