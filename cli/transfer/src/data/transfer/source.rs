//! A running server or cluster as a source of keys. It is only read.
//!
//! `SCAN` returns all keys that a node has from its first call to its last. So a slot is complete after a scan during which
//! one node owned it, and did not migrate it. Scans are repeated until all slots are complete, which covers failovers and
//! reshardings without following redirects. A single server counts as the owner of all slots.

mod collections;
mod databases;
mod keys;
mod shards;
mod stream;

use std::collections::{BTreeMap, BTreeSet, HashSet};
use std::hash::{BuildHasher, RandomState};

use anyhow::{Context as _, anyhow, bail, ensure};
use scatterhoard_resp::Value;
use scatterhoard_slots::{Database, Slot};
use scatterhoard_url::RemoteAddr;

pub(super) use self::keys::{Dialect, KeyReader, Observations};
pub(super) use self::shards::{ShardMap, Slots};
use super::connection::{Connection, Pipeline, word};
use super::endpoint::Endpoint;
use super::failure::{Failure, KeyFailure, Retries};
use super::key_writer::Route;
use super::record::Library;
use super::refusals;
use super::reply::{self, BadReply, Fields};
use super::report::{Omission, Report, counted, quoted, warn};
use super::server_info::{self, LIST_LIBRARIES, ServerInfo};
use super::sink::Sink;

/// Keys of one `SCAN`, which are then read and written in pipelines.
pub(super) const PAGE_KEYS_COUNT: usize = 1000;

/// The name of [`Inventory::other_port`] in lists.
pub(super) const OTHER_PORT: &str = "the databases of the other port";

/// The treatment of keys with tags. Only hashes of tags are stored, and no command returns them.
#[derive(Clone, Copy, PartialEq, Eq)]
pub(super) enum TaggedKeys {
    /// A copy would survive the invalidation of its tags.
    LeaveOut,
    CopyWithoutTags,
}

/// The treatment of a replica whose link to its primary is down. By default, it answers with old data.
#[derive(Clone, Copy, PartialEq, Eq)]
pub(super) enum StaleReplica {
    Refuse,
    Accept,
}

pub(super) struct Source {
    pub(super) seed: Endpoint,
    pub(super) info: ServerInfo,
    pub(super) dialect: Dialect,
    /// True for the releases of Scatterhoard with `HOARD.INSPECT`. They also have databases and queues.
    has_inspect: bool,
    stale_replica: StaleReplica,
    /// Nodes that can be asked for the shards.
    pub(super) known_nodes: Vec<RemoteAddr>,
}

/// The contents of a source, apart from the keys themselves.
#[derive(Default)]
pub(super) struct Inventory {
    /// The number of keys in each database that has some.
    pub(super) keys_counts: BTreeMap<u32, u64>,
    pub(super) libraries: Vec<Library>,
    /// The reason why libraries are missing.
    pub(super) libraries_error: Option<BadReply>,
    /// Queues with pending writes or dead letters.
    pub(super) queues: BTreeSet<Vec<u8>>,
    /// The reason why wanted keys of a Scatterhoard are out of reach at this port.
    pub(super) other_port: Option<String>,
}

/// The progress of the copy of one database.
struct Pass<'a> {
    database: u32,
    incomplete: Slots,
    done: KeySet,
    sink: &'a mut Sink,
    report: &'a mut Report,
}

/// Hashes of keys, long enough that they do not collide. Scans may return a key several times.
#[derive(Default)]
pub(super) struct KeySet {
    hashes: HashSet<[u64; 2]>,
    hashers: [RandomState; 2],
}

impl KeySet {
    /// Returns true if the key is new.
    pub(super) fn insert(&mut self, key: &[u8]) -> bool {
        self.hashes.insert(self.hash(key))
    }

    fn hash(&self, key: &[u8]) -> [u64; 2] {
        self.hashers.each_ref().map(|hasher| hasher.hash_one(key))
    }
}

