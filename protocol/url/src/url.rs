//! URLs of servers. Neither their errors nor their text contain credentials.
//!
//! The crate `url` is not used: it ends a password at `/`, `?` or `#`, and may then read a part of it as the host.

use std::fmt;
use std::str::FromStr;

use percent_encoding::percent_decode_str;

use crate::RemoteAddr;

const DEFAULT_PORT: u16 = 6379;

/// `[redis[s]://][[USER]:PASSWORD@]HOST[:PORT][/DATABASE]`, or only a port.
#[derive(Clone, PartialEq, Eq)]
pub struct Url {
    /// Host and port.
    pub addr: RemoteAddr,
    /// `None` if both user and password are empty.
    pub credentials: Option<Credentials>,
    /// The number after the `/`.
    pub database: Option<u32>,
    /// True for `rediss://` and `valkeys://`.
    pub has_tls: bool,
}

/// The arguments of `AUTH`.
#[derive(Clone, PartialEq, Eq)]
pub struct Credentials {
    /// `None`: the default user.
    pub user: Option<Vec<u8>>,
    /// Empty if the URL has only a user.
    pub password: Vec<u8>,
}

/// Reason why a text is not a valid URL.
#[derive(Debug, thiserror::Error, PartialEq, Eq)]
pub enum UrlError {
    /// The scheme is unknown.
    #[error("only URLs that start with redis://, rediss://, valkey:// or valkeys:// are supported")]
    Scheme,
    /// The URL has a query.
    #[error("options after ? are not supported; write redis://USER:PASSWORD@HOST:PORT/DATABASE")]
    Options,
    /// The path is not a number.
    #[error("expected the number of a database after the /")]
    Database,
    /// The host or the port is invalid.
    #[error("expected redis://[[USER]:PASSWORD@]HOST[:PORT][/DATABASE], HOST:PORT, or a port")]
    Address,
    /// The credentials are not text.
    #[error("the user and the password in the URL must be UTF-8")]
    Encoding,
    /// A part of the URL, which this names, contradicts a setting.
    #[error("another {0} is given than the one in the URL; give only one")]
    Conflict(&'static str),
}

impl Credentials {
    /// Adds the credentials to those from other settings. Empty texts count as not given.
    ///
    /// # Errors
    /// If they differ from those, or are not UTF-8.
    pub fn merge_into(
        &self,
        user: &mut Option<String>,
        password: &mut Option<String>,
    ) -> Result<(), UrlError> {
        let own_user = self.user.as_deref().unwrap_or_default();
        for (name, own, given) in
            [("user", own_user, user), ("password", &self.password, &mut *password)]
        {
            let own = str::from_utf8(own).map_err(|_| UrlError::Encoding)?;
            match given.as_deref() {
                _ if own.is_empty() => {}
                None | Some("") => *given = Some(own.to_owned()),
                Some(other) if other == own => {}
                Some(_) => return Err(UrlError::Conflict(name)),
            }
        }
        // A user without a password still needs `AUTH`.
        password.get_or_insert_default();
        Ok(())
    }
}

impl FromStr for Url {
    type Err = UrlError;

    fn from_str(text: &str) -> Result<Self, UrlError> {
        let text = text.trim();
        let (scheme, rest) = text.split_once("://").unwrap_or(("redis", text));
        let has_tls = match scheme.to_ascii_lowercase().as_str() {
            "redis" | "valkey" => false,
            "rediss" | "valkeys" => true,
            _ => return Err(UrlError::Scheme),
        };
        // The last `@`, because people paste passwords with `@`, `/` and `?` without encoding them.
        let (credentials, location) = rest.rsplit_once('@').unwrap_or(("", rest));
        if location.contains('?') || ["?password=", "&password="].iter().any(|it| rest.contains(it))
        {
            return Err(UrlError::Options);
        }
        let (addr, database) = location.split_once('/').unwrap_or((location, ""));
        let database = match database.trim_end_matches('/') {
            "" => None,
            number => Some(number.parse().map_err(|_| UrlError::Database)?),
        };
        Ok(Self {
            addr: parse_addr(addr)?,
            credentials: parse_credentials(credentials),
            database,
            has_tls,
        })
    }
}

impl fmt::Display for Url {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        self.addr.fmt(f)
    }
}

fn parse_addr(text: &str) -> Result<RemoteAddr, UrlError> {
    let addr = if text.bytes().all(|byte| byte.is_ascii_digit()) {
        format!("127.0.0.1:{text}")
    } else if text.starts_with(':') {
        format!("127.0.0.1{text}")
    } else if text.ends_with(']') || !text.contains(':') {
        format!("{text}:{DEFAULT_PORT}")
    } else {
        text.to_owned()
    };
    addr.parse().map_err(|_| UrlError::Address)
}

/// As in `redis-cli`, a text without `:` is a password.
fn parse_credentials(text: &str) -> Option<Credentials> {
    let decode = |text| percent_decode_str(text).collect::<Vec<u8>>();
    let (user, password) = text.split_once(':').unwrap_or(("", text));
    let user = (!user.is_empty()).then(|| decode(user));
    (user.is_some() || !password.is_empty())
        .then(|| Credentials { user, password: decode(password) })
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn urls_are_parsed_as_people_write_them() {
        for (text, addr, user, password, database) in [
            ("redis://a.example:7000/3", "a.example:7000", "", "", Some(3)),
            (" REDIS://a/ ", "a:6379", "", "", None),
            ("valkey://[::1]", "[::1]:6379", "", "", None),
            ("[::1]:7000/0", "[::1]:7000", "", "", Some(0)),
            ("7379", "127.0.0.1:7379", "", "", None),
            (":7379/1", "127.0.0.1:7379", "", "", Some(1)),
            ("redis://:pw@a:1", "a:1", "", "pw", None),
            ("redis://pw@a:1", "a:1", "", "pw", None),
            ("rediss://u:pw@a", "a:6379", "u", "pw", None),
            ("redis://:@a:1", "a:1", "", "", None),
            ("redis://u%3a:p%40%2F+w@a:1/2", "a:1", "u:", "p@/+w", Some(2)),
            ("redis://u:p@s/s:w?#50%off@a:1", "a:1", "u", "p@s/s:w?#50%off", None),
        ] {
            let url: Url = text.parse().unwrap();
            assert_eq!((url.to_string().as_str(), url.database), (addr, database), "{text}");
            assert_eq!(url.has_tls, text.starts_with("rediss"));
            let found = url.credentials.map(|it| (it.user.unwrap_or_default(), it.password));
            assert_eq!(found, (!password.is_empty()).then(|| (user.into(), password.into())));
        }
    }

    #[test]
    fn an_invalid_url_names_its_mistake() {
        for (text, error) in [
            ("unix:///run/redis.sock", UrlError::Scheme),
            ("redis://a?db=1", UrlError::Options),
            ("redis://a?password=p@w", UrlError::Options),
            ("redis://a/one", UrlError::Database),
            ("redis://user:pw", UrlError::Address),
            ("a:70000", UrlError::Address),
            ("", UrlError::Address),
        ] {
            assert_eq!(text.parse::<Url>().err(), Some(error), "{text}");
        }
    }
}
