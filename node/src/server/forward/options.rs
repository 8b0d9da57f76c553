//! The options of a client in a forwarded request. Each is a *marker*: a command without a reply, before those to which it
//! applies.
//!
//! - `CLIENT NO-TOUCH ON` applies to the rest of the request.
//! - `HOARD.TRACK marker` names the tracking client, until the next one.
//! - `HOARD.USER name generation index` names the restricted user of the next script. The leader uses the rules of that
//!   epoch, or later ones.
//! - `HOARD.DEFER` sets [`RequestContext::follows_message`] for the rest of the request.
//!
//! Those of Scatterhoard are not in the command table, so no client can send them.

use scatterhoard_command::{ClientCommand, Command, SessionCommand};
use scatterhoard_resp::{Args, Encoder, Protocol};
use scatterhoard_ring::{Epoch, Generation, NodeId, PartitionId};
use scatterhoard_wire::field::Field;

use super::Pipeline;
use crate::invalidation::tracking::relay::{self, Marker};
use crate::peer::forward::Senders;
use crate::server::context::ServerContext;
use crate::server::execute::job_request::JobRequest;
use crate::server::execute::script_user::ScriptUser;
use crate::server::request::RequestContext;

const TRACK: &[u8] = b"HOARD.TRACK";
const DEFER: &[u8] = b"HOARD.DEFER";
const USER: &[u8] = b"HOARD.USER";

/// The markers of a pipeline so far.
#[derive(Default)]
pub(crate) struct SentOptions {
    tracking: Marker,
    follows_message: bool,
}

impl Pipeline {
    /// Appends the markers for the next command. `job` is set for a script or a transaction.
    pub(crate) fn put_options(
        &mut self,
        core: &ServerContext,
        context: &RequestContext,
        partition: PartitionId,
        job: Option<&JobRequest>,
    ) {
        let requester = context.requester;
        if requester.no_touch && self.requests.is_empty() {
            self.put_marker(&[b"CLIENT", b"NO-TOUCH", b"ON"]);
        }
        let tracking = relay::mark(&core.invalidation, (partition, self.node), requester);
        if std::mem::replace(&mut self.options.tracking, tracking) != tracking {
            self.put_marker(&[TRACK, &tracking.encode()]);
        }
        let Some(job) = job else { return };
        if context.follows_message && !std::mem::replace(&mut self.options.follows_message, true) {
            self.put_marker(&[DEFER]);
        }
        if let Some(ScriptUser { user, epoch, .. }) = &job.user
            && job.programs().next().is_some()
        {
            let numbers = [epoch.generation.number().to_string(), epoch.index.to_string()];
            self.put_marker(&[USER, &user.name, numbers[0].as_bytes(), numbers[1].as_bytes()]);
        }
    }

    fn put_marker(&mut self, words: &[&[u8]]) {
        Encoder::new(&mut self.requests, Protocol::Resp2).request(Args::from(words));
        self.senders = Senders::One;
    }
}

/// The receiver of the markers of one request.
pub(crate) struct ReceivedOptions {
    pub(crate) sender: NodeId,
    /// The user of the next script.
    pub(crate) user: Option<ScriptUser>,
}

/// Returns true for a valid command that is a marker.
pub(crate) fn is_marker(command: &Command<'_>) -> bool {
    matches!(command, Command::Session(SessionCommand::Client(ClientCommand::NoTouch { on: true })))
}

impl ReceivedOptions {
    /// Applies a marker. `None`: this is another request, or this node cannot get the rules of its user in time.
    pub(crate) async fn apply(
        &mut self,
        core: &ServerContext,
        context: &mut RequestContext,
        args: Args<'_>,
    ) -> Option<()> {
        match Vec::from_iter(args.iter().take(5))[..] {
            [b"CLIENT", b"NO-TOUCH", b"ON"] => context.requester.no_touch = true,
            [DEFER] => context.follows_message = true,
            [TRACK, marker] => {
                let marker = (self.sender, Marker::decode(marker)?);
                context.requester =
                    relay::requester_for(&core.invalidation, marker, context.requester);
            }
            [USER, name, generation, index] => {
                let generation = Generation::new(str::from_utf8(generation).ok()?.parse().ok()?);
                let epoch = Epoch { generation, index: str::from_utf8(index).ok()?.parse().ok()? };
                self.user =
                    Some(ScriptUser::at_epoch(core, name, epoch, context.deadline()?).await?);
            }
            _ => return None,
        }
        Some(())
    }
}