impl Source {
    pub(super) fn open(
        seed: Endpoint,
        tagged_keys: TaggedKeys,
        stale_replica: StaleReplica,
    ) -> anyhow::Result<Self> {
        let mut connection = Connection::open(&seed)?;
        let info = ServerInfo::read(&mut connection)?;
        if info.is_sentinel() {
            bail!("{seed} is a Sentinel; use the address of the primary");
        }
        let has_inspect = info.is_scatterhoard()
            && !reply::is_unknown_command(&connection.query_one(&[b"HOARD.INSPECT", b"key"])?);
        if let Some(database @ 1..) = seed.url.database {
            ensure!(
                !(info.is_scatterhoard() && info.is_cluster()),
                "{seed} is a cluster port, which has only database 0; use the any-key port"
            );
            connection.select(database)?;
        }
        let dialect = Dialect {
            has_expire_time: info.is_at_least_version_7(),
            has_soft_deadlines: info.is_scatterhoard(),
            checks_tags: has_inspect && tagged_keys == TaggedKeys::LeaveOut,
        };
        let known_nodes = vec![seed.url.addr.clone()];
        Ok(Self { known_nodes, seed, info, dialect, has_inspect, stale_replica })
    }

    /// Refuses a replica whose link was down at the start, or warns of it.
    pub(super) fn check_first_link(&self) -> anyhow::Result<()> {
        if self.info.is_stale_replica() && !self.info.is_cluster() {
            ensure!(self.stale_replica == StaleReplica::Accept, self.stale_error());
            warn(&format!("{} is a replica whose link to its primary is down", self.seed));
        }
        Ok(())
    }

    fn stale_error(&self) -> anyhow::Error {
        anyhow!(
            "{} is a replica whose link to its primary is down, so it may lack writes: use the primary, \
             or accept that with --allow-stale-replica",
            self.seed
        )
    }

    /// Fails if keys that were just read may be old. A replica that reconnects may also replace all keys during a scan.
    ///
    /// Keys of a cluster are read only from nodes that own their slots, so never from a replica.
    pub(super) fn check_link(&self, connection: &mut Connection) -> Result<(), Failure> {
        let is_safe = self.info.is_cluster() || self.info.is_scatterhoard();
        if is_safe || self.stale_replica == StaleReplica::Accept {
            return Ok(());
        }
        let info = ServerInfo::parse(connection.query_one(&[b"INFO", b"replication"])?);
        match info.is_ok_and(|it| it.is_stale_replica()) {
            false => Ok(()),
            true => Err(Failure::Fatal(self.stale_error())),
        }
    }

    /// Returns true if a shard refuses a command that some key of these routes may need.
    pub(super) fn refuses_reads(&mut self, routes: &[Route]) -> anyhow::Result<bool> {
        let value = if self.dialect.has_soft_deadlines { "HOARD.GET k" } else { "GET k" };
        let deadline: &[_] =
            if self.dialect.has_expire_time { &["PEXPIRETIME k"] } else { &["TIME", "PTTL k"] };
        let tags: &[_] = if self.dialect.checks_tags { &["HOARD.INSPECT k"] } else { &[] };
        let mut samples = [&[value], deadline, tags].concat();
        samples.extend(routes.iter().any(|it| it.from != 0).then_some(refusals::SELECT));
        for (addr, _) in self.shards()? {
            if refusals::refuses_reads(&mut self.connect(&addr)?, &samples)? {
                return Ok(true);
            }
        }
        Ok(false)
    }

    /// Warns of data whose existence the source does not reveal.
    pub(super) fn warn_of_hidden_data(&self, tagged_keys: TaggedKeys) {
        if self.info.is_scatterhoard() && !self.has_inspect && tagged_keys == TaggedKeys::LeaveOut {
            warn(
                "this release of the source does not show which keys have tags; they are copied \
                 without them, so HOARD.INVALIDATE TAG does not remove the copies",
            );
        }
    }

    /// `None` if the user may not ask for it.
    pub(super) fn time_ms(&self) -> anyhow::Result<Option<u64>> {
        Ok(reply::time_ms(Connection::open(&self.seed)?.query_one(&[b"TIME"])?).ok())
    }

    /// Returns true if database 0 has this key.
    pub(super) fn has_key(&mut self, key: &[u8]) -> anyhow::Result<bool> {
        for (addr, _) in self.shards()? {
            if self.connect(&addr)?.query_one(&[b"EXISTS", key])? == Value::Integer(1) {
                return Ok(true);
            }
        }
        Ok(false)
    }

