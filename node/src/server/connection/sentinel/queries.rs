//! The replies to `SENTINEL …` and `INFO`.

use std::fmt::Write as _;

use scatterhoard_resp::{Args, Encoder};
use scatterhoard_script::REDIS_VERSION;

use super::topology::{ELECTION_TIMEOUT, Instance, Master, Topology};
use crate::admin::cluster_view::hex_of;
use crate::shared::Shared;

const NO_MAJORITY: &str =
    "this node has no contact with a majority of its cluster: ask another one";

const HELP: [&str; 8] = [
    "SENTINEL <subcommand> [<name>]. Subcommands are:",
    "CKQUORUM <name>",
    "GET-MASTER-ADDR-BY-NAME <name>",
    "MASTER <name>",
    "MASTERS",
    "MYID",
    "REPLICAS <name>",
    "SENTINELS <name>",
];

/// A subcommand that has the name of the master as its argument.
#[derive(Clone, Copy, PartialEq, Eq)]
enum Question {
    Address,
    Master,
    Replicas,
    Sentinels,
    Quorum,
}

/// The source of one reply.
pub(super) struct Queries<'a> {
    pub(super) shared: &'a Shared,
    pub(super) topology: &'a Topology,
}

impl Queries<'_> {
    /// `SENTINEL …`, also with the names of Valkey.
    pub(super) fn sentinel(&self, args: Args<'_>, out: &mut Encoder<'_>) {
        let subcommand = args.get(1).unwrap_or_default().to_ascii_lowercase();
        let question = match (subcommand.as_slice(), args.len()) {
            (b"get-master-addr-by-name" | b"get-primary-addr-by-name", 3) => Question::Address,
            (b"master" | b"primary", 3) => Question::Master,
            (b"replicas" | b"slaves", 3) => Question::Replicas,
            (b"sentinels", 3) => Question::Sentinels,
            (b"ckquorum", 3) => Question::Quorum,
            (b"masters" | b"primaries", 2) => {
                out.array(self.master().iter().len());
                return self.master().into_iter().for_each(|it| self.put_master(it, out));
            }
            (b"myid", 2) => return out.bulk(hex_of(self.shared.node).as_bytes()),
            (b"help", 2) => {
                out.array(HELP.len());
                return HELP.iter().for_each(|line| out.simple(line));
            }
            (
                b"failover" | b"monitor" | b"remove" | b"reset" | b"set" | b"config"
                | b"flushconfig",
                _,
            ) => {
                let text = "not supported: the nodes elect their leaders themselves. Add a node with --join; \
                            stop or drain one to move its clients";
                return out.error("ERR", text);
            }
            _ => {
                return out.error(
                    "ERR",
                    "unknown subcommand or wrong number of arguments. Try SENTINEL HELP.",
                );
            }
        };
        match args.get(2) == Some(self.name().as_bytes()) {
            true => self.answer(question, out),
            false if question == Question::Address => out.null_array(),
            false => out.error("ERR", "No such master with that name"),
        }
    }

    fn answer(&self, question: Question, out: &mut Encoder<'_>) {
        let seen = &self.topology.seen;
        match (question, self.master()) {
            (Question::Sentinels, _) => {
                out.array(seen.sentinels.len());
                // Old versions of go-redis connect to the name.
                seen.sentinels
                    .iter()
                    .for_each(|it| put_instance(out, (&it.address(), "sentinel"), it, &[]));
            }
            // Each of these makes clients ask their next Sentinel.
            (Question::Address, None) => out.null_array(),
            (Question::Master | Question::Replicas, None) => out.error("ERR", NO_MAJORITY),
            (Question::Quorum, None) => out.error("NOQUORUM", NO_MAJORITY),
            (Question::Address, Some(master)) => {
                out.bulk_array([&master.host, &master.port.to_string()])
            }
            (Question::Master, Some(master)) => self.put_master(master, out),
            (Question::Replicas, Some(master)) => {
                out.array(self.replicas().count());
                self.replicas().for_each(|it| put_replica(out, it, master));
            }
            (Question::Quorum, Some(_)) => {
                let count = 1 + seen.sentinels.iter().filter(|it| it.is_up).count();
                out.simple(&format!("OK {count} usable Sentinels. This node reaches a majority"));
            }
        }
    }

    /// `INFO [section …]`
    pub(super) fn info(&self, args: Args<'_>, out: &mut Encoder<'_>) {
        let is_given =
            |name: &str| args.iter().skip(1).any(|it| it.eq_ignore_ascii_case(name.as_bytes()));
        let wants_all =
            args.len() == 1 || ["all", "default", "everything"].into_iter().any(is_given);
        let mut sections = Vec::new();
        if wants_all || is_given("server") {
            sections.push(format!(
                "# Server\r\nredis_version:{REDIS_VERSION}\r\nredis_mode:sentinel\r\nrun_id:{}\r\n\
                 tcp_port:{}\r\nuptime_in_seconds:{}\r\n",
                hex_of(self.shared.node),
                self.shared.config.sentinel.map_or(0, |addr| addr.port()),
                self.shared.started.elapsed().as_secs(),
            ));
        }
        if wants_all || is_given("sentinel") {
            let count = self.master().iter().len();
            let mut text = format!("# Sentinel\r\nsentinel_masters:{count}\r\nsentinel_tilt:0\r\n");
            if let Some(master) = self.master() {
                let _infallible = write!(
                    text,
                    "master0:name={},status=ok,address={},slaves={},sentinels={}\r\n",
                    self.name(),
                    master.address(),
                    self.replicas().count(),
                    1 + self.topology.seen.sentinels.len(),
                );
            }
            sections.push(text);
        }
        out.verbatim(&sections.join("\r\n"));
    }

    fn name(&self) -> &str {
        &self.shared.config.sentinel_name
    }

    fn master(&self) -> Option<&Instance> {
        match &self.topology.master {
            Master::Named(master) => Some(master),
            Master::Unknown | Master::Electing { .. } => None,
        }
    }

    fn replicas(&self) -> impl Iterator<Item = &Instance> {
        self.topology.seen.members.iter().filter(|&it| Some(it) != self.master())
    }

    fn put_master(&self, master: &Instance, out: &mut Encoder<'_>) {
        let seen = &self.topology.seen;
        let epoch = self.shared.cluster_map.newest().map_or(0, |map| map.epoch.index);
        let fields = [
            ("role-reported", "master"),
            ("config-epoch", &epoch.to_string()),
            ("num-slaves", &self.replicas().count().to_string()),
            ("num-other-sentinels", &seen.sentinels.len().to_string()),
            ("quorum", &(seen.members.len() / 2 + 1).to_string()),
            ("failover-timeout", &ELECTION_TIMEOUT.as_millis().to_string()),
            ("parallel-syncs", "1"),
        ];
        put_instance(out, (self.name(), "master"), master, &fields);
    }
}

