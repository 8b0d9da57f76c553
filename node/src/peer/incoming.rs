//! The receiving side of a [`Request`]: decodes it for its handler, and encodes the response. A malformed request is
//! refused, and reaches no handler.

use std::fmt::Display;
use std::marker::PhantomData;

use bytes::Bytes;
use scatterhoard_cluster::{Responder, Tasks};

use super::format::Format;
use super::kind::RequestKind;
use super::request::Request;

/// A request of another node, before it is decoded.
pub(crate) struct Incoming {
    pub(crate) kind: RequestKind,
    pub(crate) body: Bytes,
    pub(crate) responder: Responder,
}

impl Incoming {
    /// Passes the request to a handler, which replies now or later.
    pub(crate) fn handle<R: Request>(self, handler: impl FnOnce(R, Reply<R>)) {
        if let Some((request, reply)) = self.decode() {
            handler(request, reply);
        }
    }

    /// Sends the response that a handler returns.
    pub(crate) fn answer<R: Request>(self, handler: impl FnOnce(R) -> R::Response) {
        self.handle(|request, reply: Reply<R>| reply.send(&handler(request)));
    }

    /// As [`Self::handle`], in a task.
    pub(crate) fn handle_later<R: Request, F: Future<Output = ()> + Send>(
        self,
        tasks: &Tasks,
        handler: impl FnOnce(R, Reply<R>) -> F + Send + 'static,
    ) {
        tasks.spawn(async move {
            let Some((request, reply)) = self.decode() else { return };
            handler(request, reply).await;
        });
    }

    /// As [`Self::answer`], in a task.
    pub(crate) fn answer_later<R: Request, F: Future<Output = R::Response> + Send>(
        self,
        tasks: &Tasks,
        handler: impl FnOnce(R) -> F + Send + 'static,
    ) {
        self.handle_later(tasks, |request, reply: Reply<R>| async move {
            reply.send(&handler(request).await);
        });
    }

    fn decode<R: Request>(self) -> Option<(R, Reply<R>)> {
        let Self { kind, body, responder } = self;
        assert_eq!(kind, R::KIND, "the handler is for another kind");
        match R::Format::from_body(&body) {
            Ok(request) => Some((request, Reply(responder, PhantomData))),
            Err(error) => {
                responder.refuse(&format!("malformed {kind:?} request: {error}"));
                None
            }
        }
    }
}

/// Sends the response to a request. If it is dropped, the call is unanswered.
pub(crate) struct Reply<R>(Responder, PhantomData<fn(R)>);

impl<R: Request> Reply<R> {
    pub(crate) fn send(self, response: &R::Response) {
        self.0.send(R::ResponseFormat::to_body(response));
    }

    /// Reports that the request was not executed.
    pub(crate) fn refuse(self, reason: &str) {
        self.0.refuse(reason);
    }

    /// Sends a response, or refuses the request with the text of an error.
    pub(crate) fn respond(self, result: Result<R::Response, impl Display>) {
        match result {
            Ok(response) => self.send(&response),
            Err(reason) => self.refuse(&reason.to_string()),
        }
    }
}
