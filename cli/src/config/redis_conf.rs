//! Translates the configuration file of Redis or Valkey into the settings of a node. Reads files, and changes none.
//!
//! Each directive is applied, is known to have no meaning here, or is an error. One that restricts access is never ignored.

pub(crate) mod arguments;
mod declared;
mod differences;
mod directives;
mod files;
#[cfg(any(test, fuzzing))]
pub(crate) mod fuzz;
mod general;
mod names;
mod network;
mod persistence;
pub(crate) mod syntax;
#[cfg(test)]
mod tests;
mod tls;
mod unavailable;
mod user_source;
mod users;

use std::collections::BTreeSet;
use std::path::Path;
use std::sync::LazyLock;

use self::arguments::Argument;
use self::directives::{Directive, Directives, Effect};
pub(crate) use self::files::read;
pub(crate) use self::general::VALUE_BYTES_MAX;
pub(crate) use self::syntax::resembles_toml;
pub(crate) use self::user_source::UserSource;
use crate::args::Layer;
use crate::config::settings::{Settings, SettingsError};

/// A node reports its errors in one line. `hoard check-config` lists all.
const SHOWN_ERRORS_COUNT_MAX: usize = 5;

pub(crate) struct Translation {
    /// In the order in which Redis reads them, followed by remarks on the whole file.
    pub(crate) directives: Vec<Directive>,
    /// An error if any directive is one.
    pub(crate) settings: Result<Settings, SettingsError>,
}

/// Translates the file with this content, and `arguments` as further lines. `flags` override both.
pub(crate) fn translate(
    path: &Path,
    text: &[u8],
    arguments: &[Argument],
    flags: &Layer,
) -> Translation {
    let mut conf = begin(path, load(path, text, arguments), flags);
    declared::read_own_names(&mut conf);
    let user_source = UserSource::new(path, text, arguments, &conf.flags);
    let settings = settings(&mut conf);
    unavailable::mark(&mut conf);
    let directives = conf.finish();
    let settings = match error(&directives) {
        Some(error) => Err(error),
        None => {
            settings.map(|it| Settings { notices: notices(path, &directives), user_source, ..it })
        }
    };
    Translation { directives, settings }
}

fn load(path: &Path, text: &[u8], arguments: &[Argument]) -> files::Loader {
    let mut loader = files::Loader::default();
    loader.dir = std::env::current_dir().unwrap_or_else(|_| ".".into());
    loader.add(path, text);
    for argument in arguments {
        loader.add_directive(argument.directive());
    }
    loader
}

fn begin(path: &Path, loader: files::Loader, flags: &Layer) -> Directives {
    Directives {
        list: loader.directives,
        file: path.display().to_string(),
        dir: loader.dir,
        flags: flags.clone(),
        layer: Layer::default(),
        stated: Vec::new(),
        own_lines: Vec::new(),
        known: vec!["include"],
    }
}

/// The names of the directives of Redis, without aliases. A translation asks for each of them, even that of an empty file.
static DIRECTIVE_NAMES: LazyLock<Vec<&str>> = LazyLock::new(|| {
    let flags = Layer::default();
    let mut conf = begin(Path::new(""), files::Loader::default(), &flags);
    let _defaults = settings(&mut conf);
    conf.known
});

fn settings(conf: &mut Directives) -> Result<Settings, SettingsError> {
    let mut initial_settings = names::mark_unused(conf);
    general::translate(conf);
    let general::Process { log_file, pid_file } = general::process(conf);
    let persistence::Files { takeover, paths, allows_truncated_aof, save_rules } =
        persistence::translate(conf);
    let (users, disabled_commands) = (users::lines(conf), users::disabled_commands(conf));
    initial_settings.extend(general::initial_settings(conf));
    initial_settings.extend(save_rules.map(|it| ("save".to_owned(), it)));
    let network = network::Network::read(conf);
    declared::read_redis_names(conf);

    let layers = conf.flags.clone().with_fallback(conf.layer.clone());
    let mut merged = layers.over_defaults().map_err(SettingsError::Invalid)?;
    let config = &mut merged.config;
    declared::mark_implied(conf, config);
    (config.users, config.disabled_commands) = (users, disabled_commands);
    (config.takeover, config.initial_settings) = (takeover, initial_settings);
    config.redis_paths = Some(paths);
    config.replaces_redis = true;
    config.users_start_with_channels = users::start_with_channels(conf);
    users::remark_on_requirepass(conf, config);
    differences::mark(conf, config);
    network.apply(conf, &mut merged);
    let settings = Settings::derive(merged)?;
    Ok(Settings { log_file, pid_file, allows_truncated_aof, ..settings })
}

fn error(directives: &[Directive]) -> Option<SettingsError> {
    let mut errors = directives.iter().filter(|it| it.is_error()).map(ToString::to_string);
    let mut shown = Vec::from_iter(errors.by_ref().take(SHOWN_ERRORS_COUNT_MAX));
    if let more @ 1.. = errors.count() {
        shown.push(format!("`hoard check-config` lists {more} more"));
    }
    (!shown.is_empty()).then(|| SettingsError::Directives(shown.join(" | ")))
}

/// A line for each difference from Redis, and one for all directives without meaning.
fn notices(path: &Path, directives: &[Directive]) -> Vec<String> {
    let (mut notices, mut unused) = (Vec::new(), BTreeSet::new());
    for directive in directives {
        match directive.effect {
            Some(Effect::Differs(_) | Effect::Unavailable(_)) => {
                notices.push(directive.to_string())
            }
            Some(Effect::Unused(_)) => unused.extend([directive.name.as_str()]),
            Some(Effect::Applied(_) | Effect::Error(_)) | None => {}
        }
    }
    if !unused.is_empty() {
        let (file, names) = (path.display(), Vec::from_iter(unused).join(", "));
        notices.push(format!("{file}: without effect here (see `hoard check-config`): {names}"));
    }
    notices
}
