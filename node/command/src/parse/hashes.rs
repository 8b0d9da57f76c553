//! Hash commands, except those for the deadlines of fields.

use scatterhoard_store::{
    CollectionRead, CollectionWrite, HashRead, HashWrite, LongDouble, Read, Write,
};

use super::{
    Pair, Parsed, Request,
    collections::{PER_ARGUMENT, PER_ELEMENT, PER_RETURNED, PER_SCAN, ScanValues, sample, scan},
    table,
};
use crate::{CommandError, number};

table! { Hash;
    hset "key field value [field value ...]" [Write DenyOom Fast] [RW update]
        "2.0.0" "Sets fields of a hash and returns how many are new" complexity PER_ARGUMENT;
    hmset "key field value [field value ...]" [Write DenyOom Fast] [RW update] "2.0.0" "Sets fields of a hash"
        complexity PER_ARGUMENT deprecated "4.0.0" "HSET";
    hsetnx "key field value" [Write DenyOom Fast] [RW insert] "2.0.0" "Sets a field if it does not exist";
    hdel "key field [field ...]" [Write Fast] [RW delete] "2.0.0" "Deletes fields of a hash" complexity PER_ARGUMENT;
    hincrby "key field increment" [Write DenyOom Fast] [RW access update]
        "2.0.0" "Adds an integer to the number in a field";
    hincrbyfloat "key field fraction" [Write DenyOom Fast] [RW access update]
        "2.6.0" "Adds a floating-point number to the number in a field";
    hget "key field" [Readonly Fast] [RO access] "2.0.0" "Returns the value of a field";
    hmget "key field [field ...]" [Readonly Fast] [RO access] "2.0.0" "Returns the values of several fields"
        complexity PER_ARGUMENT;
    hgetall "key" [Readonly] [RO access] "2.0.0" "Returns each field of a hash with its value"
        complexity PER_ELEMENT tips nondeterministic_output_order;
    hkeys "key" [Readonly] [RO access] "2.0.0" "Returns the names of the fields of a hash"
        complexity PER_ELEMENT tips nondeterministic_output_order;
    hvals "key" [Readonly] [RO access] "2.0.0" "Returns the values of the fields of a hash"
        complexity PER_ELEMENT tips nondeterministic_output_order;
    hlen "key" [Readonly Fast] [RO] "2.0.0" "Returns how many fields a hash has";
    hexists "key field" [Readonly Fast] [RO] "2.0.0" "Returns 1 if a field exists";
    hstrlen "key field" [Readonly Fast] [RO] "3.2.0" "Returns the length of a field's value in bytes";
    hrandfield "key [count [WITHVALUES]]" [Readonly] [RO access] "6.2.0" "Returns random fields of a hash"
        complexity PER_RETURNED tips nondeterministic_output;
    hscan "key cursor [MATCH pattern] [COUNT count] [NOVALUES]" [Readonly] [RO access]
        "2.8.0" "Returns some fields of a hash and the next cursor" complexity PER_SCAN tips nondeterministic_output;
}

parsers! { request;
    hset => write(request, HashWrite::Set { pairs: pairs(request)? });
    hmset => write(request, HashWrite::SetMany { pairs: pairs(request)? });
    hsetnx => write(request, HashWrite::SetIfAbsent { field: request.word(2), value: request.word(3) });
    hdel => write(request, HashWrite::Delete { fields: request.words_from(2) });
    hincrby => write(request, HashWrite::Add { field: request.word(2), delta: request.integer(3)? });
    hget => read(request, HashRead::Get { field: request.word(2) });
    hmget => read(request, HashRead::GetMany { fields: request.words_from(2) });
    hgetall => read(request, HashRead::All);
    hkeys => read(request, HashRead::Fields);
    hvals => read(request, HashRead::Values);
    hlen => read(request, HashRead::Count);
    hexists => read(request, HashRead::Exists { field: request.word(2) });
    hstrlen => read(request, HashRead::Length { field: request.word(2) });
    hrandfield => read(request, HashRead::Random(sample(request, "WITHVALUES")?));
    hscan => read(request, HashRead::Scan(scan(request, ScanValues::Unless("NOVALUES"))?));
}

pub(super) fn read<'a>(request: Request<'a>, op: HashRead<'a>) -> Parsed<'a> {
    super::read(Read::Collection { key: request.word(1), op: CollectionRead::Hash(op) })
}

pub(super) fn write<'a>(request: Request<'a>, op: HashWrite<'a>) -> Parsed<'a> {
    super::write(Write::Collection { key: request.word(1), op: CollectionWrite::Hash { op } })
}

fn pairs(request: Request<'_>) -> Result<Vec<Pair<'_>>, CommandError> {
    if !request.len().is_multiple_of(2) {
        return Err(CommandError::WrongArity(request.spec.name));
    }
    Ok(request.pairs_from(2))
}

fn hincrbyfloat(request: Request<'_>) -> Parsed<'_> {
    let word = request.word(3);
    let delta = LongDouble::parse(word).ok_or(CommandError::NotAFloat)?;
    if number::is_infinity(word) {
        return Err(CommandError::Argument("value is NaN or Infinity"));
    }
    write(request, HashWrite::AddFloat { field: request.word(2), delta })
}
