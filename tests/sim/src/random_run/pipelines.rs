//! The mixed pipelines of a random run: reads, appends, `MGET`, `MSET`, scripts, transactions, `PING` and `WAIT` on a few
//! lists of database 0, on both ports. [`PipelineHistory`] checks their order.
//!
//! All clients send at the same moments, so that their commands share log entries. A list is created with the token
//! [`HEAD`]. A read without it shows that the key was evicted or flushed, and is left out. All other reads are the same
//! as if no key were ever removed, so the check needs no run to be excluded.

use std::cell::RefCell;
use std::collections::BTreeMap;
use std::rc::Rc;
use std::time::Duration;

use rand::rngs::StdRng;
use rand::seq::IndexedRandom;
use rand::{RngExt, SeedableRng};
use scatterhoard_chaos::resp::Value;
use scatterhoard_chaos::transactions::{Request, Transport};
use scatterhoard_check::failure::Failure::{History, WrongReply};
use scatterhoard_check::serializable::pipelines::{Command, Part, PipelineHistory};
use scatterhoard_check::serializable::{Completion, Key, Step, Token, Transaction};
use scatterhoard_node::Sharding;
use scatterhoard_ring::Slot;

use super::workload::{Order, Phase, WorkloadState};
use super::{CLIENTS_FIRST, RandomRun, divided};
use crate::transaction_transport::SimTransport;
use crate::{Port, Task};

/// Time between two pipelines of a client. Not shorter, because writes are expensive to simulate.
const PERIOD_MS: u64 = 500;

/// Number of periods after which new keys are used, so that reads stay short and removed keys are replaced.
const RENEWAL_PERIODS_COUNT: u32 = 5;

/// Maximum number of commands in a pipeline; a transaction counts as one.
const COMMANDS_COUNT_MAX: usize = 8;

/// The lists to which clients append. The slots of the first [`NEAR_COUNT`] are usually in one partition. Those of `b`,
/// `c` and `a` are in different thirds.
const LISTS: [&str; 5] = ["{b}x", "{b}y", "{f}x", "{c}x", "{a}x"];
const NEAR_COUNT: usize = 3;

/// Lists that one `MSET` replaces by [`HEAD`] and a token. It is their only write, so it counts as an append.
const PAIRS: [[&str; 2]; 3] = [["{b}m", "{a}m"], ["{f}m", "{c}m"], ["{b}n", "{f}n"]];

/// The first token of each list. The history omits it.
const HEAD: Token = 0;

/// State shared by the clients.
#[derive(Default)]
pub(super) struct PipelineWorkload {
    history: PipelineHistory,
    /// The partition of each slot that is used. Empty if partitions may split or merge.
    partitions: BTreeMap<u16, u64>,
    /// The suffix of the keys in use; `None` until the first ones exist.
    suffix: Option<Token>,
    /// The pairs with that suffix for which no `MSET` was sent.
    unwritten: Vec<[&'static str; 2]>,
    last_token: Token,
    /// An event of coverage for each time that it has occurred.
    events: Vec<String>,
}

/// A command of a pipeline.
enum Item {
    /// Has keys of one slot.
    Atomic(Request),
    /// Has keys of any slots.
    GetMany(Request),
    SetMany([(Key, Token); 2]),
    Ping,
    Wait,
}

struct PipelineClient {
    number: u32,
    port: Port,
    /// True if it sends the plain transactions of [`divided`], too.
    divides: bool,
    /// True if its `MSET` with keys of several slots must be refused.
    is_set_many_refused: bool,
    transport: SimTransport,
    rng: StdRng,
    workload: Rc<RefCell<PipelineWorkload>>,
    shared: WorkloadState,
}

impl RandomRun {
    /// Starts the clients, and adds their tasks to `running`.
    pub(super) fn start_pipelines(
        &mut self,
        seed: u64,
        running: &mut Vec<Task<()>>,
    ) -> Rc<RefCell<PipelineWorkload>> {
        let mut workload = PipelineWorkload::default();
        for name in LISTS.into_iter().filter(|_| self.plan.has_fixed_partitions()) {
            let slot = Slot::for_key(name.as_bytes());
            workload
                .partitions
                .extend(self.cluster.partition_of(slot).map(|id| (slot.number(), id)));
        }
        let workload = Rc::new(RefCell::new(workload));
        // The first client also replaces the keys.
        let ports = [Port::AnyKey, Port::AnyKey, Port::AnyKey, self.cluster.main_port()];
        for (number, port) in (0..).zip(ports) {
            let client = PipelineClient {
                number,
                port,
                divides: port == Port::AnyKey && self.plan.config.divide_plain_multi,
                is_set_many_refused: !self.plan.config.divide_plain_multi
                    && self.plan.config.any_key_database_0 == Sharding::Sharded,
                transport: SimTransport::new(&self.cluster, port),
                rng: StdRng::seed_from_u64(seed ^ (u64::from(number + 1) << 48)),
                workload: Rc::clone(&workload),
                shared: self.shared.clone(),
            };
            running.push(self.cluster.spawn(CLIENTS_FIRST, client.run()));
        }
        workload
    }

