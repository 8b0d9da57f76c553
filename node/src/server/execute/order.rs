//! The order of commands and blocked clients: decides which clients a command must not overtake, and whether it may
//! wake some.

use scatterhoard_command::{
    AtomicCommand, Command, DatabaseCommand, keys_of_read, keys_of_write, resolve,
};
use scatterhoard_resp::Args;
use scatterhoard_store::{
    CollectionRead, CollectionWrite, Expiry, GroupWrite, ListWrite, Read, SortedSetWrite,
    StreamRead, StreamWrite, Write,
};

use crate::partition::Partition;
use crate::partition::wait_queue::Hold;
use crate::server::execute::job_request::{JobRequest, Request};

/// The relation of a command to the blocked clients of a partition.
#[derive(Default)]
pub(crate) struct Order {
    pub(crate) hold: Hold,
    /// True if it may make a key ready for one of them.
    pub(crate) may_wake: bool,
}

impl Order {
    pub(crate) fn of_request(partition: &Partition, request: Request<'_>) -> Self {
        match request {
            Request::Command(args, command) => Self::of(partition, Some(args), command),
            Request::Atomic(atomic) => Self::of_job(partition, atomic),
        }
    }

    /// `args` is missing for a write of `MOVE`.
    pub(crate) fn of(partition: &Partition, args: Option<Args<'_>>, command: &Command<'_>) -> Self {
        let mut order = Self::default();
        order.add(partition, command);
        // The attempt of a blocking command has its turn from the wait queue, and others wait for it.
        let is_blocking = |args| resolve(args).is_ok_and(|spec| spec.block_timeout(args).is_some());
        if !order.hold.is_empty() && args.is_some_and(is_blocking) {
            Self::default()
        } else {
            order
        }
    }

    fn of_job(partition: &Partition, request: &JobRequest) -> Self {
        if let Some((args, command)) = request.single() {
            return Self::of(partition, Some(args), command);
        }
        let mut order = Self::default();
        order.add_keys(partition, request.watched_keys());
        request.commands().for_each(|command| order.add(partition, command));
        order
    }

    fn add(&mut self, partition: &Partition, command: &Command<'_>) {
        match command {
            // No blocked client changes its reply. `XREAD` resolves `$` with it, and must miss no entry meanwhile.
            Command::Read(Read::Collection {
                op: CollectionRead::Stream(StreamRead::Range { .. }),
                ..
            }) => {}
            Command::Read(read) => self.add_keys(partition, keys_of_read(read)),
            Command::Write(write) => {
                if partition.add_to_hold(&mut self.hold, keys_of_write(write)) {
                    self.hold.is_required |= !keeps_elements(write);
                    self.may_wake |= may_wake(write);
                }
            }
            Command::Lease(load) => self.add_keys(partition, [load.key()]),
            Command::Atomic(AtomicCommand::Script(call)) => {
                if call.keys().is_empty() {
                    self.hold.add_all_keys();
                }
                self.add_keys(partition, call.keys().iter().copied());
                self.may_wake |= !call.is_read_only;
            }
            Command::Atomic(AtomicCommand::Watch { keys }) => {
                self.add_keys(partition, keys.iter().copied());
            }
            // These are rejected inside a job.
            Command::Atomic(AtomicCommand::Exec { .. } | AtomicCommand::Routed { .. }) => {}
            // Its evaluation rejects another database.
            &Command::Database(DatabaseCommand::Copy { from, to, replace, .. }) => {
                self.add(partition, &Command::Write(Write::Copy { from, to, replace }));
            }
            Command::Keyspace(_) => self.hold.add_all_keys(),
            Command::Database(_)
            | Command::Transaction(_)
            | Command::Session(_)
            | Command::Server(_) => {}
        }
    }

    fn add_keys<'k>(&mut self, partition: &Partition, keys: impl IntoIterator<Item = &'k [u8]>) {
        self.hold.is_required |= partition.add_to_hold(&mut self.hold, keys);
    }
}

/// Returns true for the frequent writes of job queues after which a woken client still finds an element.
fn keeps_elements(write: &Write<'_>) -> bool {
    let Write::Collection { op, .. } = write else {
        return matches!(write, Write::Expire { expiry: Expiry::After(1000..), .. });
    };
    matches!(
        op,
        CollectionWrite::List {
            op: ListWrite::Push { .. }
                | ListWrite::Trim { first: 0, last: -1 | 99.. }
                | ListWrite::Trim { first: ..=-100, last: -1 }
        } | CollectionWrite::SortedSet { op: SortedSetWrite::Add { .. } }
            | CollectionWrite::Stream {
                op: StreamWrite::Add { .. }
                    | StreamWrite::AddWithReferences { .. }
                    | StreamWrite::AddSized { .. }
                    | StreamWrite::Group { op: GroupWrite::Acknowledge { .. }, .. }
            }
    )
}

/// Returns false for the writes with which workers complete their jobs, often many in one pipeline.
fn may_wake(write: &Write<'_>) -> bool {
    let Write::Collection { op, .. } = write else { return true };
    !matches!(
        op,
        CollectionWrite::List { op: ListWrite::Pop { .. } | ListWrite::Remove { .. } }
            | CollectionWrite::SortedSet {
                op: SortedSetWrite::Pop { .. } | SortedSetWrite::Remove { .. }
            }
            | CollectionWrite::Stream {
                op: StreamWrite::Delete { .. }
                    | StreamWrite::DeleteWithReferences { .. }
                    | StreamWrite::Group { op: GroupWrite::Acknowledge { .. }, .. }
            }
    )
}
