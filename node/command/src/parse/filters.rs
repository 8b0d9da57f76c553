//! `BF.…`: Bloom filters with the syntax of RedisBloom.

use scatterhoard_store::{FilterArity, FilterField, FilterLayout, Read, Write};

use super::{Parsed, Request, find_option, is_option, read, table, write};
use crate::{CommandError, number};

const PER_ITEM: &str = "O(k) for each item, where k is the number of hash functions of all layers";

table! { Module "bf.";
    reserve "key error_rate capacity [EXPANSION expansion] [NONSCALING]" [Write DenyOom] [RW insert]
        "1.0.0" "Creates an empty Bloom filter" complexity "O(n) in the capacity";
    add "key item" [Write DenyOom] [RW insert]
        "1.0.0" "Adds an item to a Bloom filter; creates the filter if it does not exist"
        complexity PER_ITEM;
    madd "key item [item ...]" [Write DenyOom] [RW insert]
        "1.0.0" "Adds items to a Bloom filter; creates the filter if it does not exist"
        complexity PER_ITEM;
    insert "key [CAPACITY capacity] [ERROR error_rate] [EXPANSION expansion] [NOCREATE] [NONSCALING] ITEMS item [item ...]"
        [Write DenyOom] [RW insert] "1.0.0" "Adds items to a Bloom filter; optionally creates it with these properties"
        complexity PER_ITEM;
    exists "key item" [Readonly Fast] [RO access] "1.0.0" "Returns whether a Bloom filter may contain an item"
        complexity PER_ITEM;
    mexists "key item [item ...]" [Readonly Fast] [RO access]
        "1.0.0" "Returns whether a Bloom filter may contain items"
        complexity PER_ITEM;
    card "key" [Readonly Fast] [RO] "2.4.4" "Returns the number of items that were added to a Bloom filter";
    info "key [CAPACITY|SIZE|FILTERS|ITEMS|EXPANSION]" [Readonly Fast] [RO access]
        "1.0.0" "Returns the properties of a Bloom filter";
}

parsers! { request;
    add => add_items(request, FilterArity::One);
    madd => add_items(request, FilterArity::Many);
    exists => check_items(request, FilterArity::One);
    mexists => check_items(request, FilterArity::Many);
    card => read(Read::FilterCount { key: request.word(1) });
}

