//! Finds the commands that a server refuses, so that a transfer can name those that it needs before it changes anything.
//!
//! The data decides which ones it needs. So if a server refuses any, the transfer is first run as a [`Rehearsal`].

use std::collections::BTreeSet;

use anyhow::ensure;
use scatterhoard_resp::{ReplyLimits, Value};

use super::connection::{Connection, Pipeline};
use super::endpoint::Endpoint;
use super::failure::Failure;
use super::reply::{self, has_refusal};
use super::server_info::ServerInfo;

/// Commands with valid numbers of arguments. The name of each is in upper case, and its key is `k`.
pub(super) type Samples = &'static [&'static str];

/// The commands that may write the keys of Redis.
#[rustfmt::skip]
pub(super) const WRITES: Samples = &[
    "SELECT 0", "SET k v", "DEL k", "PEXPIREAT k 1", "RPUSH k v", "LLEN k", "SADD k v", "SCARD k", "ZADD k 1 v", "ZCARD k",
    "HSET k f v", "HSETEX k fields 1 f v", "HLEN k", "XADD k * f v", "XTRIM k maxlen 0", "XDEL k 1-1", "XSETID k 1-1",
    "XGROUP CREATE k g 0", "XGROUP CREATECONSUMER k g c", "XGROUP SETID k g 0", "XCLAIM k g c 0 1-1", "XLEN k",
];
const OTHER_WRITES: Samples = &["HOARD.SET k v", "HOARD.RESTORE k keep", "FUNCTION LOAD code"];
/// Without it, a collection is written in parts.
pub(super) const RESTORE: &str = "RESTORE k 0 v";
pub(super) const SELECT: &str = WRITES[0];
/// The commands that confirm a copy.
pub(super) const COUNT: Samples = &["DBSIZE", "TIME"];
/// The commands for the key that identifies a cluster.
pub(super) const IDENTITY: Samples = &["SET k v", "EXISTS k", "DEL k"];
/// Further commands of a live import.
pub(super) const FOLLOW: Samples = &["HGET k f", "HKEYS k", "SCAN 0", "FUNCTION LIST"];
/// The commands with which a comparison starts to read each key.
pub(super) const COMPARISON: Samples =
    &["SCAN 0", "TYPE k", "STRLEN k", "HOARD.GET k", "PEXPIRETIME k", "FUNCTION LIST"];
/// The commands that read every kind of source, and have no substitute.
#[rustfmt::skip]
const READS: Samples = &[
    "SCAN 0 count 1", "TYPE k", "STRLEN k", "LLEN k", "LRANGE k 0 0", "SCARD k", "SSCAN k 0", "ZCARD k", "ZSCAN k 0",
    "HLEN k", "HSCAN k 0", "XLEN k", "XRANGE k - +", "XINFO STREAM k", "XPENDING k g",
];

/// Replaces `k`.
const KEY: &str = "hoard-import-sample";