fn put_replica(out: &mut Encoder<'_>, replica: &Instance, master: &Instance) {
    let fields = [
        ("role-reported", "slave"),
        ("master-link-status", if replica.is_up { "ok" } else { "err" }),
        ("master-host", &master.host),
        ("master-port", &master.port.to_string()),
        ("slave-priority", "100"),
        ("slave-repl-offset", "0"),
    ];
    // rueidis ignores the flags, and avoids the replicas with this field.
    let down = (!replica.is_up).then_some(("s-down-time", "1000"));
    let fields: Vec<_> = fields.into_iter().chain(down).collect();
    put_instance(out, (&replica.address(), "slave"), replica, &fields);
}

/// The order of the first fields is that of Sentinel: some clients read them by position.
fn put_instance(
    out: &mut Encoder<'_>,
    (name, role): (&str, &str),
    instance: &Instance,
    further: &[(&str, &str)],
) {
    let flags =
        if instance.is_up { role.to_owned() } else { format!("s_down,{role},disconnected") };
    let fields = [
        ("name", name),
        ("ip", &instance.host),
        ("port", &instance.port.to_string()),
        ("runid", &hex_of(instance.node)),
        ("flags", &flags),
        ("down-after-milliseconds", "1000"),
    ];
    out.map(fields.len() + further.len());
    out.bulks(fields.iter().chain(further).flat_map(|&(name, value)| [name, value]));
}
