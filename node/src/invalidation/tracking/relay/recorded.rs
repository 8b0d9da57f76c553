//! The recorded messages of tracking across nodes.

use std::num::NonZeroU64;

use scatterhoard_recorded::{Transcript, assert_all_occur};
use scatterhoard_ring::{Generation, PartitionId};
use scatterhoard_wire::field::Field;

use super::message::Event::{Invalidate, NewProxy};
use super::message::Recipient::{Broadcast, Reader, Target};
use super::message::*;
use crate::partition::listener::TrackingId;
use crate::peer::fence::LeaderTerm;

/// Also checks that truncated messages are rejected.
fn check<T: for<'a> Field<'a>>(transcript: &mut Transcript, input: &str, messages: &[T]) {
    transcript.check_layouts(input, messages);
    for bytes in messages.iter().map(Field::encode) {
        assert!((0..bytes.len()).all(|end| T::decode(&bytes[..end]).is_none()), "{input}");
    }
}

#[test]
fn messages_are_those_of_0_1_1() {
    let mut transcript = Transcript::open("0.1.1/tracking.txt");
    let client = TrackingId::new(NonZeroU64::MIN);
    let marker = |reader, writer| Marker { stream: 2, reader, writer };
    check(&mut transcript, "markers", &[marker(Some(client), None), marker(None, Some(client))]);

    let prefixes = Some(Prefixes { version: 4, all: vec!["k".into()] });
    let poll = Poll { received: 3, may_wait: true, prefixes, ended: vec![client], closed: vec![5] };
    let requests =
        [Some(poll), Some(Poll::default()), None].map(|poll| StreamRequest { stream: 2, poll });
    check(&mut transcript, "requests", &requests);

    let key = |prefix_bytes| Keys::One { key: "k".into(), prefix_bytes };
    let events = vec![
        NewProxy { client },
        Invalidate { recipient: Reader { client }, keys: Keys::All },
        Invalidate { recipient: Broadcast { writer: None }, keys: Keys::All },
        Invalidate { recipient: Broadcast { writer: Some(client) }, keys: key(None) },
        Invalidate { recipient: Target { client: 5 }, keys: key(Some(1)) },
    ];
    assert_all_occur!(events; NewProxy { .. }, Invalidate {
        recipient: Reader { .. } | Broadcast { .. } | Target { .. },
        keys: Keys::All | Keys::One { .. },
    });
    let term = LeaderTerm { generation: Generation::new(7), term: 8 };
    let batch = EventBatch { first: 3, events, leases: vec![(PartitionId::new(6), term)] };
    check(&mut transcript, "responses", &[Some(batch), None].map(|batch| PollResponse { batch }));
}
