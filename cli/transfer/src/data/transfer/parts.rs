//! Splits an encoded collection into the parts of an upload.

use scatterhoard_import::{Element, Payload, Problem};

use super::failure::KeyFailure;
use super::record::{HashField, Part, StreamEntry};
use super::report::Report;
use super::sink::Upload;

/// A part ends with the element that reaches one of these sizes. A smaller collection is written by one `RESTORE`.
const PART_ELEMENTS_COUNT: u64 = 1000;
const PART_BYTES: u64 = 256 << 10;

impl From<Problem> for KeyFailure {
    fn from(problem: Problem) -> Self {
        Self::Rejected(problem.to_string())
    }
}

pub(super) fn is_small(payload: &Payload) -> bool {
    payload.elements_count() <= PART_ELEMENTS_COUNT && payload.bytes() <= PART_BYTES
}

pub(super) fn upload(
    payload: &Payload,
    upload: &mut Upload<'_>,
    report: &Report,
) -> Result<(), KeyFailure> {
    if let Some((state, groups)) = payload.stream_state().zip(payload.groups_to_dump()) {
        upload.begin_stream(state.clone(), &groups)?;
    }
    let (mut part, mut count, mut bytes) = (None, 0, 0);
    payload.visit(&mut |element| {
        add(&mut part, element);
        (count, bytes) = (count + 1, bytes + element.bytes() as u64);
        let is_full = count % PART_ELEMENTS_COUNT == 0 || bytes >= PART_BYTES;
        let Some(part) = part.take_if(|_| is_full) else { return Ok(()) };
        report.show_elements(count, payload.elements_count());
        bytes = 0;
        upload.put(part)
    })?;
    part.map_or(Ok(()), |part| upload.put(part))
}

pub(super) fn add(part: &mut Option<Part>, element: Element<'_>) {
    let part = part.get_or_insert_with(|| match element {
        Element::Listed(_) => Part::List(Vec::new()),
        Element::Member(_) => Part::Set(Vec::new()),
        Element::Scored(..) => Part::SortedSet(Vec::new()),
        Element::Field(..) => Part::Hash(Vec::new()),
        Element::Entry(..) => Part::StreamEntries(Vec::new()),
    });
    match (part, element) {
        (Part::List(all), Element::Listed(it)) | (Part::Set(all), Element::Member(it)) => {
            all.push(it.to_vec())
        }
        (Part::SortedSet(all), Element::Scored(member, score)) => {
            all.push((member.to_vec(), format!("{score:e}").into_bytes()));
        }
        (Part::Hash(all), Element::Field(name, value, deadline_ms)) => {
            all.push(HashField { name: name.to_vec(), value: value.to_vec(), deadline_ms });
        }
        (Part::StreamEntries(all), Element::Entry(id, fields)) => {
            all.push(StreamEntry { id, fields: fields.iter().map(|it| it.to_vec()).collect() });
        }
        _ => unreachable!("all elements of a collection have one kind"),
    }
}
