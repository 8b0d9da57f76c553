//! Sorted set commands, except those for ranges.

use scatterhoard_store::{
    Aggregate, CollectionRead, CollectionWrite, Combination, Comparison, Derivation, End,
    MultiKeyRead, MultiKeyWrite, Presence, Read, ScoreCondition, SetOperator, SortedSetRead,
    SortedSetWrite, Write,
};

use super::{
    Options, Parsed, Request,
    collections::{
        EndNames, PER_RETURNED, PER_SCAN, PopFirst, ScanValues, pop_count, sample, scan, store,
    },
    find_option, is_option, table,
};
use crate::{CommandError, number};

pub(super) const LOGARITHMIC: &str = "O(log n) in the number of members";
pub(super) const LOGARITHMIC_EACH: &str =
    "O(log n) in the number of members, for each affected member";
const SORTING: &str = "O(n log n) in the number of members of all keys";

table! { SortedSet;
    zadd "key [NX|XX] [GT|LT] [CH] [INCR] score member [score member ...]" [Write DenyOom Fast] [RW update]
        "1.2.0" "Sets the scores of members, optionally with conditions" complexity LOGARITHMIC_EACH;
    zincrby(zadd) "key fraction member" [Write DenyOom Fast] [RW access update]
        "1.2.0" "Adds a number to the score of a member" complexity LOGARITHMIC;
    zrem "key member [member ...]" [Write Fast] [RW delete] "1.2.0" "Removes members from a sorted set"
        complexity LOGARITHMIC_EACH;
    zpopmin "key [count]" [Write Fast] [RW access delete] "5.0.0" "Pops the members with the lowest scores"
        complexity LOGARITHMIC_EACH;
    zpopmax "key [count]" [Write Fast] [RW access delete] "5.0.0" "Pops the members with the highest scores"
        complexity LOGARITHMIC_EACH;
    zmpop "numkeys key [key ...] <MIN|MAX> [COUNT count]" [Write] [RW access delete]
        "7.0.0" "Pops members from the first sorted set that exists" complexity LOGARITHMIC_EACH;
    bzpopmin "key [key ...] timeout-seconds" [Write Blocking Fast] [RW access delete]
        "5.0.0" "Waits until one of the sorted sets exists, and pops its lowest member" complexity LOGARITHMIC;
    bzpopmax "key [key ...] timeout-seconds" [Write Blocking Fast] [RW access delete]
        "5.0.0" "Waits until one of the sorted sets exists, and pops its highest member" complexity LOGARITHMIC;
    bzmpop(zmpop) "timeout-seconds numkeys key [key ...] <MIN|MAX> [COUNT count]" [Write Blocking] [RW access delete]
        "7.0.0" "Waits until one of the sorted sets exists, and pops members from it" complexity LOGARITHMIC_EACH;
    zcard "key" [Readonly Fast] [RO] "1.2.0" "Returns how many members a sorted set has";
    zscore "key member" [Readonly Fast] [RO access] "1.2.0" "Returns the score of a member";
    zmscore "key member [member ...]" [Readonly Fast] [RO access] "6.2.0" "Returns the scores of several members"
        complexity PER_RETURNED;
    zrank "key member [WITHSCORE]" [Readonly Fast] [RO access]
        "2.0.0" "Returns the index of a member, counted from the lowest score" complexity LOGARITHMIC;
    zrevrank "key member [WITHSCORE]" [Readonly Fast] [RO access]
        "2.0.0" "Returns the index of a member, counted from the highest score" complexity LOGARITHMIC;
    zrandmember "key [count [WITHSCORES]]" [Readonly] [RO access] "6.2.0" "Returns random members of a sorted set"
        complexity PER_RETURNED tips nondeterministic_output;
    zscan "key cursor [MATCH pattern] [COUNT count] [NOSCORES]" [Readonly] [RO access]
        "2.8.0" "Returns some members with their scores, and the next cursor" complexity PER_SCAN
        tips nondeterministic_output;
    zinter "numkeys key [key ...] [WEIGHTS weight [weight ...]] [AGGREGATE <SUM|MIN|MAX>] [WITHSCORES]"
        [Readonly] [RO access] "6.2.0" "Returns the members that are in all of the sorted sets" complexity SORTING;
    zunion "numkeys key [key ...] [WEIGHTS weight [weight ...]] [AGGREGATE <SUM|MIN|MAX>] [WITHSCORES]"
        [Readonly] [RO access] "6.2.0" "Returns the members that are in any of the sorted sets" complexity SORTING;
    zdiff "numkeys key [key ...] [WITHSCORES]" [Readonly] [RO access]
        "6.2.0" "Returns the members that are only in the first of the sorted sets" complexity SORTING;
    zintercard "numkeys key [key ...] [LIMIT limit]" [Readonly] [RO access]
        "7.0.0" "Returns how many members are in all of the sorted sets" complexity SORTING;
    zinterstore "destination numkeys key [key ...] [WEIGHTS weight [weight ...]] [AGGREGATE <SUM|MIN|MAX>]"
        [Write DenyOom] [OW update] [RO access] "2.0.0" "Sets a key to the intersection of sorted sets"
        complexity SORTING;
    zunionstore "destination numkeys key [key ...] [WEIGHTS weight [weight ...]] [AGGREGATE <SUM|MIN|MAX>]"
        [Write DenyOom] [OW update] [RO access] "2.0.0" "Sets a key to the union of sorted sets" complexity SORTING;
    zdiffstore "destination numkeys key [key ...]" [Write DenyOom] [OW update] [RO access]
        "6.2.0" "Sets a key to the difference of sorted sets" complexity SORTING;
}

