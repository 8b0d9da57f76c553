//! The gain of compression on this node, and the estimate of the gain in each mode.

use std::sync::Arc;

use scatterhoard_api as api;
use scatterhoard_cluster::MemoryAdvert;
use scatterhoard_ring::{ClusterMap, Database};
use scatterhoard_store::{Compression, CompressionSample, CompressionSavings, Usage};

use crate::admin::context::AdminContext;
use crate::admin::{database_usage, inspect};
use crate::partition::Partition;
use crate::partition::long_work::{off_loop, pause_between_slices};

/// Slices of the sample of a database. Their keys give the memory of usual strings within a percent.
const SLICES_COUNT: usize = 128;

/// Plain bytes that an estimate copies, twice the need of a training. The databases share them by their sizes, with a minimum.
const SAMPLE_BYTES: f64 = (12 << 20) as f64;
const DATABASE_SAMPLE_BYTES_MIN: usize = 64 << 10;

pub(super) fn status(core: &AdminContext) -> api::CompressionStatus {
    let mut status = api::CompressionStatus {
        mode: core.shared.settings.compression().name().to_owned(),
        plain_bytes: 0,
        saved_bytes: 0,
        dictionaries: core.partitions.compressor.dictionaries_count(),
        running: false,
    };
    for partition in core.partitions.routing.load().all_local() {
        let store = partition.store.lock();
        status.plain_bytes += store.expanded_bytes();
        status.saved_bytes += u64::try_from(store.usage().saved_bytes).unwrap_or(0);
        status.running |= store.is_compressing() && core.partitions.compressor.is_on();
    }
    status
}

/// The mode of a member that compresses, or still has compressed values.
pub(super) fn advertised_mode(memory: MemoryAdvert) -> Option<String> {
    let mode = Compression::ALL.get(usize::from(memory.compression));
    memory.has_compression().then(|| mode.map_or("unknown", |it| it.name()).to_owned())
}

/// Estimates from the replicas on this node, one request at a time. `None` if it is not a member.
pub(super) async fn estimate(core: &Arc<AdminContext>) -> Option<api::CompressionEstimate> {
    let turn = Arc::clone(&core.estimate_turn).lock_owned().await;
    let status = inspect::complete_status(core).await.details?;
    let (mut estimate, mut databases) = (api::CompressionEstimate::default(), Vec::new());
    let map = core.member_map()?;
    for database in database_usage::all(&map) {
        let partitions = partitions_with_keys(&map, &status, database);
        let keys_count: usize = partitions.iter().filter_map(|it| it.keys).sum();
        if let Some(local) = LocalDatabase::find(core, database, keys_count) {
            estimate.keys += local.total(|it| it.keys_count);
            estimate.current_bytes += local.total(|it| it.bytes);
            estimate.plain_bytes += local.total(Usage::expanded_bytes);
            databases.push(local);
        } else {
            let leader = partitions.iter().find_map(|it| it.leader.as_ref());
            let leader = status.members.iter().find(|it| Some(&it.name) == leader);
            estimate.omitted_keys += keys_count as u64;
            estimate.omitted_at.extend(leader.map(|it| it.http.clone()));
        }
    }
    estimate.omitted_at.sort();
    estimate.omitted_at.dedup();
    let (mut samples, plain_bytes) = (Vec::new(), estimate.plain_bytes);
    for database in databases {
        let share = database.total(Usage::expanded_bytes) as f64 / plain_bytes as f64;
        let bytes_max = DATABASE_SAMPLE_BYTES_MIN.max((share * SAMPLE_BYTES) as usize);
        samples.push(database.sample(core, bytes_max).await);
    }
    let savings = off_loop(move || {
        // The work continues if the client disconnects, and the next one must wait for its end.
        let _turn = turn;
        CompressionSavings::estimate(&samples, plain_bytes)
    })
    .await;
    Some(api::CompressionEstimate {
        eligible_bytes: savings.eligible_bytes,
        zstd_bytes: plain_bytes.saturating_sub(savings.zstd_bytes),
        dictionary_bytes: plain_bytes.saturating_sub(savings.dictionary_bytes),
        measured_strings: savings.measured_count,
        ..estimate
    })
}

fn partitions_with_keys<'s>(
    map: &ClusterMap,
    status: &'s api::ClusterStatus,
    database: Database,
) -> Vec<&'s api::Partition> {
    let ids = map.partitions.keys().filter(|id| id.database() == database);
    let all = ids.filter_map(|id| status.partitions.iter().find(|it| it.id == id.number()));
    all.filter(|it| it.keys > Some(0)).collect()
}

/// The replicas of a database on this node, which stand for all of its partitions.
struct LocalDatabase {
    replicas: Vec<(Arc<Partition>, Usage)>,
    /// The keys of these replicas: at least one.
    keys_count: usize,
    /// Keys in the cluster for each of them.
    weight: f64,
}

impl LocalDatabase {
    /// `None`: this node has no key of the database.
    fn find(core: &AdminContext, database: Database, cluster_keys_count: usize) -> Option<Self> {
        let routes = core.partitions.routing.load();
        let replicas = routes.all_local().filter(|it| it.id.database() == database);
        let replicas = Vec::from_iter(replicas.map(|it| (Arc::clone(it), it.store.lock().usage())));
        let keys_count: usize = replicas.iter().map(|(_, usage)| usage.keys_count).sum();
        let weight = cluster_keys_count.max(keys_count) as f64 / keys_count as f64;
        (keys_count > 0).then_some(Self { replicas, keys_count, weight })
    }

    /// Extrapolates a figure to the whole database.
    fn total(&self, figure: fn(Usage) -> usize) -> u64 {
        let local: usize = self.replicas.iter().map(|&(_, usage)| figure(usage)).sum();
        (self.weight * local as f64).round() as u64
    }

    /// The replicas take turns, because only the first slices copy strings.
    async fn sample(&self, core: &AdminContext, bytes_max: usize) -> CompressionSample {
        let mut sample = CompressionSample::new(bytes_max);
        let rounds_count = SLICES_COUNT.min(self.keys_count);
        for round in 0..rounds_count {
            for (replica, usage) in &self.replicas {
                let slices_count = (rounds_count * usage.keys_count).div_ceil(self.keys_count);
                if round < slices_count {
                    let weight = self.weight / slices_count as f64;
                    sample.add_slice(&replica.store.lock(), weight, &mut || {
                        core.shared.rng.next_u64()
                    });
                    pause_between_slices().await;
                }
            }
        }
        sample
    }
}
