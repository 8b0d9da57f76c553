//! Decides how a command with keys is executed in a database.

use scatterhoard_command::{
    Command, CrossSlot, LeaseCommand, keys_in_transaction, keys_of_read, keys_of_write,
    slot_of_read, slot_of_write,
};
use scatterhoard_ring::{Database, Slot};

use crate::partition::routing_table::RoutingTable;
use crate::server::execute::job_request::{JobRequest, Request};

/// The execution of a command. In an unsharded database, any slot stands for the only partition.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(crate) enum Plan {
    /// One read, or one step of the log.
    Direct(Slot),
    /// The leader evaluates it, and logs its effects.
    Evaluated(Slot),
    /// As `Evaluated`, in the slot of the first key that a script uses.
    EvaluatedAnywhere,
    /// Its keys are in several slots of the sharded database.
    CrossSlot,
}

impl Plan {
    /// A slot of the first partition that gets the request.
    pub(crate) fn slot(self, routes: &RoutingTable, request: Request<'_>) -> Slot {
        let slot = match (self, request) {
            (Self::Direct(slot) | Self::Evaluated(slot), _) => Some(slot),
            (Self::EvaluatedAnywhere, _) => routes.led_shards().first().map(|it| it.slots.first()),
            (Self::CrossSlot, Request::Command(_, Command::Read(read))) => {
                keys_of_read(read).next().map(Slot::for_key)
            }
            (Self::CrossSlot, Request::Command(_, Command::Write(write))) => {
                keys_of_write(write).next().map(Slot::for_key)
            }
            (Self::CrossSlot, Request::Atomic(job)) => {
                job.commands().flat_map(keys_in_transaction).next().map(Slot::for_key)
            }
            (Self::CrossSlot, Request::Command(..)) => None,
        };
        slot.unwrap_or(Slot::FIRST)
    }
}

/// `None`: the request is not executed by one partition.
#[inline]
pub(crate) fn plan_request(request: Request<'_>, database: Database) -> Option<Plan> {
    match request {
        Request::Command(_, command) => plan(command, database),
        Request::Atomic(atomic) => Some(plan_atomic(atomic, database)),
    }
}

/// `None`: the command is not executed by one partition, or it is a script or a transaction.
pub(crate) fn plan(command: &Command<'_>, database: Database) -> Option<Plan> {
    let is_sharded = database.is_sharded();
    Some(match command {
        Command::Read(_) if !is_sharded => Plan::Direct(Slot::FIRST),
        Command::Read(read) => slot_of_read(read).map_or(Plan::CrossSlot, Plan::Direct),
        Command::Write(write) => match slot_of_write(write) {
            Ok(slot)
                if write.sort_with_patterns().is_some()
                    || write.has_many_keys()
                    || write.has_long_conversion() =>
            {
                Plan::Evaluated(slot)
            }
            Ok(slot) => Plan::Direct(slot),
            Err(CrossSlot) if is_sharded => Plan::CrossSlot,
            Err(CrossSlot) => Plan::Evaluated(Slot::FIRST),
        },
        Command::Lease(load @ LeaseCommand::Get { .. }) => Plan::Direct(Slot::for_key(load.key())),
        Command::Lease(LeaseCommand::Wait { .. })
        | Command::Atomic(_)
        | Command::Transaction(_)
        | Command::Database(_)
        | Command::Keyspace(_)
        | Command::Session(_)
        | Command::Server(_) => return None,
    })
}

/// The plan of a script or a transaction.
fn plan_atomic(request: &JobRequest, database: Database) -> Plan {
    match &request.routing {
        _ if !database.is_sharded() => Plan::Evaluated(Slot::FIRST),
        Some(routing) => Plan::Evaluated(routing.slot),
        None => request
            .keys()
            .map(|key| Plan::Evaluated(Slot::for_key(key)))
            .reduce(|plan, next| if plan == next { plan } else { Plan::CrossSlot })
            .unwrap_or(Plan::EvaluatedAnywhere),
    }
}
