//! `SORT` and `SORT_RO`.

use scatterhoard_store::{
    Derivation, End, KeyPattern, MultiKeyRead, MultiKeyWrite, Read, Sort, SortBy, SortOutput, Write,
};

use super::{Parsed, Request, find_option, is_option, read, table, write};
use crate::CommandError;

const SORTING: &str = "O(n log n) in the number of elements";

table! { Generic;
    sort "key [BY pattern] [LIMIT offset count] [GET pattern [GET pattern ...]] [ASC|DESC] [ALPHA] [STORE destination]"
        [Write DenyOom @Set @SortedSet @List @Dangerous] [RO access]
        "1.0.0" "Returns or stores the sorted elements of a list, a set or a sorted set" complexity SORTING;
    sort_ro(sort) "key [BY pattern] [LIMIT offset count] [GET pattern [GET pattern ...]] [ASC|DESC] [ALPHA]"
        [Readonly @Set @SortedSet @List @Dangerous] [RO access]
        "7.0.0" "Returns the sorted elements of a list, a set or a sorted set" complexity SORTING;
}

/// Without `STORE`, it is a read.
fn sort(request: Request<'_>) -> Parsed<'_> {
    let mut sort = Sort {
        key: request.word(1),
        by: SortBy::Element,
        is_alphabetic: false,
        from: End::Front,
        offset: 0,
        limit: None,
        outputs: Vec::new(),
    };
    let (mut options, mut destination) = (request.options_from(2), None);
    while let Some(word) = options.next() {
        if is_option(word, "ALPHA") {
            sort.is_alphabetic = true;
        } else if is_option(word, "LIMIT") && options.remaining() >= 2 {
            sort.offset = options.integer()?.try_into().unwrap_or(0);
            sort.limit = options.integer()?.try_into().ok();
        } else if is_option(word, "STORE") && request.spec.is_write() {
            destination = Some(options.value()?);
        } else if is_option(word, "BY") {
            // As in Redis, a `BY` without `*` has priority over later ones.
            sort.by = match (sort.by, KeyPattern::parse(options.value()?)) {
                (SortBy::Position, _) | (_, None) => SortBy::Position,
                (_, Some(pattern)) => SortBy::Pattern { pattern },
            };
        } else if is_option(word, "GET") {
            sort.outputs.push(output(options.value()?));
        } else {
            let from = find_option(word, &[("ASC", End::Front), ("DESC", End::Back)]);
            sort.from = from.ok_or(CommandError::Syntax)?;
        }
    }
    if sort.outputs.is_empty() {
        sort.outputs.push(SortOutput::Element);
    }
    let Some(to) = destination else {
        return read(Read::MultiKey(MultiKeyRead::Sort(Box::new(sort))));
    };
    write(Write::MultiKey(MultiKeyWrite::Store { to, source: Box::new(Derivation::Sort { sort }) }))
}

fn output(word: &[u8]) -> SortOutput<'_> {
    match KeyPattern::parse(word) {
        Some(pattern) => SortOutput::Pattern { pattern },
        None if word == b"#" => SortOutput::Element,
        None => SortOutput::Nil,
    }
}
