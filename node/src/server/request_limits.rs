//! The size limits of a request, and the errors that name them.
//!
//! Peers accept messages that are 16 MiB larger than a value. A client's request has to fit into one, together with the
//! earlier commands of its batch, whether it is forwarded or replicated.

use scatterhoard_resp::{Args, Decoder, Limits, ProtocolError};
use scatterhoard_ring::{ClusterMap, Feature, Slot};
use scatterhoard_store::{Step, Write, encode_step};

use crate::shared::Shared;

/// Maximum size of a request in addition to its value.
const REQUEST_EXTRA_BYTES: usize = 8 << 20;

/// The limit without [`Feature::ManyArguments`].
const FIRST_ARGS_COUNT_MAX: usize = Limits::DEFAULT.args_count_max;

/// The limits that all cluster versions allow.
pub(super) fn first_limits(value_bytes_max: usize) -> Limits {
    let request_bytes_max = value_bytes_max.saturating_add(REQUEST_EXTRA_BYTES);
    Limits { bulk_bytes_max: value_bytes_max, request_bytes_max, ..Limits::DEFAULT }
}

/// The limits for an authenticated client.
#[inline]
pub(super) fn limits_of(map: &ClusterMap) -> Limits {
    let mut limits = first_limits(map.settings.value_bytes_max as usize);
    if map.versions.allows(Feature::ManyArguments) {
        limits.args_count_max = limits.request_bytes_max / "$0\r\n\r\n".len();
    }
    limits
}

/// Returns false if the step of a write is larger than a request may be. A short argument can grow in the log: the id of a
/// stream entry from 7 to 16 bytes. An entry that no follower accepts would stop its partition.
#[inline]
pub(super) fn fits_into_log(shared: &Shared, args: Args<'_>, write: &Write<'_>) -> bool {
    args.len() <= FIRST_ARGS_COUNT_MAX
        || step_bytes(write) <= first_limits(shared.value_bytes_max()).request_bytes_max
}

#[cold]
fn step_bytes(write: &Write<'_>) -> usize {
    let mut step = Vec::new();
    encode_step(&mut step, &Step { slot: Slot::FIRST, write: write.clone() });
    step.len()
}

/// The text of Redis for the error of a decoder, followed by the exceeded limit, if any.
pub(super) fn explain(error: ProtocolError, decoder: &Decoder, limits: Limits) -> String {
    let Limits { bulk_bytes_max, args_count_max, request_bytes_max, .. } = limits;
    match (error, decoder.rejected_length()) {
        (ProtocolError::InvalidBulkLength, Some(_)) => {
            format!("{error}: an argument has at most {bulk_bytes_max} bytes (--max-value)")
        }
        (ProtocolError::InvalidMultibulkLength, Some(_))
            if args_count_max == FIRST_ARGS_COUNT_MAX =>
        {
            let feature = Feature::ManyArguments;
            format!("{error}: {} needs cluster version {}", feature.name(), feature.version())
        }
        (ProtocolError::InvalidMultibulkLength, Some(_)) | (ProtocolError::TooBigRequest, _) => {
            format!(
                "{error}: a request has at most {request_bytes_max} bytes (--max-value plus 8 MiB)"
            )
        }
        _ => error.to_string(),
    }
}
