//! Requests that a leader evaluates: scripts, transactions, and commands that are more than one read or step.
//!
//! A node parses such a request once, when it arrives. Routing, retries and the evaluation share the result. It is
//! encoded again only for another node.

use std::sync::Arc;

use scatterhoard_cluster::PREFAULT_BYTES_MIN;
use scatterhoard_command::{
    AtomicCommand, Command, Keys, OwnedCommand, ProgramName, keys_in_transaction, parse,
};
use scatterhoard_resp::{Args, Encoder};
use scatterhoard_ring::Slot;
use scatterhoard_store::{UnixMillis, Write};

use super::plain;
use super::script_user::ScriptUser;
use crate::clock::WallClock as _;
use crate::origin::Origin;
use crate::server::buffer::BudgetShare;
use crate::server::context::ServerContext;
use crate::server::errors::ErrorReply;
use crate::server::request::Effect;

/// Number of commands of a transaction that are parsed in about a millisecond. Other tasks run in between.
const SLICE_COMMANDS_COUNT: usize = 2048;

/// A command for a batch.
#[derive(Clone, Copy)]
pub(crate) enum Request<'r> {
    Command(Args<'r>, &'r Command<'r>),
    /// A script or a transaction.
    Atomic(&'r Arc<JobRequest>),
}

impl<'r> Request<'r> {
    pub(crate) fn of_copy(copy: &'r Arc<JobRequest>) -> Self {
        match copy.single() {
            Some((_, Command::Atomic(_))) | None => Self::Atomic(copy),
            Some((args, command)) => Self::Command(args, command),
        }
    }

    pub(crate) fn effect(self) -> Effect {
        match self {
            Self::Command(_, command) => Effect::of(command),
            Self::Atomic(atomic) => atomic.effect(),
        }
    }

    /// The origin that decides between forwarding and redirection. A client cannot compute the slot of a row.
    pub(crate) fn routed_as(self, origin: Origin) -> Origin {
        match (self, origin) {
            (Self::Command(_, Command::Write(Write::Enqueue { .. })), Origin::Cluster) => {
                Origin::AnyKey
            }
            _ => origin,
        }
    }
}

/// A request that a leader evaluates as one atomic operation.
pub(crate) struct JobRequest {
    /// Set if the request came as `HOARD.ROUTE`.
    pub(crate) routing: Option<Routing>,
    pub(crate) body: Body,
    /// `None`: its scripts have all permissions.
    pub(crate) user: Option<ScriptUser>,
    /// Set for a [plain] transaction with keys in several slots: the effect of all its commands.
    pub(crate) divided_effect: Option<Effect>,
    /// Counts the commands of a transaction that has arrived whole. A session counts those that it has queued.
    _share: Option<BudgetShare>,
}

/// Information of the sender that a leader may lack.
pub(crate) struct Routing {
    /// A slot of the partition that evaluates the request, which may have no keys.
    pub(crate) slot: Slot,
    /// Source code of the scripts that the request names by their SHA-1.
    pub(crate) scripts: Vec<Vec<u8>>,
}

pub(crate) enum Body {
    /// A script, `HOARD.WATCH`, or a command with keys.
    Command(OwnedCommand),
    Transaction {
        watched: Vec<WatchedKey>,
        commands: Vec<OwnedCommand>,
    },
}

/// A key, and the token that its leader has issued for `WATCH`.
pub(crate) struct WatchedKey {
    pub(crate) key: Vec<u8>,
    pub(crate) token: Vec<u8>,
}

impl WatchedKey {
    pub(crate) fn new(key: &[u8], token: &[u8]) -> Self {
        Self { key: key.to_vec(), token: token.to_vec() }
    }

    pub(crate) fn held_bytes(&self) -> usize {
        size_of::<Self>() + self.key.len() + self.token.len()
    }
}

impl JobRequest {
    pub(crate) fn new(body: Body, user: Option<ScriptUser>) -> Arc<Self> {
        Arc::new(Self { routing: None, body, user, divided_effect: None, _share: None })
    }

    /// As [`Self::new`], for a transaction that may be divided if it is plain.
    pub(crate) fn divisible(body: Body, user: Option<ScriptUser>) -> Arc<Self> {
        let divided_effect = plain::effect_across_slots(&body);
        Arc::new(Self { routing: None, body, user, divided_effect, _share: None })
    }

    /// Copies a request that was parsed as this command. Other tasks run while a large one is copied.
    pub(crate) async fn of_atomic(
        core: &ServerContext,
        (args, command): (Args<'_>, &AtomicCommand<'_>),
        user: Option<ScriptUser>,
    ) -> Result<Arc<Self>, ErrorReply> {
        let bytes = args.iter().map(<[u8]>::len).sum();
        if bytes >= PREFAULT_BYTES_MIN {
            Box::pin(core.clients.buffers.prefault(bytes)).await;
        }
        let AtomicCommand::Routed { slot, scripts, command: words } = command else {
            return Ok(Arc::new(Self { user, ..Self::copy(core, args, Some(command)).await? }));
        };
        let args = Args::from(words);
        let inner = match parse(args, core.shared.wall.now()) {
            Ok(Command::Atomic(inner)) => Some(inner),
            Ok(_) | Err(_) => None,
        };
        let scripts = scripts.iter().map(|source| source.to_vec()).collect();
        let routing = Some(Routing { slot: *slot, scripts });
        let copy = Self::copy(core, args, inner.as_ref()).await?;
        // Its keys are not compared with the slots of its partition before the evaluation.
        Ok(Arc::new(Self { routing, user, divided_effect: None, ..copy }))
    }

    /// `command` is `None` if the request is no script or transaction.
    async fn copy(
        core: &ServerContext,
        args: Args<'_>,
        command: Option<&AtomicCommand<'_>>,
    ) -> Result<Self, ErrorReply> {
        let Some(AtomicCommand::Exec { watched, commands: words }) = command else {
            let body = Body::Command(match command {
                Some(AtomicCommand::Script(call)) => OwnedCommand::of_script(args, call),
                Some(_) | None => OwnedCommand::parse(args, core.shared.wall.now()),
            });
            return Ok(Self {
                routing: None,
                body,
                user: None,
                divided_effect: None,
                _share: None,
            });
        };
        // A parsed command is many times larger than a short request.
        let mut share = BudgetShare::new(&core.clients.buffers);
        share
            .resize(words.len() * OwnedCommand::EMPTY_BYTES)
            .or(Err(ErrorReply::NoClientMemory))?;
        let now = core.shared.wall.now();
        let mut commands = Vec::with_capacity(words.len());
        for slice in words.chunks(SLICE_COMMANDS_COUNT) {
            if !commands.is_empty() {
                tokio::task::yield_now().await;
            }
            commands.extend(slice.iter().map(|words| OwnedCommand::parse(Args::from(words), now)));
        }
        let watched = watched.iter().map(|&(key, token)| WatchedKey::new(key, token)).collect();
        let body = Body::Transaction { watched, commands };
        let divided_effect = plain::effect_across_slots(&body);
        Ok(Self { routing: None, body, user: None, divided_effect, _share: Some(share) })
    }

    /// Copies a command with keys.
    pub(crate) fn of_command(args: Args<'_>, now: UnixMillis) -> Arc<Self> {
        Self::new(Body::Command(OwnedCommand::parse(args, now)), None)
    }

    /// The words and the command, if the request is nothing else.
    pub(crate) fn single(&self) -> Option<(Args<'_>, &Command<'_>)> {
        match (&self.routing, &self.body) {
            (None, Body::Command(owned)) => Some((owned.args(), owned.command().ok()?)),
            (Some(_), _) | (None, Body::Transaction { .. }) => None,
        }
    }

    /// Returns true for a script or a transaction that has not come as `HOARD.ROUTE`, and may need that.
    pub(crate) fn may_be_routed(&self) -> bool {
        match self.single() {
            Some((_, command)) => matches!(command, Command::Atomic(AtomicCommand::Script(_))),
            None => self.routing.is_none() && self.divided_effect.is_none(),
        }
    }

    /// Returns true for a command or a transaction with several keys that do not depend on each other.
    pub(crate) fn is_divisible(&self) -> bool {
        match self.single() {
            Some((_, Command::Read(read))) => read.division().is_some(),
            Some((_, Command::Write(write))) => write.division().is_some(),
            Some(_) | None => self.divided_effect.is_some(),
        }
    }

    fn parts(&self) -> (&[WatchedKey], &[OwnedCommand]) {
        match &self.body {
            Body::Command(command) => (&[], std::slice::from_ref(command)),
            Body::Transaction { watched, commands } => (watched, commands),
        }
    }

    pub(crate) fn watched_keys(&self) -> impl Iterator<Item = &[u8]> {
        self.parts().0.iter().map(|watched| &watched.key[..])
    }

    /// All commands, with their words.
    pub(crate) fn owned_commands(&self) -> &[OwnedCommand] {
        self.parts().1
    }

    /// The valid commands.
    pub(crate) fn commands(&self) -> impl Iterator<Item = &Command<'_>> {
        self.parts().1.iter().filter_map(|owned| owned.command().ok())
    }

    /// The declared keys. A script may use others.
    pub(crate) fn keys(&self) -> impl Iterator<Item = &[u8]> {
        let is_single = self.single().is_some();
        self.watched_keys().chain(self.commands().flat_map(move |command| match command {
            Command::Atomic(AtomicCommand::Watch { keys }) if is_single => Keys::listed(keys),
            _ => keys_in_transaction(command),
        }))
    }

    /// The scripts and functions that it calls.
    pub(crate) fn programs(&self) -> impl Iterator<Item = ProgramName<'_>> {
        self.commands().filter_map(|command| match command {
            Command::Atomic(AtomicCommand::Script(call)) => Some(call.program),
            _ => None,
        })
    }

    pub(crate) fn effect(&self) -> Effect {
        self.single().map_or(Effect::Writes, |(_, command)| Effect::of(command))
    }

    /// Returns true if none of its commands can write, also in a transaction.
    pub(super) fn only_reads(&self) -> bool {
        self.parts().1.iter().all(|it| it.command().is_ok_and(|it| Effect::of(it) == Effect::Reads))
    }

    pub(crate) fn held_bytes(&self) -> usize {
        let (watched, commands) = self.parts();
        let scripts = self.routing.iter().flat_map(|routing| &routing.scripts);
        scripts.map(Vec::len).sum::<usize>()
            + watched.iter().map(WatchedKey::held_bytes).sum::<usize>()
            + commands.iter().map(OwnedCommand::held_bytes).sum::<usize>()
    }

    /// The length of the words of its commands.
    pub(crate) fn words_bytes(&self) -> usize {
        self.parts().1.iter().flat_map(OwnedCommand::args).map(<[u8]>::len).sum()
    }

    /// The number of words in the encoded body.
    pub(crate) fn words_count(&self) -> usize {
        match &self.body {
            Body::Command(command) => command.args().len(),
            Body::Transaction { watched, commands } => {
                2 + 2 * watched.len() + commands.iter().map(|it| 1 + it.args().len()).sum::<usize>()
            }
        }
    }

    /// Encodes it for another node, as it has arrived.
    pub(crate) fn encode(&self, out: &mut Encoder<'_>) {
        if let Some(Routing { slot, scripts }) = &self.routing {
            return self.encode_routed(*slot, scripts.iter().map(Vec::as_slice), out);
        }
        out.array(self.words_count());
        self.encode_body(out);
    }

    /// Encodes it as `HOARD.ROUTE`, with the source code of scripts.
    pub(crate) fn encode_routed<'s>(
        &self,
        slot: Slot,
        scripts: impl ExactSizeIterator<Item = &'s [u8]>,
        out: &mut Encoder<'_>,
    ) {
        out.array(3 + scripts.len() + self.words_count());
        out.bulk(b"HOARD.ROUTE");
        out.bulk(slot.to_string().as_bytes());
        encode_counted(scripts.len(), scripts, out);
        self.encode_body(out);
    }

    fn encode_body(&self, out: &mut Encoder<'_>) {
        match &self.body {
            Body::Command(command) => command.args().iter().for_each(|word| out.bulk(word)),
            Body::Transaction { watched, commands } => {
                out.bulk(b"HOARD.EXEC");
                let words = watched.iter().flat_map(|it| [&it.key[..], &it.token[..]]);
                encode_counted(2 * watched.len(), words, out);
                for args in commands.iter().map(OwnedCommand::args) {
                    encode_counted(args.len(), args.iter(), out);
                }
            }
        }
    }
}