parsers! { request;
    zrem => write(request, SortedSetWrite::Remove { members: request.words_from(2) });
    zpopmin => write(request, SortedSetWrite::Pop { end: End::Front, count: pop_count(request)? });
    zpopmax => write(request, SortedSetWrite::Pop { end: End::Back, count: pop_count(request)? });
    zmpop => pop_first(PopFirst::many(request, &ENDS)?);
    bzpopmin => pop_first(PopFirst::one(request, End::Front)?);
    bzpopmax => pop_first(PopFirst::one(request, End::Back)?);
    zcard => read(request, SortedSetRead::Count);
    zscore => read(request, SortedSetRead::Score { member: request.word(2) });
    zmscore => read(request, SortedSetRead::Scores { members: request.words_from(2) });
    zrank => rank(request, End::Front);
    zrevrank => rank(request, End::Back);
    zrandmember => read(request, SortedSetRead::Random(sample(request, "WITHSCORES")?));
    zscan => read(request, SortedSetRead::Scan(scan(request, ScanValues::Unless("NOSCORES"))?));
    zinter => combine(request, SetOperator::Intersection);
    zunion => combine(request, SetOperator::Union);
    zdiff => combine(request, SetOperator::Difference);
    zinterstore => combine(request, SetOperator::Intersection);
    zunionstore => combine(request, SetOperator::Union);
    zdiffstore => combine(request, SetOperator::Difference);
}

const ENDS: EndNames = [("MIN", End::Front), ("MAX", End::Back)];

pub(super) fn read<'a>(request: Request<'a>, op: SortedSetRead<'a>) -> Parsed<'a> {
    super::read(Read::Collection { key: request.word(1), op: CollectionRead::SortedSet(op) })
}

pub(super) fn write<'a>(request: Request<'a>, op: SortedSetWrite<'a>) -> Parsed<'a> {
    super::write(Write::Collection { key: request.word(1), op: CollectionWrite::SortedSet { op } })
}

