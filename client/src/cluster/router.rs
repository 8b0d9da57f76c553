//! Request routing: finds the leader of a command's slot, follows redirections, and retries.
//!
//! A *single server*, such as an any-key port, serves all slots. The router then uses one of its addresses at a time, because
//! cached values are tracked over one connection. Only [`maintain_slot_map`] changes to another.

mod leader;
mod outage;

use std::collections::BTreeMap;
use std::sync::Arc;
use std::sync::atomic::{AtomicBool, AtomicUsize, Ordering};
use std::time::Duration;

use futures_util::future::join_all;
use parking_lot::{Mutex, RwLock};
use scatterhoard_slots::Slot;
use tokio::sync::Notify;
use tokio::time::{Instant, sleep, sleep_until};
use tracing::{debug, warn};

pub(super) use self::outage::InOutage;
use self::outage::Outage;
use super::tracking::{ConnectionId, Reply, TrackingHandler};
use crate::background::Background;
use crate::command::Effect;
use crate::node_connection::{NodeConnection, RequestDeadline, SendOutcome};
use crate::topology::SlotMap;
use crate::{Command, Config, Error, NodeAddr, Value};

/// Maximum number of redirections of one request. A stable cluster needs at most one.
const REDIRECTS_COUNT_MAX: usize = 16;

/// Number of redirections without a pause. More of them mean that two nodes redirect to each other, until
/// they learn the new leader.
const REDIRECTS_COUNT_AT_ONCE: usize = 2;

/// Pause before a request is retried.
const RETRY_DELAY: Duration = Duration::from_millis(50);

/// Duration of a request that fails at once. Without it, a caller that retries in a loop would block the search for a node.
const FAILURE_DELAY: Duration = Duration::from_millis(1);

/// Error codes of a server that may serve the same request later.
const TEMPORARY_ERRORS: [&str; 5] =
    ["CLUSTERDOWN", "TRYAGAIN", "LOADING", "MASTERDOWN", "READONLY"];

/// Delay before the slot map is fetched, so that several reasons cause one request.
const REFRESH_DELAY: Duration = Duration::from_millis(100);

/// Minimum time with a single server that answers, but is unavailable. All others may be so, too, and each change drops the
/// cached values.
const FAILOVER_INTERVAL_MIN: Duration = Duration::from_secs(1);

/// Connections to the nodes, and the leader of each slot. Shared by all clones of a client.
pub(super) struct Router {
    pub(super) background: Arc<Background>,
    config: Arc<Config>,
    tracking_handler: Option<Arc<dyn TrackingHandler>>,
    slot_map: RwLock<SlotMap>,
    connections: Mutex<BTreeMap<NodeAddr, Arc<NodeConnection>>>,
    /// Notified when the slot map may be outdated.
    refresh_needed: Notify,
    /// Round-robin counter for requests without a known leader.
    round_robin: AtomicUsize,
    /// The single server has answered that it is unavailable, since the last refresh.
    is_unavailable: AtomicBool,
    /// Time of the last change to another single server.
    failed_over_at: Mutex<Option<Instant>>,
    outage: Outage,
}

/// Target node and commands, each with its position in the batch.
type Group = (Option<NodeAddr>, Vec<(usize, Command)>);

/// Meaning of a failed attempt for the request.
enum Verdict {
    /// Another node leads the slot, or already has the key.
    Moved(NodeAddr),
    /// As `Moved`, but the other node needs `ASKING` before this request. Redis Cluster only.
    Ask(NodeAddr),
    /// Temporarily unavailable: retry later.
    Retry,
    /// The node has not answered: retry later, at another one.
    Unreachable,
    Final(Error),
}

