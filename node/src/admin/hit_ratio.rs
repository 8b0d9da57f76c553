//! The estimate of the hit ratio with other amounts of memory, for the HTTP interface.

use scatterhoard_api::{HitRatioEstimate, HitRatioPoint};
use scatterhoard_store::MEMORY_FACTORS;

use crate::admin::context::AdminContext;

/// `None`: this node evicts nothing.
pub(super) fn estimate(core: &AdminContext) -> Option<HitRatioEstimate> {
    let curve = core.partitions.hit_ratios.curve()?;
    let points = MEMORY_FACTORS.into_iter().zip(curve.ratios.into_iter().flatten());
    // Further digits are noise.
    let points = points
        .map(|(memory, ratio)| HitRatioPoint { memory, hit_ratio: (ratio * 1e4).round() / 1e4 });
    Some(HitRatioEstimate { reads: curve.reads as u64, points: points.collect() })
}
