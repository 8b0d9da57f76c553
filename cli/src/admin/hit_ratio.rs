//! The line of `hoard status` about the hit ratio with less and with more memory.

use scatterhoard_api::HitRatioEstimate;

/// The line for these members together. `None` if there are none.
pub(super) fn describe(members: &[HitRatioEstimate]) -> Option<String> {
    let points = HitRatioEstimate::combine(members)?.points;
    let points = points.iter().map(|it| format!("{}x {:.1}%", it.memory, 100.0 * it.hit_ratio));
    let text = Some(points.collect::<Vec<_>>().join(", ")).filter(|text| !text.is_empty());
    Some(format!(
        "estimated hit ratio by maxmemory: {}\n",
        text.as_deref().unwrap_or("too few samples")
    ))
}
