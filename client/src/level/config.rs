//! Settings of a cluster level.

use std::time::Duration;

use crate::Config;

/// Settings of a cluster level: connections, and the maximum staleness of near-cache reads. Created from
/// addresses, which is enough for most applications, or from a [`Config`]:
///
/// ```
/// use std::time::Duration;
/// use scatterhoard_client::{Config, LevelConfig};
///
/// let by_address = LevelConfig::from("127.0.0.1:7001");
/// let mut connections = Config::new(["10.0.0.5:6379", "10.0.0.6:6379"]);
/// connections.password = Some("secret".to_owned());
/// let with_password = LevelConfig::from(connections).max_staleness(Duration::from_millis(500));
/// # let _ = (by_address, with_password);
/// ```
///
/// It can be deserialized from the fields of a [`Config`], and `max_staleness`.
#[derive(Clone, Debug)]
#[cfg_attr(feature = "serde", derive(serde::Deserialize), serde(deny_unknown_fields))]
#[non_exhaustive]
pub struct LevelConfig {
    /// Connection settings.
    #[cfg_attr(feature = "serde", serde(flatten))]
    pub connections: Config,
    /// Maximum staleness of a value served from the near cache, whatever messages are lost. While cached
    /// values are in use, each node is probed four times in this period, so a shorter one costs more
    /// requests; use several round-trip times. From 4 ms to one hour; default: 200 ms.
    #[cfg_attr(feature = "serde", serde(with = "humantime_serde", default = "max_staleness"))]
    pub max_staleness: Duration,
}

fn max_staleness() -> Duration {
    Duration::from_millis(200)
}

impl LevelConfig {
    /// Settings for a cluster with nodes at these addresses, each `host:port` or
    /// [a URL](Config::addresses).
    pub fn new(addresses: impl IntoIterator<Item = impl Into<String>>) -> Self {
        Config::new(addresses).into()
    }

    /// Sets the maximum staleness of a value served from the near cache.
    #[must_use]
    pub fn max_staleness(mut self, max_staleness: Duration) -> Self {
        self.max_staleness = max_staleness;
        self
    }
}

impl From<Config> for LevelConfig {
    fn from(connections: Config) -> Self {
        Self { connections, max_staleness: max_staleness() }
    }
}

impl From<&str> for LevelConfig {
    fn from(address: &str) -> Self {
        Self::new([address])
    }
}

impl From<String> for LevelConfig {
    fn from(address: String) -> Self {
        Self::new([address])
    }
}

impl<A: Into<String>, const COUNT: usize> From<[A; COUNT]> for LevelConfig {
    fn from(addresses: [A; COUNT]) -> Self {
        Self::new(addresses)
    }
}

impl<A: Into<String>> From<Vec<A>> for LevelConfig {
    fn from(addresses: Vec<A>) -> Self {
        Self::new(addresses)
    }
}
