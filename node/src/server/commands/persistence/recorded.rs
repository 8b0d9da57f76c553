//! The recorded messages of saves, `WAITAOF` and `WAIT`.

use scatterhoard_recorded::{Transcript, Variants};
use serde_json::json;

use super::{DiskRequest, Response};

#[test]
fn messages_are_those_of_their_releases() {
    let mut transcript = Transcript::open("0.1.1/disk.txt");
    let mut variants = Variants::default();
    let requests = json!([
        {"BeginSave": "Now"}, {"BeginSave": "Scheduled"}, {"BeginSave": "Rewrite"},
        {"PollSave": 7}, {"Synced": [[3, 9], [4, null]]},
    ]);
    transcript.check_serde::<DiskRequest>("requests", &mut variants, requests);
    let counts = json!({"has_leader": true, "followers_count": 2});
    let responses = json!([
        {"Save": {"Running": 7}}, {"Save": {"Scheduled": 8}}, {"Save": "Done"}, {"Save": "Busy"},
        {"Save": {"Failed": "x"}}, {"Synced": [[3, {"generation": 4, "index": 9, "counts": counts}]]},
    ]);
    transcript.check_serde::<Response>("responses", &mut variants, responses);

    let mut transcript = Transcript::open("0.1.4/disk.txt");
    let wait = json!({"partitions": {"3": 4}, "followers_count": 2, "remaining_ms": 87});
    transcript.check_serde::<DiskRequest>("requests", &mut variants, json!([{"Followers": wait}]));
    transcript.check_serde::<Response>("responses", &mut variants, json!([{"Followers": 2}]));
    variants.assert_complete();
}
