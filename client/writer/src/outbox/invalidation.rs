//! The commands that invalidate keys, prefixes and tags. Each also voids the leases of loads that are in progress.

use std::time::Duration;

use anyhow::{Result, anyhow};
use scatterhoard_client::{Cluster, Command, Error};
use tokio::time::Instant;

use super::file::Rule;
use super::template::Kind;

/// An invalidation by prefix examines every key of the database.
const PREFIX_TIMEOUT: Duration = Duration::from_secs(60);

/// Returns a result for each name. Keys and tags count as reads, so that the client sends them again after a failover.
pub(super) async fn invalidate(
    cluster: &Cluster,
    kind: Kind,
    names: &[&[u8]],
) -> Vec<Result<(), Error>> {
    match kind {
        Kind::Key => {
            let commands = names.iter().map(|key| Command::read("DEL").key(key));
            cluster.run_many(commands.collect()).await.into_iter().map(|it| it.map(drop)).collect()
        }
        Kind::Prefix => {
            let commands =
                names.iter().map(|it| Command::write("HOARD.INVALIDATE").arg("PREFIX").arg(it));
            let replies =
                cluster.run_many_until(commands.collect(), Instant::now() + PREFIX_TIMEOUT).await;
            replies.into_iter().map(|it| it.map(drop)).collect()
        }
        Kind::Tag => {
            let command =
                names.iter().fold(Command::read("HOARD.INVALIDATE").arg("TAG"), Command::arg);
            vec![cluster.run(command).await.map(drop); names.len()]
        }
    }
}

/// Invalidates the values of all rows of a table.
pub(super) async fn reset(cluster: &Cluster, rule: &Rule) -> Result<()> {
    for template in &rule.reset {
        for result in invalidate(cluster, template.kind, &[template.text.as_bytes()]).await {
            result.map_err(explain)?;
        }
    }
    Ok(())
}

pub(super) fn explain(error: Error) -> anyhow::Error {
    match error.is_permission_denied() {
        true => anyhow!("{error}; the user needs +cluster|slots +select +del +hoard.invalidate ~*"),
        false => anyhow!(error).context("cannot invalidate in the cluster"),
    }
}

/// Checks that a node answers, with the only permitted command that changes nothing.
pub(super) async fn probe(cluster: &Cluster) -> Result<()> {
    match cluster.run(Command::read("CLUSTER").arg("SLOTS")).await {
        Ok(_) => Ok(()),
        // The any-key port has no slots.
        Err(Error::Refused { code, .. }) if code == "ERR" || code == "NOPERM" => Ok(()),
        Err(error) => Err(error.into()),
    }
}
