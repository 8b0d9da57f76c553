//! List commands.

use scatterhoard_store::{
    CollectionRead, CollectionWrite, End, ListRead, ListWrite, MultiKeyWrite, Read, Write,
};

use super::{
    Parsed, Request,
    collections::{
        EndNames, PER_ARGUMENT, PER_ELEMENT, PER_RETURNED, PopFirst, at_least, end, negatable,
        pop_count,
    },
    is_option, table,
};
use crate::CommandError;

table! { List;
    lpush "key element [element ...]" [Write DenyOom Fast] [RW insert] "1.0.0" "Adds elements at the front of a list"
        complexity PER_ARGUMENT;
    rpush "key element [element ...]" [Write DenyOom Fast] [RW insert] "1.0.0" "Adds elements at the back of a list"
        complexity PER_ARGUMENT;
    lpushx "key element [element ...]" [Write DenyOom Fast] [RW insert]
        "2.2.0" "Adds elements at the front of a list if it exists" complexity PER_ARGUMENT;
    rpushx "key element [element ...]" [Write DenyOom Fast] [RW insert]
        "2.2.0" "Adds elements at the back of a list if it exists" complexity PER_ARGUMENT;
    lpop "key [count]" [Write Fast] [RW access delete] "1.0.0" "Pops elements from the front of a list"
        complexity PER_RETURNED;
    rpop "key [count]" [Write Fast] [RW access delete] "1.0.0" "Pops elements from the back of a list"
        complexity PER_RETURNED;
    lset "key index element" [Write DenyOom] [RW update] "1.0.0" "Replaces the element at an index"
        complexity PER_ELEMENT;
    linsert "key <BEFORE|AFTER> pivot element" [Write DenyOom] [RW insert] "2.2.0" "Adds an element next to another"
        complexity PER_ELEMENT;
    lrem "key count element" [Write] [RW delete] "1.0.0" "Removes occurrences of an element" complexity PER_ELEMENT;
    ltrim "key start stop" [Write] [RW delete] "1.0.0" "Removes the elements outside a range of indexes"
        complexity "O(n) in the number of removed elements";
    llen "key" [Readonly Fast] [RO] "1.0.0" "Returns how many elements a list has";
    lindex "key index" [Readonly] [RO access] "1.0.0" "Returns the element at an index" complexity PER_ELEMENT;
    lrange "key start stop" [Readonly] [RO access] "1.0.0" "Returns the elements in a range of indexes"
        complexity PER_ELEMENT;
    lpos "key element [RANK rank] [COUNT count] [MAXLEN len]" [Readonly] [RO access]
        "6.0.6" "Returns the indexes at which an element occurs" complexity PER_ELEMENT;
    lmove "source destination <LEFT|RIGHT> <LEFT|RIGHT>" [Write DenyOom] [RW access delete] [RW insert]
        "6.2.0" "Moves an element from an end of a list to an end of another";
    rpoplpush "source destination" [Write DenyOom] [RW access delete] [RW insert]
        "1.2.0" "Moves an element from the back of a list to the front of another" deprecated "6.2.0" "LMOVE";
    lmpop "numkeys key [key ...] <LEFT|RIGHT> [COUNT count]" [Write] [RW access delete]
        "7.0.0" "Pops elements from the first list that exists" complexity PER_RETURNED;
    blpop "key [key ...] timeout-seconds" [Write Blocking] [RW access delete]
        "2.0.0" "Waits until one of the lists exists, and pops from its front" complexity PER_ARGUMENT;
    brpop "key [key ...] timeout-seconds" [Write Blocking] [RW access delete]
        "2.0.0" "Waits until one of the lists exists, and pops from its back" complexity PER_ARGUMENT;
    blmove(lmove) "source destination <LEFT|RIGHT> <LEFT|RIGHT> timeout-seconds" [Write DenyOom Blocking]
        [RW access delete] [RW insert] "6.2.0" "Waits until a list exists, and moves an element to another";
    brpoplpush(rpoplpush) "source destination timeout-seconds" [Write DenyOom Blocking] [RW access delete] [RW insert]
        "2.2.0" "Waits until a list exists, and moves its last element to the front of another"
        deprecated "6.2.0" "BLMOVE";
    blmpop(lmpop) "timeout-seconds numkeys key [key ...] <LEFT|RIGHT> [COUNT count]" [Write Blocking]
        [RW access delete] "7.0.0" "Waits until one of the lists exists, and pops elements from it"
        complexity PER_RETURNED;
}

