//! The parts of a declared setting, and the macro that derives them from its declaration.

use scatterhoard_ring::{ClusterMap, DatabaseChange, LostMajority};

use super::format::Format;
use super::{Config, Given, RuntimeConfig, SETTINGS};
use crate::runtime_config::{Live, SettingError};

/// The names and the help of a setting, outside of the program.
#[derive(Clone, Copy, Debug)]
pub struct Flag {
    /// The flag without `--`, and the key in the file. In capitals, it is the variable after `HOARD_`.
    pub name: &'static str,
    /// The word for the value in the help, such as `SIZE`.
    pub value: &'static str,
    /// The heading in the help.
    pub section: Section,
    /// The help without the default, and without a full stop. `{bounds}` stands for the valid range.
    pub help: &'static str,
}

/// A group of flags in the help.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum Section {
    /// Ports, and how others reach them.
    Addresses,
    /// Membership and its protection.
    Cluster,
    /// Settings that the cluster keeps from the node that creates it.
    Bootstrap,
    /// Limits of memory.
    Memory,
    /// Connections of clients, and their commands.
    Clients,
    /// The process around the node.
    Process,
}

impl Section {
    /// The heading in the help.
    #[must_use]
    pub const fn heading(self) -> &'static str {
        match self {
            Self::Addresses => "Addresses",
            Self::Cluster => "Cluster",
            Self::Bootstrap => "Cluster creation (used only by the node that creates the cluster)",
            Self::Memory => "Memory",
            Self::Clients => "Clients",
            Self::Process => "Process",
        }
    }
}

/// The kind of text that a setting accepts.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum TextKind {
    /// Text with a syntax. A file may also have a number or a boolean.
    Parsed,
    /// Any text. A file must have a string.
    Verbatim,
    /// Like `Verbatim`, and never printed.
    Secret,
}

/// The owner of the value that is in force.
#[derive(Clone, Copy)]
pub(crate) enum Scope {
    /// Each node has its own value.
    Node,
    /// The cluster keeps the value of the node that has created it. Only this command, followed by a value, changes it.
    Creation(Option<&'static str>),
    /// The cluster has one value, which `CONFIG SET` changes.
    Cluster(fn(&Config) -> ClusterChange),
}

/// The change of the cluster map that stores a setting.
#[derive(Clone, Copy)]
pub(crate) enum ClusterChange {
    LostMajority(LostMajority),
    Databases(DatabaseChange),
}

/// A field of [`Config`] that has a flag.
pub struct Setting {
    /// Its names and help.
    pub flag: Flag,
    /// Its names as an argument of `redis-server`. A redis.conf and `CONFIG` also know the name of the flag.
    pub redis_names: &'static [&'static str],
    pub(crate) scope: Scope,
    pub(super) field: &'static str,
    pub(crate) is_default: fn(&Config) -> bool,
    /// The value in the syntax of the flag.
    pub(crate) show: fn(&Config) -> String,
    pub(crate) show_in_redis: fn(&Config) -> String,
    pub(crate) set_in_redis: fn(&mut Config, &[u8]) -> Result<(), SettingError>,
    /// Copies the value of the cluster, unless the scope is the node.
    pub(super) adopt: fn(&mut Config, &ClusterMap),
    pub(super) kind: fn() -> TextKind,
    pub(super) help: fn(&Flag) -> String,
    pub(super) set: fn(&mut Config, &str) -> Result<(), String>,
    /// The reason why the value is invalid, as the rest of a sentence that begins with the flag.
    pub(super) problem: fn(&Config) -> Option<String>,
}

impl Setting {
    /// The setting with this lower-case name of a flag or a directive.
    #[must_use]
    pub fn named(name: &str) -> Option<&'static Self> {
        SETTINGS.iter().find(|it| it.names().any(|known| known == name))
    }

    /// The names in `CONFIG`, first those of Redis.
    pub(crate) fn names(&self) -> impl Iterator<Item = &'static str> {
        let own = Some(self.flag.name).filter(|it| !self.redis_names.contains(it));
        self.redis_names.iter().copied().chain(own)
    }

    /// The kind of text that [`Setting::set`] accepts.
    #[must_use]
    pub fn kind(&self) -> TextKind {
        (self.kind)()
    }

    /// The complete help, with the bounds and the default.
    #[must_use]
    pub fn help(&self) -> String {
        (self.help)(&self.flag)
    }

    /// Parses a value, and stores it in its field. The setting then counts as given.
    ///
    /// # Errors
    /// What was expected instead of the text. The configuration is unchanged.
    pub fn set(&self, config: &mut Config, text: &str) -> Result<(), String> {
        (self.set)(config, text)?;
        config.marks.insert(self.field, Given::Explicitly);
        Ok(())
    }

    /// Checks the value against its bounds and the other settings. Call it after all of them have been set.
    ///
    /// # Errors
    /// A sentence that begins with the flag.
    pub fn check(&self, config: &Config) -> Result<(), String> {
        let problem = (self.problem)(config);
        problem.map_or(Ok(()), |problem| Err(format!("--{} {problem}", self.flag.name)))
    }
}

pub(super) fn help<F: Format>(flag: &Flag, format: &F, default: &F::Value) -> String {
    let text = match format.bounds() {
        Some(bounds) => flag.help.replace("{bounds}", &bounds),
        None => flag.help.to_owned(),
    };
    let default = format.show(default);
    format!("{text} [default: {}]", if default.is_empty() { "none" } else { &default })
}

