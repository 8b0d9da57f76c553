//! Information about this machine.

use std::fs;
use std::path::PathBuf;

use chrono::{SecondsFormat, Utc};

/// Describes cores, memory, kernel, and whether nodes have their own network namespaces.
pub(crate) fn describe(networks: bool) -> String {
    let cores = std::thread::available_parallelism().map_or(0, std::num::NonZero::get);
    let memory = fs::read_to_string("/proc/meminfo").ok();
    let memory_kib: Option<u64> = memory.as_deref().and_then(|text| {
        text.lines()
            .find_map(|line| line.strip_prefix("MemTotal:"))?
            .split_whitespace()
            .next()?
            .parse()
            .ok()
    });
    let kernel = fs::read_to_string("/proc/sys/kernel/osrelease").unwrap_or_default();
    let mut words = vec![format!("{cores} cores")];
    words.extend(memory_kib.map(|kib| format!("{} GiB", kib.div_ceil(1 << 20))));
    words.push(match kernel.trim() {
        "" => std::env::consts::OS.to_owned(),
        kernel => format!("Linux {kernel}"),
    });
    words.push(if networks { "one network per node" } else { "all nodes on loopback" }.to_owned());
    words.join(", ")
}

/// Path of libfaketime in the directories of Linux distributions. The variant for multi-threaded programs.
pub(crate) fn faketime_path() -> Option<PathBuf> {
    const NAME: &str = "faketime/libfaketimeMT.so.1";
    let roots = ["/usr/lib", "/usr/lib64", "/usr/local/lib"].map(PathBuf::from);
    let nested = fs::read_dir("/usr/lib").into_iter().flatten().flatten().map(|it| it.path());
    roots.into_iter().chain(nested).map(|root| root.join(NAME)).find(|path| path.exists())
}

/// The current time in UTC, in RFC 3339.
pub(crate) fn now_rfc3339() -> String {
    Utc::now().to_rfc3339_opts(SecondsFormat::Secs, true)
}
