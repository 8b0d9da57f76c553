use std::time::Duration;

use clap::Parser;

use super::*;
use scatterhoard_node::{AnyKeyOrder, AnyKeyReads, PreferredEndpoint, Roles, Sharding};

use crate::args::{Cli, Command, one_line};

/// The settings for `hoard node` with these flags and, if any, a `--config` file with this content.
fn settings(flags: &str, file: Option<&str>) -> Result<Settings, SettingsError> {
    let Command::Node(mut args) =
        Cli::try_parse_from(words(&format!("node {flags}"))).unwrap().command
    else {
        panic!("a node was asked for")
    };
    let file = file.map(TempFile::with);
    args.config = file.as_ref().map(|file| file.0.clone());
    Settings::from_args(*args)
}

fn words(line: &str) -> impl Iterator<Item = &str> {
    std::iter::once("hoard").chain(line.split_whitespace())
}

/// The error line for a command line that clap rejects.
pub(crate) fn refused_line(line: &str) -> String {
    match Cli::try_parse_from(words(line)) {
        Ok(_) => panic!("{line} is accepted"),
        Err(error) => one_line(&error),
    }
}

/// A temporary file, deleted on drop.
struct TempFile(PathBuf);

impl TempFile {
    fn with(content: &str) -> Self {
        use std::hash::{BuildHasher, Hasher};
        let unique = std::hash::RandomState::new().build_hasher().finish();
        let path = std::env::temp_dir().join(format!("hoard-settings-{unique:016x}.toml"));
        fs::write(&path, content).unwrap();
        Self(path)
    }
}

impl Drop for TempFile {
    fn drop(&mut self) {
        let _ignored = fs::remove_file(&self.0);
    }
}

fn refused(flags: &str, file: Option<&str>) -> (String, bool) {
    let error = settings(flags, file).unwrap_err();
    (error.to_string(), error.is_usage())
}