/// A value of [`RuntimeConfig`] as `CONFIG` sees it.
pub(crate) struct Parameter {
    /// Lower case. Names after the first are aliases.
    pub(crate) names: &'static [&'static str],
    pub(crate) get: fn(&RuntimeConfig) -> String,
    pub(crate) set: Setter,
}

/// The two steps of `CONFIG SET`, which parses all its values before it stores any.
#[derive(Clone, Copy)]
pub(crate) struct Setter {
    pub(crate) parse: fn(&[u8]) -> Result<u64, SettingError>,
    pub(crate) cell: fn(&RuntimeConfig) -> &Live,
}

/// Defines `Config` with its defaults, the setters of `NodeOptions`, `SETTINGS`, `RuntimeConfig` with
/// one getter for each `config_set`, and the parameters of `CONFIG`. The module `table` explains the entries.
macro_rules! declare_settings {
    (@first $first:expr, $($others:expr,)*) => { $first };

    (
        config {$(
            $(#[$doc:meta])+
            $field:ident: $type:ty = $default:expr $(=> {
                format: $format:expr,
                flag: $flag:expr,
                $(reject: $reject:expr,)?
                $(scope: $scope:expr, stored: $stored:expr,)?
                $(in_redis: $redis_names:expr,)?
                $(config_set: $set_names:expr,)?
            })?,
        )*}

        without_flag {$(
            $(#[$live_doc:meta])+
            $live:ident: $live_type:ty = $live_default:expr => {
                format: $live_format:expr,
                config_set: $live_names:expr,
            },
        )*}
    ) => {
        /// All settings of a node at its start. For `hoard` and tests: any release may add fields.
        #[derive(Clone, Debug)]
        pub struct Config {
            $($(#[$doc])+ pub $field: $type,)*
            /// The record for [`Config::is_given`].
            pub marks: Marks,
        }

        impl NodeOptions {$(
            $(#[$doc])+
            #[must_use]
            pub fn $field(mut self, value: $type) -> Self {
                self.config.$field = value;
                self.config.marks.insert(stringify!($field), Given::Explicitly);
                self
            }
        )*}

        impl Default for Config {
            fn default() -> Self {
                Self { $($field: $default,)* marks: Marks::default() }
            }
        }

        /// The fields of [`Config`] that have a flag, in the order of the help.
        pub static SETTINGS: &[Setting] = &[$($({
            fn format() -> impl Format<Value = $type> {
                $format
            }
            Setting {
                flag: $flag,
                redis_names: &declare_settings!(@first $($redis_names,)? $($set_names,)? [],),
                scope: declare_settings!(@first $($scope,)? Scope::Node,),
                field: stringify!($field),
                is_default: |config| <$type as PartialEq>::eq(&config.$field, &$default),
                show: |config| format().show(&config.$field),
                show_in_redis: |config| format().show_in_redis(&config.$field),
                set_in_redis: |config, text| {
                    format().parse_in_redis(text).map(|value| config.$field = value)
                },
                adopt: |_config, _map| {$(
                    const STORED: fn(&ClusterMap) -> $type = $stored;
                    _config.$field = STORED(_map);
                )?},
                kind: || format().kind(),
                help: |flag| setting::help(flag, &format(), &Config::default().$field),
                set: |config, text| format().parse(text).map(|value| config.$field = value),
                problem: |config| {
                    let rules: &[fn(&Config) -> Option<String>] = &[$($reject)?];
                    let problem = rules.iter().find_map(|reject| reject(config));
                    problem.or_else(|| format().out_of_bounds(&config.$field))
                },
            }
        },)?)*];

        declare_settings! {
            @live
            $($($(($field, $type, |config| config.$field, $format, $set_names))?)?)*
            $(($live, $live_type, |_| $live_default, $live_format, $live_names))*
        }
    };

    (@live $(($field:ident, $type:ty, $initial:expr, $format:expr, $names:expr))*) => {
        /// The current values of the settings that `CONFIG SET` changes. Changes are lost when the process ends.
        pub(crate) struct RuntimeConfig {
            $(pub(super) $field: Live,)*
            pub(super) suspended: super::import::Suspended,
            pub(crate) unused: super::unused::UnusedValues,
        }

        impl RuntimeConfig {
            /// The initial values.
            pub(crate) fn new(config: &Config) -> Self {
                Self {
                    $($field: {
                        let initial: fn(&Config) -> $type = $initial;
                        Live::new($format.encode(initial(config)))
                    },)*
                    suspended: Default::default(),
                    unused: Default::default(),
                }
            }

            $(pub(crate) fn $field(&self) -> $type {
                $format.decode(self.$field.get())
            })*
        }

        pub(super) static LIVE_PARAMETERS: &[Parameter] = &[$({
            fn format() -> impl LiveFormat<Value = $type> {
                $format
            }
            Parameter {
                names: &$names,
                get: |live| format().show_in_redis(&format().decode(live.$field.get())),
                set: Setter {
                    parse: |text| format().parse_in_redis(text).map(|it| format().encode(it)),
                    cell: |live| &live.$field,
                },
            }
        },)*];
    };
}

pub(super) use declare_settings;
