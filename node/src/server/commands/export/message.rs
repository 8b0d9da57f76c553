//! Messages of an export between nodes: a request for each piece of a page.

use bytes::Bytes;
use scatterhoard_ring::{Database, DatabaseSlot, Slot};
use scatterhoard_store::Cursor;
use scatterhoard_wire::field::{Counted, Optional, Rest};
use scatterhoard_wire::layout;

use crate::peer::request::requests;

const VERSION: u8 = 1;

requests! { Export on Bulk: PieceRequest as Layout => Piece as Layout; }

layout! {
    #[derive(Clone, Copy)]
    pub(crate) struct PieceRequest (version VERSION) {
        /// Identifies one attempt to read the page.
        pub(super) nonce: u64,
        /// The first request has 0. A gap or a repetition ends the attempt.
        pub(super) number: u64,
        pub(super) page: PageRequest,
    }

    /// Names slots and no partition, so it stays valid after a reshape.
    #[derive(Clone, Copy)]
    pub(super) struct PageRequest {
        pub(super) database: Database,
        pub(super) cursor: u64,
        /// The page has no keys after this slot.
        pub(super) last: Slot,
        /// The RDB version.
        pub(super) version: u8,
        pub(super) purpose: Purpose,
    }

    #[derive(Clone, Copy, PartialEq, Eq)]
    pub(super) enum Purpose {
        /// Only the end of the page.
        Survey = 1,
        /// The data file of the whole partition, as in a backup.
        Copy = 2,
    }

    /// The response. An empty one means that the leader is still working.
    #[derive(Default)]
    pub(crate) struct Piece {
        pub(super) end: Option<PageEnd> as Optional,
        pub(super) bytes: Bytes as Rest,
    }

    #[derive(Default)]
    pub(super) struct PageEnd {
        /// The cursor of the next page.
        pub(super) next: Option<u64> as Optional,
        /// Includes the unsupported keys.
        pub(super) keys_count: u32,
        pub(super) tagged_count: u32,
        pub(super) has_streams: bool,
        /// A sentence for each key that is left out.
        pub(super) unsupported: Vec<Bytes> as Counted<u32>,
    }
}

impl PageRequest {
    /// The slot whose leader has the page.
    pub(super) fn start(&self) -> DatabaseSlot {
        let slot = Cursor::new(self.cursor).slot().unwrap_or(self.last);
        DatabaseSlot { database: self.database, slot }
    }
}