    /// Checks the history. The clients have ended.
    pub(super) fn check_pipelines(&mut self, workload: &RefCell<PipelineWorkload>) {
        let workload = workload.borrow();
        workload.events.iter().for_each(|event| self.cluster.count(event));
        if let Err(counterexample) = workload.history.check() {
            panic!("{History} the mixed pipelines are {counterexample}");
        }
    }
}

impl PipelineWorkload {
    fn next_token(&mut self) -> Token {
        self.last_token += 1;
        self.last_token
    }

    /// Returns a number that only keys of one partition share.
    fn partition_of(&self, key: &Key) -> u64 {
        let slot = Slot::for_key(key.name.as_bytes()).number();
        self.partitions.get(&slot).map_or(slot.into(), |id| u64::from(Slot::COUNT) + id)
    }
}

impl PipelineClient {
    async fn run(mut self) {
        let (mut is_connected, mut periods_count) = (false, 0);
        while self.shared.phase.get() != Phase::Stopped {
            if !is_connected {
                is_connected = self.transport.connect(self.rng.random::<u16>().into()).await;
            }
            let passed_ms = self.transport.now().as_millis() as u64 % PERIOD_MS;
            self.transport.sleep(Duration::from_millis(PERIOD_MS - passed_ms)).await;
            if !is_connected || self.shared.phase.get() != Phase::Running {
                continue;
            }
            self.shared.active_count.set(self.shared.active_count.get() + 1);
            let suffix = self.workload.borrow().suffix;
            if let Some(suffix) = suffix {
                let count = self.rng.random_range(2..=COMMANDS_COUNT_MAX);
                let names = if self.rng.random() { &LISTS[..NEAR_COUNT] } else { &LISTS };
                let items = (0..count).map(|_| self.draw_item(names, suffix)).collect();
                // So a client of the cluster port mostly stays at the leader of the near lists.
                is_connected = self.execute(items).await && !self.rng.random_ratio(1, 10);
            }
            periods_count += 1;
            let is_due = suffix.is_none() || periods_count >= RENEWAL_PERIODS_COUNT;
            if self.number == 0 && is_connected && is_due {
                is_connected = self.renew_keys(suffix).await;
                periods_count = 0;
            }
            self.shared.active_count.set(self.shared.active_count.get() - 1);
        }
    }

