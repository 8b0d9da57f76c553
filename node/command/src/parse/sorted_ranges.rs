//! Commands for ranges of sorted sets.

use scatterhoard_store::{
    Bounds, Derivation, End, LexBound, ScoreBound, Selection, SortedSetRead, SortedSetWrite,
};

use super::{
    Parsed, Request,
    collections::store,
    find_option, is_option,
    sorted_sets::{LOGARITHMIC, read, write},
    table,
};
use crate::{CommandError, number};

const PER_RANGE: &str = "O(log n + m) for n members, of which m are in the range";

table! { SortedSet;
    zrange "key start stop [BYSCORE|BYLEX] [REV] [LIMIT offset count] [WITHSCORES]" [Readonly] [RO access]
        "1.2.0" "Returns the members in a range of indexes, scores or names" complexity PER_RANGE;
    zrangestore "destination source min max [BYSCORE|BYLEX] [REV] [LIMIT offset count]" [Write DenyOom]
        [OW update] [RO access] "6.2.0" "Sets a key to a range of a sorted set" complexity PER_RANGE;
    zrevrange "key start stop [WITHSCORES]" [Readonly] [RO access]
        "1.2.0" "Returns the members in a range of indexes, counted from the highest score" complexity PER_RANGE
        deprecated "6.2.0" "ZRANGE with REV";
    zrangebyscore "key min max [WITHSCORES] [LIMIT offset count]" [Readonly] [RO access]
        "1.0.5" "Returns the members in a range of scores" complexity PER_RANGE
        deprecated "6.2.0" "ZRANGE with BYSCORE";
    zrevrangebyscore "key max min [WITHSCORES] [LIMIT offset count]" [Readonly] [RO access]
        "2.2.0" "Returns the members in a range of scores, the highest first" complexity PER_RANGE
        deprecated "6.2.0" "ZRANGE with BYSCORE and REV";
    zrangebylex "key min max [LIMIT offset count]" [Readonly] [RO access]
        "2.8.9" "Returns the members in a range of names" complexity PER_RANGE deprecated "6.2.0" "ZRANGE with BYLEX";
    zrevrangebylex "key max min [LIMIT offset count]" [Readonly] [RO access]
        "2.8.9" "Returns the members in a range of names, the highest first" complexity PER_RANGE
        deprecated "6.2.0" "ZRANGE with BYLEX and REV";
    zcount "key min max" [Readonly Fast] [RO access] "2.0.0" "Returns how many members are in a range of scores"
        complexity LOGARITHMIC;
    zlexcount "key min max" [Readonly Fast] [RO access] "2.8.9" "Returns how many members are in a range of names"
        complexity LOGARITHMIC;
    zremrangebyrank "key start stop" [Write] [RW delete] "2.0.0" "Removes the members in a range of indexes"
        complexity PER_RANGE;
    zremrangebyscore "key min max" [Write] [RW delete] "1.2.0" "Removes the members in a range of scores"
        complexity PER_RANGE;
    zremrangebylex "key min max" [Write] [RW delete] "2.8.9" "Removes the members in a range of names"
        complexity PER_RANGE;
}

parsers! { request;
    zrange => range(request, None, None);
    zrangestore => range(request, None, None);
    zrevrange => range(request, Some(By::Rank), Some(End::Back));
    zrangebyscore => range(request, Some(By::Score), Some(End::Front));
    zrevrangebyscore => range(request, Some(By::Score), Some(End::Back));
    zrangebylex => range(request, Some(By::Lex), Some(End::Front));
    zrevrangebylex => range(request, Some(By::Lex), Some(End::Back));
    zcount => count(request, By::Score);
    zlexcount => count(request, By::Lex);
    zremrangebyrank => remove(request, By::Rank);
    zremrangebyscore => remove(request, By::Score);
    zremrangebylex => remove(request, By::Lex);
}

/// The kind of the bounds of a range.
#[derive(Clone, Copy, PartialEq, Eq)]
enum By {
    Rank,
    Score,
    Lex,
}

