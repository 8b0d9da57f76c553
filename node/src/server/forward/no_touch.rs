//! `CLIENT NO-TOUCH` for forwarded commands: their request starts with this command, which gets no reply.

use scatterhoard_command::{ClientCommand, Command, SessionCommand};
use scatterhoard_resp::{Args, Encoder, Protocol};
use scatterhoard_ring::Feature;

use crate::server::context::ServerContext;

/// Appends the marker. It applies to all later commands of the request, so they must come from one client.
pub(crate) fn put_marker(core: &ServerContext, requests: &mut Vec<u8>) {
    if core.shared.allows(Feature::OneServer) {
        let words: [&[u8]; 3] = [b"CLIENT", b"NO-TOUCH", b"ON"];
        Encoder::new(requests, Protocol::Resp2).request(Args::from(&words));
    }
}

pub(crate) fn is_marker(command: &Command<'_>) -> bool {
    matches!(command, Command::Session(SessionCommand::Client(ClientCommand::NoTouch { on: true })))
}
