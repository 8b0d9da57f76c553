//! Properties that hold for any redis.conf. For tests and fuzzers only.

use std::net::IpAddr;
use std::path::Path;

use scatterhoard_node::settings::{Config, Setting};

use super::{DIRECTIVE_NAMES, resembles_toml, syntax, translate, users};
use crate::args::Layer;

/// A file. Properties: nothing panics, each directive has an effect, and a valid file opens no unprotected port.
pub(crate) fn file(input: &[u8]) {
    resembles_toml(input);
    if syntax::lines(input).any(|(_, line)| reaches_outside(line)) {
        return;
    }
    let translation = translate(Path::new("redis.conf"), input, &[], &Layer::default());
    assert!(translation.directives.iter().all(|it| it.effect.is_some()));
    match translation.settings {
        Ok(settings) => assert_protected(&settings.config),
        Err(error) => assert!(error.is_usage(), "{error}"),
    }
}

fn assert_protected(config: &Config) {
    assert!(config.peer.ip().is_loopback() && config.http.ip().is_loopback());
    assert_eq!(config.unprotected_address(), None);
    assert!(!config.unixsocket_only || config.secret.is_some());
    let is_local = config.protected_mode && users::is_open(config);
    for addr in config.listeners.iter().map(|it| it.addr).chain([config.listen, config.any_key]) {
        assert!(addr.port() != 0 && (addr.ip().is_loopback() || !is_local), "{addr}");
    }
}

/// Returns true if a line would read a file or resolve a name, or is a flag that may do so or open a port.
fn reaches_outside(line: &[u8]) -> bool {
    let words = syntax::words(line).unwrap_or_default();
    let Some((name, args)) = words.split_first() else { return false };
    let is_address = |it: &str| it.ends_with('*') || it.parse::<IpAddr>().is_ok();
    match name.to_ascii_lowercase().as_slice() {
        b"include" | b"aclfile" => true,
        b"cluster-announce-ip" => syntax::text(args).is_ok_and(|it| !is_address(&it)),
        b"bind" => syntax::list(args)
            .is_ok_and(|all| all.iter().any(|it| !is_address(it.strip_prefix('-').unwrap_or(it)))),
        other => str::from_utf8(other).is_ok_and(|it| {
            Layer::is_flag(it) && Setting::named(it).is_none() && !DIRECTIVE_NAMES.contains(&it)
        }),
    }
}