    pub(super) fn inventory(&mut self) -> anyhow::Result<Inventory> {
        let mut inventory = Inventory::default();
        for (addr, _) in self.shards()? {
            let mut connection = self.connect(&addr)?;
            for (database, count) in self.count_keys(&mut connection)? {
                *inventory.keys_counts.entry(database).or_default() += count;
            }
            match server_info::libraries(connection.query_one(LIST_LIBRARIES)?) {
                Ok(mut libraries) => {
                    libraries.retain(|library| !inventory.libraries.contains(library));
                    inventory.libraries.extend(libraries);
                }
                Err(error) => inventory.libraries_error = Some(error),
            }
            if self.has_inspect {
                let queues = busy_queues(connection.query_one(&[b"HOARD.QUEUES"])?);
                inventory.queues.extend(queues.context("cannot list the queues")?);
            }
        }
        inventory.keys_counts.retain(|_, count| *count > 0);
        inventory.other_port = self.check_other_port()?;
        Ok(inventory)
    }

    /// Returns the reason if the user wants all databases, and some with keys are only at the other port of the source.
    fn check_other_port(&self) -> anyhow::Result<Option<String>> {
        let has_all = !self.info.is_cluster()
            && (self.info.field("any_key_database_0") != "unsharded"
                || !self.info.field("sharded_database").is_empty());
        if !self.has_inspect || has_all || self.seed.url.database.is_some() {
            return Ok(None);
        }
        let reply = self.connect(&self.seed.url.addr)?.query_one(&[b"INFO", b"otherport"])?;
        let keys = match ServerInfo::parse(reply)?.field("other_port_keys").parse() {
            Ok(0) => return Ok(None),
            Ok(count) => format!("has {}", counted(count, "key", "keys")),
            Err(_) => "may have keys, which the source has not counted".to_owned(),
        };
        Ok(Some(match self.info.is_cluster() {
            true => format!(
                "the any-key port {keys}, and a cluster port has only the sharded database 0; use the any-key \
                 port in --from, or select this database with --from-database 0"
            ),
            false => format!(
                "the cluster port {keys}, in its own database 0; import that with the cluster port in --from, \
                 and --from-database 0"
            ),
        }))
    }

    /// `INFO` of Scatterhoard omits the keys of partitions that do not answer in time; `DBSIZE` fails instead.
    fn count_keys(&self, connection: &mut Connection) -> anyhow::Result<Vec<(u32, u64)>> {
        if !self.info.is_scatterhoard() {
            return Ok(databases::count_keys(connection, self.seed.url.database)?);
        }
        let count = if self.has_inspect && !self.info.is_cluster() { Database::COUNT } else { 1 };
        let count_of = |database| {
            if database != 0 {
                connection.select(database)?;
            }
            Ok((database, reply::number(connection.query_one(&[b"DBSIZE"])?)?))
        };
        (0..count.into()).map(count_of).collect()
    }

    /// Copies the keys of a database into the selected database of the sink.
    pub(super) fn copy(
        &mut self,
        database: u32,
        sink: &mut Sink,
        report: &mut Report,
    ) -> anyhow::Result<()> {
        let mut pass =
            Pass { database, incomplete: Slots::all(), done: KeySet::default(), sink, report };
        let mut retries = Retries::default();
        loop {
            let progress =
                |pass: &Pass<'_>| (pass.incomplete.iter().count(), pass.done.hashes.len());
            let before = progress(&pass);
            let reason = match (self.scan_shards(&mut pass), pass.incomplete.iter().next()) {
                (Err(Failure::Fatal(error)), _) => return Err(error),
                (_, None) => return Ok(()),
                (Err(failure), _) => failure.to_string(),
                (Ok(()), Some(slot)) => {
                    format!("slot {slot} of the source has no owner, or its migration does not end")
                }
            };
            if progress(&pass) != before {
                retries = Retries::default();
            }
            retries.wait(&reason)?;
        }
    }

    fn scan_shards(&mut self, pass: &mut Pass<'_>) -> Result<(), Failure> {
        for (addr, mut slots) in self.shards()? {
            slots.intersect(&pass.incomplete);
            if !slots.is_empty() {
                self.scan(&addr, slots, pass)?;
            }
        }
        Ok(())
    }

