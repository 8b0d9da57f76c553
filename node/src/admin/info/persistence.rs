//! `INFO persistence`: the files of this node, in the terms of Redis. A data file is both snapshot and log.

use std::collections::BTreeSet;
use std::sync::LazyLock;

use scatterhoard_ring::GroupId;

use super::Lines;
use crate::admin::context::AdminContext;
use crate::admin::info::Viewer;
use crate::admin::persistence::{has_failed, lag, loaded_bytes};
use crate::admin::startup;
use crate::clock::WallClock as _;
use crate::partition::persistence;
use crate::storage::status::LoadProgress;

pub(super) fn write(core: &AdminContext, _: Viewer, lines: &mut Lines) {
    let status = persistence::status(&core.partitions);
    let (is_on, has_log) = (status.persistence.is_on(), status.persistence.mode.has_log());
    let files = || status.replicas.iter().filter(|it| it.0 != GroupId::Controller).map(|it| &it.1);
    let changes_count =
        if is_on { files().map(|it| it.unsaved_count).sum() } else { writes_count(core) };
    let is_writing = !status.is_saving && files().any(|it| it.is_writing_snapshot);
    // Programs that turn the log on wait until no rewrite is in progress.
    let is_changing = status.persistence.promised != status.persistence.mode;
    let result = if has_failed(&status) { "err" } else { "ok" };
    lines.put(
        "loading",
        u8::from(
            startup::is_loading(core)
                || !status.loading.is_empty()
                || persistence::is_loading(&core.partitions, |_| true)
                || core.shared.settings.is_importing(),
        ),
    );
    lines.put("async_loading", 0);
    lines.put("rdb_changes_since_last_save", changes_count);
    lines.put("rdb_bgsave_in_progress", u8::from(status.is_saving || is_writing && !has_log));
    lines.put("rdb_last_save_time", status.last_save.millis() / 1000);
    lines.put("rdb_last_bgsave_status", result);
    lines.put("rdb_last_bgsave_time_sec", -1);
    lines.put("rdb_current_bgsave_time_sec", -1);
    lines.put("rdb_saves", status.statistics.snapshots_count);
    lines.put("aof_enabled", u8::from(has_log));
    lines.put("aof_rewrite_in_progress", u8::from(has_log && (is_writing || is_changing)));
    lines.put("aof_rewrite_scheduled", 0);
    lines.put("aof_last_rewrite_time_sec", -1);
    lines.put("aof_current_rewrite_time_sec", -1);
    lines.put("aof_last_bgrewrite_status", if has_log { result } else { "ok" });
    lines.put("aof_rewrites", if has_log { status.statistics.snapshots_count } else { 0 });
    lines.put("aof_last_write_status", if has_log { result } else { "ok" });
    if has_log {
        lines.put("aof_current_size", status.bytes);
        lines.put("aof_pending_rewrite", 0);
        lines.put("aof_pending_bio_fsync", files().filter(|it| it.unsaved_count > 0).count());
    }
    loading(core, &status.loading, lines);
    lines.put("persistence_mode", status.persistence.mode);
    lines.put("persistence_promised", status.persistence.promised);
    lines.put("persistence_lag_ms", lag(&status).as_millis());
}

fn loading(core: &AdminContext, loads: &[LoadProgress], lines: &mut Lines) {
    let Some(elapsed) = loads.iter().map(|it| it.started.elapsed()).max() else { return };
    let (read, total) = loaded_bytes(loads);
    let left_ms = (elapsed.as_millis() * u128::from(total - read)).checked_div(read.into());
    lines.put(
        "loading_start_time",
        (core.shared.wall.now().millis() / 1000).saturating_sub(elapsed.as_secs()),
    );
    lines.put("loading_total_bytes", total);
    lines.put("loading_loaded_bytes", read);
    lines.put(
        "loading_loaded_perc",
        format_args!("{:.2}", 100.0 * read as f64 / total.max(1) as f64),
    );
    lines.put("loading_eta_seconds", left_ms.map_or(1, |ms| ms.div_ceil(1000)));
}

/// Number of write commands that clients and scripts on this node have executed without an error.
fn writes_count(core: &AdminContext) -> u64 {
    static WRITES: LazyLock<BTreeSet<&str>> = LazyLock::new(|| {
        scatterhoard_command::commands().filter(|it| it.is_write()).map(|it| it.name).collect()
    });
    let writes =
        core.shared.stats.commands().into_iter().filter(|count| WRITES.contains(count.name));
    writes.map(|count| (count.calls + count.script_calls).saturating_sub(count.failed)).sum()
}
