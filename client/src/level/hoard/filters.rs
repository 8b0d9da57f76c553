//! Bloom filters in a Scatterhoard cluster: their answers are cached under the same rules as the value of
//! their key.
//!
//! Tracking of the key is sufficient. A query is a read of the key, so its leader records the client. An
//! addition that sets any bit, a deletion or an eviction is a change of the key, which is pushed before it is
//! acknowledged. The time to live of a filter is ignored: its expiry adds no items, and the next addition is
//! pushed.

use bytes::Bytes;
use futures_util::FutureExt;
use futures_util::future::BoxFuture;

use super::{HoardLevel, MonotonicNanos, Validator};
use crate::bloom::{
    FilterAnswers, FilterBackend, FilterSize, add_command, exists_command, insert_command,
    parse_flags, reserve_command,
};
use crate::level::ClusterLevel;
use crate::{Clock, Error};

impl FilterBackend for HoardLevel {
    fn ask<'a>(
        &'a self,
        filter: &'a [u8],
        items: &'a [Bytes],
    ) -> BoxFuture<'a, Result<FilterAnswers, Error>> {
        async move {
            let nodes = &self.nodes;
            // Must precede the request.
            let load = nodes.freshness.begin_load(filter, Clock::new().now());
            let deadline = nodes.cluster.request_deadline();
            let reply = nodes.cluster.run_until(exists_command(filter, items), deadline).await?;
            let may_exist = parse_flags(reply.value)?;
            let validator = load
                .and_then(|load| nodes.freshness.complete_load(&load, reply.connection_id, None));
            Ok(FilterAnswers { may_exist, validator })
        }
        .boxed()
    }

    fn add<'a>(
        &'a self,
        filter: &'a [u8],
        items: &'a [Bytes],
    ) -> BoxFuture<'a, Result<Vec<bool>, Error>> {
        async move {
            let _write_barrier = self.nodes.freshness.begin_write(filter);
            parse_flags(self.nodes.cluster.run(add_command(filter, items)).await?)
        }
        .boxed()
    }

    fn insert<'a>(
        &'a self,
        filter: &'a [u8],
        size: FilterSize,
        items: &'a [Bytes],
    ) -> BoxFuture<'a, Result<Vec<bool>, Error>> {
        async move {
            let _write_barrier = self.nodes.freshness.begin_write(filter);
            parse_flags(self.nodes.cluster.run(insert_command(filter, size, items)).await?)
        }
        .boxed()
    }

    fn reserve<'a>(
        &'a self,
        filter: &'a [u8],
        capacity: u32,
        error_rate: f64,
    ) -> BoxFuture<'a, Result<(), Error>> {
        async move {
            let _write_barrier = self.nodes.freshness.begin_write(filter);
            self.nodes.cluster.run(reserve_command(filter, capacity, error_rate)).await.map(drop)
        }
        .boxed()
    }

    fn may_serve(&self, validator: &Validator, now: MonotonicNanos) -> bool {
        ClusterLevel::may_serve(self, validator, now)
    }

    fn record_filter_hit(&self, validator: &Validator, filter: &[u8]) {
        self.record_hit(validator, &|key| key.extend_from_slice(filter));
    }
}
