//! `hoard check-config`: explains a configuration file, and reports all its errors. Opens no port, and changes no file.

use std::collections::BTreeMap;
use std::fs;
use std::path::Path;
use std::process::ExitCode;

use anyhow::{Context as _, anyhow, ensure};
use scatterhoard_command::acl::UserTable;
use scatterhoard_node::StartError;
use scatterhoard_node::settings::Config;
use serde::de::IgnoredAny;
use toml::Spanned;

use crate::args::{CheckConfigArgs, Layer};
use crate::config::redis_conf;
use crate::config::settings::{self, ConfigFile, Settings};
use crate::output::terminal;
use crate::shell::unknown_variables;
use crate::{EXIT_USAGE, print_error, print_text};

/// Exit code for a valid file that allows commands which would fail at a node.
const EXIT_UNAVAILABLE: u8 = 3;

/// The effect of a line, or its error.
type Line = Result<String, String>;

pub(crate) fn run(args: CheckConfigArgs) -> anyhow::Result<ExitCode> {
    let CheckConfigArgs { file, settings: flags, directives } = args;
    unknown_variables::warnings().iter().for_each(|it| print_error(&format!("warning: {it}"), &[]));
    let mut unavailable = Vec::new();
    let (lines, settings) = match ConfigFile::read(&file)?.followed_by(&directives)? {
        ConfigFile::Toml(text) => {
            (toml_lines(&file, &text, &flags), Settings::from_toml(&file, &text, flags))
        }
        ConfigFile::Redis(text) => {
            let translation = redis_conf::translate(&file, &text, &directives, &flags);
            let lines = translation.directives.iter();
            unavailable
                .extend(lines.clone().filter(|it| it.is_unavailable()).map(ToString::to_string));
            let lines = lines
                .map(|it| if it.is_error() { Err(it.to_string()) } else { Ok(it.to_string()) });
            (lines.collect(), translation.settings)
        }
    };
    lines.iter().flatten().for_each(|line| print_line(line));
    if lines.iter().any(Result::is_err) {
        lines.into_iter().filter_map(Result::err).for_each(|error| print_error(&error, &[]));
        return Ok(EXIT_USAGE.into());
    }
    let settings = settings?;
    check_start(&settings)?;
    let (verdict, code) = match unavailable.is_empty() {
        true => ("is valid", ExitCode::SUCCESS),
        false => ("starts a node, but allows commands that would fail", EXIT_UNAVAILABLE.into()),
    };
    print_line(&format!("{} {verdict}", file.display()));
    for (name, value) in summary(&settings.config) {
        print_line(&format!("  {name:<15} {value}"));
    }
    for line in &unavailable {
        print_error(line, &[]);
    }
    Ok(code)
}

fn print_line(line: &str) {
    print_text(&(terminal::plain_line(line) + "\n"));
}

/// Parses each key on its own, so that an error does not hide the next. Empty after a syntax error.
fn toml_lines(path: &Path, text: &str, flags: &Layer) -> Vec<Line> {
    let keys = toml::from_str::<BTreeMap<Spanned<String>, IgnoredAny>>(text).unwrap_or_default();
    let line_start =
        |key: &Spanned<String>| text[..key.span().start].rfind('\n').map_or(0, |at| at + 1);
    let mut starts = Vec::from_iter(keys.keys().map(line_start).chain([text.len()]));
    starts.sort_unstable();
    let explain = |bounds: &[usize]| {
        let at = |line: usize| {
            format!("{}:{}", path.display(), text[..bounds[0]].lines().count() + line)
        };
        let parsed = settings::parse(&text[bounds[0]..bounds[1]]);
        let mut layer = parsed.map_err(|error| format!("{}: {}", at(error.line), error.message))?;
        layer.resolve_paths(path.parent().unwrap_or(path));
        let effect = layer.names().map(|name| match flags.has(name) {
            true => format!("{name}: overridden by --{name}"),
            false => format!("{name}: {}", layer.describe(name)),
        });
        Ok(format!("{}: {}", at(1), String::from_iter(effect)))
    };
    starts.windows(2).map(explain).collect()
}

/// The checks of a starting node that have no side effects.
fn check_start(Settings { config, log_file, .. }: &Settings) -> anyhow::Result<()> {
    if let Some(addr) = config.unprotected_address() {
        return Err(StartError::Unprotected { addr }.into());
    }
    if let Some(cert) = &config.tls_cert {
        scatterhoard_tls::read_identity(cert, config.tls_key.as_ref().unwrap_or(cert))?;
    }
    scatterhoard_tls::Trust::read(
        config.tls_issuers.as_deref(),
        config.tls_issuers_dir.as_deref(),
    )?;
    scatterhoard_tls::Trust::read(
        config.tls_client_ca.as_deref(),
        config.tls_client_ca_dir.as_deref(),
    )?;
    if let Some(path) = config.acl_file.as_ref().filter(|_| config.users.is_empty()) {
        let name = format!("--acl-file {}", path.display());
        let text = redis_conf::read(path).with_context(|| format!("cannot read {name}"))?;
        UserTable::parse_file(&text, None).map_err(|error| anyhow!("{name}:{error}"))?;
    }
    if let Some(path) = &config.takeover {
        fs::File::open(path).with_context(|| format!("cannot read {}", path.display()))?;
    }
    for path in log_file.iter().chain(&config.unixsocket) {
        // Only a remark: a service manager may create the directory.
        if !path.with_file_name(".").is_dir() {
            print_line(&format!("the directory of {} does not exist yet", path.display()));
        }
        ensure!(!path.is_dir(), "{} is a directory", path.display());
    }
    Ok(())
}

fn summary(config: &Config) -> Vec<(&'static str, String)> {
    let has_tcp = !config.unixsocket_only;
    let addresses = [
        ("redis, any key", has_tcp.then_some(config.any_key)),
        ("redis, cluster", has_tcp.then_some(config.listen)),
        ("redis, TLS", settings::tls_address(config)),
        ("sentinel", config.sentinel),
        ("http", (has_tcp || config.admin_token.is_some()).then_some(config.http)),
        ("peers", Some(config.peer)),
    ];
    let paths = [
        ("unix socket", &config.unixsocket),
        ("data folder", &config.data_dir),
        ("first import", &config.takeover),
    ];
    let addresses = addresses.into_iter().filter_map(|(name, it)| Some((name, it?.to_string())));
    let paths =
        paths.into_iter().filter_map(|(name, it)| Some((name, it.as_ref()?.display().to_string())));
    addresses.chain(paths).chain(config.fsync.map(|it| ("persistence", it.to_string()))).collect()
}
