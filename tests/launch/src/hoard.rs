//! Clusters of Scatterhoard: the command line of a node, and readiness.

use std::path::Path;
use std::process::Command;

use anyhow::ensure;

use crate::{Ports, http};

/// Returns the command of a node whose state file is in its working directory.
#[must_use]
pub fn command(program: &Path, ports: Ports) -> Command {
    let mut command = crate::command(program);
    // Not a flag, because the first release has no state file.
    command.arg("node").args(ports.flags()).env("HOARD_STATE_DIR", ".");
    command
}

/// Returns the flags with which a node forms a cluster with the seeds, or joins them. A sole seed needs none.
#[must_use]
pub fn join_flags(node: Ports, seeds: &[Ports]) -> Vec<String> {
    let peers: Vec<_> = seeds.iter().map(|seed| seed.peer().to_string()).collect();
    if seeds == [node] { Vec::new() } else { vec!["--join".to_owned(), peers.join(",")] }
}

/// Returns the flags with which a cluster of this size rejects writes without a majority of its replicas.
#[must_use]
pub fn majority_flags(nodes_count: usize) -> [String; 2] {
    ["--min-replicas".to_owned(), (nodes_count.min(3) / 2 + 1).to_string()]
}

/// Checks that every node reports a writable, fully replicated and balanced cluster.
///
/// # Errors
/// The reasons of all nodes that do not.
pub fn check_ready(nodes: &[Ports]) -> anyhow::Result<()> {
    let reason = |node: &Ports| match http::get(node.http(), "/ready?cluster") {
        Ok(response) if response.status == 200 => None,
        Ok(response) => Some(format!("{}: {}", node.listen(), response.body.trim())),
        Err(error) => Some(format!("{}: {error}", node.listen())),
    };
    let reasons: Vec<_> = nodes.iter().filter_map(reason).collect();
    ensure!(reasons.is_empty(), reasons.join("; "));
    Ok(())
}
