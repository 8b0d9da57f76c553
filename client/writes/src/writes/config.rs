//! Settings of a queue that come from a file.

use std::time::Duration;

use scatterhoard_pending::Identifier;
use serde::de::Error as _;
use serde::{Deserialize, Deserializer};

use super::WritesBuilder;

/// Settings for [`WritesBuilder::config`], which serde can deserialize: `queue`, `timeout` as a text such as `"5s"`, and the
/// truth value `wait_when_full`. Unknown fields are errors.
#[derive(Clone, Debug, Default, Deserialize)]
#[serde(default, deny_unknown_fields)]
pub struct WritesConfig {
    #[serde(deserialize_with = "queue_name")]
    queue: Option<String>,
    #[serde(with = "humantime_serde")]
    timeout: Option<Duration>,
    wait_when_full: bool,
}

fn queue_name<'de, D: Deserializer<'de>>(deserializer: D) -> Result<Option<String>, D::Error> {
    let name = String::deserialize(deserializer)?;
    Identifier::new(name.as_str()).map_err(D::Error::custom)?;
    Ok(Some(name))
}

impl WritesBuilder {
    /// Applies the settings that the configuration has, and keeps all others.
    pub fn config(mut self, config: WritesConfig) -> Self {
        let WritesConfig { queue, timeout, wait_when_full } = config;
        let timeout = timeout.unwrap_or(self.timeout);
        self.queue = queue.unwrap_or(self.queue);
        if wait_when_full {
            self = self.wait_when_full();
        }
        self.timeout(timeout)
    }
}