/// Fetches the slot map when it may be outdated or exceeds its maximum age.
pub(super) async fn maintain_slot_map(router: Arc<Router>) {
    let mut is_reachable = !router.is_in_outage();
    let mut leader_check_at = Instant::now();
    loop {
        tokio::select! {
            biased;
            () = router.refresh_needed.notified() => sleep(REFRESH_DELAY).await,
            () = sleep(router.config.map_max_age) => {}
            () = router.follow_leader(&mut leader_check_at), if router.config.prefer_leader => {}
        }
        let result = router.refresh().await;
        match &result {
            Err(Error::NotDone(reason)) => {
                router.outage.record_unreachable(Instant::now(), reason.clone());
            }
            Ok(()) | Err(_) => router.outage.record_reachable(),
        }
        match result {
            Ok(()) => {
                if !std::mem::replace(&mut is_reachable, true) {
                    warn!("cluster reachable again");
                }
            }
            Err(error) => {
                if std::mem::replace(&mut is_reachable, false) {
                    warn!(%error, "no cluster node reachable");
                }
                // Requests return this error themselves.
                if !error.is_permission_denied() {
                    sleep(RETRY_DELAY).await;
                    router.refresh_needed.notify_one();
                }
            }
        }
    }
}

fn reason_of(error: Error) -> String {
    match error {
        Error::NotDone(reason) => reason,
        other => other.to_string(),
    }
}

impl Router {
    pub(super) fn new(config: Config, tracking_handler: Option<Arc<dyn TrackingHandler>>) -> Self {
        Self {
            background: Arc::default(),
            config: Arc::new(config),
            tracking_handler,
            slot_map: RwLock::new(SlotMap::empty()),
            connections: Mutex::default(),
            refresh_needed: Notify::new(),
            round_robin: AtomicUsize::new(0),
            is_unavailable: AtomicBool::new(false),
            failed_over_at: Mutex::default(),
            outage: Outage::default(),
        }
    }

    /// Fetches the first slot map, or leaves that to [`maintain_slot_map`] if the settings allow it.
    pub(super) async fn start(&self) -> Result<(), Error> {
        let Err(error) = self.refresh().await else { return Ok(()) };
        let is_temporary = match &error {
            Error::NotDone(_) => !self.config.addresses.is_empty(),
            Error::Refused { code, .. } => TEMPORARY_ERRORS.contains(&code.as_str()),
            _ => false,
        };
        if !(is_temporary && self.config.start_without_cluster) {
            return Err(error);
        }
        warn!(%error, "no cluster node reachable; starting without the cluster");
        self.outage.begin(Instant::now(), reason_of(error));
        self.refresh_needed.notify_one();
        Ok(())
    }

    pub(super) fn is_in_outage(&self) -> bool {
        self.outage.has_begun(Instant::now())
    }

    pub(super) fn config(&self) -> &Config {
        &self.config
    }

    /// Nodes that lead slots, according to the current slot map.
    pub(super) fn nodes(&self) -> Vec<NodeAddr> {
        self.slot_map.read().nodes().to_vec()
    }

    /// The server that gets all requests; `None` in a cluster.
    pub(super) fn single_server(&self) -> Option<NodeAddr> {
        self.slot_map.read().single_server().cloned()
    }

    /// Leader of a slot, according to the current slot map.
    pub(super) fn leader(&self, slot: Slot) -> Option<NodeAddr> {
        self.slot_map.read().leader(slot).cloned()
    }

    /// Sends several commands, each to the leader of its slot. Returns one result per command, in their order.
    pub(super) async fn run_many(
        &self,
        commands: Vec<Command>,
        deadline: Instant,
        in_outage: InOutage,
    ) -> Vec<Result<Reply, Error>> {
        if let Err(error) = self.check_reachable(Instant::now(), in_outage).await {
            return vec![Err(error); commands.len()];
        }
        let mut outcomes: Vec<Option<Result<Reply, Error>>> =
            commands.iter().map(|_| None).collect();
        let sent = self.group_by_leader(commands).into_iter().map(|(node, group)| async move {
            let (positions, commands): (Vec<_>, Vec<_>) = group.into_iter().unzip();
            (positions, self.run_pipeline(node, commands, deadline, in_outage).await)
        });
        for (positions, replies) in join_all(sent).await {
            for (position, reply) in positions.into_iter().zip(replies) {
                outcomes[position] = Some(reply);
            }
        }
        outcomes.into_iter().map(|outcome| outcome.expect("each command is in one group")).collect()
    }

