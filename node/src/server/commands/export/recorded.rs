//! The recorded messages of an export.

use scatterhoard_recorded::Transcript;
use scatterhoard_ring::{Database, Slot};

use super::message::*;

#[test]
fn messages_are_those_of_0_1_1() {
    let mut transcript = Transcript::open("0.1.1/export.txt");
    let last = Slot::new(5).unwrap();
    let page = PageRequest {
        database: Database::UNSHARDED_ZERO,
        cursor: 4,
        last,
        version: 10,
        purpose: Purpose::Survey,
    };
    transcript.check_layouts("request", &[PieceRequest { nonce: 2, number: 3, page }]);
    let end = |next| PageEnd {
        next,
        keys_count: 2,
        tagged_count: 3,
        has_streams: true,
        unsupported: vec!["k".into()],
    };
    let pieces =
        [None, Some(end(Some(9))), Some(end(None))].map(|end| Piece { end, bytes: "rest".into() });
    transcript.check_layouts("pieces", &pieces);
    transcript.check_layouts("the leader is still working", &[Piece::default()]);
}