/// A number, and that many words.
fn encode_counted<'w>(count: usize, words: impl Iterator<Item = &'w [u8]>, out: &mut Encoder<'_>) {
    out.bulk(count.to_string().as_bytes());
    words.for_each(|word| out.bulk(word));
}

#[cfg(test)]
mod tests {
    use scatterhoard_resp::Protocol;

    use super::*;
    use crate::server::buffer::SHARED_BYTES_MAX;
    use crate::server::dispatch::batch::tests::{node, request};

    #[tokio::test]
    async fn a_request_is_forwarded_as_it_has_arrived() {
        let node = node().await;
        for (line, keys) in [
            ("EVAL code 1 k a", "k"),
            ("HOARD.WATCH k l", "k l"),
            ("HOARD.EXEC 2 w token 2 GET k 1 UNKNOWN 0 4 EVAL code 1 l", "w k l"),
            ("HOARD.ROUTE 7 1 code HOARD.EXEC 0 2 INCR k", "k"),
            ("HOARD.ROUTE 7 0 HOARD.ROUTE 8 0 GET k", ""),
        ] {
            let words: Vec<_> = line.split(' ').map(str::as_bytes).collect();
            let args = Args::from(&words);
            let Ok(Command::Atomic(command)) = parse(args, UnixMillis::default()) else {
                panic!("{line} is atomic");
            };
            let parsed = JobRequest::of_atomic(&node.core, (args, &command), None).await.unwrap();
            let mut encoded = Vec::new();
            parsed.encode(&mut Encoder::new(&mut encoded, Protocol::Resp2));
            assert_eq!(encoded, request(&words), "{line}");
            assert_eq!(Vec::from_iter(parsed.keys()).join(&b' '), keys.as_bytes(), "{line}");
        }
        node.shutdown().await;
    }

    #[tokio::test]
    async fn parsed_transactions_count_as_memory_of_clients() {
        let node = node().await;
        let command =
            AtomicCommand::Exec { watched: Vec::new(), commands: vec![Vec::new(); 100_000] };
        let words = [&b"HOARD.EXEC"[..]];
        let copy = || JobRequest::of_atomic(&node.core, (Args::from(&words), &command), None);
        let mut others = BudgetShare::new(&node.core.clients.buffers);
        others.resize(SHARED_BYTES_MAX - 150_000 * OwnedCommand::EMPTY_BYTES).unwrap();
        let first = copy().await.unwrap();
        assert_eq!(copy().await.err(), Some(ErrorReply::NoClientMemory));
        drop(first);
        assert!(copy().await.is_ok());
        node.shutdown().await;
    }
}
