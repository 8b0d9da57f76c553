//! The routes, the generated document, and responses of other releases.
#![cfg(test)]

use std::collections::BTreeSet;

use http::{Method, StatusCode};
use scatterhoard_api::{
    DOCUMENT, Event, EventKind, Key, Level, MemberReport, Operation, Status, TopKey, openapi,
};
use serde::Deserialize as _;
use serde_json::{Value, json};

/// `/api/status` with the fields of release 5078941.
const OLD_STATUS: &str = include_str!("5078941/status.json");

#[test]
fn the_document_is_up_to_date() {
    assert!(
        DOCUMENT == openapi::generate(),
        "openapi.json is outdated; run: cargo run -p scatterhoard-api --example openapi"
    );
}

#[test]
fn each_operation_has_one_route_in_the_document() {
    let document: Value = serde_json::from_str(DOCUMENT).unwrap();
    let mut described = BTreeSet::new();
    for (path, methods) in document["paths"].as_object().unwrap() {
        for (method, description) in methods.as_object().unwrap() {
            let found = Operation::find(&method.to_uppercase().parse().unwrap(), path).unwrap();
            assert_eq!(description["operationId"], json!(found), "{method} {path}");
            assert!(described.insert(description["operationId"].to_string()), "{method} {path}");
            assert!(!found.is_strict() || description["responses"]["400"].is_object(), "{path}");
        }
    }
    let all = schemars::schema_for!(Operation).to_value();
    let all = all["oneOf"].as_array().unwrap().iter().map(|it| it["const"].to_string());
    assert_eq!(described, all.collect());
}

#[test]
fn unknown_paths_and_methods_are_errors() {
    let find = |method, path| Operation::find(&method, path);
    assert_eq!(find(Method::GET, "/api/status"), Ok(Operation::Status));
    assert_eq!(find(Method::HEAD, "/health"), Ok(Operation::Health));
    assert_eq!(find(Method::OPTIONS, "/ready"), Ok(Operation::Ready));
    assert_eq!(find(Method::OPTIONS, "/api/status"), Err(StatusCode::METHOD_NOT_ALLOWED));
    assert_eq!(find(Method::GET, "/api/leave"), Err(StatusCode::METHOD_NOT_ALLOWED));
    assert_eq!(find(Method::GET, "/api"), Err(StatusCode::NOT_FOUND));
    assert_eq!(Operation::methods_of("/api/value"), "GET, HEAD, PUT, DELETE");
}

#[test]
fn responses_of_release_5078941_are_read() {
    let old: Value = serde_json::from_str(OLD_STATUS).unwrap();
    assert_eq!(json!(Status::deserialize(&old).unwrap()), old);
    let waiting =
        Status::deserialize(json!({ "cluster": null, "name": "a", "node": "1" })).unwrap();
    assert_eq!((waiting.details, waiting.not_ready), (None, Vec::new()));
    let key = TopKey::deserialize(json!({ "key": "k", "memory_bytes": 40, "frequency": 5 }));
    assert_eq!(key.unwrap().key, "k");
}

#[test]
fn fields_and_words_of_a_later_release_are_no_errors() {
    let mut later: Value = serde_json::from_str(OLD_STATUS).unwrap();
    for object in ["", "/summary", "/controller", "/members/0", "/partitions/0"] {
        later.pointer_mut(object).unwrap()["later"] = json!([1]);
    }
    later["summary"]["level"] = json!("notice");
    later["members"][0]["state"] = json!("resting");
    let details = Status::deserialize(later).unwrap().details.unwrap();
    assert_eq!(
        (details.summary.level, details.members[0].state.name()),
        (Level::Unknown, "resting")
    );

    let event = json!({ "id": 1, "time_ms": 2, "kind": "split", "text": "", "later": 3 });
    let report =
        MemberReport::<Event>::deserialize(json!({ "age": 1, "member": "a", "report": event }));
    assert_eq!(report.unwrap().report().map(|it| it.kind), Some(EventKind::Unknown));
}

#[test]
fn a_key_keeps_exactly_the_fields_of_its_leader() {
    let stored = json!({
        "type": "vector", "value_bytes": 1, "memory_bytes": 2, "ttl_ms": null, "soft_ttl_ms": 3, "tags": 0,
        "idle_seconds": 4, "frequency": 5, "later": 6,
    });
    let missing = json!({ "type": "none", "removed_because": null, "removed_ago_ms": null });
    let removed = json!({ "type": "none", "removed_because": "moved", "removed_ago_ms": 7 });
    for mut key in [stored, missing, removed] {
        (key["slot"], key["partition"]) = (json!(8), json!(0));
        (key["leader"], key["replicas"]) = (Value::Null, json!(["a"]));
        assert_eq!(json!(Key::deserialize(&key).unwrap()), key);
    }
}
