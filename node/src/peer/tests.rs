//! Typed requests, from the body that a handler gets to the result of the call.

use bytes::Bytes;
use scatterhoard_cluster::{Responder, RpcError};
use scatterhoard_wire::layout;

use super::incoming::{Incoming, Reply};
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
