//! The settings for programs that embed a node. Unlike [`Config`], this type stays compatible between releases.

use super::Config;

/// A builder for the settings of a node, with one method for each. Later releases add methods.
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

impl From<NodeOptions> for Config {
    fn from(options: NodeOptions) -> Self {
        options.config
    }
}
