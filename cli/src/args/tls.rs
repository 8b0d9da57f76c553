//! Arguments for TLS of the commands that connect to a server. The names are those of `redis-cli`.

use std::path::PathBuf;

use clap::Args;

#[derive(Args, Clone)]
pub(crate) struct TlsArgs {
    /// Connect with TLS. A URL with https:// or rediss:// and the following flags imply it
    // Without a variable: HOARD_TLS is a setting of nodes.
    #[arg(long, help_heading = "TLS")]
    pub(crate) tls: bool,

    /// PEM file with the CAs to trust [default: those of the system]
    #[arg(long, env = "HOARD_CACERT", value_name = "FILE", help_heading = "TLS")]
    pub(crate) cacert: Option<PathBuf>,

    /// PEM file with a client certificate
    #[arg(long, env = "HOARD_CERT", value_name = "FILE", help_heading = "TLS")]
    pub(crate) cert: Option<PathBuf>,

    /// PEM file with the key of that certificate [default: the same file]
    #[arg(long, env = "HOARD_KEY", value_name = "FILE", help_heading = "TLS")]
    pub(crate) key: Option<PathBuf>,

    /// Name in the server's certificate [default: the host of its address]
    #[arg(long, env = "HOARD_SNI", value_name = "NAME", help_heading = "TLS")]
    pub(crate) sni: Option<String>,
}
