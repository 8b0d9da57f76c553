//! The commands that invalidate keys, prefixes and tags. Each also voids the leases of loads that are in progress.

use std::time::Duration;

use anyhow::{Result, anyhow};
use scatterhoard_client::{Cluster, Command, Error, Value};
use tokio::time::{Instant, sleep};

use super::file::{File, Rule};
use super::template::Kind;

/// An invalidation by prefix examines every key of the database.
const PREFIX_TIMEOUT: Duration = Duration::from_secs(60);

/// Returns a result for each name: 1 for a key that existed. Keys and tags count as reads, so that the client sends
/// them again after a failover.
pub(super) async fn invalidate(
    cluster: &Cluster,
    kind: Kind,
    names: &[&[u8]],
) -> Vec<Result<Value, Error>> {
    match kind {
        Kind::Key => {
            let commands = names.iter().map(|key| Command::read("DEL").key(key));
            cluster.run_many(commands.collect()).await
        }
        Kind::Prefix => {
            let commands =
                names.iter().map(|it| Command::write("HOARD.INVALIDATE").arg("PREFIX").arg(it));
            let replies =
                cluster.run_many_until(commands.collect(), Instant::now() + PREFIX_TIMEOUT).await;
            replies.into_iter().map(|it| it.map(|_| Value::Nil)).collect()
        }
        Kind::Tag => {
            let command =
                names.iter().fold(Command::read("HOARD.INVALIDATE").arg("TAG"), Command::arg);
            vec![cluster.run(command).await; names.len()]
        }
    }
}

/// Invalidates the values of all rows of some tables, and again after the delay of the file.
pub(super) async fn reset(
    cluster: &Cluster,
    file: &File,
    rules: impl Iterator<Item = &Rule>,
) -> Result<()> {
    let templates: Vec<_> = rules.flat_map(|it| &it.reset).collect();
    let repetition = file.repeat_after.filter(|_| !templates.is_empty());
    for pause in [Duration::ZERO].into_iter().chain(repetition) {
        sleep(pause).await;
        for template in &templates {
            for result in invalidate(cluster, template.kind, &[template.text.as_bytes()]).await {
                result.map_err(explain)?;
            }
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
