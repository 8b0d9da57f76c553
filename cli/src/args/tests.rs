use clap::CommandFactory;
use scatterhoard_node::{AnyKeyOrder, AnyKeyReads};

use super::*;
use crate::config::settings::tests::refused_line;
use crate::units::ByteSize;

/// Flags of `hoard node` that must keep their names.
const NODE_FLAGS: [&str; 49] = [
    "--listen",
    "--any-key",
    "--http",
    "--peer",
    "--join",
    "--advertise",
    "--advertise-listen",
    "--advertise-any-key",
    "--advertise-http",
    "--advertise-hostname",
    "--preferred-endpoint-type",
    "--name",
    "--exclusive-name",
    "--zone",
    "--data-dir",
    "--fsync",
    "--state-dir",
    "--maxmemory",
    "--maxmemory-policy",
    "--max-value",
    "--pending-max",
    "--near-cache-bytes",
    "--near-max-staleness",
    "--any-key-reads",
    "--min-replicas",
    "--replicas",
    "--partitions",
    "--virtual-nodes",
    "--weight",
    "--transfer-rate",
    "--secret-file",
    "--config",
    "--requirepass",
    "--admin-token-file",
    "--protected-mode",
    "--replace-after",
    "--lost-majority",
    "--write-timeout",
    "--script-timeout",
    "--any-key-database-0",
    "--leave-timeout",
    "--auto-upgrade",
    "--max-clients",
    "--tcp-keepalive",
    "--timeout",
    "--notify-keyspace-events",
    "--threads",
    "--log",
    "--help",
];

fn help_of(command: &str) -> String {
    let mut cli = Cli::command();
    let command = cli.find_subcommand_mut(command).unwrap();
    command.render_long_help().to_string()
}

#[test]
fn the_command_line_is_consistent() {
    Cli::command().debug_assert();
}

#[test]
fn the_help_of_a_node_explains_every_flag_and_variable() {
    let help = help_of("node");
    let declared = Vec::from_iter(node_flags::FLAGS.iter().map(|it| format!("--{}", it.spec.name)));
    for flag in NODE_FLAGS.into_iter().chain(declared.iter().map(String::as_str)) {
        assert!(help.contains(&format!("{flag} ")) || flag == "--help", "{flag}");
        if !matches!(flag, "--help") {
            let variable = format!("HOARD_{}", flag[2..].replace('-', "_").to_uppercase());
            assert!(help.contains(&format!("[env: {variable}")), "{variable}");
        }
    }
    for policy in scatterhoard_store::Policy::ALL {
        assert!(help.contains(policy.name()), "{}", policy.name());
    }
}

#[test]
fn the_short_help_of_a_node_fits_on_a_screen() {
    let help = Cli::command()
        .find_subcommand_mut("node")
        .unwrap()
        .clone()
        .term_width(100)
        .render_help()
        .to_string();
    assert!(help.lines().count() <= 24 && help.contains("--join <"), "{help}");
}

#[test]
fn every_flag_is_documented() {
    for command in Cli::command().get_subcommands() {
        assert!(command.get_about().is_some(), "{}", command.get_name());
        for arg in command.get_arguments() {
            assert!(arg.get_help().is_some(), "{} {}", command.get_name(), arg.get_id());
        }
    }
}

