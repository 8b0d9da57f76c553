//! URLs of MySQL and MariaDB, as providers and frameworks write them.
//!
//! sqlx ignores the parameters that it does not know, also those that demand TLS.

use sqlx::mysql::{MySqlConnectOptions, MySqlSslMode};

use crate::Reason;
use crate::sql::url::{
    Url, after_scheme, connection_limit, invalid, split, system_ca_file, warn_of_ignored,
};

/// With those of Rails and of Django's `dj-database-url`.
const SCHEMES: [&str; 6] = ["mysql", "mariadb", "mysql2", "trilogy", "mysqlgis", "mysql-connector"];

/// An unknown parameter with one of these in its name may demand something of TLS.
const TLS_WORDS: [&str; 4] = ["ssl", "tls", "cert", "store"];

/// In the order of their strictness.
#[derive(Clone, Copy, PartialEq, Eq, PartialOrd, Ord)]
enum Mode {
    Disabled,
    Preferred,
    Required,
    /// Also for a check of the authority alone. sqlx trusts all public ones beside the file, so the certificate of any site would
    /// pass that.
    VerifyIdentity,
}

#[derive(Default)]
struct Tls {
    /// All that the parameters name.
    modes: Vec<Mode>,
    ca_file: Option<String>,
    certificate_file: Option<String>,
    key_file: Option<String>,
}

/// Returns `None` for the URL of another database.
pub(in crate::sql) fn parse(url: &str) -> Option<Result<Url<MySqlConnectOptions>, Reason>> {
    after_scheme(url, &SCHEMES).map(parse_rest)
}

fn parse_rest(rest: &str) -> Result<Url<MySqlConnectOptions>, Reason> {
    let (place, query) = split(rest)?;
    // Go's driver writes `@tcp(host:3306)/name`.
    let place = match place.rsplit_once("@tcp(") {
        Some((user, host)) => format!("{user}@{}", host.replacen(')', "", 1)),
        // With a socket among the parameters, SQLAlchemy omits the host.
        None => place.replacen("@/", "@localhost/", 1),
    };
    let mut options: MySqlConnectOptions = format!("mysql:{place}").parse().map_err(invalid)?;
    if let Some((path, _)) = form_urlencoded::parse(options.get_host().as_bytes()).next()
        && path.starts_with('/')
    {
        options = options.clone().socket(&*path);
    }
    let mut tls = Tls::default();
    let mut limit = None;
    for (name, value) in form_urlencoded::parse(query.as_bytes()) {
        let normalized = name.to_ascii_lowercase().replace(['-', '_'], "");
        match &*normalized {
            "user" => options = options.username(&value),
            "password" => options = options.password(&value),
            "connectionlimit" => limit = Some(connection_limit(&value)?),
            "socket" | "unixsocket" | "socketpath" | "localsocket" => {
                options = options.socket(&*value)
            }
            // Texts are always UTF-8, and the key of the server is always requested if the login needs it.
            "charset"
            | "characterencoding"
            | "encoding"
            | "useunicode"
            | "allowpublickeyretrieval" => {}
            _ if !name.contains('@') && TLS_WORDS.iter().any(|it| normalized.contains(it)) => {
                tls.add(&normalized, &value).ok_or_else(|| {
                    format!("the URL has an unknown setting for TLS in {name}; use ssl-mode, ssl-ca, ssl-cert and ssl-key")
                })?;
            }
            _ => warn_of_ignored(&name, &value),
        }
    }
    if options.get_database().is_none() {
        return Err("the URL needs the name of a database: mysql://USER:PASSWORD@HOST/NAME".into());
    }
    // Migrations keep the settings of the server.
    let options =
        tls.apply(options.timezone(None).pipes_as_concat(false).no_engine_substitution(false))?;
    Ok(Url { options, connection_limit: limit, schema: None })
}

