//! Names of directives in Redis 5 to 8.8 and Valkey 9.1: aliases, those without meaning here, and typos.

use super::directives::Directives;
use super::syntax::{self, Word};
use crate::args::Layer;

/// Longer than the name of any directive.
const NAME_BYTES_MAX: usize = 64;

/// A reason, and the directives that it makes meaningless. None of them restricts access, or turns persistence on.
const UNUSED: &[(&str, &str)] = &[
    (
        "nodes authenticate each other with --secret-file",
        "masterauth masteruser primaryauth primaryuser tls-client-cert-file tls-client-key-file \
         tls-client-key-file-pass",
    ),
    (
        "it tunes OpenSSL, and restricts no client",
        "tls-auto-reload-interval tls-dh-params-file tls-prefer-server-ciphers tls-session-cache-size \
         tls-session-cache-timeout tls-session-caching",
    ),
    (
        "nodes replicate with Raft",
        "dual-channel-replication-enabled repl-backlog-size repl-backlog-ttl repl-disable-tcp-nodelay \
         repl-diskless-load repl-diskless-sync repl-diskless-sync-delay repl-diskless-sync-max-replicas \
         repl-mptcp repl-ping-replica-period repl-rdb-channel repl-timeout replica-announce-ip \
         replica-announce-port replica-announced replica-full-sync-buffer-limit \
         replica-ignore-disk-write-errors replica-ignore-maxmemory replica-lazy-flush replica-priority \
         replica-read-only replica-serve-stale-data",
    ),
    (
        "the cluster manages its members and slots itself",
        "cluster-allow-pubsubshard-when-down cluster-allow-reads-when-down cluster-allow-replica-migration \
         cluster-announce-human-nodename cluster-blacklist-ttl cluster-compatibility-sample-ratio \
         cluster-config-file cluster-config-save-behavior cluster-link-sendbuf-limit \
         cluster-manual-failover-timeout cluster-message-gossip-perc cluster-migration-barrier \
         cluster-node-timeout cluster-ping-interval cluster-replica-no-failover \
         cluster-replica-validity-factor cluster-require-full-coverage \
         cluster-slot-migration-handoff-max-lag-bytes cluster-slot-migration-log-max-len \
         cluster-slot-migration-max-archived-tasks cluster-slot-migration-sync-buffer-drain-timeout \
         cluster-slot-migration-write-pause-timeout cluster-slot-stats-enabled \
         slot-migration-max-failover-repl-bytes",
    ),
    (
        "the data folder has its own format and compaction",
        "aof-disable-auto-gc aof-load-broken aof-load-broken-max-size aof-load-corrupt-tail-max-size \
         aof-rewrite-incremental-fsync aof-timestamp-enabled aof-use-rdb-preamble auto-aof-rewrite-min-size \
         auto-aof-rewrite-percentage key-load-delay loading-process-events-interval-bytes \
         no-appendfsync-on-rewrite rdb-del-sync-files rdb-key-save-delay rdb-save-incremental-fsync \
         rdb-version-check rdbchecksum rdbcompression",
    ),
    (
        "the encodings of values are fixed",
        "hash-max-listpack-entries hash-max-listpack-value hash-seed hll-sparse-max-bytes list-compress-depth \
         list-max-listpack-entries list-max-listpack-size list-max-listpack-value set-max-intset-entries \
         set-max-listpack-entries set-max-listpack-value stream-node-max-bytes zset-max-listpack-entries \
         zset-max-listpack-value",
    ),
    (
        "the node has its own ways to evict, expire and free keys",
        "active-defrag-cycle-us active-defrag-max-scan-fields active-expire-effort activerehashing jemalloc-bg-thread \
         lazyexpire-nested-arbitrary-keys lazyfree-lazy-eviction lazyfree-lazy-expire \
         lazyfree-lazy-server-del lazyfree-lazy-user-del lazyfree-lazy-user-flush lfu-decay-time \
         lfu-log-factor maxmemory-eviction-tenacity maxmemory-samples",
    ),
    ("the buffers of clients have their own limits", "client-query-buffer-limit maxmemory-clients"),
    (
        "--threads sets the number of threads",
        "events-per-io-thread io-threads io-threads-always-active io-threads-do-reads \
         min-io-threads-avoid-copy-reply",
    ),
    ("payloads are always checked", "sanitize-dump-payload"),
    (
        "the node does not have this feature",
        "array-slice-size array-sparse-kmax array-sparse-kmin commandlog-large-reply-max-len \
         commandlog-large-request-max-len commandlog-reply-larger-than commandlog-request-larger-than \
         enable-debug-assert enable-module-command enable-protected-configs extended-redis-compatibility \
         key-memory-histograms lua-enable-deprecated-api lua-enable-insecure-api lua-replicate-commands mptcp \
         rdma-bind rdma-completion-vector rdma-rx-size stream-idmp-duration stream-idmp-maxsize \
         vset-force-single-threaded-execution",
    ),
    (
        "the node has its own log and statistics",
        "always-show-logo crash-log-enabled crash-memcheck-enabled debug-context hide-user-data-from-log \
         ignore-warnings latency-tracking latency-tracking-info-percentiles log-format log-timestamp-format \
         req-res-logfile slowlog-entry-max-argc slowlog-entry-max-string-len syslog-facility syslog-ident \
         watchdog-period",
    ),
    (
        "it tunes the process of Redis",
        "aof-rewrite-cpulist bgsave-cpulist bind-source-addr bio-cpulist disable-thp dynamic-hz hz \
         locale-collate lookahead max-new-connections-per-cycle max-new-tls-connections-per-cycle \
         min-string-size-avoid-copy-reply min-string-size-avoid-copy-reply-threaded oom-score-adj \
         oom-score-adj-values prefetch-batch-max-size proc-title-template propagation-error-behavior \
         server-cpulist set-proc-title shutdown-on-sigint shutdown-on-sigterm shutdown-timeout socket-mark-id \
         tcp-backlog use-exit-on-panic",
    ),
];

