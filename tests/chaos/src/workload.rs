//! Client workload: random operations on a few keys during faults, recorded in a history.

use std::collections::BTreeMap;
use std::net::SocketAddr;
use std::ops::Range;
use std::sync::atomic::{AtomicBool, AtomicU64, Ordering};
use std::thread;
use std::time::{Duration, Instant, SystemTime};

use bytes::Bytes;
use parking_lot::Mutex;
use rand::rngs::StdRng;
use rand::{RngExt, SeedableRng};

use crate::client::{CallOutcome, Client};
use crate::collections::Collections;
use crate::keyspace::{Keyspace, partition_index};
use crate::pipeline_order;
use crate::resp::Value;
use crate::stop_guard::StopGuard;
use scatterhoard_check::history::{Action, Answer, Pending, Recorder, When};
use scatterhoard_ring::{Slot, SlotRange};

/// Number of keys of each kind. Small, so that clients access the same keys.
const REGISTERS_COUNT: u32 = 12;
const COUNTERS_COUNT: u32 = 5;
const TEXTS_COUNT: u32 = 2;
const PAIRS_COUNT: u32 = 2;
const EXPIRING_KEYS_COUNT: u32 = 4;
const ORDERS_COUNT: u32 = 4;

/// One in this many operations of a client is a pipeline, with this number of commands.
const PIPELINE_AFTER: u32 = 12;
const PIPELINED_COUNT: Range<u32> = 2..5;

/// Timeouts of the probes of a partition. Neither alone measures an outage: the short one misses slow replies, and
/// with the long one, a probe still waits for a failed leader while the next one accepts writes.
///
/// They are constant. After a timeout a client avoids the node, so a timeout that grows would come too late.
pub const PROBE_TIMEOUTS: [Duration; 2] = [Duration::from_millis(1500), Duration::from_millis(300)];

/// Pause between two probes of a partition with the same kinds of port and timeout.
const PROBE_PAUSE: Duration = Duration::from_millis(120);

/// Average number of operations after which a client opens new connections.
const RECONNECT_AFTER: u32 = 300;

/// Client number of the final reads.
const READER: u32 = u32::MAX;

/// Timeout of all final reads together: a fixed part, and one for each key. A partition without a leader delays each
/// read by a second, and may have thousands of keys.
const FINAL_READS_TIMEOUT: Duration = Duration::from_secs(60);
const FINAL_READS_TIMEOUT_PER_KEY: Duration = Duration::from_millis(2);

/// Maximum number of recorded invalid replies. More add no information.
const INVALID_REPLIES_MAX: usize = 10;

/// Range of TTLs, in milliseconds.
const TTL_MS: Range<u64> = 50..1500;

/// Timeout of `BLPOP`. A list gets an element about this often.
const POP_TIMEOUT_MS: u32 = 50;

/// Types and rate of operations.
#[derive(Clone, Copy, Debug)]
pub struct Mix {
    /// Maximum pause of a client between two operations. Without it a history of half a minute is too long to
    /// check.
    pub pause_ms_max: u64,
    /// Interval at which clients switch to other keys, so that the history of each key stays short enough to
    /// check.
    pub key_rotation: Option<Duration>,
    /// Includes keys with a TTL.
    pub expiring_keys: bool,
    /// Includes pipelines.
    pub pipelines: bool,
    /// Includes lists, sets and sorted sets.
    pub collections: bool,
}

impl Default for Mix {
    fn default() -> Self {
        Self {
            pause_ms_max: 12,
            key_rotation: None,
            expiring_keys: false,
            pipelines: false,
            collections: false,
        }
    }
}

/// State shared by all clients that record one history.
#[derive(Debug)]
pub struct Workload {
    recorder: Recorder,
    begun: Instant,
    seed: u64,
    mix: Mix,
    /// One for each [`Keyspace`].
    collections: [Collections; 2],
    unsharded_ports: Vec<SocketAddr>,
    stop: AtomicBool,
    done_count: AtomicU64,
    pipelined: AtomicU64,
    invalid_replies: Mutex<Vec<String>>,
    probe_log: Mutex<String>,
    last_writes: Option<LastWrites>,
}

impl Workload {
    /// Creates a workload without operations.
    #[must_use]
    pub fn new(seed: u64) -> Self {
        Self {
            recorder: Recorder::new(),
            begun: Instant::now(),
            seed,
            mix: Mix::default(),
            collections: [Keyspace::Sharded, Keyspace::Unsharded]
                .map(|it| Collections::new(POP_TIMEOUT_MS).with_key_suffix(it.suffix())),
            unsharded_ports: Vec::new(),
            stop: AtomicBool::new(false),
            done_count: AtomicU64::new(0),
            pipelined: AtomicU64::new(0),
            invalid_replies: Mutex::default(),
            probe_log: Mutex::default(),
            last_writes: None,
        }
    }

