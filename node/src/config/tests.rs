use scatterhoard_cluster::Secret;

use super::format::{Count, LiveFormat, Size, Time};
use super::*;
use crate::runtime_config::SettingError;

#[test]
fn ports_that_other_machines_reach_need_a_password_or_a_secret() {
    let check = |config: Config, open: Option<&str>| {
        assert_eq!(config.unprotected_address(), open.map(at));
        let config = Config { protected_mode: false, ..config };
        assert_eq!(config.unprotected_address(), None);
    };
    let config = Config::default;
    check(config(), None);
    check(Config { listen: at("[::1]:1"), ..config() }, None);
    check(Config { listen: at("[::ffff:127.0.0.2]:1"), ..config() }, None);
    check(Config { listen: at("0.0.0.0:1"), ..config() }, Some("0.0.0.0:1"));
    check(Config { any_key: at("10.0.0.5:1"), ..config() }, Some("10.0.0.5:1"));
    check(Config { http: at("[::]:1"), ..config() }, Some("[::]:1"));
    check(Config { peer: at("10.0.0.5:1"), ..config() }, Some("10.0.0.5:1"));
    let listeners = vec![ClientListener::new(at("10.0.0.5:1"))];
    check(Config { listeners, ..config() }, Some("10.0.0.5:1"));
    let sentinel = Some(at("10.0.0.5:1"));
    check(Config { sentinel, ..config() }, Some("10.0.0.5:1"));
    check(Config { sentinel, sentinel_password: Some("none".to_owned()), ..config() }, None);

    let password = |text: &str| Config { requirepass: Some(text.to_owned()), ..config() };
    check(Config { http: at("10.0.0.5:1"), ..password("") }, Some("10.0.0.5:1"));
    check(Config { http: at("10.0.0.5:1"), ..password("a") }, None);
    check(Config { peer: at("10.0.0.5:1"), ..password("a") }, Some("10.0.0.5:1"));
    let secret = Secret::parse(b"a").ok();
    check(Config { peer: at("10.0.0.5:1"), secret, ..config() }, None);
}

fn at(text: &str) -> SocketAddr {
    text.parse().unwrap()
}

/// `CONFIG SET`, and then `CONFIG GET`.
fn set(live: &RuntimeConfig, name: &str, value: &str) -> Result<String, SettingError> {
    let (_, parameter) = parameters().find(|(known, _)| *known == name).unwrap();
    let setter = parameter.set;
    (setter.cell)(live).set((setter.parse)(value.as_bytes())?);
    Ok((parameter.get)(live))
}

#[test]
fn values_are_parsed_as_in_redis() {
    let live = RuntimeConfig::new(&Config::default());
    let check = |name, value, expected: Result<&str, _>| {
        assert_eq!(set(&live, name, value), expected.map(str::to_owned), "{name} {value}");
    };
    check("maxmemory", "100", Ok("100"));
    check("maxmemory", "2kb", Ok("2048"));
    check("maxmemory", "3G", Ok("3000000000"));
    for invalid in ["", "abc", "-1", "1tb", "99999999999999999999", "99999999999gb"] {
        check("maxmemory", invalid, Err(SettingError::Memory));
    }
    check("maxmemory-policy", "AllKeys-LRU", Ok("allkeys-lru"));
    check("maxmemory-policy", "x", Err(SettingError::Policy));
    check("slowlog-log-slower-than", "-1", Ok("-1"));
    check("slowlog-max-len", "x", Err(SettingError::NotAnInteger));
    check("lua-time-limit", "-1", Err(SettingError::OutOfRange { min: 0, max: i64::MAX }));
    check("timeout", "7", Ok("7"));
    assert_eq!((live.maxmemory(), live.slow_usec()), (3_000_000_000, -1));
    assert_eq!(live.idle_timeout(), Duration::from_secs(7));
}

#[test]
fn the_bounds_of_a_flag_apply_to_config_set() {
    fn check(format: &impl LiveFormat, min: i64, max: i64) {
        let set = |number: i64| {
            let value = format.parse_in_redis(number.to_string().as_bytes())?;
            Ok(format.show_in_redis(&format.decode(format.encode(value))))
        };
        assert_eq!([min, max].map(set), [min, max].map(|it| Ok(it.to_string())));
        for outside in [min - 1, max + 1] {
            assert_eq!(set(outside), Err(SettingError::OutOfRange { min, max }));
        }
    }
    check(&Count(1..=7_u8), 1, 7);
    check(&Size(1024..=4096), 1024, 4096);
    check(&Time(Duration::from_millis(20)..=Duration::from_secs(60)), 20, 60_000);
}

