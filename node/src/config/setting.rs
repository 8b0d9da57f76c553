//! The parts of a declared setting, and the macro that derives them from its declaration.

use super::format::Format;
use super::{Config, RuntimeConfig};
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

/// A field of [`Config`] that has a flag.
pub struct Setting {
    /// Its names and help.
    pub flag: Flag,
    pub(super) kind: fn() -> TextKind,
    pub(super) help: fn(&Flag) -> String,
    pub(super) set: fn(&mut Config, &str) -> Result<(), String>,
    /// The reason why the value is invalid, as the rest of a sentence that begins with the flag.
    pub(super) problem: fn(&Config) -> Option<String>,
}

impl Setting {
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

    /// Parses a value, and stores it in its field.
    ///
    /// # Errors
    /// What was expected instead of the text. The configuration is unchanged.
    pub fn set(&self, config: &mut Config, text: &str) -> Result<(), String> {
        (self.set)(config, text)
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

/// A declared setting as `CONFIG` sees it.
pub(crate) struct Parameter {
    /// Lower case. Names after the first are aliases.
    pub(crate) names: &'static [&'static str],
    pub(crate) get: fn(&Config, &RuntimeConfig) -> String,
    /// `None`: it cannot be changed.
    pub(crate) set: Option<Setter>,
}

/// The two steps of `CONFIG SET`, which parses all its values before it stores any.
#[derive(Clone, Copy)]
pub(crate) struct Setter {
    pub(crate) parse: fn(&[u8]) -> Result<u64, SettingError>,
    pub(crate) cell: fn(&RuntimeConfig) -> &Live,
}

/// Defines `Config` and `NodeConfig` with their defaults, the setters of `NodeOptions`, `SETTINGS`, `RuntimeConfig` with
/// one getter for each `config_set`, and the parameters of `CONFIG`. The module `table` explains the entries.
macro_rules! declare_settings {
    (released {$($released:tt)*} later {$($later:tt)*} without_flag $live:tt) => {
        declare_settings! { @released $($released)* }
        declare_settings! { @all {$($released)* $($later)*} without_flag $live }
    };

    (@released $($(#[$doc:meta])+ $field:ident: $type:ty = $default:expr $(=> $flag:tt)?,)*) => {
        /// The settings of a node in release 0.1.1.
        ///
        /// It never gets another field. [`NodeOptions`] has these settings and all later ones.
        #[derive(Clone, Debug)]
        pub struct NodeConfig {
            $($(#[$doc])+ pub $field: $type,)*
        }

        impl Default for NodeConfig {
            fn default() -> Self {
                Self { $($field: $default,)* }
            }
        }

        impl From<NodeConfig> for Config {
            fn from(released: NodeConfig) -> Self {
                let mut config = Self::default();
                $(config.$field = released.$field;)*
                config
            }
        }
    };

    (
        @all {$(
            $(#[$doc:meta])+
            $field:ident: $type:ty = $default:expr $(=> {
                format: $format:expr,
                flag: $flag:expr,
                $(reject: $reject:expr,)?
                $(config_get: $get_names:expr,)?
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
        }

        impl NodeOptions {$(
            $(#[$doc])+
            #[must_use]
            pub fn $field(mut self, value: $type) -> Self {
                self.config.$field = value;
                self
            }
        )*}

        impl Default for Config {
            fn default() -> Self {
                Self { $($field: $default,)* }
            }
        }

        /// The fields of [`Config`] that have a flag, in the order of the help.
        pub static SETTINGS: &[Setting] = &[$($({
            fn format() -> impl Format<Value = $type> {
                $format
            }
            Setting {
                flag: $flag,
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

        pub(super) static FIXED_PARAMETERS: &[Parameter] = &[$($($(Parameter {
            names: &$get_names,
            get: |config, _| $format.show_in_redis(&config.$field),
            set: None,
        },)?)?)*];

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
                get: |_, live| format().show_in_redis(&format().decode(live.$field.get())),
                set: Some(Setter {
                    parse: |text| format().parse_in_redis(text).map(|it| format().encode(it)),
                    cell: |live| &live.$field,
                }),
            }
        },)*];
    };
}

pub(super) use declare_settings;
