//! The recorded messages of tracking across nodes.

use std::num::NonZeroU64;

use scatterhoard_recorded::{Transcript, assert_all_occur};
use scatterhoard_ring::{Generation, PartitionId};

use super::message::Event::{Invalidate, NewProxy};
use super::message::Recipient::{Broadcast, Reader, Target};
use super::message::*;
use crate::partition::listener::TrackingId;
use crate::peer::fence::LeaderTerm;

#[test]
fn messages_are_those_of_0_1_1() {
    let mut transcript = Transcript::open("0.1.1/tracking.txt");
    let client = TrackingId::new(NonZeroU64::MIN);
    let marker = |reader, writer| Marker { stream: 2, reader, writer };
    transcript.check_layouts("markers", &[marker(Some(client), None), marker(None, Some(client))]);

    let prefixes = Some(Prefixes { version: 4, all: vec!["k".into()] });
    let poll = Poll { received: 3, may_wait: true, prefixes, ended: vec![client], closed: vec![5] };
    let requests =
        [Some(poll), Some(Poll::default()), None].map(|poll| StreamRequest { stream: 2, poll });
    transcript.check_layouts("requests", &requests);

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
    transcript.check_layouts("responses", &[Some(batch), None].map(|batch| PollResponse { batch }));
}
