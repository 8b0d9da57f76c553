//! String commands that compare values.

use scatterhoard_store::{LcsForm, Read, SetCondition, Write};

use super::{Parsed, Request, find_option, is_option, read, table, write};
use crate::CommandError;

table! { String;
    delex "key [IFEQ comparison-value|IFNE other-value|IFDEQ digest|IFDNE other-digest]"
        [Write Fast] [RW delete variable_flags] "8.4.0" "Deletes a key, optionally with a condition"
        complexity "O(n) in the bytes of the value";
    // A command of Valkey.
    delifeq "key value" [Write Fast] [RW access delete] "9.0.0" "Deletes a key if it has this value"
        complexity "O(n) in the bytes of the value";
    digest "key" [Readonly Fast] [RO access] "8.4.0" "Returns a hash of a value"
        complexity "O(n) in the bytes of the value";
    lcs "key1 key2 [LEN] [IDX] [MINMATCHLEN min-match-len] [WITHMATCHLEN]" [Readonly] [RO access]
        "7.0.0" "Returns the longest common subsequence of two values"
        complexity "O(n*m) in the bytes of the two values";
}

parsers! { request;
    delifeq => write(Write::DeleteIfEqual { key: request.word(1), value: request.word(2) });
    digest => read(Read::Digest { key: request.word(1) });
}

/// Creates a condition from the value of its option.
type Comparison<'a> = fn(&'a [u8]) -> SetCondition<'a>;

/// The comparison for an option of `SET` or `DELEX`.
pub(super) fn comparison<'a>(word: &[u8]) -> Option<Comparison<'a>> {
    let comparisons: [(_, Comparison<'a>); 4] = [
        ("IFEQ", SetCondition::Equal),
        ("IFNE", SetCondition::NotEqual),
        ("IFDEQ", SetCondition::DigestEqual),
        ("IFDNE", SetCondition::DigestNotEqual),
    ];
    find_option(word, &comparisons)
}

fn delex(request: Request<'_>) -> Parsed<'_> {
    let key = request.word(1);
    match request.len() {
        2 => write(Write::Delete { keys: vec![key] }),
        4 => {
            let compare = comparison(request.word(2)).ok_or(CommandError::DeleteCondition)?;
            write(Write::DeleteIf { key, when: compare(request.word(3)) })
        }
        _ => Err(CommandError::WrongArity(request.spec.name)),
    }
}

fn lcs(request: Request<'_>) -> Parsed<'_> {
    let (mut len, mut idx, mut with_lengths, mut length_min) = (false, false, false, 0);
    let mut options = request.options_from(3);
    while let Some(word) = options.next() {
        if is_option(word, "LEN") {
            len = true;
        } else if is_option(word, "IDX") {
            idx = true;
        } else if is_option(word, "WITHMATCHLEN") {
            with_lengths = true;
        } else if is_option(word, "MINMATCHLEN") {
            length_min = u64::try_from(options.integer()?).unwrap_or(0);
        } else {
            return Err(CommandError::Syntax);
        }
    }
    let form = match (len, idx) {
        (true, true) => return Err(CommandError::LcsLenWithIdx),
        (true, false) => LcsForm::Length,
        (false, true) => LcsForm::Matches { length_min, with_lengths },
        (false, false) => LcsForm::Text,
    };
    read(Read::Lcs { keys: [request.word(1), request.word(2)], form })
}
