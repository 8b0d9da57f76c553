//! Translates outcomes to and from the form of cluster version 1: a reply, without its kind.
//!
//! This is the only place that examines the text of an error. Receipts have that form in all versions, because they are
//! steps of the log.

use std::borrow::Cow;

use scatterhoard_ring::Slot;

use crate::outcome::{ErrorKind, Outcome, ReplyKind};

/// The start of the error that stands for [`Outcome::Redirect`]. The slot follows.
const REDIRECT: &[u8] = b"-HOARD.REDIRECT";

/// The outcome of a command with this reply.
pub(crate) fn outcome_of(reply: &[u8]) -> Outcome {
    if let Some(slot) = redirected_slot(reply) {
        return Outcome::Redirect(slot);
    }
    let Some(text) = reply.strip_prefix(b"-") else {
        return Outcome::Done(ReplyKind::of_encoded(reply));
    };
    let code = text.split(u8::is_ascii_whitespace).next().unwrap_or_default();
    Outcome::Done(ReplyKind::Error(match code {
        b"WRONGTYPE" => ErrorKind::WrongType,
        b"BUSYKEY" => ErrorKind::KeyExists,
        b"CLUSTERDOWN" => ErrorKind::Unavailable,
        b"BUSY" => ErrorKind::Busy,
        b"NOREPLICAS" => ErrorKind::TooFewReplicas,
        b"OOM" => ErrorKind::OutOfMemory,
        b"INDOUBT" => ErrorKind::InDoubt,
        _ => ErrorKind::Other,
    }))
}

/// The reply that stands for [`Outcome::Redirect`].
pub(crate) fn redirection(slot: Slot) -> Vec<u8> {
    [REDIRECT, format!(" {slot}\r\n").as_bytes()].concat()
}

/// The reply for [`Outcome::Done`]. The error of a script gets another code if it looks like a redirection, because
/// the script may have had effects, and must not run again.
pub(crate) fn escaped(reply: &[u8]) -> Cow<'_, [u8]> {
    match redirected_slot(reply) {
        Some(_) => [b"-ERR ", &reply[1..]].concat().into(),
        None => reply.into(),
    }
}

fn redirected_slot(reply: &[u8]) -> Option<Slot> {
    Slot::new(str::from_utf8(reply.strip_prefix(REDIRECT)?).ok()?.trim().parse().ok()?)
}

#[cfg(test)]
mod tests {
    use scatterhoard_command::encode_reply;
    use scatterhoard_resp::{Encoder, Protocol};
    use scatterhoard_store::{OpError, Reply};

    use super::*;

    #[test]
    fn only_a_redirection_is_read_as_one() {
        let slot = Slot::new(12).unwrap();
        assert_eq!(redirection(slot), b"-HOARD.REDIRECT 12\r\n");
        assert_eq!(outcome_of(&redirection(slot)), Outcome::Redirect(slot));
        let of_script = escaped(b"-HOARD.REDIRECT 12\r\n");
        assert_eq!(*of_script, *b"-ERR HOARD.REDIRECT 12\r\n");
        assert_eq!(outcome_of(&of_script), Outcome::Done(ReplyKind::Error(ErrorKind::Other)));
    }

    #[test]
    fn a_translated_reply_has_the_kind_that_its_leader_knew() {
        let errors = [OpError::WrongType, OpError::BusyKey, OpError::InDoubt, OpError::Overflow];
        let others = [Reply::Ok, Reply::Nil, Reply::NilArray, Reply::Int(0), Reply::Int(10)];
        for reply in errors.map(Reply::Error).iter().chain(&others) {
            for protocol in [Protocol::Resp2, Protocol::Resp3] {
                let mut encoded = Vec::new();
                encode_reply(&mut Encoder::new(&mut encoded, protocol), reply);
                assert_eq!(outcome_of(&encoded), Outcome::Done(ReplyKind::of(reply)), "{reply:?}");
            }
        }
    }
}
