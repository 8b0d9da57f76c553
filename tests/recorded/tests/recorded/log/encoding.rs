//! Log entries as this build encodes them.

use scatterhoard_command::slot_of_write;
use scatterhoard_pending::RequestV2;
use scatterhoard_ring::Slot;
use scatterhoard_store::{
    EntryVersion, LogEntry, LoggedStep, Overlay, ReplaceCause, Reply, Step, Store, UnixMillis,
    Write, encode_flush, encode_header_of, encode_invalidate_prefix_in, encode_invalidate_tag,
    encode_receipt, encode_seal, encode_step, encode_step_back,
};

/// An entry with one step.
pub(super) fn entry(version: EntryVersion, now: UnixMillis, write: Write<'_>) -> Vec<u8> {
    let mut entry = Vec::new();
    encode_header_of(version, &mut entry, now);
    let slot = slot_of_write(&write).expect("its keys are in one slot");
    encode_step(&mut entry, &Step { slot, write });
    entry
}

/// An entry of version 2 that replaces the destination of a write by what the write derives from other keys.
pub(super) fn derived(now: UnixMillis, write: &Write<'_>) -> Vec<u8> {
    let (key, image) = write.derived_image().expect("it has a destination");
    let write = Write::Replace { key, image: &image, cause: ReplaceCause::Copy };
    let mut entry = Vec::new();
    encode_header_of(EntryVersion::V2, &mut entry, now);
    encode_step(&mut entry, &Step { slot: Slot::for_key(key), write });
    entry
}

/// An entry that replaces `to` by the image of `from`.
pub(super) fn replace(store: &Store, now: UnixMillis, from: &str, to: &str) -> Vec<u8> {
    let (from, to) = (from.as_bytes(), to.as_bytes());
    let (copy, mut overlay) = (Write::Copy { from, to, replace: true }, Overlay::new(store, now));
    overlay.prepare(store, from, &copy);
    overlay.prepare(store, to, &copy);
    assert_eq!(overlay.write(&copy, 0), Reply::Int(1));
    let image = overlay.image_after(to, 0).ok().flatten().expect("it was copied");
    entry(
        EntryVersion::V1,
        now,
        Write::Replace { key: to, image: &image, cause: ReplaceCause::Copy },
    )
}

/// Decodes an entry and encodes it again. Also checks this for its requests to buckets, and for their replies.
pub(super) fn encoded_again(entry: &[u8], replies: &[Reply<'_>]) -> Vec<u8> {
    let version = if entry[0] == 1 { EntryVersion::V1 } else { EntryVersion::V2 };
    let (entry, mut out) = (LogEntry::parse(entry).expect("a valid entry"), Vec::new());
    match (entry.seal(), entry.step_back_from()) {
        (Some(attempt), _) => encode_seal(&mut out, entry.timestamp(), attempt),
        (None, Some(latest)) => encode_step_back(&mut out, entry.timestamp(), latest),
        (None, None) => encode_header_of(version, &mut out, entry.timestamp()),
    }
    for (step, reply) in entry.steps().zip(replies) {
        match step.expect("a valid step") {
            LoggedStep::Write(step) => {
                if let Write::UpdatePending { request, .. } = step.write {
                    check_pending(request, reply);
                }
                encode_step(&mut out, &step);
            }
            LoggedStep::Flush { slots } => encode_flush(&mut out, slots),
            LoggedStep::InvalidateTag { slots, tag } => encode_invalidate_tag(&mut out, slots, tag),
            LoggedStep::InvalidatePrefix { slots, part, prefix } => {
                encode_invalidate_prefix_in(&mut out, slots, part, prefix);
            }
            LoggedStep::Receipt(receipt) => encode_receipt(&mut out, &receipt),
        }
    }
    out
}

fn check_pending(request: &[u8], reply: &Reply<'_>) {
    let Reply::Bulk(reply) = reply else { panic!("{reply:?} is not the reply of a bucket") };
    let mut out = Vec::new();
    RequestV2::decode(request).expect("a valid request").encode(&mut out);
    scatterhoard_pending::Reply::decode(reply).expect("a valid reply").encode(&mut out);
    assert!(out == [request, reply].concat(), "a request or reply has another encoding");
}
