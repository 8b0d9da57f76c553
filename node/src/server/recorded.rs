//! The numbers of request kinds, and the messages for scripts, are those of 5078941.

use scatterhoard_recorded::Transcript;
use scatterhoard_wire::{decode, encode};

use super::scripts::{ScriptRequest, ScriptResponse};
use crate::peer::kind::RequestKind;

#[test]
fn kinds_of_requests_keep_their_numbers() {
    for block in Transcript::open("5078941/request-kinds.txt").blocks() {
        let kind = RequestKind::from_number(block.bytes("number")[0]).expect("a known number");
        assert_eq!(format!("{kind:?}"), block.input());
        block.check_bytes("number", &[kind.number()]);
    }
}

#[test]
fn messages_for_scripts_are_those_of_5078941() {
    let mut transcript = Transcript::open("5078941/scripts.txt");
    let load = ScriptRequest::Load(b"return 1".to_vec());
    for (name, request) in
        [("load", load), ("flush", ScriptRequest::Flush), ("kill", ScriptRequest::Kill)]
    {
        let block = transcript.block(name);
        block.check_bytes("request", &encode(&request));
        let request: ScriptRequest = decode(&block.bytes("request")).expect(name);
        block.check_bytes("request", &encode(&request));
        let response: ScriptResponse = decode(&block.bytes("response")).expect(name);
        block.check_bytes("response", &encode(&response));
    }
}
