//! Reads the users of a redis.conf again, for `ACL LOAD`. Other directives keep their effect until a restart.

use std::fmt;
use std::path::{Path, PathBuf};

use super::arguments::{self, Argument};
use super::{files, users};
use crate::args::Layer;

/// The file and the arguments with which a node was started.
#[derive(Clone)]
pub(crate) struct UserSource {
    path: PathBuf,
    /// The content, if it cannot be read again, as that of a pipe.
    kept: Option<Vec<u8>>,
    arguments: Vec<Argument>,
}

impl UserSource {
    /// `None` if `--acl-file` overrides the users of the file.
    pub(super) fn new(
        path: &Path,
        text: &[u8],
        arguments: &[Argument],
        flags: &Layer,
    ) -> Option<Self> {
        let is_file = path != Path::new(arguments::LOCATION) && path.is_file();
        (!flags.has("acl-file")).then(|| Self {
            path: path.to_owned(),
            kept: (!is_file).then(|| text.to_vec()),
            arguments: arguments.to_vec(),
        })
    }

    /// The lines of the users. An error has its file and line, and no password.
    pub(crate) fn read(&self) -> Result<Vec<String>, String> {
        let text = self.kept.clone().map_or_else(|| files::read(&self.path), Ok);
        let text = text.map_err(|error| format!("cannot read {}: {error}", self.path.display()))?;
        let flags = Layer::default();
        let mut conf =
            super::begin(&self.path, super::load(&self.path, &text, &self.arguments), &flags);
        let lines = users::lines(&mut conf);
        super::error(&conf.list).map_or(Ok(lines), |error| Err(error.to_string()))
    }
}

/// The content and the arguments may have passwords.
impl fmt::Debug for UserSource {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.debug_struct("UserSource").field("path", &self.path).finish_non_exhaustive()
    }
}
