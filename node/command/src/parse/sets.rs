//! Set commands.

use scatterhoard_store::{
    CollectionRead, CollectionWrite, Derivation, MultiKeyRead, MultiKeyWrite, Read, Sample,
    SetOperator, SetRead, SetWrite, Write,
};

use super::{
    Parsed, Request,
    collections::{
        PER_ARGUMENT, PER_ELEMENT, PER_OPERAND, PER_RETURNED, PER_SCAN, ScanValues, negatable,
        pop_count, scan, store,
    },
    table,
};
use crate::CommandError;

table! { Set;
    sadd "key member [member ...]" [Write DenyOom Fast] [RW insert] "1.0.0" "Adds members to a set"
        complexity PER_ARGUMENT;
    srem "key member [member ...]" [Write Fast] [RW delete] "1.0.0" "Removes members from a set"
        complexity PER_ARGUMENT;
    spop "key [count]" [Write Fast] [RW access delete] "1.0.0" "Pops random members from a set"
        complexity PER_RETURNED tips nondeterministic_output;
    smove "source destination member" [Write Fast] [RW access delete] [RW insert]
        "1.0.0" "Moves a member to another set";
    scard "key" [Readonly Fast] [RO] "1.0.0" "Returns how many members a set has";
    smembers "key" [Readonly] [RO access] "1.0.0" "Returns the members of a set"
        complexity PER_ELEMENT tips nondeterministic_output_order;
    sismember "key member" [Readonly Fast] [RO] "1.0.0" "Returns 1 if a set has a member";
    smismember "key member [member ...]" [Readonly Fast] [RO access] "6.2.0" "Returns 1 for each member that a set has"
        complexity PER_ARGUMENT;
    srandmember "key [count]" [Readonly] [RO access] "1.0.0" "Returns random members of a set"
        complexity PER_RETURNED tips nondeterministic_output;
    sscan "key cursor [MATCH pattern] [COUNT count]" [Readonly] [RO access]
        "2.8.0" "Returns some members of a set and the next cursor" complexity PER_SCAN tips nondeterministic_output;
    sinter "key [key ...]" [Readonly] [RO access] "1.0.0" "Returns the members that are in all of the sets"
        complexity PER_OPERAND tips nondeterministic_output_order;
    sunion "key [key ...]" [Readonly] [RO access] "1.0.0" "Returns the members that are in any of the sets"
        complexity PER_OPERAND tips nondeterministic_output_order;
    sdiff "key [key ...]" [Readonly] [RO access] "1.0.0" "Returns the members that are only in the first of the sets"
        complexity PER_OPERAND tips nondeterministic_output_order;
    sintercard "numkeys key [key ...] [LIMIT limit]" [Readonly] [RO access]
        "7.0.0" "Returns how many members are in all of the sets" complexity PER_OPERAND;
    sinterstore "destination key [key ...]" [Write DenyOom] [RW update] [RO access]
        "1.0.0" "Sets a key to the intersection of sets" complexity PER_OPERAND;
    sunionstore "destination key [key ...]" [Write DenyOom] [OW update] [RO access]
        "1.0.0" "Sets a key to the union of sets" complexity PER_OPERAND;
    sdiffstore "destination key [key ...]" [Write DenyOom] [OW update] [RO access]
        "1.0.0" "Sets a key to the difference of sets" complexity PER_OPERAND;
}

parsers! { request;
    sadd => write(request, SetWrite::Add { members: request.words_from(2) });
    srem => write(request, SetWrite::Remove { members: request.words_from(2) });
    spop => write(request, SetWrite::Pop { count: pop_count(request)?, nonce: 0 });
    scard => read(request, SetRead::Count);
    smembers => read(request, SetRead::Members);
    sismember => read(request, SetRead::Contains { member: request.word(2) });
    smismember => read(request, SetRead::ContainsMany { members: request.words_from(2) });
    sscan => read(request, SetRead::Scan(scan(request, ScanValues::Never)?));
    sinter => combine(request, SetOperator::Intersection);
    sunion => combine(request, SetOperator::Union);
    sdiff => combine(request, SetOperator::Difference);
    sinterstore => combine_and_store(request, SetOperator::Intersection);
    sunionstore => combine_and_store(request, SetOperator::Union);
    sdiffstore => combine_and_store(request, SetOperator::Difference);
}

fn read<'a>(request: Request<'a>, op: SetRead<'a>) -> Parsed<'a> {
    super::read(Read::Collection { key: request.word(1), op: CollectionRead::Set(op) })
}

fn write<'a>(request: Request<'a>, op: SetWrite<'a>) -> Parsed<'a> {
    super::write(Write::Collection { key: request.word(1), op: CollectionWrite::Set { op } })
}

fn smove(request: Request<'_>) -> Parsed<'_> {
    let (from, to, member) = (request.word(1), request.word(2), request.word(3));
    super::write(Write::MultiKey(MultiKeyWrite::MoveMember { from, to, member }))
}

fn srandmember(request: Request<'_>) -> Parsed<'_> {
    if request.len() > 3 {
        return Err(CommandError::Syntax);
    }
    let count = request.options_from(2).next().map(negatable).transpose()?;
    read(request, SetRead::Random(Sample { count, with_values: false }))
}

fn combine(request: Request<'_>, operator: SetOperator) -> Parsed<'_> {
    super::read(Read::MultiKey(MultiKeyRead::CombineSets { operator, keys: request.words_from(1) }))
}

fn combine_and_store(request: Request<'_>, operator: SetOperator) -> Parsed<'_> {
    store(request, Derivation::CombineSets { operator, keys: request.words_from(2) })
}

fn sintercard(request: Request<'_>) -> Parsed<'_> {
    let mut words = request.options_from(1);
    let keys_count = words.keys_count()?;
    let keys = words
        .values(keys_count)
        .ok_or(CommandError::Argument("Number of keys can't be greater than number of args"))?;
    let limit = words.last_limit()?;
    super::read(Read::MultiKey(MultiKeyRead::CountCommonInSets { keys, limit }))
}
