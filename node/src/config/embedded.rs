//! The settings for programs that embed a node. Unlike [`Config`], these types stay compatible between releases.

use std::net::SocketAddr;
use std::ops::RangeInclusive;
use std::time::Duration;

use super::{Config, NodeConfig};

/// A builder for the settings of a node, with one method for each. Later releases add methods.
///
/// It starts from the defaults, or [from](From) a [`NodeConfig`].
#[derive(Clone, Debug, Default)]
pub struct NodeOptions {
    pub(super) config: Config,
}

impl NodeOptions {
    /// The defaults of `hoard node`: a new cluster on the loopback interface.
    #[must_use]
    pub fn new() -> Self {
        Self::default()
    }
}

impl From<NodeConfig> for NodeOptions {
    fn from(config: NodeConfig) -> Self {
        Self { config: config.into() }
    }
}

impl From<NodeOptions> for Config {
    fn from(options: NodeOptions) -> Self {
        options.config
    }
}

impl NodeConfig {
    /// Maximum length of a name or a zone, in bytes.
    pub const LABEL_BYTES_MAX: usize = Config::LABEL_BYTES_MAX;

    /// The value of `partitions` with which they split and merge as nodes join and leave.
    pub const PARTITIONS_AUTO: u16 = Config::PARTITIONS_AUTO;

    /// Returns true if the name is valid for `hostname`.
    #[must_use]
    pub fn is_hostname(name: &str) -> bool {
        Config::is_hostname(name)
    }

    /// Valid range of `near_staleness_max`.
    #[must_use]
    pub const fn near_staleness_bounds() -> RangeInclusive<Duration> {
        Config::near_staleness_bounds()
    }

    /// Valid range of `replace_after`.
    #[must_use]
    pub fn replace_after_bounds() -> RangeInclusive<Duration> {
        Config::replace_after_bounds()
    }

    /// Checks an entry for `initial_settings`. `None`: the name is not allowed there. The error is that of `CONFIG SET`.
    #[must_use]
    pub fn check_initial_setting(name: &str, value: &str) -> Option<Result<(), String>> {
        Config::check_initial_setting(name, value)
    }

    /// Checks that `fsync` promises nothing without a `data_dir`.
    ///
    /// # Errors
    /// A text that begins with the flag.
    pub fn check_persistence(&self) -> Result<(), String> {
        Config::from(self.clone()).check_persistence()
    }

    /// An address that protected mode forbids: reachable from other machines without a password or secret.
    #[must_use]
    pub fn unprotected_address(&self) -> Option<SocketAddr> {
        Config::from(self.clone()).unprotected_address()
    }
}