fn name(sample: &'static str) -> Vec<&'static str> {
    sample.split(' ').take_while(|it| it.starts_with(|c: char| c.is_ascii_uppercase())).collect()
}

/// Returns the samples that get a refusal.
fn send(
    connection: &mut Connection,
    samples: &[&'static str],
) -> Result<Vec<&'static str>, Failure> {
    let mut pipeline = Pipeline::default();
    for sample in samples {
        let words = sample.split(' ').map(|word| if word == "k" { KEY } else { word });
        pipeline.push(&Vec::from_iter(words.map(str::as_bytes)));
    }
    let replies = samples.iter().zip(connection.send(&pipeline)?);
    let refused = replies.filter(|it| matches!(&it.1, Value::Error(text) if has_refusal(text)));
    Ok(refused.map(|it| *it.0).collect())
}

/// Returns true if a source refuses a command that it may take to read its keys. `of_dialect` are further ones.
pub(super) fn refuses_reads(
    connection: &mut Connection,
    of_dialect: &[&'static str],
) -> Result<bool, Failure> {
    Ok(!send(connection, &[READS, of_dialect].concat())?.is_empty())
}

/// The commands that some node of a target refuses.
#[derive(Default)]
pub(super) struct Refusals(BTreeSet<Vec<&'static str>>);

impl Refusals {
    /// `INFO` has the commands that are disabled at a node. Those that the user lacks show in a transaction, which ends
    /// with its connection and is never executed.
    pub(super) fn add_node(&mut self, node: &Endpoint, info: &ServerInfo) -> Result<(), Failure> {
        let all = [WRITES, OTHER_WRITES, &[RESTORE], COUNT, IDENTITY, FOLLOW, COMPARISON].concat();
        for disabled in info.field("disabled_commands").split(',') {
            let names = all.iter().copied().map(name);
            self.0.extend(names.filter(|it| it[0].eq_ignore_ascii_case(disabled)));
        }
        let mut connection = Connection::open(node)?;
        if reply::success(connection.query_one(&[b"MULTI"])?).is_ok() {
            self.0.extend(send(&mut connection, &all)?.into_iter().map(name));
        }
        Ok(())
    }

    pub(super) fn contains(&self, sample: &'static str) -> bool {
        !self.0.is_empty() && self.0.contains(&name(sample))
    }

    /// Returns true if some data cannot be written.
    pub(super) fn has_writes(&self) -> bool {
        WRITES.iter().chain(OTHER_WRITES).any(|sample| self.contains(sample))
    }

    pub(super) fn require(&self, samples: &[&'static str]) -> anyhow::Result<()> {
        let refused = samples.iter().copied().filter(|sample| self.contains(sample));
        check_none(&refused.map(|sample| name(sample).join(" ")).collect())
    }
}

/// Stands in for a target, and collects the refused commands among those that it gets.
#[derive(Default)]
pub(super) struct Rehearsal {
    needed: BTreeSet<String>,
}

impl Rehearsal {
    /// Returns `OK` for each command.
    pub(super) fn answer(&mut self, pipeline: &Pipeline, refusals: &Refusals) -> Vec<Value> {
        let mut rest = pipeline.requests();
        let limits = ReplyLimits {
            bulk_bytes_max: usize::MAX / 2,
            reply_bytes_max: usize::MAX / 2,
            ..ReplyLimits::DEFAULT
        };
        while let Ok(Some((request, length))) = Value::decode(rest, limits) {
            let words = reply::strings(request).unwrap_or_default();
            let is_called =
                |name: &&Vec<&str>| name.iter().zip(&words).all(|(it, word)| it.as_bytes() == word);
            self.needed.extend(refusals.0.iter().filter(is_called).map(|name| name.join(" ")));
            rest = &rest[length..];
        }
        vec![Value::Simple("OK".to_owned()); pipeline.commands_count()]
    }

    pub(super) fn finish(self) -> anyhow::Result<()> {
        check_none(&self.needed)
    }
}

fn check_none(names: &BTreeSet<String>) -> anyhow::Result<()> {
    let names = Vec::from_iter(names.iter().map(String::as_str)).join(", ");
    ensure!(
        names.is_empty(),
        "the target must allow {names}: disabled by rename-command, or denied to this user"
    );
    Ok(())
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_rehearsal_names_only_the_refused_commands_that_are_sent() {
        let refusals = Refusals(
            ["DEL k", "XGROUP CREATE k g 0", "XGROUP SETID k g 0", "SADD k v"].map(name).into(),
        );
        let (mut rehearsal, mut pipeline) = (Rehearsal::default(), Pipeline::default());
        for line in ["SET SADD DEL", "XGROUP SETID key g 0", "DEL a", "DEL b"] {
            pipeline.push(&Vec::from_iter(line.split(' ').map(str::as_bytes)));
        }
        assert_eq!(rehearsal.answer(&pipeline, &refusals).len(), 4);
        let error = rehearsal.finish().unwrap_err().to_string();
        assert!(error.starts_with("the target must allow DEL, XGROUP SETID:"), "{error}");
        assert!(refusals.require(COUNT).is_ok() && refusals.require(IDENTITY).is_err());
    }
}
