//! Typed calls to other nodes. [`requests!`] declares the kind, the connection, the formats and the response of a request
//! once, for its sender and its [receiver](super::incoming).
//!
//! Forwarded commands and pub/sub do not use it: they assemble their bodies from parts that are already encoded.

use std::marker::PhantomData;
use std::net::SocketAddr;

use bytes::Bytes;
use scatterhoard_cluster::{ConnectionClass, Peers, RpcError, Target};
use scatterhoard_ring::Member;
use scatterhoard_wire::DecodeError;
use tokio::time::Instant;

use super::format::Format;
use super::kind::RequestKind;

/// Implements [`Request`]: `Kind on Class: Request as Format => Response as Format;`. The names of
/// [formats](super::format) need no import.
macro_rules! requests {
    ($(
        $kind:ident on $class:ident:
        $request:ty as $format:ty => $response:ty as $response_format:ty;
    )*) => {
        const _: () = {
            use $crate::peer::format::*;

            $(impl $crate::peer::request::Request for $request {
                const KIND: $crate::peer::kind::RequestKind = $crate::peer::kind::RequestKind::$kind;
                const CLASS: scatterhoard_cluster::ConnectionClass =
                    scatterhoard_cluster::ConnectionClass::$class;
                type Format = $format;
                type Response = $response;
                type ResponseFormat = $response_format;
            })*
        };
    };
}

pub(crate) use requests;

/// A request to another node.
pub(crate) trait Request: Sized + Send + 'static {
    const KIND: RequestKind;
    const CLASS: ConnectionClass;
    type Format: Format<Self>;
    type Response: Send + 'static;
    type ResponseFormat: Format<Self::Response>;

    /// Sends the request immediately, and returns the response. As in [`Peers::call`], dropping the future cancels it.
    fn call(
        &self,
        peers: &Peers,
        to: Target,
        deadline: Instant,
    ) -> impl Future<Output = CallResult<Self>> + Send + use<Self> {
        let body = Self::Format::to_body(self);
        let call = peers.call(to, Self::CLASS, Self::KIND.number(), body, deadline);
        async move { decode::<Self>(call.await) }
    }

    /// As [`Self::call`], over a new connection: see [`Peers::call_once`].
    fn call_once(
        &self,
        peers: &Peers,
        to: Target,
        deadline: Instant,
    ) -> impl Future<Output = CallResult<Self>> + Send + use<Self> {
        let call = peers.call_once(to, Self::KIND.number(), Self::Format::to_body(self), deadline);
        async move { decode::<Self>(call.await) }
    }

    /// As [`Self::call_once`]: see [`Peers::call_any_cluster`].
    fn call_any_cluster(
        &self,
        peers: &Peers,
        addr: SocketAddr,
        deadline: Instant,
    ) -> impl Future<Output = CallResult<Self>> + Send + use<Self> {
        let body = Self::Format::to_body(self);
        let call = peers.call_any_cluster(addr, Self::KIND.number(), body, deadline);
        async move { decode::<Self>(call.await) }
    }

    /// Sends the request one-way. It may be lost.
    fn send(&self, peers: &Peers, to: Target) {
        peers.send(to, Self::CLASS, Self::KIND.number(), Self::Format::to_body(self));
    }
}

pub(crate) type CallResult<R> = Result<<R as Request>::Response, CallError>;

/// Reason why a call has no response. The variants differ in the effect of the request.
#[derive(Debug, PartialEq, Eq, thiserror::Error)]
pub(crate) enum CallError {
    /// Not sent, or refused. No effect, now or later.
    #[error(transparent)]
    NotExecuted(RpcError),
    /// The request may have been executed, or may be executed later.
    #[error(transparent)]
    Unanswered(RpcError),
    /// The peer has handled the request, with an unknown outcome.
    #[error("malformed response: {0}")]
    Malformed(DecodeError),
}

pub(super) fn decode<R: Request>(result: Result<Bytes, RpcError>) -> CallResult<R> {
    let body = result.map_err(|error| match error {
        RpcError::NotSent(_)
        | RpcError::Refused(_)
        | RpcError::DeadlineExceeded { sent: false } => CallError::NotExecuted(error),
        RpcError::NoReply | RpcError::DeadlineExceeded { sent: true } => {
            CallError::Unanswered(error)
        }
    })?;
    R::ResponseFormat::from_body(&body).map_err(CallError::Malformed)
}

/// A request that is encoded once for many nodes.
pub(crate) struct Encoded<R>(Bytes, PhantomData<fn(R)>);

impl<R: Request> Encoded<R> {
    pub(crate) fn new(request: &R) -> Self {
        Self(R::Format::to_body(request), PhantomData)
    }
}

impl<R: Request> Request for Encoded<R> {
    const KIND: RequestKind = R::KIND;
    const CLASS: ConnectionClass = R::CLASS;
    type Format = Self;
    type Response = R::Response;
    type ResponseFormat = R::ResponseFormat;
}

impl<R> Format<Self> for Encoded<R> {
    fn to_body(request: &Self) -> Bytes {
        request.0.clone()
    }

    fn from_body(body: &Bytes) -> Result<Self, DecodeError> {
        Ok(Self(body.clone(), PhantomData))
    }
}

/// The process of a member. Another one at its address refuses the call.
pub(crate) fn member_target(member: &Member) -> Target {
    Target { node: member.node, addr: member.endpoints.peer }
}
