//! The directives that follow from the table of settings and from the flags, and need no translation.

use scatterhoard_node::settings::{Config, SETTINGS, Setting};

use super::directives::Directives;
use super::{DIRECTIVE_NAMES, syntax};
use crate::args::{Layer, ValueForm};

/// Reads the directives that have the name of a flag and that Redis lacks. They count as flags from here on, so they
/// override the directives of Redis.
pub(super) fn read_own_names(conf: &mut Directives) {
    for (name, form) in Layer::flags().filter(|it| !DIRECTIVE_NAMES.contains(&it.0)) {
        match form {
            ValueForm::Text => read_text(conf, name, name),
            ValueForm::Path => {
                if let Some((at, path)) = conf.path(name) {
                    conf.flag(at, name, path);
                }
            }
            ValueForm::List => read_list(conf, name),
        }
    }
    conf.own_lines = conf.layer.names().collect();
    conf.flags = conf.flags.clone().with_fallback(std::mem::take(&mut conf.layer));
}

/// Reads the directives of Redis that no other module has asked for. Their flags take the values as they are.
pub(super) fn read_redis_names(conf: &mut Directives) {
    for setting in SETTINGS {
        for name in setting.redis_names {
            if !conf.known.contains(name) {
                read_text(conf, name, setting.flag.name);
            }
        }
    }
}

/// Marks the settings that only have a default of Redis.
pub(super) fn mark_implied(conf: &Directives, config: &mut Config) {
    for name in conf.layer.names().filter(|it| !conf.stated.contains(it)) {
        let name = if name == "standalone" { "any-key-database-0" } else { name };
        if let Some(setting) = Setting::named(name).filter(|_| !conf.flags.has(name)) {
            setting.mark_implied(config);
        }
    }
}

fn read_text(conf: &mut Directives, name: &'static str, flag: &'static str) {
    if let Some((at, value)) = conf.last(name, syntax::text) {
        conf.flag(at, flag, value);
    }
}

/// Each line adds elements, as a repeated flag does.
fn read_list(conf: &mut Directives, name: &'static str) {
    for (at, words) in conf.all(name, syntax::list) {
        let mut elements = words.iter().flat_map(|it| it.split(',')).filter(|it| !it.is_empty());
        match elements.try_for_each(|it| conf.layer.push(name, it)) {
            Ok(()) if conf.flags.has(name) => conf.applied(at, format!("overridden by --{name}")),
            Ok(()) => conf.applied(at, conf.layer.describe(name)),
            Err(reason) => conf.error(at, reason),
        }
    }
}
