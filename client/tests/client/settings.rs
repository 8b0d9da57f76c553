//! Tests of settings that come from a file.

use std::time::Duration;

use scatterhoard_client::cache::{BuildError, CacheConfig};
use scatterhoard_client::{Cache, Config, LevelConfig};
use tokio::time::sleep;

#[test]
fn a_level_has_the_settings_of_its_file_and_defaults_for_the_others() {
    let file = r#"
        addresses = ["a:1", "b:1"]
        request_timeout = "2s 500ms"
        max_staleness = "50ms"
        start_without_cluster = true
        tls = { ca_file = "ca.crt" }
    "#;
    let LevelConfig { connections, max_staleness, .. } = toml::from_str(file).unwrap();
    assert_eq!(max_staleness, Duration::from_millis(50));
    assert_eq!(connections.addresses, ["a:1", "b:1"]);
    assert_eq!(connections.request_timeout, Duration::from_millis(2500));
    assert_eq!(connections.read_timeout, Config::new([""; 0]).read_timeout);
    assert!(connections.start_without_cluster);
    assert_eq!(connections.tls.unwrap().ca_file, Some("ca.crt".into()));
}

#[test]
fn a_wrong_setting_is_an_error_that_names_it() {
    let errors = [
        toml::from_str::<Config>("pasword = 'a'").unwrap_err(),
        toml::from_str::<LevelConfig>("pasword = 'a'").unwrap_err(),
        toml::from_str::<LevelConfig>("tls = { pasword = 'a' }").unwrap_err(),
        toml::from_str::<CacheConfig>("pasword = 'a'").unwrap_err(),
    ];
    for error in errors {
        assert!(error.message().contains("unknown field `pasword`"), "{error}");
    }
    let error = toml::from_str::<CacheConfig>("ttl = 5").unwrap_err();
    assert!(error.message().contains("expected a duration"), "{error}");
}

#[tokio::test(start_paused = true)]
async fn a_file_overrides_only_its_own_settings_of_a_cache() {
    for (file, lives_secs) in [("near_bytes = 9000", 10), ("near_bytes = 9000\nttl = '3s'", 3)] {
        let cache = Cache::<u64, u64>::builder("n").ttl(Duration::from_secs(10)).jitter(0.0);
        let cache = cache.config(toml::from_str(file).unwrap()).build().unwrap();
        cache.set(&1, 7).await.unwrap();
        sleep(Duration::from_secs(lives_secs - 1)).await;
        assert_eq!(serde_json::to_string(&cache.get(&1).await.unwrap()).unwrap(), "7");
        sleep(Duration::from_secs(2)).await;
        assert_eq!(cache.get(&1).await, Ok(None));
    }
}

#[test]
fn verify_in_a_file_needs_a_comparison() {
    let config = || toml::from_str("near_bytes = 9000\nverify = 0.5").unwrap();
    let builder = || Cache::<u64, u64>::builder("n");
    assert!(matches!(builder().config(config()).build(), Err(BuildError::Setting(_))));
    assert!(builder().verify(0.0).config(config()).build().is_ok());
}