impl Tls {
    /// Returns `None` for an unknown name or value. `name`: in lower case, without hyphens and underscores.
    fn add(&mut self, name: &str, value: &str) -> Option<()> {
        let word = value.to_ascii_lowercase().replace(['-', '_', ' '], "");
        let truth = match &*word {
            "true" | "1" | "yes" | "on" => Some(true),
            "false" | "0" | "no" | "off" => Some(false),
            _ => None,
        };
        let mode = match (name, &*word) {
            ("sslca" | "sslrootcert" | "serversslcert", _) => {
                self.ca_file = Some(value.to_owned());
                None
            }
            ("sslcert", _) => {
                self.certificate_file = Some(value.to_owned());
                None
            }
            ("sslkey", _) => {
                self.key_file = Some(value.to_owned());
                None
            }
            ("sslmode" | "ssl", "disabled" | "disable" | "none") => Some(Mode::Disabled),
            ("sslmode" | "tls", "preferred" | "prefer") => Some(Mode::Preferred),
            ("sslmode" | "ssl", "required" | "require" | "trust")
            | ("tls", "skipverify")
            | ("sslaccept", "acceptinvalidcerts")
            | ("ssl", r#"{"rejectunauthorized":false}"#) => Some(Mode::Required),
            ("sslmode", "verifyca" | "verifyidentity" | "verifyfull")
            | ("sslaccept", "strict")
            | ("ssl", r#"{"rejectunauthorized":true}"# | "{}") => Some(Mode::VerifyIdentity),
            ("ssl" | "usessl" | "requiressl", _) => truth?.then_some(Mode::Required),
            ("sslverifycert" | "verifyservercertificate", _)
            | ("tls" | "sslverifyidentity" | "sslcheckhostname" | "sslverifyservercert", _) => {
                truth?.then_some(Mode::VerifyIdentity)
            }
            ("ssldisabled", _) => truth?.then_some(Mode::Disabled),
            _ => return None,
        };
        self.modes.extend(mode);
        Some(())
    }

    fn apply(mut self, mut options: MySqlConnectOptions) -> Result<MySqlConnectOptions, Reason> {
        // For Prisma, `sslcert` is the CA.
        if self.key_file.is_none() && self.ca_file.is_none() {
            self.ca_file = self.certificate_file.take();
        }
        if self.ca_file.as_deref() == Some("system") {
            self.ca_file = Some(system_ca_file()?);
            self.modes.push(Mode::VerifyIdentity);
        }
        let mut mode = self.modes.iter().copied().max().unwrap_or(Mode::Preferred);
        if mode > Mode::Preferred && self.modes.contains(&Mode::Disabled) {
            return Err("the URL both disables and demands TLS".into());
        }
        // As in MySQL's own client.
        if mode != Mode::Disabled && self.ca_file.is_some() {
            mode = Mode::VerifyIdentity;
        }
        for file in [&self.ca_file, &self.certificate_file, &self.key_file].into_iter().flatten() {
            if mode != Mode::Disabled {
                std::fs::metadata(file).map_err(|error| format!("{file:?} in the URL: {error}"))?;
            }
        }
        if let Some(file) = self.ca_file {
            options = options.ssl_ca(file);
        }
        match (self.certificate_file, self.key_file) {
            (Some(file), Some(key)) => options = options.ssl_client_cert(file).ssl_client_key(key),
            (None, None) => {}
            _ => return Err("the URL needs both ssl-cert and ssl-key, or neither".into()),
        }
        Ok(options.ssl_mode(match mode {
            Mode::Disabled => MySqlSslMode::Disabled,
            Mode::Preferred => MySqlSslMode::Preferred,
            Mode::Required => MySqlSslMode::Required,
            Mode::VerifyIdentity => MySqlSslMode::VerifyIdentity,
        }))
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    fn described(url: &str) -> String {
        match parse(url).expect("its scheme") {
            Ok(Url { options: it, .. }) => {
                let socket = it.get_socket().map(|it| it.display().to_string());
                let place = socket.unwrap_or(format!("{}:{}", it.get_host(), it.get_port()));
                format!("{}@{place} {:?}", it.get_username(), it.get_ssl_mode())
            }
            Err(error) => error.to_string(),
        }
    }

    #[test]
    fn urls_of_providers_and_frameworks_keep_their_demands() {
        for (url, expected) in [
            ("mariadb://a:p%40ss@db/app", "a@db:3306 Preferred"),
            ("mysql2://a@db:1/app?reconnect=true&encoding=utf8", "a@db:1 Preferred"),
            ("mysql+pymysql://a@/app?unix_socket=/run/my.sock", "a@/run/my.sock Preferred"),
            ("mysql://a@%2Frun%2Fmy.sock/app", "a@/run/my.sock Preferred"),
            ("mysql://a:b@tcp(db:1)/app?tls=true", "a@db:1 VerifyIdentity"),
            ("jdbc:mysql://db/app?user=a&useSSL=true&requireSSL=true", "a@db:3306 Required"),
            ("jdbc:mariadb://db/app?user=a&sslMode=verify-full", "a@db:3306 VerifyIdentity"),
            ("mysql://a@db/app?ssl-mode=REQUIRED", "a@db:3306 Required"),
            ("mysql://a@db/app?ssl-mode=VERIFY_IDENTITY", "a@db:3306 VerifyIdentity"),
            ("mysql://a@db/app?ssl_mode=DISABLED", "a@db:3306 Disabled"),
            (r#"mysql://a@db/app?ssl={"rejectUnauthorized":true}"#, "a@db:3306 VerifyIdentity"),
            ("mysql://a@db/app?sslaccept=strict&sslcert=Cargo.toml", "a@db:3306 VerifyIdentity"),
            ("mysql://a@db/app?ssl_ca=Cargo.toml", "a@db:3306 VerifyIdentity"),
            ("mysql://a@db/app?connection_limit=0", "above 0"),
            ("mysql://a@db/app?ssl-ca=none.pem", "none.pem"),
            ("mysql://a@db/app?ssl-mode=strong", "unknown setting for TLS in ssl-mode"),
            ("mysql://a@db/app?trustStore=ca.jks", "unknown setting for TLS in trustStore"),
            ("mysql://a@db/app?ssl-mode=DISABLED&ssl=true", "disables and demands"),
            ("mysql://a@db1,db2/app", "several hosts"),
            ("mysql://a@db", "name of a database"),
        ] {
            assert!(described(url).contains(expected), "{url}: {}", described(url));
        }
    }
}