#[test]
fn every_policy_can_be_set() {
    let live = RuntimeConfig::new(&Config::default());
    for policy in Policy::ALL {
        set(&live, "maxmemory-policy", policy.name()).unwrap();
        assert_eq!(live.policy(), policy);
        assert_eq!(live.refuses_when_full(), policy == Policy::NoEviction);
    }
}

#[test]
fn a_script_blocks_the_whole_node_only_after_its_threshold_was_set() {
    let live = RuntimeConfig::new(&Config::default());
    assert_eq!(live.node_busy_threshold(), None);
    set(&live, "busy-reply-threshold", "5000").unwrap();
    assert_eq!(live.node_busy_threshold(), Some(Duration::from_secs(5)));
}

#[test]
fn every_default_is_valid_and_every_help_is_complete() {
    for setting in SETTINGS {
        assert_eq!(setting.check(&Config::default()), Ok(()));
        assert!(!setting.help().contains('{'), "{}", setting.help());
    }
}

#[test]
fn the_options_of_a_program_have_the_bounds_of_the_flags() {
    let new = NodeOptions::new;
    for (options, start) in [
        (new().replicas(9), "--replicas is 9: expected a whole number from 1 to 7"),
        (new().clients_max(0), "--max-clients is 0"),
        (new().partitions(5000), "--partitions is 5000"),
        (new().unixsocket_mode(Some(770)), "--unixsocketperm is 1402: expected octal"),
        (new().idle_timeout(Duration::MAX), "--timeout is"),
        (new().value_bytes_max(1), "--max-value"),
        (new().admin_token(Some(String::new())), "--admin-token-file"),
    ] {
        let error = Config::from(options).check().expect_err(start);
        assert!(error.starts_with(start), "{error}");
    }
}

#[test]
fn the_configuration_page_names_every_setting_that_can_change() {
    let page = include_str!("../../../docs/reference/configuration.md");
    let (_, section) = page.split_once("## Settings at run time").unwrap();
    let (section, _) = section.split_once("\n## ").unwrap();
    for (name, _) in parameters() {
        assert!(section.contains(&format!("`{name}`")), "{name}");
    }
}

#[test]
fn denying_remote_clients_protects_only_the_redis_ports() {
    let at = |text: &str| text.parse::<SocketAddr>().unwrap();
    let all = at("0.0.0.0:1");
    let config = Config { any_key: all, denies_remote_clients: true, ..Config::default() };
    assert_eq!(config.unprotected_address(), None);
    assert_eq!(Config { http: all, ..config.clone() }.unprotected_address(), Some(all));
    assert_eq!(Config { peer: all, ..config.clone() }.unprotected_address(), Some(all));
    let clients = ["127.0.0.1:1", "[::1]:1", "[::ffff:127.0.0.1]:1", "192.0.2.1:1"];
    assert_eq!(clients.map(|it| config.denies(at(it))), [false, false, false, true]);
}

#[test]
fn a_program_gives_a_setting_by_its_method_its_field_or_an_initial_setting() {
    assert!(SETTINGS.iter().all(|it| !Config::from(NodeOptions::new()).is_given(it.flag.name)));
    assert!(Config::from(NodeOptions::new().replicas_min(1)).is_given("min-replicas"));
    assert!(Config { replicas_min: 2, ..Config::default() }.is_given("min-replicas"));
    let initial_settings = vec![("Compression".to_owned(), "no".to_owned())];
    assert!(Config { initial_settings, ..Config::default() }.is_given("compression"));
}

#[test]
fn each_name_is_declared_once_and_each_unused_default_is_valid() {
    let declared = SETTINGS.iter().flat_map(Setting::names).chain(Config::names_without_flag());
    let mut seen = std::collections::BTreeSet::new();
    for name in declared.chain(unused_directives().map(|it| it.0)) {
        assert!(seen.insert(name), "{name}");
    }
    for (name, default) in RuntimeConfig::new(&Config::default()).unused.matching(&|_| true) {
        assert_eq!(Config::check_initial_setting(name, &default), Some(Ok(())), "{name}");
    }
}
