//! Arguments of `hoard node`, and the keys of its file. Both are read into a [`Layer`].

use std::collections::BTreeMap;
use std::ffi::{OsStr, OsString};
use std::fmt;
use std::path::{Path, PathBuf};

use clap::{Arg, ArgAction, ArgMatches, Args, Command, FromArgMatches, value_parser};
use scatterhoard_command::acl::HIDDEN;
use scatterhoard_node::Sharding;
use scatterhoard_node::settings::{Setting, TextKind};
use serde::de::DeserializeSeed;
use serde::{Deserialize, Deserializer, de};

use super::node_flags::{FLAGS, NodeFlag, NodeSettings, Target};
use crate::config::redis_conf::VALUE_BYTES_MAX;
use crate::config::redis_conf::arguments::Argument;

#[derive(Args)]
pub(crate) struct NodeArgs {
    /// Read settings from a TOML file, or from the configuration file of Redis or Valkey
    ///
    /// The keys of TOML are the names of the flags below: `listen = "10.0.0.5:6379"`, `maxmemory = "1gb"`, `join =
    /// ["10.0.0.6:16379"]`. A flag overrides its variable, the variable overrides the file, and the file
    /// overrides the default. An unknown key is an error. Paths in the file are relative to its directory.
    ///
    /// With a redis.conf, the node takes the addresses, users and data of the stopped server. `hoard check-config`
    /// shows what each directive becomes.
    ///
    /// The arguments of redis-server work like further lines of a redis.conf, or of an empty one: `hoard node
    /// [redis.conf] --appendonly yes --save 60 1`. A name that is also a flag below is that flag.
    #[arg(long, env = "HOARD_CONFIG", value_name = "FILE", hide_short_help = true)]
    pub(crate) config: Option<PathBuf>,

    #[command(flatten)]
    pub(crate) settings: Layer,

    /// The arguments of `redis-server`, which clap does not see.
    #[arg(skip)]
    pub(crate) directives: Vec<Argument>,
}

#[derive(Args)]
#[command(mut_args(|arg| if arg.is_positional() { arg } else { arg.hide(true) }))]
pub(crate) struct CheckConfigArgs {
    /// The file, as for `hoard node --config`. Flags of a node and arguments of redis-server may follow it
    pub(crate) file: PathBuf,

    #[command(flatten)]
    pub(crate) settings: Layer,

    /// The arguments of `redis-server`, which clap does not see.
    #[arg(skip)]
    pub(crate) directives: Vec<Argument>,
}

/// The form of a flag's value, as far as a file must know it.
#[derive(Clone, Copy)]
pub(crate) enum ValueForm {
    Text,
    Path,
    List,
}

