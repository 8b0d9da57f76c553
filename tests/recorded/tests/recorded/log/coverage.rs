//! The recorded logs contain everything that this build accepts in a step. A new kind or variant needs a recording.

use std::collections::{BTreeMap, BTreeSet};

use scatterhoard_pending::{ColumnOperation, FormRequest, Operation, Request, RequestV2, Value};
use scatterhoard_recorded::{Transcript, assert_all_occur};
use scatterhoard_store::{CorruptEntry, LogEntry, LoggedStep, Step, Write};

use super::{HEADER_BYTES, files};

/// Longer entries are not searched for codes: they have the same ones as short entries.
const ENTRY_BYTES_MAX: usize = 400;

fn entries() -> Vec<Vec<u8>> {
    let mut entries = Vec::new();
    for file in files() {
        let mut transcript = Transcript::open(file);
        let blocks = transcript.blocks().filter(|block| block.get("entry").is_some());
        entries.extend(blocks.map(|block| block.bytes("entry")));
    }
    entries
}

/// The error of the decoder if one byte of the entry is replaced.
fn error_with(entry: &[u8], at: usize, byte: u8) -> Option<&'static str> {
    let mut changed = entry.to_vec();
    changed[at] = byte;
    let error = LogEntry::parse(&changed).ok()?.steps().find_map(Result::err);
    error.map(|CorruptEntry(text)| text)
}

/// Asks the decoder, so that no list can be forgotten: a byte is the code of an enum if all high values cause the same
/// error `unknown …`, and the enum has those codes that do not cause it.
#[test]
fn every_code_of_every_enum_in_a_step_is_recorded() {
    let (mut accepted, mut recorded) = (BTreeMap::new(), BTreeSet::new());
    for entry in entries().iter().filter(|entry| entry.len() <= ENTRY_BYTES_MAX) {
        for at in HEADER_BYTES..entry.len() {
            let error = error_with(entry, at, u8::MAX).filter(|it| it.starts_with("unknown"));
            let Some(name) = error else { continue };
            let is_unknown = |code: u8| error_with(entry, at, code) == error;
            if !recorded.contains(&(name, entry[at])) && (0x80..=u8::MAX).all(is_unknown) {
                recorded.insert((name, entry[at]));
                let codes = (0..0x80).filter(|&code| !is_unknown(code));
                accepted.entry(name).or_insert_with(BTreeSet::new).extend(codes);
            }
        }
    }
    assert!(accepted["unknown Write"].len() >= 40 && accepted.len() >= 30, "{accepted:?}");
    let all = accepted.iter().flat_map(|(&name, codes)| codes.iter().map(move |&it| (name, it)));
    let missing: Vec<_> = all.filter(|code| !recorded.contains(code)).collect();
    assert_eq!(missing, [], "no recorded entry has these codes");
}

#[test]
fn every_version_of_an_entry_is_recorded() {
    let recorded = BTreeSet::from_iter(entries().iter().map(|entry| entry[0]));
    let is_known = |&first: &u8| LogEntry::parse(&[first]).err() != LogEntry::parse(&[0]).err();
    assert_eq!(recorded, (0..=u8::MAX).filter(is_known).collect());
}

#[test]
fn every_request_to_a_bucket_is_recorded() {
    let entries = entries();
    let steps = entries.iter().flat_map(|entry| LogEntry::parse(entry).unwrap().steps());
    let (mut requests, mut operations) = (Vec::new(), Vec::new());
    for step in steps {
        let LoggedStep::Write(Step { write, .. }) = step.unwrap() else { continue };
        let Write::UpdatePending { request, .. } = write else { continue };
        let RequestV2::V1(request) = RequestV2::decode(request).unwrap() else { continue };
        if let Request::Write { operations: written, .. } = &request {
            operations.extend(written.iter().map(|(_, operation)| operation.clone()));
        }
        requests.push(request);
    }
    let (mut columns, mut values) = (Vec::new(), Vec::new());
    for operation in &operations {
        match operation {
            Operation::Column { operation, .. } => columns.push(operation),
            Operation::Put(put) => values.extend(put.iter().map(|(_, value)| value)),
            Operation::Delete | Operation::Statement { .. } => {}
        }
    }
    assert_all_occur!(requests;
        Request::Register, Request::Write { .. }, Request::Take { .. }, Request::Confirm { .. },
        Request::Reject { .. }, Request::Release { .. }, Request::Retry(_), Request::Drop(_));
    assert_all_occur!(operations;
        Operation::Column { .. }, Operation::Put(_), Operation::Delete, Operation::Statement { .. });
    assert_all_occur!(columns;
        ColumnOperation::Add(_), ColumnOperation::Set(_), ColumnOperation::Push(_),
        ColumnOperation::Remove(_), ColumnOperation::Clear, ColumnOperation::SetMembers(_),
        ColumnOperation::RemoveMember(_));
    assert_all_occur!(values;
        Value::Null, Value::Bool(_), Value::Int(_), Value::Float(_), Value::Text(_),
        Value::Bytes(_), Value::Timestamp(_), Value::Json(_));
}

#[test]
fn every_request_for_the_forms_of_keys_is_recorded() {
    let entries = entries();
    let steps = entries.iter().flat_map(|entry| LogEntry::parse(entry).unwrap().steps());
    let requests = Vec::from_iter(steps.filter_map(|step| match step.unwrap() {
        LoggedStep::Write(Step { write: Write::UpdatePendingV5 { request, .. }, .. }) => {
            FormRequest::decode(request)
        }
        _ => None,
    }));
    assert_all_occur!(requests; FormRequest::Use(_), FormRequest::Forget { .. });
}
