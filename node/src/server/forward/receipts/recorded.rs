//! The recorded messages of a leader with its receipts.

use scatterhoard_recorded::{Transcript, assert_all_occur};

use super::Certainty::{Complete, Incomplete, TermNotEnded};
use super::{Receipt, ReceiptsResponse};

#[test]
fn messages_are_those_of_0_1_1() {
    let mut transcript = Transcript::open("0.1.1/receipts.txt");
    let certainties = [TermNotEnded, Complete, Incomplete];
    assert_all_occur!(certainties; TermNotEnded, Complete, Incomplete);
    let receipt = |position, reply: &'static str| Receipt { position, reply: reply.into() };
    let responses = certainties.map(|certainty| ReceiptsResponse {
        certainty,
        receipts: vec![receipt(3, ":1\r\n"), receipt(5, "")],
    });
    transcript.check_layouts("responses", &responses);
}
