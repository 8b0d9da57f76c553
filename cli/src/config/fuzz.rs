//! Properties that hold for any configuration file and any value of a flag. For tests and fuzzers only. The
//! fuzz targets include the source of this module and of those it uses, because a binary cannot be linked to.

use std::fmt;
use std::net::IpAddr;
use std::str::FromStr;

use clap::Parser;
use scatterhoard_node::settings::{Config, SETTINGS};

use crate::args::{BoundedInt, Cli, HttpAddr, LogFilter, one_line};
use crate::config::address::{Host, ListenAddr, RemoteAddr};
use crate::config::settings::{self, FileError};
use crate::units::{ByteSize, HumanDuration};

/// A configuration file.
///
/// Properties: nothing panics. An error is one line, with a line number that exists in the file. A valid file
/// produces a configuration with which a node can start.
pub(crate) fn config(input: &[u8]) {
    let Ok(text) = str::from_utf8(input) else { return };
    match settings::parse(text) {
        Err(FileError { line, message }) => {
            assert!((1..=text.lines().count() + 1).contains(&line), "line {line}");
            assert!(!message.contains('\n'), "{message}");
        }
        Ok(layer) => {
            let mut settings = layer.over_defaults().expect("checked when parsed");
            // Avoids name resolution and file access.
            (settings.secret_file, settings.admin_token_file) = (None, None);
            let is_name = |host: &Host| host.to_string().parse::<IpAddr>().is_err();
            settings.ports.advertise.take_if(|host| is_name(host));
            for advertised in [
                &mut settings.ports.advertise_listen,
                &mut settings.ports.advertise_any_key,
                &mut settings.ports.advertise_http,
            ] {
                advertised.take_if(|advertised| advertised.host.as_ref().is_some_and(is_name));
            }
            match settings::config(settings) {
                Ok(config) => assert_startable(&config),
                Err(error) => assert!(error.is_usage(), "{error}"),
            }
        }
    }
}

/// Requirements of the node.
fn assert_startable(config: &Config) {
    assert!(
        (1..=7).contains(&config.replicas) && (1..=config.replicas).contains(&config.replicas_min)
    );
    assert!(config.partitions <= 1024 && (1..=1024).contains(&config.virtual_nodes));
    assert!((1 << 10..=512 << 20).contains(&config.value_bytes_max));
    assert!((1..=1_000_000).contains(&config.clients_max));
    assert!(Config::replace_after_bounds().contains(&config.replace_after));
    assert!(!config.write_timeout.is_zero());
    let addresses = [config.listen, config.any_key, config.http, config.peer];
    assert!(addresses.iter().all(|address| address.port() != 0), "{addresses:?}");
    let labels = [config.name.as_deref().unwrap_or("n"), &config.zone];
    assert!(labels.iter().all(|label| label.len() <= Config::LABEL_BYTES_MAX));
    assert!(config.name.as_deref().is_none_or(|name| !name.trim().is_empty()));
    assert!(config.requirepass.as_deref() != Some(""));
}

/// A command line. The first byte selects the kind of input: a single value, parsed like each kind of flag,
/// or complete arguments, one per line.
///
/// Properties: nothing panics. Values that can be formatted are unchanged after formatting and parsing them
/// again. An error is one line.
pub(crate) fn flags(input: &[u8]) {
    let Some((&kind, text)) = input.split_first() else { return };
    let Ok(text) = str::from_utf8(text) else { return };
    if kind & 1 == 0 {
        check_value(text);
        return;
    }
    let args = std::iter::once("hoard").chain(text.lines());
    if let Err(error) = Cli::try_parse_from(args) {
        let message = one_line(&error);
        assert!(!message.contains('\n'), "{message}");
    }
}