/// The values from one source, by the name of their flag. Their syntax has been checked. Only a list has several.
#[derive(Clone, Default)]
pub(crate) struct Layer(BTreeMap<&'static str, Vec<OsString>>);

impl Layer {
    pub(crate) fn is_flag(name: &str) -> bool {
        NodeFlag::named(name).is_some()
    }

    /// The names of all flags, each with the form of its value.
    pub(crate) fn flags() -> impl Iterator<Item = (&'static str, ValueForm)> {
        FLAGS.iter().map(|flag| {
            let form = match flag.target {
                _ if is_list(flag) => ValueForm::List,
                Target::List(_) => ValueForm::List,
                Target::Path(_) => ValueForm::Path,
                Target::Declared(_) | Target::Value(_) | Target::Switch(_) => ValueForm::Text,
            };
            (flag.spec.name, form)
        })
    }

    pub(crate) fn has(&self, name: &str) -> bool {
        self.0.contains_key(name)
    }

    pub(crate) fn names(&self) -> impl Iterator<Item = &'static str> {
        self.0.keys().copied()
    }

    /// Sets the value of a flag. The error says what was expected.
    pub(crate) fn insert(&mut self, name: &'static str, value: &OsStr) -> Result<(), String> {
        NodeFlag::named(name).expect("a declared flag").set(&mut NodeSettings::default(), value)?;
        self.0.insert(name, vec![value.into()]);
        Ok(())
    }

    /// Adds an element to a list. The error says what was expected.
    pub(crate) fn push(&mut self, name: &'static str, element: &str) -> Result<(), String> {
        NodeFlag::named(name).expect("a declared flag").check_syntax(element)?;
        self.0.entry(name).or_default().push(element.into());
        Ok(())
    }

    /// A flag with its value, unless that is a secret.
    pub(crate) fn describe(&self, name: &str) -> String {
        let value = self.0.get(name).map(|it| it.join(OsStr::new(","))).unwrap_or_default();
        match NodeFlag::named(name).map(|it| it.target) {
            _ if value.is_empty() => format!("--{name} \"\""),
            Some(Target::Declared(it)) if it.kind() == TextKind::Secret => {
                format!("--{name} {HIDDEN}")
            }
            _ => format!("--{name} {}", value.display()),
        }
    }

    /// Merges two layers: a value in `self` has precedence over one in `under`.
    pub(crate) fn with_fallback(self, mut under: Self) -> Self {
        under.0.extend(self.0);
        under
    }

    /// Makes the paths relative to this directory.
    pub(crate) fn resolve_paths(&mut self, directory: &Path) {
        let paths = FLAGS.iter().filter(|it| matches!(it.target, Target::Path(_)));
        for name in paths.map(|it| it.spec.name) {
            for path in self.0.get_mut(name).into_iter().flatten() {
                *path = directory.join(&*path).into();
            }
        }
    }

    /// The defaults, with these values instead. Fails only if a value depends on the machine, as a percentage does.
    pub(crate) fn over_defaults(&self) -> Result<NodeSettings, String> {
        let mut settings = NodeSettings::default();
        for flag in FLAGS.iter() {
            let name = flag.spec.name;
            let values = self.0.get(name);
            let joined = values.filter(|_| is_list(flag)).map(|it| vec![it.join(OsStr::new(","))]);
            for value in joined.as_ref().or(values).into_iter().flatten() {
                flag.set(&mut settings, value).map_err(|error| format!("--{name}: {error}"))?;
            }
        }
        let mode = if settings.is_standalone { Sharding::Unsharded } else { Sharding::Sharded };
        settings.config.ports_mode = (!self.has("any-key")).then_some(mode);
        if self.has("standalone") && !self.has("any-key-database-0") {
            settings.config.set("any-key-database-0", mode.name())?;
        }
        if settings.config.sharded_database.is_some() && !self.has("divide-plain-multi") {
            settings.config.divide_plain_multi = true;
            let setting = Setting::named("divide-plain-multi").expect("a declared flag");
            setting.mark_implied(&mut settings.config);
        }
        // The first node may have its limit from a redis.conf. A restart finds its cluster without --join.
        if settings.is_standalone && !self.has("max-value") {
            settings.config.joined_value_bytes_max = VALUE_BYTES_MAX;
        }
        // For the comparison with Redis, whose values are mostly too short to shrink.
        if cfg!(debug_assertions)
            && std::env::var_os("SCATTERHOARD_COMPRESS_EVERY_STRING").is_some()
        {
            settings.config.forced_compression = Some(1);
        }
        Ok(settings)
    }
}

/// The flags and the variables. clap prefers a flag to its variable.
impl Args for Layer {
    fn augment_args(command: Command) -> Command {
        command.args(FLAGS.iter().map(arg))
    }

    fn augment_args_for_update(command: Command) -> Command {
        Self::augment_args(command)
    }
}

fn arg(flag: &'static NodeFlag) -> Arg {
    let arg = Arg::new(flag.spec.name)
        .long(flag.spec.name)
        .env(flag.variable.as_str())
        .value_name(flag.spec.value)
        .help(&flag.help)
        .hide_short_help(true)
        .help_heading(flag.spec.section.heading())
        .action(ArgAction::Set)
        .value_parser(move |text: &str| flag.check_syntax(text));
    match flag.target {
        _ if is_list(flag) => arg.action(ArgAction::Append),
        Target::Declared(setting) => arg.hide_env_values(setting.kind() == TextKind::Secret),
        Target::Value(_) => arg,
        Target::Switch(_) => arg.num_args(0..=1).default_missing_value("yes"),
        Target::List(_) => arg.action(ArgAction::Append).value_delimiter(','),
        Target::Path(_) => arg.value_parser(value_parser!(PathBuf)),
    }
}

/// Returns true for a setting that parses all its elements at once. A repeated flag adds elements, and a file may have an array.
fn is_list(flag: &NodeFlag) -> bool {
    matches!(flag.target, Target::Declared(_)) && flag.spec.value == "LIST"
}

impl FromArgMatches for Layer {
    fn from_arg_matches(matches: &ArgMatches) -> Result<Self, clap::Error> {
        let values = |name| Some((name, matches.get_raw(name)?.map(OsString::from).collect()));
        Ok(Self(FLAGS.iter().filter_map(|it| values(it.spec.name)).collect()))
    }