fn reserve(request: Request<'_>) -> Parsed<'_> {
    if request.len() > 7 {
        return Err(CommandError::WrongArity(request.spec.name));
    }
    let (error_bits, capacity) = (error_bits(request.word(2))?, capacity(request.word(3))?);
    let (mut expansion, mut is_fixed) = (None, false);
    let mut options = request.options_from(4);
    while let Some(word) = options.next() {
        if is_option(word, "NONSCALING") {
            is_fixed = true;
        } else if is_option(word, "EXPANSION") {
            let word = options.next().ok_or(CommandError::Filter("ERR no expansion"))?;
            expansion = Some(expansion_factor(word)?);
        } else {
            return Err(CommandError::Syntax);
        }
    }
    let expansion = match (expansion, is_fixed) {
        (Some(1..), true) => {
            return Err(CommandError::Filter("Nonscaling filters cannot expand"));
        }
        (_, true) => 0,
        (expansion, false) => expansion.unwrap_or(FilterLayout::DEFAULT.expansion),
    };
    let layout = FilterLayout { capacity, error_bits, expansion };
    write(Write::ReserveFilter { key: request.word(1), layout })
}

/// Unlike in `BF.RESERVE`, `NONSCALING` overrides `EXPANSION`, and each option has one error. Same as RedisBloom.
fn insert(request: Request<'_>) -> Parsed<'_> {
    let wrong_arity = || CommandError::WrongArity(request.spec.name);
    let (mut layout, mut creates, mut is_fixed) = (FilterLayout::DEFAULT, true, false);
    let mut options = request.options_from(2);
    while let Some(word) = options.next().filter(|word| !is_option(word, "ITEMS")) {
        let mut value = || options.next().ok_or_else(wrong_arity);
        if is_option(word, "CAPACITY") {
            layout.capacity = capacity(value()?).or(Err(CommandError::Filter("Bad capacity")))?;
        } else if is_option(word, "ERROR") {
            layout.error_bits =
                error_bits(value()?).or(Err(CommandError::Filter("Bad error rate")))?;
        } else if is_option(word, "EXPANSION") {
            layout.expansion =
                expansion_factor(value()?).or(Err(CommandError::Filter("Bad expansion")))?;
        } else if is_option(word, "NOCREATE") {
            creates = false;
        } else if is_option(word, "NONSCALING") {
            is_fixed = true;
        } else {
            return Err(CommandError::Filter("Unknown argument received"));
        }
    }
    if options.remaining() == 0 {
        return Err(wrong_arity());
    }
    if is_fixed {
        layout.expansion = 0;
    }
    let (key, items) = (request.word(1), options.collect());
    write(Write::InsertIntoFilter { layout: creates.then_some(layout), key, items })
}

/// Limit of Redis 8.
const EXPANSION_MAX: u16 = 32_768;

fn expansion_factor(word: &[u8]) -> Result<u16, CommandError> {
    let number = number::integer(word).ok_or(CommandError::Filter("ERR bad expansion"))?;
    let number = u16::try_from(number).ok().filter(|&number| number <= EXPANSION_MAX);
    number.ok_or(CommandError::Filter("ERR expansion must be in the range [0, 32768]"))
}

/// Converts an error rate to bits: the smallest `n` for which 2^-n does not exceed the requested rate. Does
/// not use logarithms, because their results differ between machines.
fn error_bits(word: &[u8]) -> Result<u8, CommandError> {
    let rate = number::float(word).ok_or(CommandError::Filter("ERR bad error rate"))?;
    if rate <= 0.0 || rate >= 1.0 {
        let text = "ERR error rate must be in the range (0.000000, 1.000000)";
        return Err(CommandError::Filter(text));
    }
    let (mut bits, mut reached) = (1, 0.5);
    while reached > rate {
        if bits == FilterLayout::ERROR_BITS_MAX {
            return Err(CommandError::Filter("ERR error rate is too small, the least is 1e-12"));
        }
        bits += 1;
        reached *= 0.5;
    }
    Ok(bits)
}

fn capacity(word: &[u8]) -> Result<u32, CommandError> {
    let number = number::integer(word).ok_or(CommandError::Filter("ERR bad capacity"))?;
    let number = u32::try_from(number).ok();
    let number = number.filter(|number| (1..=FilterLayout::CAPACITY_MAX).contains(number));
    let text = "ERR capacity must be in the range [1, 1073741824]";
    number.ok_or(CommandError::Filter(text))
}

fn add_items(request: Request<'_>, form: FilterArity) -> Parsed<'_> {
    let (key, items) = (request.word(1), request.words_from(2));
    write(Write::AddToFilter { key, items, arity: form })
}

fn check_items(request: Request<'_>, form: FilterArity) -> Parsed<'_> {
    let (key, items) = (request.word(1), request.words_from(2));
    read(Read::FilterContains { key, items, arity: form })
}

fn info(request: Request<'_>) -> Parsed<'_> {
    if request.len() > 3 {
        return Err(CommandError::WrongArity(request.spec.name));
    }
    let fields = [
        ("CAPACITY", FilterField::Capacity),
        ("SIZE", FilterField::Size),
        ("FILTERS", FilterField::Filters),
        ("ITEMS", FilterField::Items),
        ("EXPANSION", FilterField::Expansion),
    ];
    let unknown = CommandError::Filter("Invalid information value");
    let field = match request.options_from(2).next() {
        Some(word) => Some(find_option(word, &fields).ok_or(unknown)?),
        None => None,
    };
    read(Read::FilterInfo { key: request.word(1), field })
}
