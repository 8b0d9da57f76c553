//! The recorded messages of `MOVE`.

use scatterhoard_recorded::{Transcript, assert_all_occur};
use scatterhoard_ring::Database;
use scatterhoard_store::MoveDecision::{Declined, Exists, Inserted};

use super::message::Action::{Move, Offer, Probe};
use super::message::Request;
use super::message::Response::{Decided, Ready, Reply, Retry};

#[test]
fn messages_are_those_of_0_1_1() {
    let mut transcript = Transcript::open("0.1.1/key-move.txt");
    let other = Database::UNSHARDED_ZERO;
    let actions = [Probe, Move { to: other }, Offer { from: other, id: 9, image: "v".into() }];
    assert_all_occur!(actions; Probe, Move { .. }, Offer { .. });
    let requests =
        actions.map(|action| Request { database: Database::ZERO, key: "k".into(), action });
    transcript.check_layouts("requests", &requests);
    let mut responses = vec![Retry, Reply { encoded: ":1\r\n".into() }, Ready];
    responses.extend([Inserted, Exists, Declined].map(|decision| Decided { decision }));
    assert_all_occur!(responses; Retry, Reply { .. }, Ready, Decided { decision: Inserted | Exists | Declined });
    transcript.check_layouts("responses", &responses);
}