    /// Reads the current keys, and replaces them unless that is rejected. Returns true if the connection is usable.
    async fn renew_keys(&mut self, current: Option<Token>) -> bool {
        let keys = |suffix| LISTS.iter().chain(PAIRS.as_flattened()).map(move |it| key(it, suffix));
        if let Some(suffix) = current {
            let reads = Request::get_many(keys(suffix).map(Step::Read).collect());
            if !self.execute(vec![Item::GetMany(reads)]).await {
                return false;
            }
        }
        let suffix = self.workload.borrow_mut().next_token();
        let mut by_slot = BTreeMap::new();
        for key in keys(suffix) {
            let slot = Slot::for_key(key.name.as_bytes()).number();
            let words = by_slot.entry(slot).or_insert_with(|| vec!["MSET".to_owned()]);
            words.extend([key.name, format!("{HEAD},")]);
        }
        let create = Vec::from_iter(by_slot.into_values());
        let Some(replies) = self.transport.exchange(&create).await else { return false };
        if replies.iter().all(|it| *it == Value::ok()) {
            let mut workload = self.workload.borrow_mut();
            workload.suffix = Some(suffix);
            workload.unwritten = PAIRS.to_vec();
        }
        true
    }

    fn draw_item(&mut self, names: &[&str], suffix: Token) -> Item {
        let spans_slots = self.port == Port::AnyKey;
        let all = [names, PAIRS.as_flattened()].concat();
        let is_read = self.rng.random();
        match self.rng.random_range(0..20) {
            0 => Item::Ping,
            1 | 2 => Item::Wait,
            3 if spans_slots => self.draw_set_many(suffix).unwrap_or(Item::Wait),
            4 | 5 if spans_slots => {
                let read = |_| Step::Read(self.draw_key(&all, suffix));
                Item::GetMany(Request::get_many((0..4).map(read).collect()))
            }
            3..6 => {
                let reads = LISTS[..2].iter().map(|name| Step::Read(key(name, suffix)));
                Item::Atomic(Request::get_many(reads.collect()))
            }
            6 | 7 => Item::Atomic(Request::eval(self.draw_steps(names, suffix))),
            8 | 9 => Item::Atomic(Request::multi(self.draw_steps(names, suffix))),
            _ => {
                let key = self.draw_key(names, suffix);
                Item::Atomic(Request::single(if is_read {
                    Step::Read(key)
                } else {
                    self.append(key)
                }))
            }
        }
    }

    fn draw_set_many(&mut self, suffix: Token) -> Option<Item> {
        let mut workload = self.workload.borrow_mut();
        let last = workload.unwritten.len().checked_sub(1)?;
        let pair = workload.unwritten.swap_remove(self.rng.random_range(0..=last));
        Some(Item::SetMany(pair.map(|name| (key(name, suffix), workload.next_token()))))
    }

    /// Returns steps on the lists of one slot.
    fn draw_steps(&mut self, names: &[&str], suffix: Token) -> Vec<Step> {
        let slot_of = |name: &str| Slot::for_key(name.as_bytes());
        let slot = slot_of(&self.draw_key(names, suffix).name);
        let names: Vec<_> = names.iter().copied().filter(|name| slot_of(name) == slot).collect();
        let count = self.rng.random_range(1..=3);
        let step = |_| {
            let key = self.draw_key(&names, suffix);
            if self.rng.random() { Step::Read(key) } else { self.append(key) }
        };
        (0..count).map(step).collect()
    }

    fn draw_key(&mut self, names: &[&str], suffix: Token) -> Key {
        key(names.choose(&mut self.rng).expect("there are some"), suffix)
    }

    fn append(&self, key: Key) -> Step {
        Step::Append(key, self.workload.borrow_mut().next_token())
    }

    fn draw_commands(&mut self, item: &Item) -> Vec<Vec<String>> {
        let commands = item.commands();
        let share = if matches!(item, Item::Atomic(_)) { 0.2 } else { 0.7 };
        let may_replace = self.divides || self.port == Port::AnyKey && commands[0][0] == "APPEND";
        let is_replaced = may_replace && self.rng.random_bool(share);
        is_replaced.then(|| divided::replace(&commands[0])).flatten().unwrap_or(commands)
    }