/// Those of [`UNUSED`] that take several values.
const LISTS: [&str; 7] = [
    "cluster-slot-stats-enabled",
    "ignore-warnings",
    "latency-tracking-info-percentiles",
    "oom-score-adj-values",
    "rdma-bind",
    "shutdown-on-sigint",
    "shutdown-on-sigterm",
];

/// The name under which the other modules ask for a directive.
pub(super) fn current(name: &str) -> String {
    match name {
        "lua-time-limit" => "busy-reply-threshold".to_owned(),
        "commandlog-execution-slower-than" => "slowlog-log-slower-than".to_owned(),
        "commandlog-slow-execution-max-len" => "slowlog-max-len".to_owned(),
        _ if name.ends_with("_cpulist") => name.replace('_', "-"),
        _ => name.replace("slave", "replica").replace("ziplist", "listpack"),
    }
}

/// Only the number of values is checked, so that a lost line break cannot hide another directive.
pub(super) fn mark_unused(conf: &mut Directives<'_>) {
    for (reason, names) in UNUSED {
        for name in names.split(' ') {
            let check = |args: &[Word]| match LISTS.contains(&name) {
                true => syntax::list(args).map(drop),
                false => syntax::word(args).map(drop),
            };
            conf.all(name, check).into_iter().for_each(|(at, ())| conf.unused(at, reason));
        }
    }
}

/// The number of typos, and the known name that was probably meant.
pub(super) fn nearest<'a>(name: &str, known: &[&'a str]) -> Option<(usize, &'a str)> {
    let wanted = current(&name.replace('_', "-"));
    let nearest = known.iter().map(|&it| (strsim::osa_distance(&wanted, it), it)).min();
    nearest.filter(|&(distance, _)| distance <= 1 + name.len() / 6)
}

/// The error for an unknown name. A word that stands alone, or has unusual characters, may be a password, and is not shown.
pub(super) fn explain_unknown(name: &str, args: &[Word], known: &[&str]) -> String {
    let is_usual = |it: char| it.is_ascii_alphanumeric() || "-_.".contains(it);
    if name.len() > NAME_BYTES_MAX || !name.chars().all(is_usual) {
        return "unknown directive: expected a name, an ordinary space and a value, or # before a comment".to_owned();
    }
    let advice = match nearest(name, known) {
        Some((_, nearest)) => format!("did you mean `{nearest}`?"),
        None if args.is_empty() => return "unknown directive without a value".to_owned(),
        None if Layer::is_flag(name) => {
            format!("use the flag --{name}, or a TOML file with `{name} = …`")
        }
        None => "correct or remove it; settings of modules are not supported".to_owned(),
    };
    format!("unknown directive `{name}`: {advice}")
}
