//! The recorded messages of continued responses to forwarded commands.

use scatterhoard_recorded::Transcript;

use super::{ContinueRequest, ContinueResponse, Piece};

#[test]
fn messages_are_those_of_0_1_1() {
    let mut transcript = Transcript::open("0.1.1/continued.txt");
    transcript.check_layouts("request", &[ContinueRequest { nonce: 0x0102 }]);
    let piece = Piece { response_bytes: 9, parts: vec!["ab".into(), "c".into()] };
    transcript
        .check_layouts("responses", &[None, Some(piece)].map(|piece| ContinueResponse { piece }));
}
