//! Cluster commands.

use scatterhoard_ring::{Slot, SlotRange};

use super::{Parsed, Request, container, find_option, help, is_option, server, session, table};
use crate::{
    ClusterCommand, CommandError, FailoverMode, ServerCommand, SessionCommand, SlotMetric,
    SlotSelection,
    error::{ECHO_CHARS_MAX, printable},
    number,
};

table! { Cluster;
    readonly [Loading Stale Fast @Connection] "3.0.0" "Accepted without effect; reads always return the latest value";
    readwrite [Loading Stale Fast @Connection] "3.0.0" "Accepted without effect; reads always return the latest value";
    asking [Fast @Connection] "3.0.0" "Accepted without effect; slots are never migrated key by key";
    cluster(container) [] "3.0.0" "Slots, nodes and state of the cluster" {
        countkeysinslot "slot" [Stale] "3.0.0" "Returns the number of keys in a slot";
        failover "[FORCE|TAKEOVER]" [Admin Stale NoAsyncLoading] "3.0.0" "Transfers leadership to another node";
        forget "node-id" [Admin Stale NoAsyncLoading] "3.0.0" "Removes a node from the cluster";
        getkeysinslot "slot count" [Stale] "3.0.0" "Returns keys in a slot"
            complexity "O(log n) in the number of keys, and O(n) in the number of requested keys"
            tips nondeterministic_output;
        info [Stale] "3.0.0" "Returns the state of the cluster" tips nondeterministic_output;
        keyslot "key" [Stale] "3.0.0" "The slot of a key" complexity "O(n) in the bytes of the key";
        links [Stale] "7.0.0" "Returns the connections to other nodes" complexity "O(n) in the number of nodes"
            tips nondeterministic_output;
        meet "ip port [cluster-bus-port]" [Admin Stale NoAsyncLoading] "3.0.0" "Adds a node to the cluster";
        myid [Stale] "3.0.0" "Returns the id of this node";
        myshardid [Loading Stale] "7.2.0" "Returns the id of this node's shard" tips nondeterministic_output;
        nodes [Stale] "3.0.0" "Returns the nodes, as text" complexity "O(n) in the number of nodes"
            tips nondeterministic_output;
        replicas "node-id" [Admin Stale] "5.0.0" "Returns the replicas of a node, as text"
            complexity "O(n) in the number of replicas" tips nondeterministic_output;
        shards [Stale] "7.0.0" "Returns slots and nodes, by shard" complexity "O(n) in the number of nodes"
            tips nondeterministic_output;
        slaves(replicas) "node-id" [Admin Stale] "3.0.0" "Returns the replicas of a node, as text"
            complexity "O(n) in the number of replicas" deprecated "5.0.0" "CLUSTER REPLICAS"
            tips nondeterministic_output;
        "slot-stats"(slot_stats) "SLOTSRANGE start-slot end-slot|ORDERBY metric [LIMIT limit] [ASC|DESC]"
            [Loading Stale] "8.0.0" "Returns key-count, memory-bytes and command-count of the slots that this node leads"
            complexity "O(n) in the number of slots, and O(n log n) with ORDERBY" arity -4
            tips nondeterministic_output request_policy:all_shards;
        slots [Stale] "3.0.0" "Returns the slots and the nodes that serve them"
            complexity "O(n) in the number of nodes" deprecated "7.0.0" "CLUSTER SHARDS" tips nondeterministic_output;
        help [Loading Stale] "5.0.0" "Prints this help";
    };
}

