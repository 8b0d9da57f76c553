//! Names, keys and values.

use scatterhoard_pending::{
    BucketNumber, Identifier, InvalidRow, KEY_COLUMNS_MAX, ROW_BYTES_MAX, Row, Value,
};

#[test]
fn only_plain_names_are_identifiers() {
    let long = "x".repeat(63);
    for name in ["id", "_", "createdAt", "a1", &long] {
        assert_eq!(Identifier::new(name).unwrap().as_str(), name);
    }
    for name in ["", "1a", "a b", "a\"", "a;", "a.b", "é", "a\0", &format!("{long}x")] {
        assert!(Identifier::new(name).is_err(), "{name}");
    }
}

#[test]
fn a_row_does_not_depend_on_the_order_of_its_key_columns() {
    let row = Row::new("public.scores", [("user", Value::from(7)), ("game", "go".into())]).unwrap();
    assert_eq!(
        row,
        Row::new("public.scores", [("game", Value::from("go")), ("user", 7.into())]).unwrap()
    );
    assert_eq!(row.table(), "public.scores");
    let key: Vec<_> = row.key().map(|(name, value)| (name.to_string(), value)).collect();
    assert_eq!(key, [("game".to_owned(), "go".into()), ("user".to_owned(), 7.into())]);
}

#[test]
fn values_of_different_types_are_different_rows() {
    assert_ne!(Row::new("posts", [("id", 17)]), Row::new("posts", [("id", "17")]));
}

#[test]
fn invalid_rows_are_rejected() {
    let row = |table, column: &str, value: Value| Row::new(table, [(column, value)]).unwrap_err();
    for table in ["", "a.b.c", ".a", "a.", "a b"] {
        assert_eq!(row(table, "id", 1.into()), InvalidRow::Table, "{table}");
    }
    assert_eq!(row("posts", "i d", 1.into()), InvalidRow::Column);
    for value in [Value::Null, 1.5.into()] {
        assert_eq!(row("posts", "id", value), InvalidRow::Value);
    }
    assert_eq!(row("posts", "id", "x".repeat(ROW_BYTES_MAX).into()), InvalidRow::TooLong);
    assert_eq!(Row::new("posts", [("id", 1), ("id", 2)]).unwrap_err(), InvalidRow::ColumnsCount);
    assert_eq!(Row::new("posts", [("id", 1); 0]).unwrap_err(), InvalidRow::ColumnsCount);
    let names: Vec<_> = (0..=KEY_COLUMNS_MAX).map(|number| format!("c{number}")).collect();
    assert_eq!(
        Row::new("posts", names.iter().map(|name| (name, 1))).unwrap_err(),
        InvalidRow::ColumnsCount
    );
}

#[test]
fn rows_of_a_group_share_a_bucket() {
    let comments = (0..1000).map(|id| Row::new("comments", [("id", id)]).unwrap());
    let buckets: std::collections::BTreeSet<_> = comments.clone().map(|row| row.bucket()).collect();
    assert!(buckets.into_iter().eq(BucketNumber::all()));
    let group = Row::new("posts", [("id", 17)]).unwrap().with_group(17).bucket();
    assert!(comments.map(|row| row.with_group(17)).all(|row| row.bucket() == group));
}
