//! The earlier releases that have stored data. Only the last one runs beside this build.

use std::path::PathBuf;

use scatterhoard_ring::Feature;
use scatterhoard_tests::process::release_path;

#[derive(Clone, Copy)]
pub(crate) struct Release {
    pub(crate) number: &'static str,
    commit: &'static str,
    /// The highest cluster version that it supports.
    pub(crate) cluster_version: u16,
}

const V0_1_1: Release = Release { number: "0.1.1", commit: "5a03514", cluster_version: 2 };
const V0_1_2: Release = Release { number: "0.1.2", commit: "8e669a8", cluster_version: 3 };
pub(crate) const V0_1_3: Release =
    Release { number: "0.1.3", commit: "b163d1a2", cluster_version: 4 };
pub(crate) const V0_1_4: Release =
    Release { number: "0.1.4", commit: "e2645dc0", cluster_version: 5 };
pub(crate) const V0_1_5: Release =
    Release { number: "0.1.5", commit: "34d5ca31", cluster_version: 6 };
pub(crate) const V0_1_6: Release =
    Release { number: "0.1.6", commit: "22c94aee", cluster_version: 7 };

/// The release from which a running cluster can be upgraded.
pub(crate) const LAST: Release = V0_1_6;

/// The releases whose data folders and backups are in `tests/recorded/`.
pub(crate) const RECORDED: [Release; 6] = [V0_1_1, V0_1_2, V0_1_3, V0_1_4, V0_1_5, V0_1_6];

impl Release {
    pub(crate) fn has(self, feature: Feature) -> bool {
        feature.version().number() <= self.cluster_version
    }

    /// Its `hoard`, which is built first if it is missing.
    pub(crate) fn binary(self) -> PathBuf {
        release_path(self.commit, "hoard")
    }

    /// Its `hoard-writer`, which is built first if it is missing.
    pub(crate) fn writer(self) -> PathBuf {
        release_path(self.commit, "hoard-writer")
    }

    /// The recorded `producer.rs` with its libraries, which is built first if it is missing.
    pub(crate) fn producer(self) -> PathBuf {
        release_path(self.commit, "producer")
    }
}