#[test]
fn the_help_contains_the_defaults() {
    let help = help_of("node").split_whitespace().collect::<Vec<_>>().join(" ");
    let config = scatterhoard_node::settings::Config::default();
    let check = |flag: &str, default: String| {
        let (_, rest) = help.split_once(&format!("{flag} <")).unwrap();
        let (_, rest) = rest.split_once("[default: ").unwrap();
        let (stated, _) = rest.split_once(']').unwrap();
        assert_eq!(stated, default, "{flag}");
    };
    let seconds = |time: std::time::Duration| format!("{}s", time.as_secs());
    check("--listen", config.listen.to_string());
    check("--replicas", config.replicas.to_string());
    check("--min-replicas", config.replicas_min.to_string());
    check("--partitions", "auto".to_owned());
    check("--virtual-nodes", config.virtual_nodes.to_string());
    check("--weight", "1".to_owned());
    check("--transfer-rate", ByteSize(config.transfer_rate).to_string());
    check("--replace-after", seconds(config.replace_after));
    check("--maxmemory", ByteSize(config.maxmemory).to_string());
    check("--maxmemory-policy", config.maxmemory_policy.name().to_owned());
    check("--max-value", ByteSize(config.value_bytes_max as u64).to_string());
    check("--pending-max", ByteSize(config.pending_max).to_string());
    check("--near-cache-bytes", ByteSize(config.near_cache_bytes).to_string());
    check("--near-max-staleness", format!("{}ms", config.near_staleness_max.as_millis()));
    assert_eq!(config.any_key_reads, AnyKeyReads::Leader);
    check("--any-key-reads", "leader".to_owned());
    assert_eq!(config.any_key_order, AnyKeyOrder::Auto);
    check("--any-key-order", "auto".to_owned());
    check("--roles", "all-masters".to_owned());
    check("--max-clients", config.clients_max.to_string());
    check("--script-timeout", seconds(config.script_timeout));
    check("--write-timeout", seconds(config.write_timeout));
    check("--leave-timeout", seconds(config.leave_timeout));
}

#[test]
fn the_help_of_the_other_commands_is_complete() {
    let top = Cli::command().term_width(100).render_long_help().to_string();
    for command in Cli::command().get_subcommands() {
        assert_eq!(top.matches(&format!("\n  {command} ")).count(), 1, "{command}");
    }
    assert!(top.lines().all(|line| line.len() <= 100), "{top}");
    for command in ["status", "ready", "drain", "leave", "queues"] {
        assert!(help_of(command).contains("--http <ADDR>"), "{command}");
    }
    assert!(help_of("status").contains("--json"));
    assert!(help_of("ready").contains("--wait <TIME>"));
    assert!(help_of("drain").contains("<NODE>"));
}

#[test]
fn an_invalid_command_line_gives_a_one_line_error() {
    let check = |line: &str, message: &str| assert_eq!(refused_line(line), message, "{line}");
    check(
        "node --listne 7001",
        "unexpected argument '--listne' found; a similar argument exists: '--listen' (try --help)",
    );
    check(
        "node --replicas 9",
        "invalid value '9' for '--replicas <N>': expected a whole number from 1 to 7 (try --help)",
    );
    check(
        "node --write-timeout 2",
        "invalid value '2' for '--write-timeout <TIME>': a time is a number and a unit, such as \
         200ms, 30s or 5m (try --help)",
    );
    check(
        "partitions 0",
        "invalid value '0' for '[auto|N]': expected a whole number from 1 to 1024, or auto (try --help)",
    );
    check(
        "rebalance --partitions 4",
        "the following required arguments were not provided: --dry-run (try --help)",
    );
    check("drain", "the following required arguments were not provided: <NODE> (try --help)");
}

#[test]
fn the_last_of_two_equal_flags_wins() {
    let cli = Cli::try_parse_from(["hoard", "node", "--replicas", "3", "--replicas", "5"]).unwrap();
    let Command::Node(args) = cli.command else { panic!("a node was asked for") };
    assert_eq!(args.settings.over_defaults().unwrap().config.replicas, 5);
}

#[test]
fn the_http_flag_accepts_a_port_an_address_or_a_url() {
    let check = |text: &str, addr: &str| {
        assert_eq!(text.parse::<HttpAddr>().unwrap().to_string(), addr);
    };
    check("9001", "127.0.0.1:9001");
    check("cache-1:9001", "cache-1:9001");
    check("http://10.0.0.5:9001/", "10.0.0.5:9001");
    assert!("http://".parse::<HttpAddr>().is_err());
}

#[test]
fn a_log_level_applies_to_this_project_and_a_filter_to_all_crates() {
    let check = |text: &str, directives: &str| {
        assert_eq!(text.parse::<LogFilter>().unwrap().directives(), directives);
    };
    check(
        "info",
        "warn,openraft=error,openraft::raft::api::management=off,hoard=info,scatterhoard=info",
    );
    check("DEBUG", "warn,hoard=debug,scatterhoard=debug");
    check("error", "error");
    check("off", "off");
    check("openraft=debug,warn", "openraft=debug,warn");
    assert!("".parse::<LogFilter>().is_err());
    assert!("loud=very".parse::<LogFilter>().is_err());
}
