//! Entries, tags and load leases that the level of 5078941 stored in a Redis server.

use std::time::Duration;

use scatterhoard_client::Command;
use scatterhoard_client::level::suite::{look, set, tagged, value};
use scatterhoard_client::level::{ClusterLevel, LookupMode, LookupOutcome, StoredValue};
use scatterhoard_recorded::Transcript;

use crate::server::Server;

const HOUR: Duration = Duration::from_secs(3600);

async fn server_with_recorded_keys() -> Server {
    let server = Server::start();
    let client = server.foreigner().await;
    for block in Transcript::open("5078941/redis-level.txt").blocks() {
        let command = Command::write("SET").key(block.input()).arg(block.bytes("value"));
        let command = match block.get("ttl-ms") {
            Some(millis) => command.arg("PX").arg(millis),
            None => command,
        };
        client.run(command).await.expect("it is stored");
    }
    server
}

async fn peek(level: &dyn ClusterLevel, key: &str) -> LookupOutcome {
    level.lookup(key.as_bytes(), LookupMode::Peek).await.expect("the server answers").found
}

async fn stored(level: &dyn ClusterLevel, key: &str) -> StoredValue {
    match peek(level, key).await {
        LookupOutcome::Value(stored) => stored,
        other => panic!("{key}: {other:?}"),
    }
}

/// A remaining time in hours, rounded up.
fn hours(time: Option<Duration>) -> Option<u64> {
    time.map(|time| time.as_secs().div_ceil(HOUR.as_secs()))
}

#[tokio::test]
async fn entries_of_every_form_are_read() {
    let server = server_with_recorded_keys().await;
    let level = &*crate::level(&server).await;
    for (key, fresh_hours, life_hours) in [
        ("plain", None, None),
        ("expiring", None, Some(5)),
        ("soft", Some(2), Some(5)),
        ("soft-without-expiry", Some(2), None),
        ("tagged", None, None),
    ] {
        let stored = stored(level, key).await;
        assert_eq!(stored.bytes, key);
        assert_eq!((hours(stored.fresh_for), hours(stored.lives_for)), (fresh_hours, life_hours));
    }
    let like_header = b"\x9aHOARD\xf7\x8b\x1d\xc4\xe0\x93\x5f\xb2\x06\xd8 and more";
    assert_eq!(stored(level, "like-a-header").await.bytes, like_header[..]);
    let negative = peek(level, "negative").await;
    assert!(
        matches!(negative, LookupOutcome::Negative { lives_for } if hours(lives_for) == Some(5))
    );
    assert!(matches!(look(level, "loading").await.found, LookupOutcome::Wait { .. }));
}

#[tokio::test]
async fn recorded_tags_keep_their_effect() {
    let server = server_with_recorded_keys().await;
    let level = &*crate::level(&server).await;
    assert_eq!(value(level, "invalidated").await, None);
    set(level, "invalidated", &tagged("again", &["old"])).await;
    assert_eq!(value(level, "invalidated").await.unwrap(), "again");
    assert_eq!(value(level, "tagged").await.unwrap(), "tagged");
    level.invalidate_tags(&["b".into()]).await.unwrap();
    assert_eq!(value(level, "tagged").await, None);
}
