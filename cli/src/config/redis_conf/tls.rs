//! The `tls-…` directives. A restriction that a node cannot enforce is an error.

use scatterhoard_tls::Trust;

use super::directives::{At, Directives};
use super::syntax::{self, Word};

const NO_PORT: &str = "Redis uses it only with tls-port";

const CIPHERS: &str = "a node always offers AES-GCM and ChaCha20-Poly1305 with forward secrecy; remove this line \
                       to accept that";

const UNSUPPORTED: [(&str, &str); 3] = [
    ("tls-ciphers", CIPHERS),
    ("tls-ciphersuites", CIPHERS),
    ("tls-key-file-pass", "decrypt the key with `openssl pkey`, and remove this line"),
];

/// `port_at` is the directive `tls-port`, unless that is 0.
pub(super) fn translate(conf: &mut Directives, port_at: Option<At>) {
    let is_on = port_at.is_some() || conf.flags.has("tls-cert");
    for (name, flag) in [("tls-cert-file", "tls-cert"), ("tls-key-file", "tls-key")] {
        match conf.path(name) {
            Some((at, path)) if is_on => conf.flag(at, flag, path),
            Some((at, _)) => conf.unused(at, NO_PORT),
            None => {}
        }
    }
    if let Some(at) = port_at.filter(|_| !conf.layer.has("tls-cert") && !conf.flags.has("tls-cert"))
    {
        conf.error(at, "needs tls-cert-file and tls-key-file");
    }
    for (name, advice) in UNSUPPORTED {
        match conf.word(name) {
            Some((at, _)) if is_on => conf.error(at, format!("not supported: {advice}")),
            Some((at, _)) => conf.unused(at, NO_PORT),
            None => {}
        }
    }
    match conf.last("tls-protocols", allows_version_1_2) {
        Some((at, _)) if !is_on => conf.unused(at, NO_PORT),
        Some((at, true)) => conf.differs(at, "a node accepts TLS 1.2 and 1.3"),
        Some((at, false)) => {
            conf.error(at, "a node cannot refuse TLS 1.2; add TLSv1.2 to accept that")
        }
        None => {}
    }
    for name in ["tls-cluster", "tls-replication"] {
        if let (at, true) = conf.last_or(name, syntax::yes_no, false) {
            conf.flag(at, "peer-tls", "yes");
        }
    }
    client_certificates(conf, port_at, is_on);
}

fn client_certificates(conf: &mut Directives, port_at: Option<At>, is_on: bool) {
    let (file, mut folder) = (conf.path("tls-ca-cert-file"), conf.path("tls-ca-cert-dir"));
    let [file_at, folder_at] =
        [&file, &folder].map(|it| it.as_ref().map_or_else(At::default, |it| it.0));
    let default =
        if port_at.is_some() || file.is_some() || folder.is_some() { "yes" } else { "no" };
    let rules = |args: &[Word]| syntax::one_of(args, &["yes", "no", "optional", "required"]);
    let (rule_at, rule) = conf.last_or("tls-auth-clients", rules, default);
    let fields = |args: &[Word]| syntax::one_of(args, &["cn", "off"]);
    let (user_at, user) = conf.last_or("tls-auth-clients-user", fields, "off");
    let all = [file_at, folder_at, rule_at, user_at];
    if !is_on {
        return all.into_iter().for_each(|at| conf.unused(at, NO_PORT));
    }
    // Redis also completes its own chain from these.
    if let Some((_, path)) = file.as_ref().filter(|it| Trust::read(Some(&it.1), None).is_ok()) {
        conf.flag(At::default(), "tls-issuers", path);
    }
    if let Some((_, path)) = folder.as_ref().filter(|it| it.1.read_dir().is_ok()) {
        conf.flag(At::default(), "tls-issuers-dir", path);
    } else if file.is_some()
        && let Some((at, _)) = folder.take_if(|it| !it.1.exists())
    {
        conf.unused(at, "the folder does not exist");
    }
    if rule == "no" && !conf.flags.has("tls-auth-clients") {
        return all.into_iter().for_each(|at| conf.applied(at, "clients need no certificate"));
    }
    conf.flag(
        rule_at,
        "tls-auth-clients",
        if matches!(rule, "yes" | "required") { "required" } else { "optional" },
    );
    conf.flag(user_at, "tls-client-user", user);
    match (file, folder) {
        _ if conf.flags.has("tls-client-ca") => {
            [file_at, folder_at]
                .into_iter()
                .for_each(|at| conf.applied(at, "overridden by --tls-client-ca"));
        }
        (None, None) => conf.error(
            rule_at.or(port_at.unwrap_or_default()),
            "certificates of clients are checked: add tls-ca-cert-file, or `tls-auth-clients no`",
        ),
        (file, folder) => {
            for (flag, directive) in [("tls-client-ca", file), ("tls-client-ca-dir", folder)] {
                if let Some((at, path)) = directive {
                    conf.flag(at, flag, path);
                }
            }
        }
    }
}

fn allows_version_1_2(args: &[Word]) -> Result<bool, String> {
    let text = syntax::text(args)?.to_ascii_lowercase();
    if !text.split_whitespace().all(|it| ["tlsv1", "tlsv1.1", "tlsv1.2", "tlsv1.3"].contains(&it)) {
        return Err("expected versions such as \"TLSv1.2 TLSv1.3\"".to_owned());
    }
    Ok(text.is_empty() || text.contains("tlsv1.2"))
}
