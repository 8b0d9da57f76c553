//! Converts arguments into the options of `scatterhoard-transfer`.

use scatterhoard_store::dump::export::RdbVersion;
use scatterhoard_transfer::options::{
    BackupOptions, Contact, ExportOptions, ImportOptions, RestoreOptions, TlsOptions,
};

use crate::args::{
    AdminArgs, BackupArgs, ExportArgs, ExportFormat, HttpAddr, ImportArgs, RestoreArgs, TlsArgs,
};

impl From<&TlsArgs> for TlsOptions {
    fn from(args: &TlsArgs) -> Self {
        let TlsArgs { tls, cacert, cert, key, sni } = args.clone();
        Self { tls, cacert, cert, key, sni }
    }
}

impl From<&AdminArgs> for Contact {
    fn from(args: &AdminArgs) -> Self {
        let AdminArgs { http: HttpAddr { addr, has_tls }, user, password, tls } = args.clone();
        Self { http: addr, has_tls, user, password, tls: (&tls).into() }
    }
}

impl From<BackupArgs> for BackupOptions {
    fn from(args: BackupArgs) -> Self {
        Self { dir: args.dir, admin: (&args.admin).into(), from: args.from, wait: args.wait }
    }
}

impl From<RestoreArgs> for RestoreOptions {
    fn from(args: RestoreArgs) -> Self {
        Self {
            dir: args.dir,
            admin: (&args.admin).into(),
            to: args.to,
            replace: args.replace,
            users: args.users,
        }
    }
}

impl From<ExportArgs> for ExportOptions {
    fn from(args: ExportArgs) -> Self {
        let version = match args.format {
            ExportFormat::Portable => None,
            ExportFormat::Redis7_4 => Some(RdbVersion::Redis7_4),
            ExportFormat::Redis8_8 => Some(RdbVersion::Redis8_8),
            ExportFormat::Valkey9 => Some(RdbVersion::Valkey9),
        };
        Self {
            file: args.file,
            from: args.from,
            skip_unsupported: args.skip_unsupported,
            admin: (&args.admin).into(),
            version: version.map(RdbVersion::number),
        }
    }
}

impl From<ImportArgs> for ImportOptions {
    fn from(args: ImportArgs) -> Self {
        Self {
            from: args.from,
            from_database: args.from_database,
            to: args.to,
            replace: args.replace,
            skip_unsupported: args.skip_unsupported,
            skip_module_data: args.skip_module_data,
            allow_truncated: args.allow_truncated,
            allow_stale_replica: args.allow_stale_replica,
            drop_tags: args.drop_tags,
            verify: args.verify,
            follow: args.follow,
            cutover: args.cutover,
            cutover_timeout: args.cutover_timeout,
            no_pause: args.no_pause,
            tls: (&args.tls).into(),
            from_cacert: args.from_cacert,
            from_cert: args.from_cert,
            from_key: args.from_key,
            from_sni: args.from_sni,
            unexpected: args.unexpected,
        }
    }
}
