//! The recorded messages for subscriptions are decoded to the same values, and encoded to the same bytes.

use scatterhoard_command::TopicKind;
use scatterhoard_recorded::Transcript;
use scatterhoard_ring::NodeId;
use scatterhoard_store::EventFilter;
use scatterhoard_wire::field::Field;

use super::wire::*;

#[test]
fn requests_and_responses_are_those_of_5078941() {
    let mut transcript = Transcript::open("5078941/pubsub.txt");
    let update = |kind| Update { kind, name: b"news", counts: Counts { all: 3, any_key: 2 } };
    let message = |kind| Message { kind, channel: b"news", payload: b"hi" };
    let request = PubSubRequest {
        sequence: 300,
        is_first: true,
        is_complete: false,
        setting: EventsSetting { stamp: 77, filter_bits: 0x0102 },
        updates: [TopicKind::Channel, TopicKind::Pattern, TopicKind::Shard].map(update).into(),
        messages: [MessageKind::Global, MessageKind::Shard, MessageKind::Notification]
            .map(message)
            .into(),
    };
    let block = transcript.block("all kinds of updates and messages");
    block.check_bytes("request", &request.encode());
    assert_eq!(PubSubRequest::decode(&block.bytes("request")[..]).unwrap(), request);
    block.check_bytes("used", &PubSubResponse::Used.encode());
    block.check_bytes("unused", &PubSubResponse::Unused.encode());

    let block = transcript.block("bits of notify-keyspace-events");
    for letter in "K E g $ l s h z x e t m d n".split(' ') {
        block.check_bytes(letter, &letter.parse::<EventFilter>().unwrap().bits().to_be_bytes());
    }
}

#[test]
fn relayed_requests_are_those_of_0_1_4() {
    let mut transcript = Transcript::open("0.1.4/pubsub.txt");
    for (name, body) in [("a relayed request", &b"body"[..]), ("a probe", b"")] {
        let request = RelayedRequest { from: NodeId::new(1), to: NodeId::new(2), body };
        let block = transcript.block(name);
        block.check_bytes("request", &request.encode());
        assert_eq!(RelayedRequest::decode(&block.bytes("request")[..]).unwrap(), request);
    }
}
