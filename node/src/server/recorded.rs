//! The numbers of request kinds, and the messages for scripts, clients, evictions and the status, are those of earlier
//! releases.

use scatterhoard_recorded::{Transcript, Variants, kinds_in, of_all_releases};
use scatterhoard_store::Policy;
use scatterhoard_wire::{decode, encode};
use serde_json::{Value, json};

use crate::admin::status::PartitionReport;
use crate::config::Stamp;
use crate::control::settings::shared_password::PasswordRequest;
use crate::control::settings::shared_policy::{self, PolicyRequest};
use crate::partition::eviction::demand::{EvictRequest, EvictResponse};
use crate::peer::kind::RequestKind;
use crate::server::clients::message::{ClientsRequest, ClientsResponse};
use crate::server::commands::scripts::{ScriptRequest, ScriptResponse};

#[test]
fn kinds_of_requests_keep_their_numbers() {
    for block in of_all_releases("request-kinds.txt").iter_mut().flat_map(Transcript::blocks) {
        let kind = RequestKind::from_number(block.bytes("number")[0]).expect("a known number");
        assert_eq!(format!("{kind:?}"), block.input());
        block.check_bytes("number", &[kind.number()]);
    }
}

/// Other recordings have the bodies of the kinds that are only listed.
#[test]
fn every_kind_of_request_is_recorded() {
    let mut recorded = kinds_in("traffic.txt");
    for mut listed in of_all_releases("request-kinds.txt") {
        recorded.extend(listed.blocks().flat_map(|block| block.bytes("number")));
    }
    let others = (0..=u8::MAX).filter(|number| !recorded.contains(number));
    assert_eq!(Vec::from_iter(others.filter_map(RequestKind::from_number)), []);
}

#[test]
fn messages_for_scripts_are_those_of_5078941() {
    let mut transcript = Transcript::open("5078941/scripts.txt");
    let load = ScriptRequest::Load(b"return 1".to_vec());
    for (name, request) in
        [("load", load), ("flush", ScriptRequest::Flush), ("kill", ScriptRequest::Kill)]
    {
        let block = transcript.block(name);
        block.check_bytes("request", &encode(&request));
        let request: ScriptRequest = decode(&block.bytes("request")).expect(name);
        block.check_bytes("request", &encode(&request));
        let response: ScriptResponse = decode(&block.bytes("response")).expect(name);
        block.check_bytes("response", &encode(&response));
    }
}

#[test]
fn messages_for_clients_are_those_of_0_1_1() {
    let mut transcript = Transcript::open("0.1.1/clients.txt");
    let mut variants = Variants::default();
    let requests = json!([
        {"action": {"List": {"after_id": 300}}, "conditions": []},
        {"action": {"Unblock": {"with_error": true}}, "conditions": [{"Ids": [8, 9]}]},
        {"action": "Kill", "conditions": [
            {"OtherThan": 9}, {"Address": b"a"}, {"LocalAddress": b"l"}, {"Subscribed": true},
            {"AgeSecsMin": 7}, {"User": b"u"},
        ]},
    ]);
    transcript.check_serde::<ClientsRequest>("requests", &mut variants, requests);
    let responses = json!([{"count": 3, "lines": [[9, "a"]], "has_more_lines": true}]);
    transcript.check_serde::<ClientsResponse>("responses", &mut variants, responses);
    let pauses = json!([
        {"action": {"Pause": {"timeout_ms": 300, "only_writes": true}}, "conditions": []},
        {"action": "Unpause", "conditions": []},
    ]);
    let mut later = Transcript::open("0.1.6/clients.txt");
    later.check_serde::<ClientsRequest>("pauses", &mut variants, pauses);
    variants.assert_complete();
}

#[test]
fn messages_for_passwords_are_those_of_0_1_6() {
    let request =
        |value| json!({"stamp": {"time_ms": 300, "node": 7}, "value": value, "age_ms": 9});
    let requests = json!([None, Some([0xab_u8; 32])].map(request));
    let mut transcript = Transcript::open("0.1.6/password.txt");
    transcript.check_serde::<PasswordRequest>("requests", &mut Variants::default(), requests);
}

#[test]
fn messages_for_evictions_are_those_of_0_1_1() {
    let mut transcript = Transcript::open("0.1.1/eviction.txt");
    let mut variants = Variants::default();
    let shortages = [0, 1, 2].map(|flag| {
        json!({
            "partition": 3, "replica": 4, "applied_index": 5, "excess_bytes": 300,
            "is_full": flag == 0, "must_wait": flag == 1, "is_overdue": flag == 2,
        })
    });
    let requests = json!([
        {"policy": "allkeys-lru", "demand": {"Cold": {"score_min": 9}}, "shortages": shortages},
        {"policy": "allkeys-random", "demand": {"Random": {"part": 0.25}}, "shortages": []},
    ]);
    transcript.check_serde::<EvictRequest>("requests", &mut variants, requests);
    let responses = json!([{"samples": [[4, {"keys_count": 5, "bytes": 300, "scores": [6, 7]}]]}]);
    transcript.check_serde::<EvictResponse>("responses", &mut variants, responses);
    variants.assert_complete();
}

#[test]
fn messages_for_policies_are_those_of_0_1_4() {
    let mut transcript = Transcript::open("0.1.4/eviction.txt");
    let mut variants = Variants::default();
    let stamp = json!({"time_ms": 300, "node": 7});
    let requests = json!([{"stamp": stamp, "value": 2, "age_ms": 9}]);
    transcript.check_serde::<PolicyRequest>("requests", &mut variants, requests);
    transcript.check_serde::<Stamp>("responses", &mut variants, json!([stamp]));
    let numbers = transcript.block("policies");
    for policy in Policy::ALL {
        numbers.check_bytes(policy.name(), &[shared_policy::number_of(policy)]);
    }
}

/// A build may add fields.
#[test]
fn reports_of_partitions_keep_the_fields_of_0_1_1() {
    fn contains(own: &Value, recorded: &Value) -> bool {
        match recorded {
            Value::Object(fields) => fields.iter().all(|(name, it)| contains(&own[name], it)),
            Value::Array(items) => items.iter().enumerate().all(|(at, it)| contains(&own[at], it)),
            _ => own == recorded,
        }
    }
    for block in Transcript::open("0.1.1/partition-reports.txt").blocks() {
        let text = block.get("json").unwrap();
        let own = json!(serde_json::from_str::<PartitionReport>(text).unwrap());
        assert!(contains(&own, &text.parse().unwrap()), "{}: {own}", block.place());
    }
}
