//! Constraints that are checked by the commit.

use scatterhoard_writes::Value;

use crate::application::{Application, row};

const TREE: &str = "CREATE TABLE nodes (id BIGINT PRIMARY KEY, \
    parent BIGINT REFERENCES nodes (id) DEFERRABLE INITIALLY DEFERRED)";

/// Ids and parents: children before their parents, an orphan with a child, a cycle, and another orphan.
const NODES: [(i64, Option<i64>); 8] = [
    (1, Some(2)),
    (2, Some(4)),
    (3, Some(99)),
    (4, None),
    (5, Some(3)),
    (6, Some(8)),
    (7, Some(98)),
    (8, Some(6)),
];
const VALID: &str = "1,2,4,6,8";

#[tokio::test]
async fn only_the_rows_that_violate_a_deferred_constraint_become_dead_letters() {
    for app in Application::both(TREE).await {
        for (id, parent) in NODES {
            app.writes.put(row("nodes", id), [("parent", parent)]).await.expect("accepted");
        }
        let report = app.write_all(&["nodes"]).await;
        assert_eq!(
            (&*app.select("id", "nodes ORDER BY id").await, report.rejected_rows),
            (VALID, 3)
        );
    }
}

#[tokio::test]
async fn a_replay_continues_after_rows_that_violate_a_deferred_constraint() {
    for app in Application::both(TREE).await {
        let rows = NODES.map(|(id, parent)| serde_json::json!({ "id": id, "parent": parent }));
        let report = app.replay("nodes", &rows.map(|row| row.to_string()).join(",")).await;
        assert_eq!(
            (&*app.select("id", "nodes ORDER BY id").await, report.rejected_rows),
            (VALID, 3)
        );
    }
}

#[tokio::test]
async fn rows_can_exchange_unique_values_beside_an_invalid_row() {
    let app = Application::postgres(
        "CREATE TABLE items (id BIGINT PRIMARY KEY, place BIGINT UNIQUE DEFERRABLE INITIALLY DEFERRED); \
         INSERT INTO items SELECT n, n FROM generate_series(1, 5) n",
    )
    .await;
    for (id, place) in [(1, 2), (4, 5), (2, 3), (3, 1)] {
        app.writes.put(row("items", id), [("place", place)]).await.expect("accepted");
    }
    assert_eq!(app.write_all(&["items"]).await.rejected_rows, 1);
    assert_eq!(app.select("place", "items ORDER BY id").await, "2,3,1,4,5");
}

#[tokio::test]
async fn sqlite_does_not_check_other_tables_to_find_an_invalid_row() {
    // A check of this table fails, because its parent key is not unique.
    let other =
        "CREATE TABLE tags (name TEXT); CREATE TABLE other (tag TEXT REFERENCES tags (name))";
    let app = Application::sqlite(&format!("{TREE}; {other}")).await;
    for (id, parent) in [(1, Value::Null), (2, Value::Int(99))] {
        app.writes.put(row("nodes", id), [("parent", parent)]).await.expect("accepted");
    }
    assert_eq!(app.write_all(&["nodes"]).await.rejected_rows, 1);
    assert_eq!(app.select("id", "nodes").await, "1");
}