    /// Copies the keys of these slots from one node.
    fn scan(
        &self,
        addr: &RemoteAddr,
        mut slots: Slots,
        pass: &mut Pass<'_>,
    ) -> Result<(), Failure> {
        let mut connection = self.connect(addr)?;
        if pass.database != 0 {
            connection.select(pass.database)?;
        }
        self.retain_stable(&mut slots, &mut connection, addr)?;
        let mut cursor = word(0);
        while !slots.is_empty() {
            let scan = Pipeline::of(&[b"SCAN", &cursor, b"COUNT", &word(PAGE_KEYS_COUNT)]);
            let [next, keys] = reply::tuple(connection.query(&scan)?.take()).map_err(|error| {
                let reason = format!("SCAN of {addr} failed: {error}");
                // A cluster port of Scatterhoard rejects a cursor after its slots have changed.
                if cursor == b"0" { anyhow!(reason).into() } else { Failure::Interrupted(reason) }
            })?;
            self.retain_stable(&mut slots, &mut connection, addr)?;
            let mut keys = reply::strings(keys)?;
            keys.retain(|key| {
                slots.contains(Slot::for_key(key))
                    && !pass.done.hashes.contains(&pass.done.hash(key))
            });
            keys.sort_unstable();
            keys.dedup();
            self.copy_page(&mut connection, &keys, &mut slots, pass)?;
            self.check_link(&mut connection)?;
            cursor = reply::bytes(next)?;
            if cursor == b"0" {
                pass.incomplete.subtract(&slots);
                break;
            }
        }
        Ok(())
    }

    /// Removes the slots of keys that have moved.
    fn copy_page(
        &self,
        connection: &mut Connection,
        keys: &[Vec<u8>],
        slots: &mut Slots,
        pass: &mut Pass<'_>,
    ) -> Result<(), Failure> {
        let (mut outcomes, observations) = (Vec::new(), &mut Observations::default());
        let mut reader =
            KeyReader { connection, dialect: self.dialect, report: pass.report, observations };
        let result = reader.copy(keys, pass.sink, &mut outcomes);
        let Pass { database, report, done, .. } = pass;
        for (key, outcome) in outcomes {
            match outcome {
                Ok(()) => report.count_key(*database),
                Err(KeyFailure::Unsupported(reason)) => {
                    report.leave_out_key(*database, key, Omission::Unsupported, &reason);
                }
                Err(KeyFailure::Rejected(reason)) => {
                    report.leave_out_key(*database, key, Omission::Rejected, &reason);
                }
                Err(KeyFailure::Gone) => continue,
                Err(KeyFailure::Moved) => {
                    slots.remove(Slot::for_key(key));
                    continue;
                }
                Err(KeyFailure::Source(failure)) => return Err(failure),
                Err(KeyFailure::Target(failure)) => {
                    let context = format!("cannot write key {}", quoted(key));
                    return Err(anyhow::Error::from(failure).context(context).into());
                }
            }
            done.insert(key);
        }
        result
    }

    /// Removes the slots that the node does not own, or migrates.
    fn retain_stable(
        &self,
        slots: &mut Slots,
        connection: &mut Connection,
        addr: &RemoteAddr,
    ) -> Result<(), Failure> {
        if self.info.is_cluster() {
            slots.intersect(&ShardMap::read(connection, addr)?.stable);
        }
        Ok(())
    }

    /// The nodes that own slots.
    pub(super) fn shards(&mut self) -> Result<Vec<(RemoteAddr, Slots)>, Failure> {
        if !self.info.is_cluster() {
            return Ok(vec![(self.seed.url.addr.clone(), Slots::all())]);
        }
        let read = |addr| ShardMap::read(&mut self.connect(addr)?, addr);
        let mut map = read(&self.seed.url.addr);
        for addr in self.known_nodes.iter().filter(|&addr| *addr != self.seed.url.addr) {
            map = map.or_else(|failure| read(addr).map_err(|_| failure));
        }
        let ShardMap { shards, nodes, .. } = map?;
        self.known_nodes = nodes;
        Ok(shards)
    }

    fn connect(&self, addr: &RemoteAddr) -> Result<Connection, Failure> {
        let mut connection = Connection::open(&self.seed.at(addr))?;
        if !self.info.is_cluster()
            && ServerInfo::read(&mut connection)?.run_id() != self.info.run_id()
        {
            // It may have lost keys that were not copied yet.
            return Err(anyhow!("the source {addr} was restarted, or is another server now").into());
        }
        Ok(connection)
    }
}

/// The queues in the reply to `HOARD.QUEUES` that are not empty.
fn busy_queues(reply: Value) -> Result<Vec<Vec<u8>>, BadReply> {
    let mut names = Vec::new();
    for (name, fields) in reply::pairs(reply::array(reply)?) {
        let mut fields = Fields::new(fields)?;
        if ["rows", "dead-letters"].iter().any(|name| fields.take(name) != Value::Integer(0)) {
            names.push(reply::bytes(name)?);
        }
    }
    Ok(names)
}