    /// Sets the types and rate of operations.
    #[must_use]
    pub fn with_mix(mut self, mix: Mix) -> Self {
        self.mix = mix;
        self
    }

    /// Enables recording of the last successful write to each partition.
    #[must_use]
    pub fn with_last_writes(mut self, last_writes: LastWrites) -> Self {
        self.last_writes = Some(last_writes);
        self
    }

    /// Sets the ports that have their own, unsharded database 0. Their clients use other keys.
    pub(crate) fn with_unsharded_ports(mut self, ports: Vec<SocketAddr>) -> Self {
        self.unsharded_ports = ports;
        self
    }

    /// The ports of the unsharded database 0, if there is one.
    pub(crate) fn unsharded_ports(&self) -> Option<&[SocketAddr]> {
        (!self.unsharded_ports.is_empty()).then_some(&self.unsharded_ports)
    }

    /// The database 0 of these ports.
    pub(crate) fn keyspace(&self, seeds: &[SocketAddr]) -> Keyspace {
        if self.unsharded_ports() == Some(seeds) { Keyspace::Unsharded } else { Keyspace::Sharded }
    }

    /// The recorded operations, with times in nanoseconds since the creation of the workload.
    #[must_use]
    pub fn recorder(&self) -> &Recorder {
        &self.recorder
    }

    /// Creation time of the workload.
    #[must_use]
    pub fn begun(&self) -> Instant {
        self.begun
    }

    /// Number of operations answered so far.
    #[must_use]
    pub fn done_count(&self) -> u64 {
        self.done_count.load(Ordering::Relaxed)
    }

    /// Number of operations sent in pipelines so far.
    #[must_use]
    pub fn pipelined(&self) -> u64 {
        self.pipelined.load(Ordering::Relaxed)
    }

    /// Last successful write to each partition, if recorded.
    #[must_use]
    pub fn last_writes(&self) -> Option<&LastWrites> {
        self.last_writes.as_ref()
    }

    /// Invalid replies for their command. Their operations stay in doubt.
    #[must_use]
    pub fn invalid_replies(&self) -> Vec<String> {
        self.invalid_replies.lock().clone()
    }

