//! Settings of a cache that come from a file.

use std::time::Duration;

use serde::{Deserialize, Serialize};

use super::{BreakerSettings, Builder, Key};

/// Settings for [`Builder::config`], which serde can deserialize. Each has the name of its method of the [`Builder`].
///
/// Durations are texts such as `"200ms"` or `"1h 30m"`. `forever`, `stats_off`, `spans` and `span_keys` are truth values.
/// Unknown fields are errors.
///
/// ```
/// use scatterhoard_client::cache::{Cache, CacheConfig};
///
/// # fn main() -> Result<(), Box<dyn std::error::Error>> {
/// let config: CacheConfig = toml::from_str(r#"
///     near_bytes = 1_000_000
///     ttl = "5m"
///     breaker = { failures = 3, pause = "500ms" }
/// "#)?;
/// let users = Cache::<u64, String>::builder("user").config(config).build()?;
/// # Ok(())
/// # }
/// ```
#[derive(Clone, Debug, Default, Deserialize)]
#[serde(default, deny_unknown_fields)]
pub struct CacheConfig {
    #[serde(with = "humantime_serde")]
    ttl: Option<Duration>,
    #[serde(with = "humantime_serde")]
    soft_ttl: Option<Duration>,
    #[serde(with = "humantime_serde")]
    not_found_ttl: Option<Duration>,
    #[serde(with = "humantime_serde")]
    lease: Option<Duration>,
    #[serde(with = "humantime_serde")]
    timeout_soft: Option<Duration>,
    #[serde(with = "humantime_serde")]
    timeout_hard: Option<Duration>,
    #[serde(with = "humantime_serde")]
    lookup_timeout: Option<Duration>,
    #[serde(with = "humantime_serde")]
    verify_delay: Option<Duration>,
    near_bytes: Option<u64>,
    prefix: Option<String>,
    separator: Option<char>,
    jitter: Option<f64>,
    breaker: Option<BreakerSettings>,
    pending_invalidations_max: Option<usize>,
    degraded_loads_max: Option<usize>,
    refreshes_max: Option<usize>,
    events_max: Option<usize>,
    verify_concurrency: Option<usize>,
    verify: Option<f64>,
    forever: bool,
    stats_off: bool,
    spans: bool,
    span_keys: bool,
}

impl<K: Key, V: Serialize + Send + Sync + 'static> Builder<K, V> {
    /// Applies the settings that the configuration has, and keeps all others.
    ///
    /// Its `verify` needs values with `PartialEq`: call [`Self::verify`] before, with any share.
    #[must_use]
    pub fn config(mut self, config: CacheConfig) -> Self {
        macro_rules! apply {
            ($($name:ident),*; $($flag:ident),*) => {
                // Without `..`, so that no field can be forgotten.
                let CacheConfig { $($name,)* $($flag,)* verify } = config;
                $(if $flag {
                    self = self.$flag();
                })*
                $(if let Some(value) = $name {
                    self = self.$name(value);
                })*
                self.settings.verify = verify.unwrap_or(self.settings.verify);
            };
        }
        apply! {
            ttl, soft_ttl, not_found_ttl, lease, timeout_soft, timeout_hard, lookup_timeout, verify_delay,
            near_bytes, prefix, separator, jitter, breaker, pending_invalidations_max, degraded_loads_max,
            refreshes_max, events_max, verify_concurrency;
            forever, stats_off, spans, span_keys
        }
        self
    }
}