    /// Closes a connection that no longer answers.
    pub(super) fn close_connection(&self, node: &NodeAddr, connection_id: ConnectionId) {
        self.connection(node).close_connection(connection_id);
        self.refresh_needed.notify_one();
    }

    /// Sends a command to the leader of its slot, and follows redirections.
    pub(super) async fn run(
        &self,
        command: &Command,
        mut request_deadline: RequestDeadline,
        in_outage: InOutage,
    ) -> Result<Reply, Error> {
        let mut target = self.node_for(command.slot, None);
        let (mut redirects_count, mut asking) = (0, false);
        loop {
            self.check_reachable(request_deadline.start, in_outage).await?;
            let Some(node) = target else {
                return Err(Error::NotDone("no node is known".to_owned()));
            };
            let (verdict, reason) =
                match self.attempt(&node, command, asking, request_deadline).await {
                    Ok(reply) => return Ok(reply),
                    Err(failure) => failure,
                };
            let has_failed = matches!(verdict, Verdict::Retry | Verdict::Unreachable);
            if has_failed {
                self.outage.record_failure(request_deadline.start);
            }
            (target, asking) = match verdict {
                Verdict::Final(error) => return Err(error),
                Verdict::Moved(other) => (Some(other), false),
                Verdict::Ask(other) => (Some(other), true),
                Verdict::Retry => (self.node_for(command.slot, None), false),
                Verdict::Unreachable => (self.node_for(command.slot, Some(&node)), false),
            };
            redirects_count = match has_failed {
                true => redirects_count.max(REDIRECTS_COUNT_AT_ONCE + 1),
                false => redirects_count + 1,
            };
            if has_failed && in_outage == InOutage::Fail && self.is_in_outage() {
                sleep(FAILURE_DELAY).await;
                return Err(Error::NotDone(reason));
            }
            request_deadline = RequestDeadline::from_deadline(request_deadline.deadline);
            if request_deadline.start >= request_deadline.deadline
                || redirects_count > REDIRECTS_COUNT_MAX
            {
                return Err(Error::NotDone(reason));
            }
            if redirects_count > REDIRECTS_COUNT_AT_ONCE {
                sleep_until(request_deadline.with_timeout_max(RETRY_DELAY).deadline).await;
                request_deadline = RequestDeadline::from_deadline(request_deadline.deadline);
            }
        }
    }

    /// Sends a command once. A failure has its meaning, and its reason for messages.
    async fn attempt(
        &self,
        node: &NodeAddr,
        command: &Command,
        asking: bool,
        request_deadline: RequestDeadline,
    ) -> Result<Reply, (Verdict, String)> {
        let attempt_deadline = match command.effect {
            Effect::Reads => request_deadline.with_timeout_max(self.config.read_timeout),
            Effect::Writes => request_deadline,
        };
        match self.send(node, command, asking, attempt_deadline).await {
            SendOutcome::Answered(Value::Error(code, text), _) => {
                let reason = format!("{node:?}: {code} {text}");
                Err((self.interpret_error(node, code, text), reason))
            }
            SendOutcome::Answered(value, connection_id) => {
                self.outage.record_answer();
                Ok(Reply { value, connection_id })
            }
            SendOutcome::InDoubt(reason) if command.effect == Effect::Writes => {
                self.refresh_needed.notify_one();
                Err((Verdict::Final(Error::InDoubt(reason.clone())), reason))
            }
            SendOutcome::NotSent(reason) | SendOutcome::InDoubt(reason) => {
                self.refresh_needed.notify_one();
                Err((Verdict::Unreachable, reason))
            }
        }
    }

    /// # Errors
    /// No node is reachable, and the request does not wait for one.
    async fn check_reachable(&self, now: Instant, in_outage: InOutage) -> Result<(), Error> {
        let (InOutage::Fail, Some(reason)) = (in_outage, self.outage.unreachable(now)) else {
            return Ok(());
        };
        // The search for a node may have ended with its runtime.
        self.background.resume();
        self.refresh_needed.notify_one();
        sleep(FAILURE_DELAY).await;
        Err(Error::NotDone(format!("no cluster node is reachable: {reason}")))
    }

