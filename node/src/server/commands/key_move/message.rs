//! Messages of `MOVE`. Each request goes to the leader of a key in one database.

use bytes::Bytes;
use scatterhoard_resp::{Encoder, Protocol};
use scatterhoard_ring::{Database, DatabaseSlot, Slot};
use scatterhoard_store::MoveDecision;
use scatterhoard_wire::layout;

use crate::peer::foreign::Foreign;
use crate::peer::request::requests;
use crate::server::errors::{ErrorReply, put_error_reply};

const VERSION: u8 = 1;

requests! { KeyMove on Bulk: Request as Layout => Response as Layout; }

layout! {
    #[derive(Clone)]
    pub(crate) struct Request (version VERSION) {
        pub(super) database: Database,
        pub(super) key: Bytes,
        pub(super) action: Action,
    }

    #[derive(Clone)]
    pub(super) enum Action {
        /// Asks the target whether it would take the key.
        Probe = 0,
        /// Asks the source to execute the move.
        Move { to: Database } = 1,
        /// Asks the target for its decision.
        Offer { from: Database, id: u64, image: Bytes } = 2,
    }

    pub(crate) enum Response {
        /// The request may be repeated.
        Retry = 0,
        /// The encoded reply for the client, which is the same in both protocols.
        Reply { encoded: Bytes } = 1,
        /// The target would take the key.
        Ready = 2,
        /// The decision is committed and synced.
        Decided { decision: MoveDecision as Foreign } = 3,
    }

    impl enum MoveDecision as Foreign { Inserted = 0, Exists = 1, Declined = 2, }
}

impl Request {
    pub(super) fn location(&self) -> DatabaseSlot {
        DatabaseSlot { database: self.database, slot: Slot::for_key(&self.key) }
    }

    /// The response that stands for a lost one. Only a whole move cannot be repeated.
    pub(super) fn unanswered(&self) -> Response {
        match self.action {
            Action::Move { .. } => Response::error(&ErrorReply::InDoubt),
            Action::Probe | Action::Offer { .. } => Response::Retry,
        }
    }
}

impl Response {
    pub(super) fn reply(encode: impl FnOnce(&mut Encoder<'_>)) -> Self {
        let mut encoded = Vec::new();
        encode(&mut Encoder::new(&mut encoded, Protocol::Resp2));
        Self::Reply { encoded: encoded.into() }
    }

    /// The reply after the last attempt.
    pub(super) fn into_reply(self) -> Bytes {
        match self {
            Self::Reply { encoded } => encoded,
            Self::Retry | Self::Ready | Self::Decided { .. } => {
                Self::error(&ErrorReply::ClusterDown).into_reply()
            }
        }
    }

    pub(super) fn count(moved_count: i64) -> Self {
        Self::reply(|out| out.integer(moved_count))
    }

    pub(super) fn error(error: &ErrorReply) -> Self {
        Self::reply(|out| put_error_reply(out, error))
    }
}
