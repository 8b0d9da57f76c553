//! The value of `--from` and `--to`: a URL with a host, or a Unix socket.

use std::os::unix::fs::FileTypeExt as _;
use std::path::PathBuf;
use std::str::FromStr;

use anyhow::{Context as _, bail, ensure};
use scatterhoard_url::{Url, UrlError};

/// Those of redis-py and go-redis, of redis-rs, and of Celery.
const UNIX_SCHEMES: [&str; 3] = ["unix", "redis+unix", "redis+socket"];
/// Stands for a socket where servers are listed by their addresses. It is never resolved.
const SOCKET_ADDR: &str = "unix-socket:1";
const UNIX_FORM: &str = "expected unix://[[USER]:PASSWORD@]/PATH[?db=DATABASE]";

/// The address of a server, with credentials and a database. No error contains the credentials.
#[derive(Clone)]
pub(crate) struct Location {
    pub(crate) url: Url,
    /// The socket that replaces the address of `url`.
    pub(crate) path: Option<PathBuf>,
}

impl Location {
    pub(crate) fn of_socket(path: PathBuf) -> Self {
        Self { url: SOCKET_ADDR.parse().expect("a valid address"), path: Some(path) }
    }
}

/// Returns true if the text is the path of an existing socket. A host or a port keeps its meaning.
pub(crate) fn names_socket(text: &str) -> bool {
    (text.contains('/') || text.ends_with(".sock"))
        && std::fs::metadata(text).is_ok_and(|it| it.file_type().is_socket())
}

impl FromStr for Location {
    type Err = anyhow::Error;

    fn from_str(text: &str) -> anyhow::Result<Self> {
        if names_socket(text) || text.starts_with('/') && !text.contains('@') {
            return Ok(Self::of_socket(text.into()));
        }
        let is_unix = |scheme: &str| UNIX_SCHEMES.iter().any(|it| it.eq_ignore_ascii_case(scheme));
        let Some((_, rest)) = text.trim().split_once("://").filter(|it| is_unix(it.0)) else {
            return match text.parse() {
                Ok(url) => Ok(Self { url, path: None }),
                Err(error @ UrlError::Scheme) => bail!("{error}, and unix:// for a socket"),
                Err(error) => bail!(error),
            };
        };
        let (credentials, rest) =
            rest.rfind("@/").map_or(("", rest), |at| (&rest[..at], &rest[at + 1..]));
        let (path, query) = rest.split_once('?').unwrap_or((rest, "db="));
        let database = query.strip_prefix("db=").context(UNIX_FORM)?;
        ensure!(path.starts_with('/') && database.bytes().all(|it| it.is_ascii_digit()), UNIX_FORM);
        let url = format!("redis://{credentials}@{SOCKET_ADDR}/{database}").parse()?;
        Ok(Self { url, path: Some(path.into()) })
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_socket_is_named_by_a_url_or_a_path() {
        for (text, path, password, database) in [
            ("unix:///run/a.sock", Some("/run/a.sock"), "", None),
            ("/run/a.sock", Some("/run/a.sock"), "", None),
            ("UNIX://u:p@/w@/run/a@b?db=3", Some("/run/a@b"), "p@/w", Some(3)),
            ("redis+socket://:pw@/a", Some("/a"), "pw", None),
            ("redis://:pw@unix:7/1", None, "pw", Some(1)),
        ] {
            let found: Location = text.parse().unwrap();
            assert_eq!((found.path, found.url.database), (path.map(PathBuf::from), database));
            let credentials = found.url.credentials.map(|it| it.password);
            assert_eq!(credentials.unwrap_or_default(), password.as_bytes(), "{text}");
        }
        for text in [
            "unix://:secret@a",
            "unix:///a?password=secret",
            "unix:///a?db=secret",
            "//:secret@a/b",
        ] {
            let error = text.parse::<Location>().err().unwrap();
            assert!(!format!("{error:#}").contains("secret"), "{text}");
        }
    }
}