    /// Groups commands by the leader of their slot, each with its position in the batch. Commands without a
    /// leader form one group.
    fn group_by_leader(&self, commands: Vec<Command>) -> Vec<Group> {
        let slot_map = self.slot_map.read();
        let mut groups = BTreeMap::<_, Vec<(usize, Command)>>::new();
        for (position, command) in commands.into_iter().enumerate() {
            let leader = command.slot.and_then(|slot| slot_map.leader_index(slot));
            groups.entry(leader).or_default().push((position, command));
        }
        let named = groups
            .into_iter()
            .map(|(leader, group)| (leader.map(|leader| slot_map.node(leader).clone()), group));
        named.collect()
    }

    /// Sends several commands to one node as a pipeline. Commands that it does not serve are sent again one
    /// by one.
    async fn run_pipeline(
        &self,
        node: Option<NodeAddr>,
        mut commands: Vec<Command>,
        deadline: Instant,
        in_outage: InOutage,
    ) -> Vec<Result<Reply, Error>> {
        let run_alone =
            |command| self.run(command, RequestDeadline::from_deadline(deadline), in_outage);
        let (Some(node), true) = (node, commands.len() > 1) else {
            return join_all(commands.iter().map(run_alone)).await;
        };
        let mut pipeline = redis::Pipeline::with_capacity(commands.len());
        for command in &mut commands {
            pipeline.add_command(command.cmd.take());
        }
        let only_reads = commands.iter().all(|command| command.effect == Effect::Reads);
        let request_deadline = RequestDeadline::from_deadline(deadline);
        let connection = self.connection(&node);
        let sent = if only_reads {
            let attempt_deadline = request_deadline.with_timeout_max(self.config.read_timeout);
            connection.send_all(&pipeline, attempt_deadline).await
        } else {
            connection.send_writes(&pipeline, request_deadline).await
        };
        let mut outcomes = self.pipeline_results(&node, sent, &commands);
        for ((command, outcome), cmd) in commands.iter_mut().zip(&outcomes).zip(pipeline.cmd_iter())
        {
            if outcome.is_none() {
                command.cmd = cmd.clone();
            }
        }
        let unanswered = commands.iter().zip(&outcomes).filter(|(_, outcome)| outcome.is_none());
        let resent: Vec<_> = unanswered.map(|(command, _)| run_alone(command)).collect();
        let mut alone = join_all(resent).await.into_iter();
        for outcome in outcomes.iter_mut().filter(|outcome| outcome.is_none()) {
            *outcome = alone.next();
        }
        outcomes
            .into_iter()
            .map(|outcome| outcome.expect("unanswered commands were resent one by one"))
            .collect()
    }

    /// Results of the commands of a pipeline; `None` for commands that may be sent again.
    fn pipeline_results(
        &self,
        node: &NodeAddr,
        sent: SendOutcome<Vec<Value>>,
        commands: &[Command],
    ) -> Vec<Option<Result<Reply, Error>>> {
        let final_result = |reply| match reply {
            Value::Error(code, text) => match self.interpret_error(node, code, text) {
                Verdict::Final(error) => Some(Err(error)),
                Verdict::Moved(_) | Verdict::Ask(_) | Verdict::Retry | Verdict::Unreachable => None,
            },
            value => {
                self.outage.record_answer();
                Some(Ok(value))
            }
        };
        let in_doubt = |command: &Command| match command.effect {
            Effect::Reads => None,
            Effect::Writes => Some(Err(Error::InDoubt(format!("{node:?}: no reply")))),
        };
        match sent {
            SendOutcome::Answered(replies, connection_id) if replies.len() == commands.len() => {
                let answer = |value| Reply { value, connection_id };
                replies.into_iter().map(|it| Some(final_result(it)?.map(answer))).collect()
            }
            SendOutcome::Answered(..) | SendOutcome::InDoubt(_) => {
                self.refresh_needed.notify_one();
                commands.iter().map(in_doubt).collect()
            }
            SendOutcome::NotSent(_) => {
                self.refresh_needed.notify_one();
                commands.iter().map(|_| None).collect()
            }
        }
    }