    /// Sends a pipeline, and records it. Returns true if a command with keys is done.
    async fn execute(&mut self, items: Vec<Item>) -> bool {
        let commands: Vec<_> = items.iter().map(|it| self.draw_commands(it)).collect();
        let invoked = self.transport.now().as_micros() as u64;
        let replies = self.exchange(&commands.concat()).await;
        let mut rest = replies.as_deref();
        let mut pipeline = Vec::new();
        for (item, commands) in items.iter().zip(&commands) {
            let own = rest.as_mut().and_then(|rest| rest.split_off(..commands.len()));
            let outcome = own.map_or(Completion::Unknown, |own| {
                let outcome = if *commands == item.commands() {
                    self.parse_outcome(item, own)
                } else {
                    let (reply, event) = divided::restore(own);
                    self.workload.borrow_mut().events.extend(event.map(str::to_owned));
                    self.parse_outcome(item, &[reply])
                };
                outcome.unwrap_or_else(|| panic!("{WrongReply} {own:?} to {commands:?}"))
            });
            let part = |(steps, outcome)| {
                let label = item.label();
                self.part(Transaction { client: self.number, label, steps, invoked, outcome })
            };
            pipeline.push(Command {
                is_fence: self.is_fence(item),
                parts: item.split(outcome).into_iter().map(part).collect(),
            });
        }
        self.count_events(&items, &pipeline);
        let mut parts = pipeline.iter().flat_map(|it| &it.parts);
        let is_any_done = parts.any(|it| it.transaction.done_at().is_some());
        self.workload.borrow_mut().history.record(pipeline);
        is_any_done
    }

    /// The last client of each port often reads late.
    async fn exchange(&mut self, commands: &[Vec<String>]) -> Option<Vec<Value>> {
        if self.number < 2 || self.rng.random_ratio(2, 3) {
            return self.transport.exchange(commands).await;
        }
        let free_bytes = self.rng.random_range(0..16);
        let (replies, has_waited) = self.transport.exchange_late(commands, free_bytes).await?;
        let event = has_waited.then(|| "pipelines received behind unread replies".to_owned());
        self.workload.borrow_mut().events.extend(event);
        Some(replies)
    }

    /// Returns `None` if the replies are invalid.
    fn parse_outcome(&self, item: &Item, replies: &[Value]) -> Option<Completion> {
        let at = self.transport.now().as_micros() as u64;
        let done = Completion::Done { lists: Vec::new(), at };
        match (item, replies) {
            (_, [.., Value::Error(text)])
                if text.starts_with("LOADING")
                    || text.starts_with("MOVED") && self.port == Port::Cluster =>
            {
                Some(Completion::Refused(text.clone()))
            }
            (Item::Atomic(request) | Item::GetMany(request), _) => {
                request.parse_outcome(replies, at)
            }
            (Item::SetMany(_), [Value::Simple(_)]) if self.is_set_many_refused => None,
            (Item::SetMany(_), [Value::Error(text)])
                if self.is_set_many_refused && text.starts_with("CROSSSLOT") =>
            {
                Some(Completion::Refused(text.clone()))
            }
            (Item::SetMany([(key, token), _]), _) => {
                Request::single(Step::Append(key.clone(), *token)).parse_outcome(replies, at)
            }
            (Item::Ping, [Value::Simple(text)]) if text == "PONG" => Some(done),
            (Item::Wait, [Value::Integer(_)]) => Some(done),
            (Item::Ping | Item::Wait, _) => None,
        }
    }

    /// Removes [`HEAD`] from the results of a transaction, and the reads of removed keys from its steps.
    fn part(&self, mut transaction: Transaction) -> Part {
        let partition = self.workload.borrow().partition_of(transaction.steps[0].key());
        if let Completion::Done { lists, .. } = &mut transaction.outcome {
            let mut results = std::mem::take(lists).into_iter();
            transaction.steps.retain(|step| {
                let Step::Read(key) = step else { return true };
                let list = results.next().expect("each read has a result");
                let Some(tokens) = list.strip_prefix(&[HEAD]) else {
                    let workloads = self.shared.workloads;
                    let may_be_removed = workloads.flush.is_some() || workloads.load.evicts_all();
                    assert!(may_be_removed, "{History} {key} was lost, and is now {list:?}");
                    return false;
                };
                lists.push(tokens.to_vec());
                true
            });
        }
        Part { partition, transaction }
    }

