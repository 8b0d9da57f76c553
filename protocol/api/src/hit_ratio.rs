//! The estimate of the hit ratio with less and with more memory.

use serde::{Deserialize, Serialize};

/// The members that have an estimate must serve this share of the reads, to stand for the cluster.
const ESTIMATED_SHARE_MIN: f64 = 0.9;

/// The hit ratio of the recent reads that one member has served as a leader, for other amounts of memory on all nodes.
#[derive(Clone, Debug, PartialEq, Serialize, Deserialize)]
#[cfg_attr(feature = "openapi", derive(schemars::JsonSchema))]
pub struct HitRatioEstimate {
    /// Number of these reads; each loses half of its weight in ten minutes. The weight of the member in a mean.
    pub reads: u64,
    /// For 0.5, 1, 2 and 4 times `maxmemory`. Empty if there are too few samples.
    pub points: Vec<HitRatioPoint>,
}

/// The hit ratio with one amount of memory.
#[derive(Clone, Copy, Debug, PartialEq, Serialize, Deserialize)]
#[cfg_attr(feature = "openapi", derive(schemars::JsonSchema))]
pub struct HitRatioPoint {
    /// Multiple of `maxmemory`.
    pub memory: f64,
    /// From 0 to 1.
    pub hit_ratio: f64,
}

impl HitRatioEstimate {
    /// The estimate for the reads of all these members. `None` if there are no members.
    pub fn combine(members: &[Self]) -> Option<Self> {
        let reads = members.iter().map(|it| it.reads).reduce(u64::saturating_add)?;
        let mean = |&HitRatioPoint { memory, .. }| {
            let (mut hits, mut estimated) = (0.0, 0.0);
            for member in members {
                for point in member.points.iter().filter(|it| it.memory == memory) {
                    hits += point.hit_ratio * member.reads as f64;
                    estimated += member.reads as f64;
                }
            }
            (estimated > 0.0 && estimated >= reads as f64 * ESTIMATED_SHARE_MIN)
                .then(|| HitRatioPoint { memory, hit_ratio: hits / estimated })
        };
        let first = members.iter().find(|it| !it.points.is_empty());
        let points = first.into_iter().flat_map(|it| &it.points).filter_map(mean).collect();
        Some(Self { reads, points })
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    fn estimate(reads: u64, hit_ratio: Option<f64>) -> HitRatioEstimate {
        let point = hit_ratio.map(|hit_ratio| HitRatioPoint { memory: 2.0, hit_ratio });
        HitRatioEstimate { reads, points: point.into_iter().collect() }
    }

    #[test]
    fn members_count_with_their_reads_if_most_reads_are_estimated() {
        let cases = [
            (estimate(100, Some(1.0)), estimate(400, Some(0.625))),
            (estimate(20, None), estimate(320, Some(0.5))),
            (estimate(100, None), estimate(400, None)),
        ];
        for (other, expected) in cases {
            let members = [other, estimate(300, Some(0.5))];
            assert_eq!(HitRatioEstimate::combine(&members), Some(expected));
        }
        assert_eq!(HitRatioEstimate::combine(&[]), None);
    }
}
