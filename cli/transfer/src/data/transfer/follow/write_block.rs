//! Stops the writes at the source, in two steps.
//!
//! The *pause* delays writes, and ends by itself if this process dies. The *fence* rejects them, and stays: it raises
//! `min-replicas-to-write` beyond any number of replicas. Where that is not possible, it is a pause without an end.
//! Replicas get the fence too, because they may be promoted later.

use std::collections::BTreeMap;
use std::sync::{Arc, Mutex, MutexGuard, PoisonError};
use std::thread;
use std::time::Duration;

use anyhow::{Context as _, anyhow, bail, ensure};
use scatterhoard_resp::Value;

use super::upstream::Upstream;
use crate::data::transfer::connection::Connection;
use crate::data::transfer::endpoint::Endpoint;
use crate::data::transfer::primaries::Primary;
use crate::data::transfer::reply::{self, Fields};
use crate::data::transfer::report::warn;

/// The fence adds this to `min-replicas-to-write`, so that the setting still shows its earlier value.
const FENCE_REPLICAS_COUNT: u64 = 1_000_000;
/// Ten years.
const ENDLESS_PAUSE: &str = "CLIENT PAUSE 315360000000 WRITE";
const UNPAUSE: &str = "CLIENT UNPAUSE";

/// The commands that release the source. The thread for signals shares them.
#[derive(Clone, Default)]
pub(super) struct Undo(Arc<Mutex<UndoState>>);

#[derive(Default)]
pub(super) struct UndoState {
    /// By the address of the server. The last command is sent first.
    commands: BTreeMap<String, (Endpoint, Vec<String>)>,
    pub(super) is_committed: bool,
}

impl Undo {
    pub(super) fn lock(&self) -> MutexGuard<'_, UndoState> {
        self.0.lock().unwrap_or_else(PoisonError::into_inner)
    }
}

impl UndoState {
    fn commands_of(&mut self, server: &Endpoint) -> &mut Vec<String> {
        &mut self.commands.entry(server.to_string()).or_insert((server.clone(), Vec::new())).1
    }

    /// Releases all servers at once, so that a silent one delays no other.
    pub(super) fn release(&mut self) {
        let release = |endpoint: Endpoint, commands: Vec<String>| {
            for command in commands.iter().rev() {
                let send = || {
                    anyhow::Ok(reply::success(run(&mut Connection::open(&endpoint)?, command)?)?)
                };
                if let Err(error) = send() {
                    warn(&format!("cannot release {endpoint} ({error:#}); send it {command}"));
                }
            }
        };
        thread::scope(|scope| {
            let start = |(endpoint, commands)| scope.spawn(move || release(endpoint, commands));
            let threads =
                Vec::from_iter(std::mem::take(&mut self.commands).into_values().map(start));
            for thread in threads {
                thread.join().unwrap_or_else(|panic| std::panic::resume_unwind(panic));
            }
        });
    }
}

fn run(connection: &mut Connection, command: &str) -> anyhow::Result<Value> {
    Ok(connection.query_one(&command.split(' ').map(str::as_bytes).collect::<Vec<_>>())?)
}

/// `min-replicas-to-write` and `min-replicas-max-lag`. `None` if `CONFIG` is forbidden.
fn read_settings(connection: &mut Connection) -> anyhow::Result<Option<(u64, u64)>> {
    let Ok(mut fields) = Fields::new(run(connection, "CONFIG GET min-replicas-*")?) else {
        return Ok(None);
    };
    let mut number = |name| reply::text(fields.take(name)).ok()?.parse().ok();
    Ok(number("min-replicas-to-write").zip(number("min-replicas-max-lag")))
}

/// Fails if the cutover could not pause the source. Otherwise that would show only after the whole copy.
pub(super) fn check_support(seed: &Endpoint) -> anyhow::Result<()> {
    let mut connection = Connection::open(seed)?;
    // A valid command would pause. Only the text shows that the server got as far as the timeout.
    if let Err(error) = reply::success(run(&mut connection, "CLIENT PAUSE -1 WRITE")?) {
        ensure!(
            error.to_string().starts_with("ERR timeout"),
            "the cutover needs CLIENT PAUSE … WRITE, but {seed} replied: {error}. Allow it, or use \
             --no-pause and stop the writers before the cutover"
        );
    }
    if let Some((count @ FENCE_REPLICAS_COUNT.., _)) = read_settings(&mut connection)? {
        let undo = format!("CONFIG SET min-replicas-to-write {}", count % FENCE_REPLICAS_COUNT);
        warn(&format!("{seed} rejects writes since an earlier cutover; to undo that: {undo}"));
    }
    Ok(())
}

struct Server {
    endpoint: Endpoint,
    node: Primary,
    is_followed: bool,
    /// The command that removes its fence.
    unfence: Option<String>,
}

/// All reachable servers of the source. They are released when this is dropped without a commit.
pub(super) struct WriteBlock {
    servers: Vec<Server>,
    undo: Undo,
}

