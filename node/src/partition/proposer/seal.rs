//! Logs the seal of a reshape. No entry is in progress, and none follows until a cluster map ends the seal.

use std::pin::pin;
use std::time::Duration;

use bytes::Bytes;
use scatterhoard_ring::Epoch;
use scatterhoard_store::encode_seal;
use tokio::time::Instant;

use super::in_flight::{HOLD_TIME_MAX, release_clock_late};
use crate::partition::{Partition, WriteError};

/// Maximum pause between two checks whether the replica has stopped serving.
const CHECK_INTERVAL: Duration = Duration::from_millis(1);

/// Logs a seal. It is acknowledged when it is committed, and this leader has neither a lease nor readiness any more:
/// otherwise it could return old values while a child accepts writes.
pub(super) async fn log_seal(partition: &Partition, attempt: Epoch) -> Result<(), WriteError> {
    let outcome = async {
        let term = partition.group.leader_term().ok_or(WriteError::NotDone)?;
        let mut entry = Vec::new();
        encode_seal(&mut entry, partition.clock.hold(Instant::now()), attempt);
        let proposed = partition.group.propose_in(Bytes::from(entry), Some(term)).await;
        proposed.map_err(|_| WriteError::InDoubt)?.await.map_err(|_| WriteError::InDoubt)?;
        let mut leadership = partition.group.leadership();
        partition.group.update_readiness();
        while partition.is_sealed()
            && (partition.leads() || partition.lease(Instant::now()).is_some())
        {
            let _changed_or_timeout =
                tokio::time::timeout(CHECK_INTERVAL, leadership.changed()).await;
        }
        Ok(())
    };
    let mut outcome = pin!(outcome);
    tokio::select! {
        biased;
        outcome = &mut outcome => outcome,
        () = tokio::time::sleep(HOLD_TIME_MAX) => {
            release_clock_late(partition, std::iter::empty());
            outcome.await
        }
    }
}