const fn cluster(command: ClusterCommand<'_>) -> Parsed<'_> {
    server(ServerCommand::Cluster(command))
}

parsers! { request;
    readonly => session(SessionCommand::ReadOnly);
    readwrite => session(SessionCommand::ReadWrite);
    asking => session(SessionCommand::Asking);
    slots => cluster(ClusterCommand::Slots);
    shards => cluster(ClusterCommand::Shards);
    nodes => cluster(ClusterCommand::Nodes);
    info => cluster(ClusterCommand::Info);
    myid => cluster(ClusterCommand::MyId);
    myshardid => cluster(ClusterCommand::MyShardId);
    links => cluster(ClusterCommand::Links);
    keyslot => cluster(ClusterCommand::KeySlot { key: request.word(2) });
    replicas => cluster(ClusterCommand::Replicas { node: request.word(2) });
    forget => cluster(ClusterCommand::Forget { node: request.word(2) });
}

fn countkeysinslot(request: Request<'_>) -> Parsed<'_> {
    let slot = slot(request.integer(2)?).ok_or(CommandError::BadSlot)?;
    cluster(ClusterCommand::CountKeysInSlot { slot })
}

fn getkeysinslot(request: Request<'_>) -> Parsed<'_> {
    let (number, count) = (request.integer(2)?, request.integer(3)?);
    let (slot, count) =
        slot(number).zip(u64::try_from(count).ok()).ok_or(CommandError::BadSlotOrCount)?;
    cluster(ClusterCommand::GetKeysInSlot { slot, count })
}

/// The errors are those of Valkey 9.1.
fn slot_stats(request: Request<'_>) -> Parsed<'_> {
    let selection = if is_option(request.word(2), "SLOTSRANGE") && request.len() == 5 {
        let slot_at = |index| {
            let slot = number::integer(request.word(index)).and_then(slot);
            slot.map(Slot::number).ok_or(CommandError::Argument("Invalid or out of range slot"))
        };
        let (first, last) = (slot_at(3)?, slot_at(4)?);
        let range = SlotRange::new(first, last + 1);
        SlotSelection::Range(range.ok_or(CommandError::ReversedSlots { first, last })?)
    } else if is_option(request.word(2), "ORDERBY") {
        ordered_slots(request)?
    } else {
        return Err(request.subcommand_arity());
    };
    cluster(ClusterCommand::SlotStats(selection))
}

fn ordered_slots(request: Request<'_>) -> Result<SlotSelection, CommandError> {
    const BAD_LIMIT: &str = "Limit has to lie in between 1 and 16384 (maximum number of slots).";
    let metric = slot_metric(request.word(3))?;
    let (mut limit, mut is_ascending, mut options) = (None, None, request.options_from(4));
    while let Some(word) = options.next() {
        let is_repeated = if is_option(word, "LIMIT") {
            let count = number::integer(options.value()?).and_then(|it| u16::try_from(it).ok());
            let count = count.filter(|count| (1..=Slot::COUNT).contains(count));
            limit.replace(count.ok_or(CommandError::Argument(BAD_LIMIT))?).is_some()
        } else {
            let order = find_option(word, &[("ASC", true), ("DESC", false)]);
            is_ascending.replace(order.ok_or(CommandError::Syntax)?).is_some()
        };
        if is_repeated {
            return Err(CommandError::Argument(
                "Multiple filters of the same type are disallowed.",
            ));
        }
    }
    let (limit, is_ascending) = (limit.unwrap_or(Slot::COUNT), is_ascending.unwrap_or(false));
    Ok(SlotSelection::Ordered { metric, limit, is_ascending })
}

fn slot_metric(word: &[u8]) -> Result<SlotMetric, CommandError> {
    let unmeasured = ["cpu-usec", "network-bytes-in", "network-bytes-out"];
    if unmeasured.iter().any(|name| is_option(word, name)) {
        return Err(CommandError::Unsupported(
            "Scatterhoard does not measure CPU time or traffic by slot; use ORDERBY command-count, \
             key-count or memory-bytes",
        ));
    }
    find_option(word, &SlotMetric::NAMED)
        .ok_or(CommandError::Argument("Unrecognized sort metric for ORDERBY."))
}

fn slot(number: i64) -> Option<Slot> {
    Slot::new(u16::try_from(number).ok()?)
}

/// Accepts any port from 1 on. Redis derives the peer port from the client port, and therefore rejects high
/// ports.
fn meet(request: Request<'_>) -> Parsed<'_> {
    let (host, port_word) = (request.word(2), request.word(3));
    let port = number::integer(port_word)
        .ok_or_else(|| CommandError::BadPort(printable(port_word, ECHO_CHARS_MAX)))?;
    let peer_port = match request.options_from(4).next() {
        None => None,
        Some(word) => Some(
            number::integer(word)
                .ok_or_else(|| CommandError::BadPeerPort(printable(word, ECHO_CHARS_MAX)))?,
        ),
    };
    let bad = || {
        let host = printable(host, ECHO_CHARS_MAX);
        CommandError::BadAddress(format!("{host}:{port}"))
    };
    if request.len() > 5 {
        return Err(request.subcommand_arity());
    }
    let peer_port = peer_port.map(|number| tcp_port(number).ok_or_else(bad)).transpose()?;
    let port = tcp_port(port).filter(|_| !host.is_empty()).ok_or_else(bad)?;
    cluster(ClusterCommand::Meet { host, port, peer_port })
}

fn tcp_port(number: i64) -> Option<u16> {
    u16::try_from(number).ok().filter(|&port| port > 0)
}

fn failover(request: Request<'_>) -> Parsed<'_> {
    if request.len() > 3 {
        return Err(request.subcommand_arity());
    }
    let modes = [("FORCE", FailoverMode::Force), ("TAKEOVER", FailoverMode::Takeover)];
    let mode = match request.options_from(2).next() {
        None => FailoverMode::Coordinated,
        Some(word) => find_option(word, &modes).ok_or(CommandError::Syntax)?,
    };
    cluster(ClusterCommand::Failover(mode))
}
