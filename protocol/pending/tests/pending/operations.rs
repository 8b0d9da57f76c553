//! Random operations on the columns `likes` (counter), `tags` (list), `meta` (map) and `title` (text).

use proptest::prelude::*;
use proptest::sample::select;
use scatterhoard_pending::{ColumnOperation, Json, Operation, Statement, Value};

use crate::harness::{json, name};
use crate::model::MIRROR;

/// Some are equal, but written differently.
fn element() -> impl Strategy<Value = Json> {
    let texts = [
        "1",
        " 1",
        "-20",
        "1.5e3",
        "null",
        "true",
        "\"a\"",
        "\"\\u0061\"",
        "\"\\ud83d\\ude00\\n\"",
        "\"\u{1f600}\\u000a\"",
        "{\"a\":1,\"b\":[2]}",
        "{ \"b\" : [ 2 ], \"a\" : 1 }",
        "[]",
        "[ ]",
        "[1,2]",
    ];
    select(texts.to_vec()).prop_map(json)
}

fn members() -> impl Strategy<Value = Vec<(String, Json)>> {
    prop::collection::vec((key(), element()), 0..3)
}

fn key() -> impl Strategy<Value = String> {
    select(vec!["a", "b", "", "\"\\"]).prop_map(str::to_owned)
}

fn value() -> impl Strategy<Value = (&'static str, Value)> {
    let likes = prop_oneof![Just(Value::Null), (-50_i64..50).prop_map(Value::Int)];
    let tags = select(vec!["[]", "[1, \"a\", 1]", "[{\"b\":[2],\"a\":1}]"]);
    let meta = select(vec!["{}", "{\"a\": 1}", "{\"b\":null,\"\":[]}"]);
    prop_oneof![
        likes.prop_map(|value| ("likes", value)),
        tags.prop_map(|text| ("tags", Value::Json(json(text)))),
        meta.prop_map(|text| ("meta", Value::Json(json(text)))),
        select(vec!["tags", "meta", "title"]).prop_map(|column| (column, Value::Null)),
        select(vec!["x", "y"]).prop_map(|text| ("title", text.into())),
    ]
}

pub(crate) fn operation() -> impl Strategy<Value = Operation<'static>> {
    let column = |column, operation| Operation::Column { column: name(column), operation };
    prop_oneof![
        8 => (-50_i64..50).prop_map(move |amount| column("likes", ColumnOperation::Add(amount))),
        1 => (-50_i64..50).prop_map(move |number| column("likes", ColumnOperation::Set(number))),
        4 => element().prop_map(move |element| column("tags", ColumnOperation::Push(element))),
        3 => element().prop_map(move |element| column("tags", ColumnOperation::Remove(element))),
        1 => Just(column("tags", ColumnOperation::Clear)),
        3 => members().prop_map(move |members| column("meta", ColumnOperation::SetMembers(members))),
        2 => key().prop_map(move |key| column("meta", ColumnOperation::RemoveMember(key))),
        4 => prop::collection::vec(value(), 0..4).prop_map(|values| {
            Operation::Put(values.into_iter().map(|(column, value)| (name(column), value)).collect())
        }),
        2 => Just(Operation::Delete),
        1 => (0_u64..20_000).prop_map(|delay_ms| {
            let statement = Statement { sql: MIRROR.to_owned(), parameters: vec![17.into()] };
            Operation::Statement { statement, delay_ms }
        }),
    ]
}
