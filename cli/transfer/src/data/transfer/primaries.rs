//! Connections to the primaries of a source, to read keys by their names.
//!
//! A key is read only from a node that itself claims the slot. Redirects are not followed: the key is reported as moved.

use std::collections::HashSet;

use anyhow::Context as _;
use scatterhoard_slots::Slot;
use scatterhoard_url::RemoteAddr;

use super::connection::Connection;
use super::destination::Destination;
use super::endpoint::Endpoint;
use super::failure::{Failure, KeyFailure};
use super::report::{Report, quoted};
use super::server_info::ServerInfo;
use super::source::{Dialect, KeyReader, Observations, ShardMap, Slots};

pub(super) struct Primary {
    pub(super) addr: RemoteAddr,
    connection: Connection,
    database: u32,
    pub(super) info: ServerInfo,
    /// A single server owns all slots.
    pub(super) map: ShardMap,
    /// The reason why this connection is no longer used.
    pub(super) failure: Option<String>,
}

impl Primary {
    pub(super) fn open(endpoint: &Endpoint) -> Result<Self, Failure> {
        let (addr, mut connection) = (endpoint.url.addr.clone(), Connection::open(endpoint)?);
        let (info, map) = describe(&mut connection, &addr)?;
        if let Some(run_id) = info.run_id() {
            connection.reopen_after_idle(endpoint, run_id);
        }
        Ok(Self { addr, connection, database: 0, info, map, failure: None })
    }

    /// Runs `work` with this database selected. `None` if the server has failed, now or earlier.
    pub(super) fn attempt<T>(
        &mut self,
        database: Option<u32>,
        work: impl FnOnce(&mut Connection) -> Result<T, Failure>,
    ) -> anyhow::Result<Option<T>> {
        if self.failure.is_some() {
            return Ok(None);
        }
        let other = database.filter(|&it| it != self.database);
        let selected = other.map_or(Ok(()), |it| self.connection.select(it));
        self.database = database.unwrap_or(self.database);
        match selected.and_then(|()| work(&mut self.connection)) {
            Ok(value) => Ok(Some(value)),
            Err(Failure::Fatal(error)) => Err(error),
            Err(failure) => {
                self.failure = Some(failure.to_string());
                Ok(None)
            }
        }
    }

    /// Reads `info` and `map` again. Returns the slots that the node has gained or lost.
    pub(super) fn refresh(&mut self) -> anyhow::Result<Slots> {
        let (addr, mut changed) = (self.addr.clone(), self.map.owned.clone());
        if let Some(description) = self.attempt(None, |it| describe(it, &addr))? {
            (self.info, self.map) = description;
        }
        changed.toggle(&self.map.owned);
        Ok(changed)
    }
}

fn describe(
    connection: &mut Connection,
    addr: &RemoteAddr,
) -> Result<(ServerInfo, ShardMap), Failure> {
    let info = ServerInfo::read(connection)?;
    let map =
        if info.is_cluster() { ShardMap::read(connection, addr)? } else { ShardMap::single() };
    Ok((info, map))
}

pub(super) struct Primaries {
    pub(super) nodes: Vec<Primary>,
    pub(super) dialect: Dialect,
}

/// The result of reading some keys.
#[derive(Default)]
pub(super) struct Reading {
    /// One for each key. A key whose server has failed counts as moved.
    pub(super) outcomes: Vec<(Vec<u8>, Result<(), KeyFailure>)>,
    pub(super) observations: Observations,
}

impl Primaries {
    /// Passes distinct keys of a database to the destination.
    pub(super) fn read(
        &mut self,
        database: u32,
        mut keys: Vec<Vec<u8>>,
        destination: &mut impl Destination,
    ) -> anyhow::Result<Reading> {
        let (mut reading, dialect) = (Reading::default(), self.dialect);
        for node in &mut self.nodes {
            let is_owned = |key: &mut Vec<u8>| node.map.owned.contains(Slot::for_key(key));
            let owned: Vec<_> = keys.extract_if(.., is_owned).collect();
            let read = |it: &mut Connection| reading.add(it, dialect, &owned, destination);
            if !owned.is_empty() && node.attempt(Some(database), read)?.is_none() {
                let ended: HashSet<_> = reading.outcomes.iter().map(|(key, _)| key).collect();
                keys.extend(owned.into_iter().filter(|key| !ended.contains(key)));
            }
        }
        reading.outcomes.extend(keys.into_iter().map(|key| (key, Err(KeyFailure::Moved))));
        Ok(reading)
    }

    /// The first slot that no node claims.
    pub(super) fn unowned_slot(&self) -> Option<u16> {
        let mut slots = Slots::all();
        self.nodes.iter().for_each(|node| slots.subtract(&node.map.owned));
        slots.first()
    }

    /// The reason why some key may not be readable from exactly one node.
    pub(super) fn instability(&self) -> Option<String> {
        if self.nodes.is_empty() {
            return Some("no primary of the source is connected".to_owned());
        }
        let mut claimed = Slots::none();
        for node in &self.nodes {
            if node.failure.is_some() {
                return node.failure.clone();
            }
            let (mut exclusive, mut moving) = (node.map.stable.clone(), node.map.owned.clone());
            exclusive.subtract(&claimed);
            moving.subtract(&exclusive);
            if let Some(slot) = moving.first() {
                return Some(format!("slot {slot} of the source is migrating"));
            }
            claimed.unite(&node.map.owned);
        }
        self.unowned_slot().map(|slot| format!("slot {slot} of the source has no primary"))
    }
}

impl Reading {
    /// Reads keys from one server. After a failure, some of them have no outcome.
    pub(super) fn add(
        &mut self,
        connection: &mut Connection,
        dialect: Dialect,
        keys: &[Vec<u8>],
        destination: &mut impl Destination,
    ) -> Result<(), Failure> {
        let (report, observations) = (&Report::hidden(), &mut self.observations);
        let mut reader = KeyReader { connection, dialect, report, observations };
        let mut outcomes = Vec::new();
        let result = reader.copy(keys, destination, &mut outcomes);
        for (key, outcome) in outcomes {
            match outcome {
                Err(KeyFailure::Source(failure)) => return Err(failure),
                Err(KeyFailure::Target(failure)) => {
                    Err(failure).with_context(|| format!("cannot write key {}", quoted(key)))?;
                }
                outcome => self.outcomes.push((key.to_vec(), outcome)),
            }
        }
        result
    }
}