    /// Returns a guard that stops all clients when it is dropped, each after its current operation. Also
    /// works if the test fails.
    #[must_use]
    pub fn stop_on_drop(&self) -> StopGuard<'_> {
        StopGuard::new(&self.stop)
    }

    /// Runs one client until the workload stops. Its number and the seed determine its operations. With key
    /// tracking enabled the client caches no values: the invalidations must only not disturb the replies.
    pub fn run_client(&self, number: u32, seeds: Vec<SocketAddr>, tracks: bool) {
        let mut rng = StdRng::seed_from_u64(self.seed ^ (u64::from(number) << 32));
        let connect = |seed| {
            let client = Client::new(seeds.clone()).with_first_seed(seed);
            if tracks { client.with_tracking() } else { client }
        };
        let keyspace = self.keyspace(&seeds);
        let mut client = connect(number as usize);
        let mut count = 0;
        while !self.stop.load(Ordering::Relaxed) {
            if self.mix.pipelines && rng.random_range(0..PIPELINE_AFTER) == 0 {
                let actions = self.draw_pipeline(&mut rng, keyspace, number, count);
                count += u32::try_from(actions.len()).expect("a pipeline is short");
                self.execute_pipeline(number, &mut client, actions);
            } else {
                let action = self.draw_action(&mut rng, keyspace, number, count);
                count += 1;
                self.execute(number, &mut client, action);
            }
            if rng.random_range(0..RECONNECT_AFTER) == 0 {
                client = connect(rng.random_range(0..seeds.len()));
            }
            thread::sleep(Duration::from_millis(rng.random_range(0..self.mix.pause_ms_max)));
        }
    }

    /// Writes to one slot repeatedly until the workload stops, to measure its availability.
    pub fn probe(&self, number: u32, slot: Slot, seeds: Vec<SocketAddr>, timeout: Duration) {
        let tag = (0_u64..)
            .map(|tag| tag.to_string())
            .find(|tag| Slot::for_key(tag.as_bytes()) == slot)
            .expect("every slot has keys");
        let keyspace = self.keyspace(&seeds);
        let mut client = Client::new(seeds).with_first_seed(number as usize).with_timeout(timeout);
        let mut count = 0;
        while !self.stop.load(Ordering::Relaxed) {
            let key = format!("{{{tag}}}:probe{}", self.key_suffix(keyspace));
            let (action, start) =
                (Action::set(key, format!("{number}.{count}")), self.begun.elapsed());
            let (pending, outcome) = self.send(number, &mut client, &action);
            let end = self.begun.elapsed();
            if !matches!(outcome, CallOutcome::Answered(_)) || end - start > PROBE_PAUSE {
                let (start, end, nodes) = (start.as_millis(), end.as_millis(), client.contacted());
                let line =
                    format!("{start} {end} client {number} slot {slot} {nodes:?} {outcome:?}\n");
                self.probe_log.lock().push_str(&line);
            }
            self.record_outcome(&action, pending, outcome);
            count += 1;
            thread::sleep(PROBE_PAUSE);
        }
    }

    /// A line for each probe that failed or was slow: its start and end in milliseconds, the nodes that it contacted, and
    /// the outcome. The first line has the start of the workload, for a comparison with the logs of the nodes.
    #[must_use]
    pub fn probe_log(&self) -> String {
        let now = SystemTime::UNIX_EPOCH.elapsed().unwrap_or_default();
        let begun_ms = now.saturating_sub(self.begun.elapsed()).as_millis();
        format!("started at {begun_ms} ms Unix time\n{}", self.probe_log.lock())
    }

    /// Reads all written keys with several parallel clients. Each read is attempted up to ten times, and none
    /// begins after a common deadline. Returns the keys that were not read.
    #[must_use]
    pub fn read_all(&self, seeds: &[SocketAddr]) -> Vec<String> {
        const READERS_COUNT: usize = 4;
        let history = self.recorder.history();
        let keys: BTreeMap<_, _> =
            history.iter().flat_map(|operation| operation.action.full_reads()).collect();
        let keys: Vec<_> = keys.into_iter().collect();
        let share = keys.len().div_ceil(READERS_COUNT).max(1);
        let keys_count = u32::try_from(keys.len()).unwrap_or(u32::MAX);
        let deadline =
            Instant::now() + FINAL_READS_TIMEOUT + FINAL_READS_TIMEOUT_PER_KEY * keys_count;
        let read = |keys: &[(&Bytes, Action)]| {
            let mut clients =
                [seeds, self.unsharded_ports().unwrap_or(seeds)].map(|it| Client::new(it.to_vec()));
            let unread = keys.iter().filter(|(key, read)| {
                let client = &mut clients[Keyspace::of_key(key) as usize];
                let mut attempts = (0..10).take_while(|_| Instant::now() < deadline);
                !attempts.any(|_| self.execute(READER, client, read.clone()))
            });
            unread.map(|(key, _)| key.escape_ascii().to_string()).collect::<Vec<_>>()
        };
        thread::scope(|scope| {
            let readers: Vec<_> =
                keys.chunks(share).map(|keys| scope.spawn(move || read(keys))).collect();
            readers.into_iter().flat_map(|it| it.join().expect("readers do not panic")).collect()
        })
    }

    /// Executes an operation. Returns true if it was answered.
    fn execute(&self, number: u32, client: &mut Client, action: Action) -> bool {
        let (pending, outcome) = self.send(number, client, &action);
        self.record_outcome(&action, pending, outcome)
    }

    fn send(&self, number: u32, client: &mut Client, action: &Action) -> (Pending, CallOutcome) {
        let words = command_words(action);
        let words: Vec<&[u8]> = words.iter().map(AsRef::as_ref).collect();
        let pending = self.recorder.begin(number, action.clone(), self.now());
        (pending, client.execute(&words))
    }

    /// Executes operations as one pipeline. If a connection fails, operations without an answer are in doubt.
    fn execute_pipeline(&self, number: u32, client: &mut Client, actions: Vec<Action>) {
        let words: Vec<Vec<Bytes>> = actions.iter().map(command_words).collect();
        let words: Vec<Vec<&[u8]>> =
            words.iter().map(|words| words.iter().map(AsRef::as_ref).collect()).collect();
        let begun = self.now();
        let begin = |action: &Action| self.recorder.begin(number, action.clone(), begun);
        let pending: Vec<Pending> = actions.iter().map(begin).collect();
        self.pipelined.fetch_add(actions.len() as u64, Ordering::Relaxed);
        let outcomes = client.execute_pipeline(&words);
        for ((action, pending), outcome) in actions.iter().zip(pending).zip(outcomes) {
            self.record_outcome(action, pending, outcome);
        }
    }

    /// Records the outcome of an operation. Returns true if it was answered.
    fn record_outcome(&self, action: &Action, pending: Pending, outcome: CallOutcome) -> bool {
        match outcome {
            CallOutcome::Answered(value) => match parse_answer(action, value) {
                Ok(answer) => {
                    let now = self.now();
                    pending.done(answer, now);
                    self.collections.iter().for_each(|it| it.settle(action));
                    self.done_count.fetch_add(1, Ordering::Relaxed);
                    if let Some(last_writes) =
                        self.last_writes.as_ref().filter(|_| !action.is_read())
                    {
                        action.keys().first().inspect(|key| last_writes.record_write(key, now));
                    }
                    true
                }
                Err(value) => {
                    pending.unknown();
                    let mut invalid_replies = self.invalid_replies.lock();
                    if invalid_replies.len() < INVALID_REPLIES_MAX {
                        invalid_replies.push(format!("unexpected reply to {action:?}: {value:?}"));
                    }
                    false
                }
            },
            CallOutcome::Refused(_) => {
                pending.refused(self.now());
                self.collections.iter().for_each(|it| it.settle(action));
                false
            }
            CallOutcome::Unknown(_) => {
                pending.unknown();
                false
            }
        }
    }

    fn now(&self) -> u64 {
        u64::try_from(self.begun.elapsed().as_nanos()).expect("the elapsed time fits into u64")
    }

    /// Suffix of the keys that are currently used.
    fn key_suffix(&self, keyspace: Keyspace) -> String {
        self.mix.key_rotation.map_or_else(String::new, |interval| {
            format!(".{}", self.begun.elapsed().as_nanos() / interval.as_nanos().max(1))
        }) + keyspace.suffix()
    }

    /// Selects the next operation. Each value is written only once, so that the check detects more errors.
    fn draw_action(&self, rng: &mut StdRng, keyspace: Keyspace, number: u32, count: u32) -> Action {
        let value = format!("{number}.{count}");
        let suffix = self.key_suffix(keyspace);
        let register = format!("register:{}{suffix}", rng.random_range(0..REGISTERS_COUNT));
        let counter = format!("counter:{}{suffix}", rng.random_range(0..COUNTERS_COUNT));
        let text = format!("text:{}{suffix}", rng.random_range(0..TEXTS_COUNT));
        let pair = rng.random_range(0..PAIRS_COUNT);
        let pair = |side| match keyspace {
            Keyspace::Sharded => format!("{{pair:{pair}{suffix}}}:{side}"),
            Keyspace::Unsharded => format!("pair:{pair}:{side}{suffix}"),
        };
        let (left, right) = (pair("left"), pair("right"));
        if self.mix.expiring_keys && rng.random_range(0..10) == 0 {
            return draw_expiring_key(rng, &suffix, value);
        }
        if self.mix.collections && rng.random_range(0..8) == 0 {
            return self.collections[keyspace as usize].draw(rng, value);
        }
        match rng.random_range(0..100) {
            0..20 => Action::get(register),
            20..32 => Action::set(register, value),
            32..38 => Action::set_if_absent(register, value),
            38..44 => Action::set_if_present(register, value),
            44..50 => Action::swap(register, value),
            50..55 => Action::delete(register),
            55..58 => Action::get_delete(register),
            58..70 => Action::incr(counter, rng.random_range(1..10)),
            70..76 => Action::get(counter),
            76..78 => Action::delete(counter),
            78..80 => Action::append(text, format!("{value};")),
            80..83 => Action::get(text),
            83..87 => Action::set_many([(left, value.clone()), (right, value)]),
            87..91 => Action::get_many([left, right]),
            _ => Action::set(format!("once:{value}{}", keyspace.suffix()), value),
        }
    }

    /// Selects the next pipeline: random operations, or words whose order is checked, followed by a read.
    fn draw_pipeline(
        &self,
        rng: &mut StdRng,
        keyspace: Keyspace,
        number: u32,
        count: u32,
    ) -> Vec<Action> {
        let length = rng.random_range(PIPELINED_COUNT);
        if rng.random() {
            return (0..length)
                .map(|position| self.draw_action(rng, keyspace, number, count + position))
                .collect();
        }
        let key = rng.random_range(0..ORDERS_COUNT);
        let key = format!("{}{key}{}", pipeline_order::PREFIX, self.key_suffix(keyspace));
        let append =
            |position| Action::append(key.clone(), pipeline_order::word(number, count, position));
        (0..length).map(append).chain([Action::get(key.clone())]).collect()
    }
}