/// Also parses `ZINCRBY`, which Redis treats as `ZADD` with `INCR`.
fn zadd(request: Request<'_>) -> Parsed<'_> {
    const FLAGS: [&str; 6] = ["NX", "XX", "GT", "LT", "CH", "INCR"];
    let (mut given, mut first) = ([false; FLAGS.len()], 2);
    for word in request.options_from(first) {
        let Some(flag) = FLAGS.iter().position(|flag| is_option(word, flag)) else { break };
        given[flag] = true;
        first += 1;
    }
    let [nx, xx, gt, lt, counts_changed, incr] = given;
    let words_count = request.len() - first;
    if words_count == 0 || !words_count.is_multiple_of(2) {
        return Err(CommandError::Syntax);
    }
    let when = score_condition([nx, xx, gt, lt])?;
    let score = |index| number::float_in_range(request.word(index)).ok_or(CommandError::NotAFloat);
    if incr || request.spec.name == "zincrby" {
        if words_count > 2 {
            let text = "INCR option supports a single increment-element pair";
            return Err(CommandError::Argument(text));
        }
        let (delta, member) = (score(first)?, request.word(first + 1));
        return write(request, SortedSetWrite::Increment { member, delta, when });
    }
    let mut members = Vec::with_capacity(words_count / 2);
    for index in (first..request.len()).step_by(2) {
        members.push((score(index)?, request.word(index + 1)));
    }
    write(request, SortedSetWrite::Add { members, when, counts_changed })
}

pub(super) fn score_condition([nx, xx, gt, lt]: [bool; 4]) -> Result<ScoreCondition, CommandError> {
    let presence = match (nx, xx) {
        (false, false) => Presence::Any,
        (true, false) => Presence::Absent,
        (false, true) => Presence::Present,
        (true, true) => {
            let text = "XX and NX options at the same time are not compatible";
            return Err(CommandError::Argument(text));
        }
    };
    let comparison = match (nx, gt, lt) {
        (_, false, false) => Comparison::Any,
        (false, true, false) => Comparison::Greater,
        (false, false, true) => Comparison::Less,
        (true, _, _) | (_, true, true) => {
            let text = "GT, LT, and/or NX options at the same time are not compatible";
            return Err(CommandError::Argument(text));
        }
    };
    Ok(ScoreCondition { presence, comparison })
}

fn pop_first(PopFirst { keys, end, count }: PopFirst<'_>) -> Parsed<'_> {
    super::write(Write::MultiKey(MultiKeyWrite::PopFirstSortedSet { keys, end, count }))
}

fn rank(request: Request<'_>, from: End) -> Parsed<'_> {
    if request.len() > 4 {
        return Err(CommandError::WrongArity(request.spec.name));
    }
    let with_score = request.options_from(3).last_flag("WITHSCORE")?;
    read(request, SortedSetRead::Rank { member: request.word(2), from, with_score })
}

/// Parses `numkeys key [key ...]` at this index. Also returns the words after the keys.
fn operands(request: Request<'_>, index: usize) -> Result<(Vec<&[u8]>, Options<'_>), CommandError> {
    let mut words = request.options_from(index);
    let count = u64::try_from(words.integer()?).ok().filter(|&count| count > 0);
    let count = count.ok_or(CommandError::NoInputKeys(request.spec.name))?;
    Ok((words.values(count).ok_or(CommandError::Syntax)?, words))
}

fn zintercard(request: Request<'_>) -> Parsed<'_> {
    let (keys, options) = operands(request, 1)?;
    let limit = options.last_limit()?;
    super::read(Read::MultiKey(MultiKeyRead::CountCommonInSortedSets { keys, limit }))
}

const AGGREGATES: [(&str, Aggregate); 3] =
    [("SUM", Aggregate::Sum), ("MIN", Aggregate::Min), ("MAX", Aggregate::Max)];

/// Parses `ZINTER`, `ZUNION` and `ZDIFF`, and their forms that store the result.
fn combine(request: Request<'_>, operator: SetOperator) -> Parsed<'_> {
    let is_stored = request.spec.is_write();
    let (keys, mut options) = operands(request, 1 + usize::from(is_stored))?;
    let (mut weights, mut aggregate, mut with_scores) = (Vec::new(), Aggregate::Sum, false);
    let combines_scores = operator != SetOperator::Difference;
    while let Some(word) = options.next() {
        if is_option(word, "WEIGHTS") && combines_scores {
            let words = options.values(keys.len() as u64).ok_or(CommandError::Syntax)?;
            let numbers: Option<_> = words.into_iter().map(number::float_in_range).collect();
            weights = numbers.ok_or(CommandError::Argument("weight value is not a float"))?;
        } else if is_option(word, "AGGREGATE") && combines_scores {
            aggregate = find_option(options.value()?, &AGGREGATES).ok_or(CommandError::Syntax)?;
        } else if is_option(word, "WITHSCORES") && !is_stored {
            with_scores = true;
        } else {
            return Err(CommandError::Syntax);
        }
    }
    let combination = Combination { operator, keys, weights, aggregate };
    if is_stored {
        store(request, Derivation::CombineSortedSets { combination })
    } else {
        super::read(Read::MultiKey(MultiKeyRead::CombineSortedSets { combination, with_scores }))
    }
}