    fn order(&self) -> Order {
        if self.port == Port::AnyKey { self.shared.order } else { Order::WithinPartitions }
    }

    /// Returns true if a command must follow all earlier ones and precede all later ones, in any partition.
    fn is_fence(&self, item: &Item) -> bool {
        match (item, self.order()) {
            (Item::Wait, _) | (_, Order::AllCommands) => true,
            (Item::SetMany(_), _) => !self.is_set_many_refused,
            (Item::Atomic(request), Order::AllButReads) => !request.steps.iter().all(Step::is_read),
            (Item::Atomic(_), Order::WithinPartitions) | (Item::GetMany(_) | Item::Ping, _) => {
                false
            }
        }
    }

    fn count_events(&self, items: &[Item], pipeline: &[Command]) {
        let outcomes =
            || pipeline.iter().flat_map(|it| &it.parts).map(|it| &it.transaction.outcome);
        let is_done = items.len() > 1 && outcomes().all(|it| matches!(it, Completion::Done { .. }));
        let has = |label| items.iter().any(|it| it.label() == label);
        let is_oom =
            |it: &Completion| matches!(it, Completion::Refused(text) if text.contains("OOM"));
        let port = format!("done on the {:?} port", self.port);
        let events = [
            (is_done, port.as_str()),
            (is_done && self.order() == Order::AllCommands, "done in strict order"),
            (is_done && self.order() == Order::AllButReads, "done in the default order"),
            (is_done && has("WAIT"), "done with WAIT"),
            (is_done && has("MSET"), "done with MSET"),
            (outcomes().any(|it| *it == Completion::Unknown), "with a command in doubt"),
            (outcomes().any(is_oom), "with OOM"),
        ];
        let events = events.into_iter().filter(|(has_occurred, _)| *has_occurred);
        self.workload.borrow_mut().events.extend(events.map(|(_, it)| format!("pipelines {it}")));
    }
}

impl Item {
    const fn label(&self) -> &'static str {
        match self {
            Self::Atomic(request) | Self::GetMany(request) => request.label(),
            Self::SetMany(_) => "MSET",
            Self::Ping => "PING",
            Self::Wait => "WAIT",
        }
    }

    fn commands(&self) -> Vec<Vec<String>> {
        let mut words = vec![self.label().to_owned()];
        match self {
            Self::Atomic(request) | Self::GetMany(request) => return request.commands.clone(),
            Self::SetMany(pairs) => {
                for (key, token) in pairs {
                    words.extend([key.name.clone(), format!("{HEAD},{token},")]);
                }
            }
            Self::Ping => {}
            Self::Wait => words.extend(["0".to_owned(), "0".to_owned()]),
        }
        vec![words]
    }

    /// Returns the steps and the outcome of each atomic part.
    fn split(&self, outcome: Completion) -> Vec<(Vec<Step>, Completion)> {
        match self {
            Self::Atomic(request) => vec![(request.steps.clone(), outcome)],
            Self::GetMany(request) => {
                let part = |(position, step): (usize, &Step)| {
                    let mut outcome = outcome.clone();
                    if let Completion::Done { lists, .. } = &mut outcome {
                        *lists = vec![lists.swap_remove(position)];
                    }
                    (vec![step.clone()], outcome)
                };
                request.steps.iter().enumerate().map(part).collect()
            }
            Self::SetMany(pairs) => {
                let part = |(key, token)| (vec![Step::Append(key, token)], outcome.clone());
                pairs.clone().map(part).to_vec()
            }
            Self::Ping | Self::Wait => Vec::new(),
        }
    }
}

fn key(name: &str, suffix: Token) -> Key {
    Key { database: 0, name: format!("{name}:{suffix}") }
}