    async fn send(
        &self,
        node: &NodeAddr,
        command: &Command,
        asking: bool,
        request_deadline: RequestDeadline,
    ) -> SendOutcome<Value> {
        let connection = self.connection(node);
        let needs_trial = command.effect == Effect::Writes && connection.needs_trial(&command.cmd);
        if !asking && !needs_trial {
            return connection.send(&command.cmd, request_deadline).await;
        }
        let mut pipeline = redis::Pipeline::with_capacity(2);
        if asking {
            pipeline.cmd("ASKING");
        }
        pipeline.add_command(command.cmd.clone());
        match connection.send_writes(&pipeline, request_deadline).await {
            SendOutcome::Answered(mut replies, connection_id) => match replies.pop() {
                Some(reply) => SendOutcome::Answered(reply, connection_id),
                None => SendOutcome::InDoubt(format!("{node:?}: no answer")),
            },
            SendOutcome::NotSent(reason) => SendOutcome::NotSent(reason),
            SendOutcome::InDoubt(reason) => SendOutcome::InDoubt(reason),
        }
    }

    /// Interprets an error reply of `node`.
    fn interpret_error(&self, node: &NodeAddr, code: String, text: String) -> Verdict {
        match &*code {
            "MOVED" | "ASK" => match (node.parse_redirect(&text), &*code) {
                (Some((slot, target)), "MOVED") => {
                    self.slot_map.write().set_leader(slot, target.clone());
                    self.refresh_needed.notify_one();
                    Verdict::Moved(target)
                }
                (Some((_, node_addr)), _) => Verdict::Ask(node_addr),
                (None, _) => Verdict::Final(Error::BadReply(format!("{code} {text}"))),
            },
            temporary if TEMPORARY_ERRORS.contains(&temporary) => {
                if self.slot_map.read().single_server() == Some(node) {
                    self.is_unavailable.store(true, Ordering::Relaxed);
                }
                self.refresh_needed.notify_one();
                Verdict::Retry
            }
            "INDOUBT" => Verdict::Final(Error::InDoubt(format!("{node:?}: {text}"))),
            _ => Verdict::Final(Error::Refused { code, text }),
        }
    }

    /// Selects a node for a slot: its leader or, if the leader has just failed, any other node, which can
    /// redirect the request.
    fn node_for(&self, slot: Option<Slot>, failed: Option<&NodeAddr>) -> Option<NodeAddr> {
        let slot_map = self.slot_map.read();
        let leader = slot.and_then(|slot| slot_map.leader(slot)).filter(|it| Some(*it) != failed);
        if let Some(leader) = leader.or(slot_map.single_server()) {
            return Some(leader.clone());
        }
        let mut candidates: Vec<_> = slot_map.nodes().to_vec();
        drop(slot_map);
        candidates.extend(self.config.addresses.iter().map(|address| NodeAddr::new(address)));
        let others: Vec<_> = candidates.iter().filter(|it| Some(*it) != failed).collect();
        let start = self.round_robin.fetch_add(1, Ordering::Relaxed);
        match others.get(start % others.len().max(1)) {
            Some(&other) => Some(other.clone()),
            None => candidates.into_iter().next(),
        }
    }

    pub(super) fn connection(&self, node: &NodeAddr) -> Arc<NodeConnection> {
        self.background.resume();
        let mut links = self.connections.lock();
        let new = || {
            let handler = self.tracking_handler.clone();
            Arc::new(NodeConnection::new(node.clone(), Arc::clone(&self.config), handler))
        };
        Arc::clone(links.entry(node.clone()).or_insert_with(new))
    }