impl WriteBlock {
    /// Connects, and changes nothing.
    pub(super) fn prepare(upstream: &Upstream, undo: Undo) -> anyhow::Result<Self> {
        let mut block = Self { servers: Vec::new(), undo };
        for node in &upstream.primaries.nodes {
            let endpoint = upstream.source.seed.at(&node.addr);
            let (followed, node) = (node.info.run_id(), Primary::open(&endpoint)?);
            // After a failover behind a name or a proxy, only new connections reach the new primary.
            ensure!(
                node.info.run_id() == followed,
                "{endpoint} now leads to another server, which may have writes that the target lacks"
            );
            block.servers.push(Server { endpoint, node, is_followed: true, unfence: None });
        }
        let followed = upstream.run_ids();
        let is_other = |addr: &&_| upstream.primaries.nodes.iter().all(|it| it.addr != **addr);
        for addr in upstream.known_addrs().iter().filter(is_other) {
            let endpoint = upstream.source.seed.at(addr);
            let reason = match Primary::open(&endpoint) {
                Ok(node) if followed.iter().any(|id| node.info.run_id() == Some(id)) => continue,
                Ok(node) if is_member(upstream, &node) => {
                    block.servers.push(Server {
                        endpoint,
                        node,
                        is_followed: false,
                        unfence: None,
                    });
                    continue;
                }
                Ok(_) => "it does not have the data of the source".to_owned(),
                Err(failure) => failure.to_string(),
            };
            warn(&format!("the cutover does not stop writes at {addr}: {reason}"));
        }
        block.check_roles()?;
        Ok(block)
    }

    /// Fails if a server that is not followed can accept writes. The old primary may not know about its promotion.
    pub(super) fn check_roles(&mut self) -> anyhow::Result<()> {
        for Server { node, .. } in self.servers.iter_mut().filter(|it| !it.is_followed) {
            node.refresh()?;
            if let Some(reason) = &node.failure {
                bail!("{reason}");
            }
            ensure!(
                !node.info.is_primary() || node.map.owned.is_empty(),
                "{} has become a primary, and may have writes that the target lacks; --from must \
                 name the primary that the clients use",
                node.addr
            );
        }
        Ok(())
    }

    pub(super) fn pause(&mut self, time: Duration) -> anyhow::Result<()> {
        let pause = format!("CLIENT PAUSE {} WRITE", time.as_millis());
        let mut followed = self.servers.iter_mut().filter(|it| it.is_followed);
        followed.try_for_each(|server| server.change(&pause, UNPAUSE, &self.undo)?)
    }

    pub(super) fn fence(&mut self) -> anyhow::Result<()> {
        self.servers.iter_mut().try_for_each(|server| server.fence(&self.undo))
    }

    /// Keeps the fences, and ends the pauses, so that waiting clients get their errors. Returns the lines that tell how to
    /// remove the fences.
    pub(super) fn commit(mut self) -> String {
        *self.undo.lock() = UndoState { commands: BTreeMap::new(), is_committed: true };
        let mut text = String::new();
        for server in &mut self.servers {
            let Some(unfence) = server.unfence.take() else { continue };
            if unfence != UNPAUSE && server.is_followed {
                let _ends_by_itself = server.with_connection(|it| run(it, UNPAUSE));
            }
            let effect = if unfence == UNPAUSE { "blocks" } else { "rejects" };
            text += &format!("{} {effect} writes; to undo that: {unfence}\n", server.endpoint);
        }
        text
    }
}

impl Drop for WriteBlock {
    fn drop(&mut self) {
        self.undo.lock().release();
    }
}

/// An old address may belong to an unrelated server by now.
fn is_member(upstream: &Upstream, node: &Primary) -> bool {
    match &upstream.lineage {
        Some(lineage) => lineage.includes(&node.info),
        None => {
            // A replica may know its primary by another address than that in `--from`.
            let is_its_primary =
                |it: &Primary| it.info.replication_id() == node.info.replication_id();
            let is_known = |it: &_| *it != node.addr && upstream.known_addrs().contains(it);
            upstream.primaries.nodes.iter().any(is_its_primary)
                || node.map.nodes.iter().any(is_known)
        }
    }
}

impl Server {
    fn with_connection<T>(
        &mut self,
        work: impl FnOnce(&mut Connection) -> anyhow::Result<T>,
    ) -> anyhow::Result<T> {
        self.node.attempt(None, |it| Ok(work(it)?))?.context("a server of the source has failed")
    }

    /// Sends a command after recording its inverse. The inner error is a rejection.
    fn change(
        &mut self,
        command: &str,
        inverse: &str,
        undo: &Undo,
    ) -> anyhow::Result<anyhow::Result<()>> {
        // Held until the reply, so that a release cannot overtake the command.
        let mut undo = undo.lock();
        let inverses = undo.commands_of(&self.endpoint);
        inverses.push(inverse.to_owned());
        let reply = reply::success(self.with_connection(|it| run(it, command))?);
        inverses.pop_if(|_| reply.is_err());
        Ok(reply.map(drop).map_err(|error| anyhow!("{} refused {command}: {error}", self.endpoint)))
    }

    fn fence(&mut self, undo: &Undo) -> anyhow::Result<()> {
        // Scripts of Redis 6 ignore the setting.
        if self.node.info.is_at_least_version_7()
            && let Some((count, lag)) = self.with_connection(read_settings)?
        {
            // A lag of 0 disables the setting.
            let set = |count: u64, new_lag: u64| match lag {
                0 => format!(
                    "CONFIG SET min-replicas-to-write {count} min-replicas-max-lag {new_lag}"
                ),
                _ => format!("CONFIG SET min-replicas-to-write {count}"),
            };
            let unfenced_count = count % FENCE_REPLICAS_COUNT;
            let fence = set(FENCE_REPLICAS_COUNT + unfenced_count, 1);
            if self.change(&fence, &set(count, lag), undo)?.is_ok() {
                self.unfence = Some(set(unfenced_count, lag));
                return Ok(());
            }
        }
        self.unfence = Some(UNPAUSE.to_owned());
        self.change(ENDLESS_PAUSE, UNPAUSE, undo)?
    }
}
