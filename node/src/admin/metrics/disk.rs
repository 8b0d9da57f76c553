//! Metrics of persistence and of the data folder.

use scatterhoard_replication::copy::{DiskStatistics, SYNC_BUCKETS};
use scatterhoard_ring::PersistenceMode;

use super::MetricsPage;
use crate::admin::context::AdminContext;
use crate::admin::persistence::{lag, loaded_bytes};
use crate::partition::persistence;

pub(super) fn write(page: &mut MetricsPage, core: &AdminContext) {
    let status = persistence::status(&core.partitions);
    let (name, disk) = ("hoard_persistence_mode", &status.statistics);
    page.family(name, "gauge", "1 for the mode whose promise holds, 0 for the others.");
    for mode in PersistenceMode::ALL {
        page.labelled(
            name,
            &[("mode", mode.name())],
            u8::from(mode == status.persistence.promised),
        );
    }
    let (read, total) = loaded_bytes(&status.loading);
    let damaged_count =
        status.damaged.len() + status.loading.iter().filter(|it| it.failure.is_some()).count();
    page.gauge("hoard_disk_used_bytes", "Size of the data files.", status.bytes);
    page.gauge(
        "hoard_disk_loading_bytes",
        "The rest of the files that are being verified or loaded.",
        total - read,
    );
    page.gauge(
        "hoard_disk_lag_seconds",
        "Age of the oldest change that is not synced. In the mode snapshot, it grows until the \
         next snapshot.",
        lag(&status).as_secs_f64(),
    );
    let queued_bytes = core.partitions.groups.queued_bytes();
    page.gauge("hoard_disk_queued_bytes", "Memory of writes that wait for files.", queued_bytes);
    page.gauge(
        "hoard_disk_damaged_files",
        "Damaged files that no intact copy has replaced yet.",
        damaged_count,
    );
    page.gauge(
        "hoard_disk_rejecting_partitions",
        "Partitions that this node leads, and that reject writes (MISCONF) because of their disks.",
        status.rejecting.len(),
    );
    page.counter("hoard_disk_written_bytes_total", "Bytes written to files.", disk.written_bytes);
    page.counter(
        "hoard_disk_snapshots_total",
        "Snapshots of partitions written to new files.",
        disk.snapshots_count,
    );
    page.counter("hoard_disk_errors_total", "Failed operations on files.", disk.errors_count);
    page.gauge(
        "hoard_dump_failed",
        "1 if the last save has not written the dump or the append-only files of a redis.conf.",
        u8::from(core.shared.dump_failure.lock().is_some()),
    );
    space(page, disk);
    syncs(page, disk);
}

fn space(page: &mut MetricsPage, disk: &DiskStatistics) {
    let (free, total) = disk.space.as_ref().map(|it| (it.free_bytes, it.total_bytes)).unzip();
    for (name, help, bytes) in [
        ("hoard_disk_free_bytes", "Free space of the data folder's file system, if any.", free),
        ("hoard_disk_size_bytes", "Size of the data folder's file system, if any.", total),
    ] {
        page.family(name, "gauge", help);
        if let Some(bytes) = bytes {
            page.labelled(name, &[], bytes);
        }
    }
    page.gauge(
        "hoard_disk_full",
        "1 if there is no room for a new file of the largest replica.",
        u8::from(disk.is_low_on_space),
    );
}

fn syncs(page: &mut MetricsPage, disk: &DiskStatistics) {
    let name = "hoard_disk_sync_duration_seconds";
    let [bucket, sum, count] = ["bucket", "sum", "count"].map(|part| format!("{name}_{part}"));
    page.family(name, "histogram", "Duration of the syncs of data files.");
    for (usec, count) in SYNC_BUCKETS.into_iter().zip(disk.sync_counts) {
        page.labelled(&bucket, &[("le", &(usec as f64 / 1e6).to_string())], count);
    }
    page.labelled(&bucket, &[("le", "+Inf")], disk.syncs_count);
    page.labelled(&sum, &[], disk.sync_time.as_secs_f64());
    page.labelled(&count, &[], disk.syncs_count);
}
