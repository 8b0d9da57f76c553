//! The operation that changes the number of replicas, and its minimum.

use std::sync::Arc;

use hyper::{Response, StatusCode};
use scatterhoard_ring::{ClusterMap, Feature, REPLICAS_MAX, ReplicaCounts};
use tracing::warn;

use super::settings::{self, Failure};
use super::{Body, query_value};
use crate::admin::context::AdminContext;
use crate::admin::replication::{self, FitError};
use crate::control::messages::MetadataAction;

/// The parameters of a request.
#[derive(Debug, PartialEq, Eq)]
struct Wanted {
    /// `None`: it stays.
    replicas: Option<u8>,
    /// `None`: it stays, unless it is above `replicas`.
    replicas_min: Option<u8>,
    is_confirmed: bool,
}

/// `POST /api/replicas`.
pub(super) async fn set_counts(core: &Arc<AdminContext>, query: &str) -> Response<Body> {
    settings::response(request_counts(core, query).await.map(|it| {
        format!(
            "the number of replicas is set to {}, with a minimum of {}",
            it.replicas, it.replicas_min
        )
    }))
}

async fn request_counts(core: &Arc<AdminContext>, query: &str) -> Result<ReplicaCounts, Failure> {
    let wanted = Wanted::parse(query).map_err(|reason| (StatusCode::BAD_REQUEST, reason))?;
    let map = settings::current_map(core).await?;
    let (from, to) = (map.replica_counts(), wanted.check(&map)?);
    if to == from {
        return Ok(to);
    } else if to.replicas > from.replicas {
        replication::check_fit(core, to).await.map_err(|error| match error {
            FitError::UnknownSize(_) => (StatusCode::SERVICE_UNAVAILABLE, error.to_string()),
            FitError::NoRoom { .. } => (StatusCode::CONFLICT, error.to_string()),
        })?;
    }
    settings::change(core, &MetadataAction::SetReplicas { from, to }).await?;
    warn!(?from, ?to, "operator changed the number of replicas");
    Ok(to)
}

impl Wanted {
    fn parse(query: &str) -> Result<Self, String> {
        let number = |name: &str, max: u8| {
            let parse = |text: &str| text.parse().ok().filter(|it| (1..=max).contains(it));
            let invalid = || format!("{name}: expected a whole number from 1 to {max}");
            query_value(query, name).map(|text| parse(&text).ok_or_else(invalid)).transpose()
        };
        let replicas = number("count", REPLICAS_MAX)?;
        let replicas_min = number("min", replicas.unwrap_or(REPLICAS_MAX))?;
        replicas.or(replicas_min).ok_or("missing parameter: ?count=N or ?min=M")?;
        Ok(Self { replicas, replicas_min, is_confirmed: query_value(query, "confirm").is_some() })
    }

    /// The new numbers, if a cluster with this map may change to them.
    fn check(&self, map: &ClusterMap) -> Result<ReplicaCounts, Failure> {
        let from = map.replica_counts();
        let replicas = self.replicas.unwrap_or(from.replicas);
        let replicas_min = self.replicas_min.unwrap_or(from.replicas_min.min(replicas));
        if replicas_min > replicas {
            let reason =
                format!("a minimum of {replicas_min} is more than the {replicas} replicas");
            return Err((StatusCode::BAD_REQUEST, reason));
        }
        let to = ReplicaCounts { replicas, replicas_min };
        if to != from {
            settings::check_feature(map, Feature::ReplicaChanges)?;
        }
        let copies_count = map.members.len().min(from.replicas.into());
        if usize::from(replicas) < copies_count && !self.is_confirmed {
            let effect = match (replicas, (replicas - 1) / 2) {
                (1, _) => "loses its data with one node or its disk".to_owned(),
                (_, 0) => "stops when one of its nodes fails".to_owned(),
                (_, count) => format!("stops when {} of its nodes fail", count + 1),
            };
            let reason = format!(
                "going from {copies_count} replicas to {replicas} deletes copies, and a partition then {effect}; confirm with \
                 --yes, or with confirm=true in the URL"
            );
            return Err((StatusCode::CONFLICT, reason));
        }
        Ok(to)
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::admin::fixture::{latest, map};

    fn check(map: &ClusterMap, query: &str) -> Result<(u8, u8), String> {
        let to = Wanted::parse(query)?.check(map).map_err(|(_, reason)| reason)?;
        Ok((to.replicas, to.replicas_min))
    }

    #[test]
    fn the_minimum_stays_unless_it_is_given_or_above_the_number() {
        let mut map = latest(map(&[100], 1));
        map.pending_replicas_min = Some(2);
        for (query, expected) in [
            ("count=5", (5, 2)),
            ("count=3&min=1", (3, 1)),
            ("min=3", (3, 3)),
            ("count=7&min=7", (7, 7)),
            ("count=1&confirm=true", (1, 1)),
        ] {
            assert_eq!(check(&map, query), Ok(expected), "{query}");
        }
    }

    #[test]
    fn a_lower_number_needs_no_confirmation_if_no_copy_is_deleted() {
        let mut map = latest(map(&[100; 3], 1));
        map.settings.replicas = 5;
        assert_eq!(check(&map, "count=4"), Ok((4, 1)));
        assert_eq!(check(&map, "count=3"), Ok((3, 1)));
        assert!(check(&map, "count=2").unwrap_err().starts_with("going from 3 replicas to 2"));
    }

    #[test]
    fn errors_name_their_cause() {
        let earlier = map(&[100; 3], 1);
        assert!(check(&earlier, "count=5").unwrap_err().ends_with("then run `hoard upgrade`"));
        assert_eq!(check(&earlier, "count=3"), Ok((3, 1)), "nothing changes");
        for (query, part) in [
            ("confirm=true", "missing parameter"),
            ("min=4", "a minimum of 4 is more than the 3 replicas"),
            ("count=0", "count: expected a whole number from 1 to 7"),
            ("count=8", "count: expected"),
            ("count=", "count: expected"),
            ("count=4&min=5", "min: expected a whole number from 1 to 4"),
            ("count=4&min=0", "min: expected"),
            ("count=2", "stops when one of its nodes fails; confirm with --yes"),
            ("count=1", "loses its data with one node"),
        ] {
            let reason = check(&latest(earlier.clone()), query).unwrap_err();
            assert!(reason.contains(part), "{query}: {reason}");
        }
    }
}
