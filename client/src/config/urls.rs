//! URLs among the addresses of a [`Config`].

use scatterhoard_url::{Url, UrlError};

use crate::{Config, Error};

impl Config {
    /// Replaces each URL with its `host:port`, and moves its credentials, database and scheme into their fields.
    pub(crate) fn without_urls(mut self) -> Result<Self, Error> {
        for (number, address) in (1..).zip(&mut self.addresses) {
            // The text may contain a password, so errors have its position.
            let invalid =
                |reason: &str| Error::InvalidConfig(format!("address {number}: {reason}"));
            let url = match address.contains("://").then(|| address.parse::<Url>()) {
                // A custom connector may have its own kind of addresses.
                None | Some(Err(UrlError::Scheme)) => continue,
                Some(result) => result.map_err(|error| invalid(&error.to_string()))?,
            };
            if let Some(database) = url.database
                && *self.database.get_or_insert(database) != database
            {
                return Err(invalid(&UrlError::Conflict("database").to_string()));
            }
            if url.has_tls {
                #[cfg(feature = "tls")]
                self.tls.get_or_insert_default();
                #[cfg(not(feature = "tls"))]
                return Err(invalid("TLS (rediss://) needs the feature `tls` of this crate"));
            }
            if let Some(credentials) = &url.credentials {
                credentials
                    .merge_into(&mut self.user, &mut self.password)
                    .map_err(|error| invalid(&error.to_string()))?;
            }
            *address = url.addr.into_string();
        }
        Ok(self)
    }
}

/// Returns an address without the parts of a URL that may contain a password.
pub(super) fn redacted(address: &str) -> String {
    if !address.contains(['@', '?']) {
        return address.to_owned();
    }
    address.parse::<Url>().map_or_else(|_| "(invalid URL)".to_owned(), |url| url.to_string())
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn urls_become_addresses_and_credentials() {
        let addresses = ["redis://app:p%40@a:1/2", "VALKEY://b", "c:3", "unix:///run/d.sock"];
        let config = Config::new(addresses).without_urls().unwrap();
        assert_eq!(config.addresses, ["a:1", "b:6379", "c:3", "unix:///run/d.sock"]);
        assert_eq!(config.database, Some(2));
        assert_eq!((config.user.as_deref(), config.password.as_deref()), (Some("app"), Some("p@")));
    }

    #[test]
    fn no_part_of_a_url_is_ignored_and_no_password_is_shown() {
        for (address, reason) in [
            ("redis://:s3cret@a:1/2", "another database"),
            ("redis://a:1?password=s3cret", "options"),
            ("redis://:s3cret2@a:1", "another password"),
            ("redis://:s3cret%ff@a:1", "UTF-8"),
        ] {
            let config = Config::new(["redis://:s3cret@b:2/0", address]);
            assert!(!format!("{config:?}").contains("s3cret"), "{config:?}");
            let error = config.without_urls().unwrap_err().to_string();
            assert!(error.contains("address 2: ") && error.contains(reason), "{error}");
            assert!(!error.contains("s3cret"), "{error}");
        }
    }
}