parsers! { request;
    lpush => push(request, End::Front, false);
    rpush => push(request, End::Back, false);
    lpushx => push(request, End::Front, true);
    rpushx => push(request, End::Back, true);
    lpop => pop(request, End::Front);
    rpop => pop(request, End::Back);
    lset => write(request, ListWrite::Set { index: request.integer(2)?, value: request.word(3) });
    lrem => write(request, ListWrite::Remove { count: request.integer(2)?, value: request.word(3) });
    ltrim => write(request, ListWrite::Trim { first: request.integer(2)?, last: request.integer(3)? });
    llen => read(request, ListRead::Count);
    lindex => read(request, ListRead::Get { index: request.integer(2)? });
    lrange => read(request, ListRead::Range { first: request.integer(2)?, last: request.integer(3)? });
    lmove => move_element(request, end(request.word(3), &ENDS)?, end(request.word(4), &ENDS)?);
    rpoplpush => move_element(request, End::Back, End::Front);
    lmpop => pop_first(PopFirst::many(request, &ENDS)?);
    blpop => pop_first(PopFirst::one(request, End::Front)?);
    brpop => pop_first(PopFirst::one(request, End::Back)?);
}

const ENDS: EndNames = [("LEFT", End::Front), ("RIGHT", End::Back)];

fn read<'a>(request: Request<'a>, op: ListRead<'a>) -> Parsed<'a> {
    super::read(Read::Collection { key: request.word(1), op: CollectionRead::List(op) })
}

fn write<'a>(request: Request<'a>, op: ListWrite<'a>) -> Parsed<'a> {
    super::write(Write::Collection { key: request.word(1), op: CollectionWrite::List { op } })
}

fn push(request: Request<'_>, end: End, only_if_exists: bool) -> Parsed<'_> {
    write(request, ListWrite::Push { end, values: request.words_from(2), only_if_exists })
}

fn pop(request: Request<'_>, end: End) -> Parsed<'_> {
    if request.len() > 3 {
        return Err(CommandError::WrongArity(request.spec.name));
    }
    write(request, ListWrite::Pop { end, count: pop_count(request)? })
}

fn linsert(request: Request<'_>) -> Parsed<'_> {
    let side = end(request.word(2), &[("BEFORE", End::Front), ("AFTER", End::Back)])?;
    write(request, ListWrite::Insert { side, pivot: request.word(3), value: request.word(4) })
}

fn lpos(request: Request<'_>) -> Parsed<'_> {
    let (mut rank, mut count, mut compared_max) = (1, None, 0);
    let mut options = request.options_from(3);
    while let Some(word) = options.next() {
        let value = options.value()?;
        if is_option(word, "RANK") {
            rank = negatable(value)?;
            if rank == 0 {
                return Err(CommandError::Argument(
                    "RANK can't be zero: use 1 to start from the first match, 2 from the second ... or use \
                     negative to start from the end of the list",
                ));
            }
        } else if is_option(word, "COUNT") {
            count = Some(at_least(0, value, "COUNT can't be negative")?);
        } else if is_option(word, "MAXLEN") {
            compared_max = at_least(0, value, "MAXLEN can't be negative")?;
        } else {
            return Err(CommandError::Syntax);
        }
    }
    read(request, ListRead::Position { value: request.word(2), rank, count, compared_max })
}

fn move_element(request: Request<'_>, from_end: End, to_end: End) -> Parsed<'_> {
    if request.spec.is_blocking() {
        request.block_timeout()?;
    }
    let (from, to) = (request.word(1), request.word(2));
    super::write(Write::MultiKey(MultiKeyWrite::MoveElement { from, to, from_end, to_end }))
}

fn pop_first(PopFirst { keys, end, count }: PopFirst<'_>) -> Parsed<'_> {
    super::write(Write::MultiKey(MultiKeyWrite::PopFirstList { keys, end, count }))
}
