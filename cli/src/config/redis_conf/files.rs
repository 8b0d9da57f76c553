//! Reads a redis.conf and the files that it includes, into one list of directives.

use std::ffi::OsStr;
use std::fs::File;
use std::io::{self, Read as _};
use std::os::unix::ffi::OsStrExt as _;
use std::path::{Path, PathBuf};

use super::directives::{Directive, Effect};
use super::syntax;

/// The shipped files have about 130 KiB. A dump or a device, named by mistake, must not fill the memory.
const FILE_BYTES_MAX: u64 = 16 << 20;

/// Files that include each other several times would multiply the work.
const INCLUDES_COUNT_MAX: usize = 256;

/// Reads a configuration file of any format.
pub(crate) fn read(path: &Path) -> io::Result<Vec<u8>> {
    let mut text = Vec::new();
    if File::open(path)?.take(FILE_BYTES_MAX + 1).read_to_end(&mut text)? as u64 > FILE_BYTES_MAX {
        return Err(io::Error::other("it is too large for a configuration file"));
    }
    Ok(text)
}

#[derive(Default)]
pub(super) struct Loader {
    pub(super) directives: Vec<Directive>,
    /// The working directory that Redis would have now: `dir` changes it at once.
    pub(super) dir: PathBuf,
    /// The files that are being read, the outermost first.
    open: Vec<PathBuf>,
    includes_count: usize,
}

impl Loader {
    /// Adds the directives of a file with this content.
    pub(super) fn add(&mut self, path: &Path, text: &[u8]) {
        let at = |line: usize| format!("{}:{line}", path.display());
        if text.contains(&0) {
            let reason = "the file has null characters; save it as UTF-8 text".to_owned();
            return self.directives.push(Directive::invalid(at(1), reason));
        }
        self.open.push(identity(path));
        for (number, line) in syntax::lines(text) {
            match syntax::words(line).as_deref() {
                Ok([]) => {}
                Ok([name, args @ ..]) => self.add_directive(Directive::new(at(number), name, args)),
                Err(reason) => self.directives.push(Directive::invalid(at(number), reason.clone())),
            }
        }
        self.open.pop();
    }

    pub(super) fn add_directive(&mut self, directive: Directive) {
        let (index, name) = (self.directives.len(), directive.name.clone());
        let path = syntax::word(&directive.args).map(|it| PathBuf::from(OsStr::from_bytes(&it)));
        self.directives.push(directive);
        match (name.as_str(), path) {
            ("dir", Ok(path)) => self.dir = self.dir.join(path).components().collect(),
            ("include", path) => {
                let result = path.and_then(|path| self.include(&path));
                self.directives[index].effect = Some(result.unwrap_or_else(Effect::Error));
            }
            _ => {}
        }
    }

    fn include(&mut self, pattern: &Path) -> Result<Effect, String> {
        let (paths, shown) = (self.expand(pattern)?, self.dir.join(pattern));
        for path in &paths {
            if self.open.contains(&identity(path)) {
                return Err(format!("{} includes itself", path.display()));
            }
            self.includes_count += 1;
            if self.includes_count > INCLUDES_COUNT_MAX {
                return Err(format!("more than {INCLUDES_COUNT_MAX} files are included"));
            }
            let hint = if pattern.is_relative() {
                "; a relative path starts at the last `dir` before it, or at the working directory"
            } else {
                ""
            };
            let failed = |error| format!("cannot read {}: {error}{hint}", path.display());
            self.add(path, &read(path).map_err(failed)?);
        }
        Ok(match paths.len() {
            0 => Effect::Differs(format!("no file matches {}", shown.display())),
            _ => Effect::Applied(format!("reads {}", shown.display())),
        })
    }

    /// The files in alphabetical order. As in a shell, a wildcard skips hidden files.
    fn expand(&self, pattern: &Path) -> Result<Vec<PathBuf>, String> {
        if !pattern.to_string_lossy().contains(['*', '?', '[']) {
            return Ok(vec![self.dir.join(pattern)]);
        }
        let not_utf8 = "a pattern and its directory must be UTF-8";
        let dir = glob::Pattern::escape(self.dir.to_str().ok_or(not_utf8)?);
        let pattern = Path::new(&dir).join(pattern);
        // Redis has no recursive wildcard.
        let pattern = pattern.to_str().ok_or(not_utf8)?.replace("**", "*");
        // The option of the crate for this panics at file names that are not UTF-8.
        let is_hidden = |path: &Path| {
            let is_dotted = |name: &OsStr| name.as_bytes().starts_with(b".");
            let mut parts = path.iter().rev().zip(Path::new(&pattern).iter().rev());
            parts.any(|(name, wanted)| is_dotted(name) && !is_dotted(wanted))
        };
        let paths =
            glob::glob(&pattern).map_err(|error| format!("invalid pattern: {}", error.msg))?;
        let paths = paths.filter(|path| !path.as_deref().is_ok_and(is_hidden));
        paths.take(INCLUDES_COUNT_MAX + 1).map(|it| it.map_err(|error| error.to_string())).collect()
    }
}

fn identity(path: &Path) -> PathBuf {
    path.canonicalize().unwrap_or_else(|_| path.to_owned())
}