fn check_value(text: &str) {
    assert_round_trip::<ByteSize>(text);
    assert_round_trip::<RemoteAddr>(text);
    assert_round_trip::<Host>(text);
    assert_round_trip::<HttpAddr>(text);
    if let Ok(HumanDuration(time)) = text.parse::<HumanDuration>() {
        assert_eq!(format!("{}ms", time.as_millis()).parse(), Ok(HumanDuration(time)));
    }
    if let Ok(endpoint) = text.parse::<ListenAddr>() {
        let socket = endpoint.socket_addr();
        assert!(socket.port() != 0);
        assert_eq!(socket.to_string().parse().map(ListenAddr::socket_addr), Ok(socket));
    }
    if let Ok(number) = text.parse::<BoundedInt<1, 256>>() {
        assert!((1..=256).contains(&number.into_number::<u16>()));
    }
    for setting in SETTINGS {
        let mut config = Config::default();
        if setting.set(&mut config, text).is_ok() && setting.flag.name == "maxmemory-policy" {
            assert!(config.maxmemory_policy.name().eq_ignore_ascii_case(text));
        }
        if let Err(error) = setting.check(&config) {
            assert!(!error.contains('\n'), "{error}");
        }
    }
    if let Ok(log) = text.parse::<LogFilter>() {
        assert!(!log.directives().is_empty());
    }
}

/// Checks that a value is unchanged after formatting and parsing it again.
fn assert_round_trip<T: FromStr + fmt::Display + PartialEq + fmt::Debug>(text: &str) {
    if let Ok(value) = text.parse::<T>() {
        let written = value.to_string();
        assert_eq!(written.parse().ok(), Some(value), "from {written:?}");
    }
}

#[cfg(test)]
mod tests {
    use scatterhoard_fuzz::run_bounded;

    use super::*;

    #[test]
    fn any_file_is_rejected_or_gives_a_valid_config() {
        let seeds = [
            "listen = \"127.0.0.1:7001\"\nany-key = 8001\nhttp = \"[::1]:9001\"\npeer = 17001\n",
            "join = [\"10.0.0.6:16379\", \"h:1\"]\nname = \"n1\"\nzone = \"z\"\nreplicas = 5\n",
            "min-replicas = \"2\"\npartitions = 16\nreplace-after = \"5m\"\nmaxmemory = \"1gb\"\n",
            "maxmemory-policy = \"allkeys-lru\"\nmax-value = \"64mb\"\nrequirepass = \"x\"\n",
            "max-clients = 100\nwrite-timeout = \"2s\"\nthreads = 2\nlog = \"debug\"\n# end",
            "advertise = \"10.0.0.5\"\nlisten = \"0.0.0.0:7001\"\nleave-timeout = '20 S'\n",
            "secret-file = \"/s\"\ndata-dir = \"/d\"\nstate-dir = \"/v\"\n",
            "[node]\nlisten = 1\n",
        ];
        run_bounded("config", &seeds.map(|text| text.as_bytes().to_vec()), config);
    }

    #[test]
    fn any_flag_is_rejected_or_unchanged_after_formatting() {
        let values = [
            "64mb",
            "1gb",
            "7b",
            "200ms",
            "30 s",
            "10.0.0.5:16379",
            "[::1]:7001",
            "localhost:7001",
            "7001",
            "host.example",
            "http://h:8379/",
            "volatile-ttl",
            "256",
            "warn",
            "scatterhoard_cluster=debug,openraft=info",
        ];
        let lines = [
            "node\n--listen\n7001\n--join\na:1,b:2\n--replicas\n3\n--maxmemory=1gb",
            "status\n--json\n--http\n127.0.0.1:9001",
            "ready\n--wait\n5s",
            "recover\n--ended\nn1\n--ended\nn2",
            "drain\nn1",
            "node\n--replicas\n8",
            "nod",
            "node\n--help",
        ];
        let seed = |kind: &[u8], text: &str| [kind, text.as_bytes()].concat();
        let seeds = values.map(|text| seed(b"\0", text)).into_iter();
        let seeds = seeds.chain(lines.map(|text| seed(b"\x01", text)));
        run_bounded("flags", &seeds.collect::<Vec<_>>(), flags);
    }
}