#[test]
fn protected_databases_add_up_in_repeated_flags_and_arrays() {
    for (flags, file, expected) in [
        ("--noeviction-databases 0 --noeviction-databases 2-3", None, "0,2,3"),
        ("", Some(r#"noeviction-databases = [0, "2"]"#), "0,2"),
        ("", Some("noeviction-databases = 4"), "4"),
        ("", Some("noeviction-databases = []"), ""),
    ] {
        let databases = settings(flags, file).unwrap().config.noeviction_databases;
        assert_eq!(databases.to_string(), expected);
    }
    assert!(refused("", Some("noeviction-databases = [16]")).0.contains("from 0 to 15"));
}

#[test]
fn without_settings_the_defaults_hold() {
    let settings = settings("", None).unwrap();
    let default = Config { ports_mode: Some(Sharding::Sharded), ..Config::default() };
    assert_eq!(format!("{:?}", settings.config), format!("{default:?}"));
    assert_eq!(settings.threads, 1);
}

#[test]
fn the_other_ports_follow_the_listening_one() {
    let config = settings("--listen 10.0.0.5:7001", None).unwrap().config;
    assert_eq!(config.any_key, "10.0.0.5:8001".parse().unwrap());
    assert_eq!(config.http, "10.0.0.5:9001".parse().unwrap());
    assert_eq!(config.peer, "10.0.0.5:17001".parse().unwrap());

    let config = settings("--listen 10.0.0.5:7001 --http 80 --peer [::1]:9", None).unwrap().config;
    assert_eq!(config.http, "10.0.0.5:80".parse().unwrap());
    assert_eq!(config.peer, "[::1]:9".parse().unwrap());
}

#[test]
fn a_standalone_node_moves_with_one_flag() {
    let ports = |flags: &str, file| {
        let config = settings(flags, file).unwrap().config;
        let all = [config.any_key, config.listen, config.http, config.peer];
        assert!(all.iter().chain(&config.sentinel).all(|it| it.ip() == config.any_key.ip()));
        (all.map(|it| it.port()), config.any_key_database_0.name())
    };
    assert_eq!(ports("", Some("standalone = true")), ([6379, 7379, 8379, 16379], "unsharded"));
    assert_eq!(ports("--standalone no", Some("standalone = true")), ports("", None));
    assert_eq!(ports("--standalone --any-key-database-0 sharded", None).1, "sharded");
    for (flags, expected) in [
        ("--any-key 127.0.0.9:6380 --sentinel 26380", [6380, 7380, 8380, 16380]),
        ("--listen 127.0.0.9:6380", [6380, 7380, 8380, 16380]),
        ("--listen 7001 --any-key 6380", [6380, 7001, 9001, 17001]),
        ("--any-key 60000", [60000, 61000, 62000, 50000]),
    ] {
        assert_eq!(ports(&format!("--standalone {flags}"), None), (expected, "unsharded"));
    }
}

#[test]
fn a_derived_port_above_65535_is_rejected() {
    assert_eq!(
        refused("--listen 60000", None),
        (
            "--peer would be port 70000 (that of --listen and 10000), but the last is 65535: name one \
             with --peer, or listen on a lower port"
                .to_owned(),
            true
        )
    );
    let config = settings("--listen 60000 --peer 5000", None).unwrap().config;
    assert_eq!(config.peer.port(), 5000);
}

#[test]
fn a_flag_wins_over_the_file_and_the_file_over_the_default() {
    let file = r#"
        listen = "127.0.0.1:7001"
        zone = "b"
        join = ["10.0.0.6:17001", "cache-2:17001"]
        replicas = 5
        min-replicas = "2"
        maxmemory = "1gb"
        maxmemory-policy = "allkeys-lfu"
        max-value = 1048576
        pending-max = "2mb"
        near-cache-bytes = "1mb"
        near-max-staleness = "100ms"
        any-key-reads = "near"
        any-key-order = "strict"
        roles = "one-master"
        write-timeout = "200ms"
        requirepass = "from the file"
        protected-mode = false
        threads = 2
        log = "debug"
    "#;
    let settings = settings("--zone a --threads 4", Some(file)).unwrap();
    let config = settings.config;
    assert_eq!(config.zone, "a");
    assert_eq!(settings.threads, 4);
    assert_eq!(config.listen.port(), 7001);
    assert_eq!(config.join, ["10.0.0.6:17001", "cache-2:17001"]);
    assert_eq!((config.replicas, config.replicas_min), (5, 2));
    assert_eq!(config.maxmemory, 1 << 30);
    assert_eq!(config.maxmemory_policy, scatterhoard_store::Policy::AllKeysLfu);
    assert_eq!(config.value_bytes_max, 1 << 20);
    assert_eq!(config.pending_max, 2 << 20);
    assert_eq!(config.near_cache_bytes, 1 << 20);
    assert_eq!(config.near_staleness_max, Duration::from_millis(100));
    assert_eq!(config.any_key_reads, AnyKeyReads::Near);
    assert_eq!(config.any_key_order, AnyKeyOrder::Strict);
    assert_eq!(config.roles, Roles::OneMaster);
    assert_eq!(config.write_timeout, Duration::from_millis(200));
    assert_eq!(config.requirepass.as_deref(), Some("from the file"));
    assert!(!config.protected_mode);
    assert_eq!(config.partitions, Config::default().partitions);
}

#[test]
fn partitions_weights_and_rates_are_numbers_or_texts_in_the_file() {
    let read = |file: &str| {
        let config = settings("", Some(file)).unwrap().config;
        (config.partitions, config.weight.hundredths(), config.transfer_rate)
    };
    let auto = Config::PARTITIONS_AUTO;
    assert_eq!(read("partitions = 'auto'\nweight = 1.5\ntransfer-rate = 0"), (auto, 150, 0));
    assert_eq!(read("partitions = 12\nweight = 2\ntransfer-rate = '5mb/s'"), (12, 200, 5 << 20));
    assert_eq!(read("partitions = '3'\nweight = '0.5'\ntransfer-rate = '1kb'"), (3, 50, 1024));
    for (file, expected) in [
        ("partitions = 0", "`0`: expected a whole number from 1 to 1024, or auto"),
        ("partitions = 3.0", "`3.0`: expected a whole number from 1 to 1024, or auto"),
        ("weight = 0", "`0`: expected a number from 0.1 to 10"),
        ("weight = nan", "`NaN`: expected a number from 0.1 to 10"),
        ("virtual-nodes = 0", "`0`: expected a whole number from 1 to 1024"),
        ("transfer-rate = '50%'", "such as 512kb, 64mb or 1.5gb"),
    ] {
        let (line, _) = refused("", Some(file));
        assert!(line.ends_with(expected), "{line}");
    }
}

#[test]
fn a_list_to_join_is_written_with_commas() {
    let config = settings("--join 127.0.0.1:17001,127.0.0.1:17002", None).unwrap().config;
    assert_eq!(config.join, ["127.0.0.1:17001", "127.0.0.1:17002"]);
}

#[test]
fn a_list_of_flags_replaces_that_of_the_file() {
    let config = settings("--join a:1 --join b:2,c:3", Some("join = ['d:4']")).unwrap().config;
    assert_eq!(config.join, ["a:1", "b:2", "c:3"]);
}

#[test]
fn bounds_apply_to_the_value_that_wins() {
    assert!(settings("--max-value 1mb", Some("max-value = '1b'")).is_ok());
    assert!(settings("--replicas 5", Some("min-replicas = 4")).is_ok());
}

#[test]
fn a_file_as_people_write_it_gives_the_same_settings() {
    let token = TempFile::with("\u{feff}token\r\n");
    let file = format!(
        "\u{feff}maxmemory_policy = 'allkeys-lru'\r\nMAXMEMORY = '1.5GiB'\r\njoin = 'a:1, b:2'\r\nlog = 'Warning'\r\n\
         requirepass = \"\"\"\na_b = C\"\"\"\nadmin_token_file = {:?}\nprotected-mode = 'False'",
        token.0.file_name().unwrap()
    );
    let Settings { config, log, .. } = settings("", Some(&file)).unwrap();
    assert_eq!((config.maxmemory_policy.name(), config.maxmemory), ("allkeys-lru", 3 << 29));
    assert_eq!(config.join, ["a:1", "b:2"]);
    assert_eq!(log, "warn".parse().unwrap());
    assert_eq!(config.requirepass.as_deref(), Some("a_b = C"));
    assert_eq!(config.admin_token.as_deref(), Some("token"));
    assert!(!config.protected_mode);
}

#[test]
fn a_word_that_is_no_level_does_not_turn_the_log_off() {
    for text in ["wran", "info,quiet"] {
        assert!(text.parse::<LogFilter>().unwrap_err().contains("is no level"), "{text}");
    }
    for text in ["off", "scatterhoard_cluster", "warn,hyper=debug"] {
        assert!(text.parse::<LogFilter>().is_ok(), "{text}");
    }
}

#[test]
fn an_error_in_the_file_is_reported_with_its_line() {
    let check = |file: &str, location: &str, message: &str| {
        let (line, is_usage) = refused("", Some(file));
        let (_, at) = line.split_once(".toml").unwrap();
        assert_eq!(at, format!("{location}: {message}"));
        assert!(is_usage);
    };
    check("zone = 'a'\nlissten = 7001", ":2", "unknown key `lissten`");
    check("config = 'other.toml'", ":1", "unknown key `config`");
    check("\n\nreplicas = 9", ":3", "`9`: expected a whole number from 1 to 7");
    check(
        "write-timeout = 2",
        ":1",
        "`2`: a time is a number and a unit, such as 200ms, 30s or 5m",
    );
    check("requirepass = 1234", ":1", "expected a string, in quotes");
    check("zone = true", ":1", "invalid type: boolean `true`, expected a string");
    check("join = ['x']", ":1", "`x`: expected HOST:PORT of a peer port, such as 10.0.0.5:16379");
    let (line, _) = refused("", Some("zone = "));
    assert!(line.contains(".toml:1: ") && !line.contains('\n'), "{line}");
}

#[test]
fn an_unreadable_file_is_named_in_the_error() {
    let Command::Node(args) =
        Cli::try_parse_from(words("node --config /nowhere/a.toml")).unwrap().command
    else {
        panic!("a node was asked for")
    };
    let error = Settings::from_args(*args).unwrap_err();
    assert!(error.to_string().starts_with("cannot read --config /nowhere/a.toml: "));
    assert!(!error.is_usage());

    let (line, is_usage) = refused("--secret-file /nowhere/secret", None);
    assert!(line.starts_with("cannot read --secret-file /nowhere/secret: "), "{line}");
    assert!(!is_usage);
}

#[test]
fn a_secret_is_read_from_its_file_and_an_empty_one_is_refused() {
    let secret = TempFile::with("open sesame\n");
    let flags = format!("--secret-file {}", secret.0.display());
    assert!(settings(&flags, None).unwrap().config.secret.is_some());

    let empty = TempFile::with("\n");
    let (line, _) = refused(&format!("--secret-file {}", empty.0.display()), None);
    assert!(line.ends_with(": the secret is empty"), "{line}");
}

#[test]
fn invalid_settings_are_rejected() {
    let check =
        |flags: &str, message: &str| assert_eq!(refused(flags, None), (message.to_owned(), true));
    check("--fsync always", "--fsync always needs --data-dir");
    check("--min-replicas 4", "--min-replicas 4 is more than --replicas 3");
    check("--max-value 1b", "--max-value 1 is not between 1kb and 512mb");
    check("--max-value 1gb", "--max-value 1gb is not between 1kb and 512mb");
    let not_between = |time| format!("--near-max-staleness {time} is not between 20ms and 60s");
    check("--near-max-staleness 19ms", &not_between("19ms"));
    check("--near-max-staleness 61s", &not_between("61s"));
    let exclusive = "--exclusive-name yes needs --name, and --join with the addresses of all nodes";
    check("--exclusive-name yes --name hoard-0", exclusive);
    check("--exclusive-name yes --join hoard-1:16379", exclusive);
    check("--write-timeout 0s", "--write-timeout is 0: every write would be in doubt");
    check(
        "--replace-after 449ms",
        "--replace-after 449ms is less than 450ms, which is how long followers may wait before they elect \
         another leader",
    );
    check("--replace-after 50d", "--replace-after is more than 49 days, the maximum");
    let long = "é".repeat(33);
    check(&format!("--name {long}"), "--name has 66 bytes, and may have 64");
    check(&format!("--zone {long}"), "--zone has 66 bytes, and may have 64");
    check(
        "--listen 0.0.0.0:6379",
        "0.0.0.0:6379 listens on every address: say with --advertise which one others reach",
    );
    check("--advertise 0.0.0.0", "--advertise 0.0.0.0 is no address that others can reach");
    check(
        "--advertise-listen 0.0.0.0:7001",
        "--advertise-listen 0.0.0.0 is no address that others can reach",
    );
    check(
        "--advertise-hostname a:1",
        "--advertise-hostname \"a:1\" is no host name: it may have letters, digits, `-`, `.` and `_`, and no \
         port",
    );
    check(
        "--preferred-endpoint-type hostname",
        "--preferred-endpoint-type hostname needs --advertise-hostname",
    );
}

#[test]
fn settings_at_their_limits_are_accepted() {
    for flags in ["--replace-after 450ms", "--replace-after 49d", "--min-replicas 3"] {
        assert!(settings(flags, None).is_ok(), "{flags}");
    }
    let longest = "n".repeat(64);
    let config = settings(&format!("--name {longest} --zone {longest}"), None).unwrap().config;
    assert_eq!((config.name, config.zone), (Some(longest.clone()), longest));
}

#[test]
fn an_unspecified_address_needs_an_advertised_one() {
    let config = settings("--listen 0.0.0.0:6379 --advertise 10.0.0.5", None).unwrap().config;
    assert_eq!(config.advertise, Some(IpAddr::from([10, 0, 0, 5])));
    assert_eq!(config.advertise_name, None);
    assert_eq!(config.peer, "0.0.0.0:16379".parse().unwrap());
    let config = settings("--advertise localhost", None).unwrap().config;
    assert_eq!(config.advertise_name.as_deref(), Some("localhost"));
}

#[test]
fn each_port_may_have_its_own_advertised_address() {
    let flags = "--listen 0.0.0.0:6379 --advertise 172.17.0.2 --advertise-listen 203.0.113.5:7001 \
                 --advertise-any-key 8001 --advertise-hostname cache.example \
                 --preferred-endpoint-type hostname";
    let config = settings(flags, None).unwrap().config;
    assert_eq!(config.advertise_listen, Some("203.0.113.5:7001".parse().unwrap()));
    assert_eq!(config.advertise_any_key, Some("172.17.0.2:8001".parse().unwrap()));
    assert_eq!(config.advertise_http, None);
    assert_eq!(config.hostname, "cache.example");
    assert_eq!(config.preferred_endpoint, PreferredEndpoint::Hostname);
    // Peers still need a reachable address.
    let flags = "--listen 0.0.0.0:6379 --advertise-listen 203.0.113.5:7001";
    assert!(settings(flags, None).is_err());
}

#[test]
fn a_name_is_exclusive_only_with_the_flag() {
    let flags = "--name hoard-0 --join hoard-0.pods:16379,pods:16379";
    let check = |more: &str, exclusive: bool| {
        let config = settings(&format!("{flags} {more}"), None).unwrap().config;
        assert_eq!(config.exclusive_name, exclusive, "{more}");
    };
    check("", false);
    check("--exclusive-name no", false);
    check("--exclusive-name yes", true);
}

#[test]
fn the_state_directory_has_a_default() {
    let check = |is_root, variables: &[(&str, &str)], expected: Option<&str>| {
        let variable = |name: &str| {
            let found = variables.iter().find(|(known, _)| *known == name);
            found.map(|(_, value)| OsString::from(value))
        };
        assert_eq!(state_dir_default(is_root, variable), expected.map(PathBuf::from));
    };
    let (home, state) = (("HOME", "/home/a"), ("XDG_STATE_HOME", "/state"));
    check(true, &[home, state], Some("/var/lib/hoard"));
    check(false, &[home, state], Some("/state/hoard"));
    check(false, &[home, ("XDG_STATE_HOME", "relative")], Some("/home/a/.local/state/hoard"));
    check(false, &[], None);
    let explicit = settings("--state-dir /srv/a", Some("state-dir = \"/srv/b\"")).unwrap();
    assert_eq!(explicit.state_dir, Some(PathBuf::from("/srv/a")));
}

#[test]
fn the_settings_file_of_the_package_is_valid() {
    let file = include_str!("../../../../packaging/hoard.toml");
    let shipped = settings("", Some(file)).unwrap().config;
    let default = Config {
        leave_timeout: shipped.leave_timeout,
        marks: shipped.marks.clone(),
        data_dir: Some("/var/lib/hoard/data".into()),
        ports_mode: Some(Sharding::Sharded),
        ..Config::default()
    };
    assert_eq!(format!("{shipped:?}"), format!("{default:?}"));
    let service = include_str!("../../../../packaging/hoard.service");
    assert!(service.contains("\nTimeoutStopSec=5min\n"));
    assert!(shipped.leave_timeout < Duration::from_mins(5), "systemd would kill the node");

    // The examples: they have no space after the #.
    let secret = TempFile::with("a secret of at least sixteen bytes");
    let uncomment = |line: &str| match line.strip_prefix('#') {
        Some(example) if !example.starts_with(' ') => format!("{example}\n"),
        _ => format!("{line}\n"),
    };
    let examples: String = file.lines().map(uncomment).collect();
    let examples = examples.replace("/etc/hoard/secret\"", &format!("{}\"", secret.0.display()));
    let config = settings("", Some(&examples)).unwrap().config;
    assert_eq!((config.join.len(), config.replicas_min, config.maxmemory), (3, 2, 4 << 30));
    assert!(config.secret.is_some() && config.requirepass.is_some());
}
