//! The options of the commands. URLs are text, so that no error of a parser of arguments repeats a password.
#![expect(missing_docs, reason = "a field is a flag, which the help of `hoard` explains")]

use std::path::PathBuf;

use scatterhoard_url::RemoteAddr;

use crate::units::HumanDuration;

/// The node to contact, and the login.
#[derive(Clone)]
pub struct Contact {
    pub http: RemoteAddr,
    /// True for `https://`.
    pub has_tls: bool,
    pub user: Option<String>,
    pub password: Option<String>,
    pub tls: TlsOptions,
}

#[derive(Clone)]
pub struct TlsOptions {
    pub tls: bool,
    pub cacert: Option<PathBuf>,
    pub cert: Option<PathBuf>,
    pub key: Option<PathBuf>,
    pub sni: Option<String>,
}

pub struct BackupOptions {
    pub dir: PathBuf,
    pub admin: Contact,
    pub from: Vec<String>,
    pub wait: HumanDuration,
}

pub struct RestoreOptions {
    pub dir: PathBuf,
    pub admin: Contact,
    pub to: Vec<String>,
    pub replace: bool,
    pub users: bool,
}

pub struct ExportOptions {
    pub file: PathBuf,
    pub from: Option<String>,
    /// The version of RDB. `None`: the lowest one that the data needs.
    pub version: Option<u8>,
    pub skip_unsupported: bool,
    pub admin: Contact,
}

pub struct ImportOptions {
    pub from: String,
    pub from_database: Option<u32>,
    pub to: Vec<String>,
    pub replace: bool,
    pub skip_unsupported: bool,
    pub skip_module_data: bool,
    pub allow_truncated: bool,
    pub allow_stale_replica: bool,
    pub drop_tags: bool,
    pub verify: bool,
    pub follow: bool,
    pub cutover: bool,
    pub cutover_timeout: HumanDuration,
    pub no_pause: bool,
    pub tls: TlsOptions,
    pub from_cacert: Option<PathBuf>,
    pub from_cert: Option<PathBuf>,
    pub from_key: Option<PathBuf>,
    pub from_sni: Option<String>,
    /// Arguments without a flag, which are rejected.
    pub unexpected: Vec<String>,
}
