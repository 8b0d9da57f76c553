//! The part for hashes, lists, sets and sorted sets: CPU time and memory.

use scatterhoard_load::CollectionCommand::{
    HashGet, HashSet, Push, PushAndPop, SetAdd, SortedSetAdd,
};
use scatterhoard_load::{Command, Load, SMALL_ELEMENTS_COUNT, Target, Workload};

use super::{GET_AND_SET, footprint};
use crate::measure::{Setup, measure_load};
use crate::report::{Section, format_thousands};
use crate::system::System;

/// Short enough for the compact encodings.
const VALUE_BYTES: usize = 16;

pub(super) fn run(setup: &Setup, section: &mut Section) -> anyhow::Result<()> {
    let keys = setup.amount(100_000);
    section.note = format!(
        "No replicas, pipeline 16. Small: {0} keys with {SMALL_ELEMENTS_COUNT} elements each. Large: one key with {0} \
         elements. Values have {VALUE_BYTES} bytes. LPUSH+RPOP is one operation. SADD finds its member, and ZADD changes \
         its score. Memory is measured as in the part `memory`. {1}",
        format_thousands(keys as f64),
        setup.pins.description(),
    );
    let workload =
        |command| Workload { keys, value_bytes: VALUE_BYTES, ..setup.load(command).workload };
    let mut add_case = |title: String, filling, command| {
        let systems = setup.single_servers()?;
        systems
            .iter()
            .try_for_each(|system| setup.fill_with(system, filling, &workload(filling)))?;
        let load = Load { pipeline: 16, workload: workload(command), ..setup.load(command) };
        let measure = |system: &System| measure_load(system, &load, setup.pins.generator);
        section.cases.push(setup.interleave(title, &systems, measure)?);
        anyhow::Ok(())
    };
    for (name, command) in GET_AND_SET {
        add_case(name.into(), Command::Set, command)?;
    }
    for (name, filling, command) in [
        ("HGET", HashSet, HashGet),
        ("HSET", HashSet, HashSet),
        ("LPUSH+RPOP", Push, PushAndPop),
        ("SADD", SetAdd, SetAdd),
        ("ZADD", SortedSetAdd, SortedSetAdd),
    ] {
        for (size, filled, target) in
            [("small", Target::NewKeys, Target::Keys), ("large", Target::OneKey, Target::OneKey)]
        {
            add_case(
                format!("{name}, {size}"),
                Command::Collection(filling, filled),
                Command::Collection(command, target),
            )?;
        }
    }
    for (name, command) in
        [("hash", HashSet), ("list", Push), ("set", SetAdd), ("sorted set", SortedSetAdd)]
    {
        let workload =
            Workload { keys: 3 * keys, ..workload(Command::Collection(command, Target::NewKeys)) };
        section.cases.push(footprint::memory_case(setup, format!("small {name}"), &workload)?);
    }
    Ok(())
}
