//! Merged operations have the same result as the operations one by one.

use proptest::collection::vec;
use proptest::option;
use proptest::prelude::*;
use scatterhoard_pending::{Change, Changes, ColumnChange, Operation, RowContent, Value};

use crate::harness::{add, json, name};
use crate::model::{self, to_model};
use crate::operations::operation;

/// Groups of operations on one row. Each is merged on its own, as if it was frozen after its last operation.
fn groups() -> impl Strategy<Value = Vec<Vec<Operation<'static>>>> {
    vec(vec(operation(), 0..12), 1..4)
}

fn content() -> impl Strategy<Value = Option<RowContent>> {
    let columns =
        (-50_i64..50, option::of(Just(json("[1,\"a\"]"))), option::of(Just(json("{\"a\":2}"))));
    let content = columns.prop_map(|(likes, tags, meta)| {
        let columns =
            [("likes", likes.into()), ("tags", Value::from(tags)), ("meta", Value::from(meta))];
        columns.map(|(name, value)| (name.to_owned(), value)).into()
    });
    option::of(content)
}

fn merged(operations: &[Operation<'static>]) -> Changes {
    let mut changes = Changes::default();
    for operation in operations {
        changes.merge(operation.clone(), 0).expect("no overflow, one kind of operation per column");
    }
    changes
}

/// Executes changes in the database: all but statements by the model of the crate.
pub(crate) fn execute(changes: &Changes, mut content: Option<RowContent>) -> Option<RowContent> {
    for change in changes.as_slice() {
        if let Change::Statement { .. } = change {
            if let Some(columns) = &mut content {
                let likes = match columns.get("likes") {
                    Some(Value::Int(likes)) => *likes,
                    _ => 0,
                };
                columns.insert("likes".to_owned(), Value::Int(3 - likes));
            }
        } else {
            content = change.apply_to(content).expect("the operations fit their columns");
        }
    }
    content
}

proptest! {
    #![proptest_config(ProptestConfig::with_cases(10_000))]

    #[test]
    fn merged_operations_equal_the_operations_one_by_one(content in content(), groups in groups()) {
        let mut expected = to_model(&content);
        groups.iter().flatten().for_each(|operation| model::apply(&mut expected, operation));
        let separate = groups.iter().fold(content.clone(), |row, group| execute(&merged(group), row));
        prop_assert_eq!(to_model(&separate), expected.clone());
        let together = execute(&merged(&groups.concat()), content);
        prop_assert_eq!(to_model(&together), expected);
    }

    #[test]
    fn merging_is_associative(groups in groups()) {
        let mut appended = Changes::default();
        for group in &groups {
            appended.append(merged(group)).expect("no overflow, one kind of operation per column");
        }
        prop_assert_eq!(appended, merged(&groups.concat()));
    }

    #[test]
    fn additions_to_counters_are_one_change_with_one_addition_per_column(
        additions in vec((prop::sample::select(vec!["likes", "views", "shares"]), 1_i64..9), 1..50),
    ) {
        let operations: Vec<_> = additions.iter().map(|&(column, amount)| add(column, amount)).collect();
        let changes = merged(&operations);
        let [Change::Update(columns)] = changes.as_slice() else { panic!("{changes:?}") };
        for (column, change) in columns {
            let amounts = additions.iter().filter(|(name, _)| *name == column.as_str());
            prop_assert_eq!(change, &ColumnChange::Add(amounts.map(|(_, amount)| amount).sum()));
        }
        prop_assert!(columns.is_sorted_by(|(a, _), (b, _)| a < b));
    }
}

#[test]
fn a_row_that_is_created_gets_only_later_additions() {
    // The first addition has no effect if the row does not exist, so it must not be merged with the second.
    let operations =
        [add("likes", 1), Operation::Put(vec![(name("title"), "x".into())]), add("likes", 2)];
    let changes = merged(&operations);
    let likes = |content| changes.apply_to(content).unwrap().unwrap()["likes"].clone();
    assert_eq!(likes(None), Value::Int(2));
    assert_eq!(likes(Some([("likes".to_owned(), Value::Int(10))].into())), Value::Int(13));
}