/// Selects the next operation on a key with a TTL.
fn draw_expiring_key(rng: &mut StdRng, suffix: &str, value: String) -> Action {
    const NS_PER_MS: u64 = 1_000_000;
    let key = format!("lease:{}{suffix}", rng.random_range(0..EXPIRING_KEYS_COUNT));
    match rng.random_range(0..10) {
        0..5 => Action::get(key),
        5..8 => Action::set_for(key, value, rng.random_range(TTL_MS) * NS_PER_MS),
        8 => Action::set(key, value),
        _ => Action::delete(key),
    }
}

/// Time of the last successful write to each partition, for monitoring.
#[derive(Debug)]
pub struct LastWrites {
    partitions: Vec<(u16, SlotRange)>,
    /// One for each partition.
    times_ns: Vec<AtomicU64>,
    longest_gap_ns: AtomicU64,
}

impl LastWrites {
    /// Creates the record for partitions with these numbers and slots.
    #[must_use]
    pub fn new(partitions: Vec<(u16, SlotRange)>) -> Self {
        let times_ns = partitions.iter().map(|_| AtomicU64::new(0)).collect();
        Self { partitions, times_ns, longest_gap_ns: AtomicU64::new(0) }
    }

    /// Returns the longest time without a successful write in any partition until now.
    #[must_use]
    pub fn longest_gap_ns(&self, now_ns: u64) -> u64 {
        let gaps = self.times_ns.iter().map(|last| {
            let last = last.load(Ordering::Relaxed);
            if last > 0 { now_ns.saturating_sub(last) } else { 0 }
        });
        let before = self.longest_gap_ns.load(Ordering::Relaxed);
        gaps.max().unwrap_or(0).max(before)
    }