    fn update_from_arg_matches(&mut self, matches: &ArgMatches) -> Result<(), clap::Error> {
        self.0.extend(Self::from_arg_matches(matches)?.0);
        Ok(())
    }
}

/// The file. Errors are raised inside of the key or the value, so that they have its position.
impl<'de> Deserialize<'de> for Layer {
    fn deserialize<D: Deserializer<'de>>(deserializer: D) -> Result<Self, D::Error> {
        deserializer.deserialize_map(Self::default())
    }
}

impl<'de> de::Visitor<'de> for Layer {
    type Value = Self;

    fn expecting(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.write_str("a table of settings")
    }

    fn visit_map<A: de::MapAccess<'de>>(mut self, mut map: A) -> Result<Self, A::Error> {
        while let Some(key) = map.next_key::<Key>()? {
            self.0.insert(key.0.spec.name, map.next_value_seed(key)?);
        }
        Ok(self)
    }
}

/// A key of the file. As a seed, it reads its value.
#[derive(Clone, Copy)]
struct Key(&'static NodeFlag);

impl<'de> Deserialize<'de> for Key {
    fn deserialize<D: Deserializer<'de>>(deserializer: D) -> Result<Self, D::Error> {
        let name = String::deserialize(deserializer)?;
        let flag = NodeFlag::named(&name);
        flag.map(Self).ok_or_else(|| de::Error::custom(format!("unknown key `{name}`")))
    }
}

impl<'de> DeserializeSeed<'de> for Key {
    type Value = Vec<OsString>;

    fn deserialize<D: Deserializer<'de>>(self, value: D) -> Result<Vec<OsString>, D::Error> {
        let texts = match self.0.target {
            _ if is_list(self.0) => {
                let elements = match toml::Value::deserialize(value)? {
                    toml::Value::Array(all) => all,
                    one => vec![one],
                };
                elements
                    .into_iter()
                    .map(written)
                    .collect::<Result<_, _>>()
                    .map_err(de::Error::custom)?
            }
            // The error of serde would repeat a password of digits.
            Target::Declared(setting) if setting.kind() == TextKind::Secret => {
                let unquoted = |_| de::Error::custom("expected a string, in quotes");
                vec![String::deserialize(value).map_err(unquoted)?]
            }
            Target::Declared(setting) if setting.kind() != TextKind::Parsed => {
                vec![String::deserialize(value)?]
            }
            Target::Declared(_) | Target::Value(_) | Target::Switch(_) => vec![written(value)?],
            Target::List(_) => list(value)?,
            Target::Path(_) => return Ok(vec![PathBuf::deserialize(value)?.into()]),
        };
        let checked = |text: String| match self.0.check_syntax(&text) {
            Ok(()) => Ok(text.into()),
            Err(error) => Err(de::Error::custom(format!("`{text}`: {error}"))),
        };
        texts.into_iter().map(checked).collect()
    }
}

/// Reads a value of the file as the text of its flag: a string, a plain number, or `true` and `false` for yes
/// and no.
fn written<'de, D: Deserializer<'de>>(deserializer: D) -> Result<String, D::Error> {
    struct Written;

    impl de::Visitor<'_> for Written {
        type Value = String;

        fn expecting(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
            f.write_str("a string, a number, true or false")
        }

        fn visit_str<E: de::Error>(self, text: &str) -> Result<String, E> {
            Ok(text.to_owned())
        }

        fn visit_bool<E: de::Error>(self, is: bool) -> Result<String, E> {
            Ok(if is { "yes" } else { "no" }.to_owned())
        }

        fn visit_i64<E: de::Error>(self, number: i64) -> Result<String, E> {
            Ok(number.to_string())
        }

        /// `3.0` keeps its point, so that a setting with whole numbers rejects it.
        fn visit_f64<E: de::Error>(self, number: f64) -> Result<String, E> {
            Ok(format!("{number:?}"))
        }
    }

    deserializer.deserialize_any(Written)
}

/// Reads addresses in the file: a list, or one string with commas as in the flag.
fn list<'de, D: Deserializer<'de>>(deserializer: D) -> Result<Vec<String>, D::Error> {
    #[derive(Deserialize)]
    #[serde(untagged, expecting = "expected \"HOST:PORT\", or a list of these")]
    enum Texts {
        One(String),
        Several(Vec<String>),
    }

    let texts = match Texts::deserialize(deserializer)? {
        Texts::One(text) => vec![text],
        Texts::Several(texts) => texts,
    };
    Ok(texts.iter().flat_map(|text| text.split_terminator(',')).map(str::to_owned).collect())
}
