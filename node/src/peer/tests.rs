//! Typed requests, from the body that a handler gets to the result of the call.

use std::time::Duration;

use bytes::Bytes;
use scatterhoard_cluster::{Responder, RpcError};
use scatterhoard_ring::NodeId;
use scatterhoard_wire::layout;

use super::incoming::{Incoming, Reply};
use super::paged::{PagedResponses, PagingLimits};
use super::request::{CallError, CallResult, Request, decode, requests};

layout! {
    struct Double (version 1) { number: u8 }
}

requests! {
    Clock on Control: Double as Layout => u8 as Layout;
}

/// Passes a body to `serve`. The returned function gives the caller's result, once there is one.
fn deliver<F: FnOnce(Incoming)>(
    body: &'static [u8],
    serve: F,
) -> impl FnMut() -> Option<CallResult<Double>> + use<F> {
    let (responder, mut response) = Responder::local();
    serve(Incoming { kind: Double::KIND, body: Bytes::from_static(body), responder });
    move || response.try_recv().ok().map(decode::<Double>)
}

#[test]
fn a_handler_gets_only_valid_requests() {
    let double = |incoming: Incoming| incoming.answer(|it: Double| 2 * it.number);
    assert_eq!(deliver(&[1, 21], double)(), Some(Ok(42)));
    for malformed in [&[][..], &[1], &[2, 21]] {
        let result = deliver(malformed, double)();
        assert!(matches!(result, Some(Err(CallError::NotExecuted(RpcError::Refused(_))))));
    }
}

#[test]
fn only_a_request_that_was_refused_or_never_sent_counts_as_not_executed() {
    for error in [
        RpcError::NotSent("no route".to_owned()),
        RpcError::Refused("busy".to_owned()),
        RpcError::DeadlineExceeded { sent: false },
    ] {
        assert_eq!(decode::<Double>(Err(error.clone())), Err(CallError::NotExecuted(error)));
    }
    for error in [RpcError::NoReply, RpcError::DeadlineExceeded { sent: true }] {
        assert_eq!(decode::<Double>(Err(error.clone())), Err(CallError::Unanswered(error)));
    }
    assert!(matches!(decode::<Double>(Ok(Bytes::new())), Err(CallError::Malformed(_))));
    let mut dropped = deliver(&[1, 21], |it| it.handle(|_, _: Reply<Double>| ()));
    assert_eq!(dropped(), Some(Err(CallError::Unanswered(RpcError::NoReply))));
}

#[tokio::test(start_paused = true)]
async fn a_paged_response_gets_one_poll_at_a_time_until_it_is_closed() {
    let limits = PagingLimits { count_max: 2, idle_time_max: Duration::from_secs(10) };
    let (responses, key) = (PagedResponses::<Double>::default(), |nonce| (NodeId::new(1), nonce));
    let poll = |nonce| {
        deliver(&[1, 21], |it| {
            it.handle(|poll, reply| {
                responses.pass(key(nonce), poll, reply).unwrap_or_else(|it| it.refuse("no"));
            });
        })()
    };
    let refused = Some(Err(CallError::NotExecuted(RpcError::Refused("no".to_owned()))));
    assert_eq!(poll(1), refused);
    let mut polls = responses.open(key(1), limits).unwrap();
    assert!(responses.open(key(1), limits).is_none(), "it is already open");
    let _second = responses.open(key(2), limits).unwrap();
    assert!(responses.open(key(3), limits).is_none(), "there are too many");

    assert_eq!(poll(1), None);
    assert_eq!(poll(1), refused);
    assert_eq!(polls.next().await.map(|(poll, _)| poll.number), Some(21));
    assert!(polls.next().await.is_none(), "the receiver has gone");
    drop(polls);
    assert_eq!(poll(1), refused);
    assert!(responses.open(key(3), limits).is_some());
}