    /// Returns the time of the oldest of the partitions' last writes.
    #[must_use]
    pub fn all_written_until(&self) -> Duration {
        let times_ns = self.times_ns.iter().map(|last| last.load(Ordering::Relaxed));
        Duration::from_nanos(times_ns.min().unwrap_or(0))
    }

    fn record_write(&self, key: &[u8], now_ns: u64) {
        if let Some(index) = partition_index(&self.partitions, key) {
            let before = self.times_ns[index].fetch_max(now_ns, Ordering::Relaxed);
            if before > 0 {
                let gap = now_ns.saturating_sub(before);
                self.longest_gap_ns.fetch_max(gap, Ordering::Relaxed);
            }
        }
    }
}

/// Returns the name and the arguments of the command. Simulated clients swap values with `SET … GET`, so both
/// forms are tested.
fn command_words(action: &Action) -> Vec<Bytes> {
    match action {
        Action::Swap { key, value } => {
            vec![Bytes::from_static(b"GETSET"), key.clone(), value.clone()]
        }
        other => other.command(),
    }
}

/// Converts a reply to the answer of an action. Returns the reply as an error if it is invalid for the
/// command.
fn parse_answer(action: &Action, value: Value) -> Result<Answer, Value> {
    Ok(match (action, value) {
        (
            Action::Get { .. } | Action::Swap { .. } | Action::GetDelete { .. },
            Value::Bulk(value),
        ) => Answer::Value(value),
        (Action::GetMany { .. }, Value::Array(values)) => {
            let bulk = |value| match value {
                Value::Bulk(value) => Ok(value),
                other => Err(other),
            };
            Answer::Values(values.into_iter().map(bulk).collect::<Result<_, _>>()?)
        }
        (Action::Set { when: When::Always, .. } | Action::SetMany { .. }, Value::Simple(ok))
            if ok == "OK" =>
        {
            Answer::Done
        }
        (Action::Set { .. }, Value::Simple(ok)) if ok == "OK" => Answer::Bool(true),
        (
            Action::Set { when: When::Absent | When::Present | When::Equal(_), .. },
            Value::Bulk(None),
        ) => Answer::Bool(false),
        (
            Action::Incr { .. } | Action::Append { .. } | Action::Collection { .. },
            Value::Integer(number),
        ) => Answer::Number(number),
        (Action::Collection { key, command }, value) => {
            flatten(&value).and_then(|strings| command.answer(key, strings)).ok_or(value)?
        }
        (Action::Delete { .. }, Value::Integer(count @ (0 | 1))) => Answer::Bool(count == 1),
        (_, value) => return Err(value),
    })
}

/// Returns the strings of a reply, or `None` if it contains anything else than strings and nulls.
fn flatten(value: &Value) -> Option<Vec<Bytes>> {
    match value {
        Value::Bulk(string) => Some(string.iter().cloned().collect()),
        Value::Array(values) => {
            Some(values.iter().map(flatten).collect::<Option<Vec<_>>>()?.concat())
        }
        Value::Simple(_) | Value::Error(_) | Value::Integer(_) => None,
    }
}