impl By {
    fn bounds<'a>(self, min: &'a [u8], max: &'a [u8]) -> Result<Bounds<'a>, CommandError> {
        Ok(match self {
            Self::Rank => Bounds::Rank { first: index(min)?, last: index(max)? },
            Self::Score => Bounds::Score { min: score_bound(min)?, max: score_bound(max)? },
            Self::Lex => Bounds::Lex { min: lex_bound(min)?, max: lex_bound(max)? },
        })
    }
}

fn index(word: &[u8]) -> Result<i64, CommandError> {
    number::integer(word).ok_or(CommandError::NotAnInteger)
}

fn score_bound(word: &[u8]) -> Result<ScoreBound, CommandError> {
    let score = |word| {
        number::float_or_empty(word).ok_or(CommandError::Argument("min or max is not a float"))
    };
    Ok(match word {
        [b'(', rest @ ..] => ScoreBound::Excluded { score: score(rest)? },
        _ => ScoreBound::Included { score: score(word)? },
    })
}

fn lex_bound(word: &[u8]) -> Result<LexBound<'_>, CommandError> {
    match word {
        b"-" => Ok(LexBound::Lowest),
        b"+" => Ok(LexBound::Highest),
        [b'[', member @ ..] => Ok(LexBound::Included { member }),
        [b'(', member @ ..] => Ok(LexBound::Excluded { member }),
        _ => Err(CommandError::Argument("min or max not valid string range item")),
    }
}

fn count(request: Request<'_>, by: By) -> Parsed<'_> {
    let bounds = by.bounds(request.word(2), request.word(3))?;
    read(request, SortedSetRead::CountRange { bounds })
}

fn remove(request: Request<'_>, by: By) -> Parsed<'_> {
    let bounds = by.bounds(request.word(2), request.word(3))?;
    write(request, SortedSetWrite::RemoveRange { bounds })
}

/// Parses a command that returns or stores a range. Options may select what the command's name leaves open.
fn range(request: Request<'_>, mut by: Option<By>, mut from: Option<End>) -> Parsed<'_> {
    const NO_LIMIT: i64 = -1;
    let is_stored = request.spec.is_write();
    let key_at = 1 + usize::from(is_stored);
    let (mut offset, mut limit, mut with_scores) = (0, NO_LIMIT, false);
    let mut options = request.options_from(key_at + 3);
    while let Some(word) = options.next() {
        if is_option(word, "WITHSCORES") && !is_stored {
            with_scores = true;
        } else if is_option(word, "LIMIT") && options.remaining() >= 2 {
            (offset, limit) = (options.integer()?, options.integer()?);
        } else if is_option(word, "REV") && from.is_none() {
            from = Some(End::Back);
        } else {
            let named = find_option(word, &[("BYSCORE", By::Score), ("BYLEX", By::Lex)]);
            by = Some(named.filter(|_| by.is_none()).ok_or(CommandError::Syntax)?);
        }
    }
    let (by, from) = (by.unwrap_or(By::Rank), from.unwrap_or(End::Front));
    let (mut min, mut max) = (request.word(key_at + 1), request.word(key_at + 2));
    match by {
        By::Rank if limit != NO_LIMIT => {
            return Err(CommandError::Argument(
                "syntax error, LIMIT is only supported in combination with either BYSCORE or BYLEX",
            ));
        }
        // Redis accepts `LIMIT offset -1` here, and ignores it.
        By::Rank => offset = 0,
        By::Lex if with_scores => {
            return Err(CommandError::Argument(
                "syntax error, WITHSCORES not supported in combination with BYLEX",
            ));
        }
        By::Score | By::Lex if from == End::Back => (min, max) = (max, min),
        By::Score | By::Lex => {}
    }
    let selection = Selection { bounds: by.bounds(min, max)?, from, offset, limit };
    if is_stored {
        store(request, Derivation::Range { key: request.word(key_at), selection })
    } else {
        read(request, SortedSetRead::Range { selection, with_scores })
    }
}