    /// Fetches the slot map from the first node that answers.
    pub(super) async fn refresh(&self) -> Result<(), Error> {
        let mut last_error = Error::NotDone("no address was given".to_owned());
        for node in self.refresh_order() {
            match self.fetch_slot_map(&node).await.and_then(|it| self.adopt(&node, it)) {
                Ok(()) => return Ok(()),
                // A refusal explains more than a node that is down.
                Err(_) if matches!(last_error, Error::Refused { .. }) => {}
                Err(error) => last_error = error,
            }
        }
        Err(last_error)
    }

    /// The nodes of a cluster in round-robin order. A single server is the first, or the last if it has failed.
    fn refresh_order(&self) -> Vec<NodeAddr> {
        let seeds = self.config.addresses.iter().map(|address| NodeAddr::new(address));
        let (nodes, start): (Vec<_>, _) = if let Some(server) = self.single_server() {
            let may_leave =
                self.failed_over_at.lock().is_none_or(|at| at.elapsed() >= FAILOVER_INTERVAL_MIN);
            let has_failed = self.is_unavailable.swap(false, Ordering::Relaxed) && may_leave
                || !self.connection(&server).is_open();
            let position = seeds.clone().position(|seed| seed == server).unwrap_or(0);
            let others = seeds.clone().skip(position).chain(seeds.take(position));
            let others: Vec<_> = others.filter(|seed| *seed != server).collect();
            (std::iter::once(server).chain(others).collect(), usize::from(has_failed))
        } else {
            let mut nodes = self.nodes();
            nodes.extend(seeds.filter(|seed| !nodes.contains(seed)).collect::<Vec<_>>());
            (nodes, self.round_robin.fetch_add(1, Ordering::Relaxed))
        };
        let (last, first) = nodes.split_at(start % nodes.len().max(1));
        [first, last].concat()
    }

    /// Replaces the slot map by that of a node.
    ///
    /// # Errors
    /// The node has another kind of port than the earlier ones, so it may have other keys.
    fn adopt(&self, node: &NodeAddr, slot_map: SlotMap) -> Result<(), Error> {
        let (old, new) = (self.single_server(), slot_map.single_server().cloned());
        let known = self.nodes();
        if old.is_some() != new.is_some() && !known.is_empty() && !known.contains(node) {
            let reason = "the addresses must be either all cluster ports or all any-key ports";
            return Err(Error::WrongServer(format!("{node:?}: {reason}")));
        }
        self.retain_connections(&slot_map);
        *self.slot_map.write() = slot_map;
        if let Some(old) = old.filter(|old| new.is_some_and(|new| new != *old)) {
            warn!(from = ?old, to = ?node, "server failed; using the next address");
            *self.failed_over_at.lock() = Some(Instant::now());
            self.connection(&old).close();
        }
        Ok(())
    }

    async fn fetch_slot_map(&self, node: &NodeAddr) -> Result<SlotMap, Error> {
        let command = redis::cmd("CLUSTER").arg("SLOTS").to_owned();
        let request_deadline = RequestDeadline::from_timeout(self.config.read_timeout);
        match self.connection(node).send(&command, request_deadline).await {
            SendOutcome::Answered(Value::Error(code, text), _) if code == "ERR" => {
                debug!(?node, text, "server is not in cluster mode");
                Ok(SlotMap::single_node(node.clone()))
            }
            SendOutcome::Answered(Value::Error(code, text), _) => {
                Err(Error::Refused { code, text })
            }
            SendOutcome::Answered(reply, _) => SlotMap::from_slots_reply(node, &reply),
            SendOutcome::NotSent(reason) | SendOutcome::InDoubt(reason) => {
                Err(self.connection(node).login_refusal().unwrap_or(Error::NotDone(reason)))
            }
        }
    }

    /// Drops connections to nodes that left the cluster; they are closed when no request uses them any more.
    fn retain_connections(&self, slot_map: &SlotMap) {
        let seeds = &self.config.addresses;
        self.connections.lock().retain(|address, _| {
            slot_map.nodes().contains(address) || seeds.iter().any(|seed| seed == address.as_str())
        });
    }
}
