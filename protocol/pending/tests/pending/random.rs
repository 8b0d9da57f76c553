//! Random histories, in which each accepted operation must reach the database once and in order.

use proptest::collection::vec;
use proptest::prelude::*;
use proptest::sample::select;
use proptest::strategy::ValueTree;
use proptest::test_runner::TestRunner;
use scatterhoard_pending::Operation;

use crate::harness::add;
use crate::operations::operation;
use crate::world::{Event, PRODUCERS, ROWS, WORKERS, World};

fn row_operation() -> impl Strategy<Value = (i64, Operation<'static>)> {
    prop_oneof![
        1 => (-20_i64..99).prop_map(|amount| (0, add("likes", amount))),
        3 => (1..ROWS, operation()),
    ]
}

fn event() -> impl Strategy<Value = Event> {
    let (producer, worker) = (0..PRODUCERS, 0..WORKERS);
    prop_oneof![
        8 => prop_oneof![2 => 0_u64..100, 1 => 1000_u64..20_000].prop_map(Event::Wait),
        20 => (producer.clone(), vec(row_operation(), 0..8))
            .prop_map(|(producer, operations)| Event::Write { producer, operations }),
        5 => producer.clone().prop_map(Event::Repeat),
        3 => (producer.clone(), 0_u64..9).prop_map(|(producer, number)| Event::OutOfSequence { producer, number }),
        1 => producer.prop_map(Event::Register),
        12 => (worker.clone(), 0_u32..6).prop_map(|(worker, rows_max)| Event::Take { worker, rows_max }),
        12 => worker.clone().prop_map(Event::Commit),
        10 => worker.clone().prop_map(Event::Confirm),
        2 => worker.clone().prop_map(Event::Forget),
        2 => worker.prop_map(Event::Release),
        2 => (1..ROWS).prop_map(Event::Constrain),
        2 => Just(Event::Retry),
        2 => Just(Event::Snapshot),
    ]
}

/// The memory limit, and the events.
fn history() -> impl Strategy<Value = (usize, Vec<Event>)> {
    (select(vec![2000, 10_000, 256 << 10]), vec(event(), 0..80))
}

fn run((bytes_max, events): &(usize, Vec<Event>)) -> World {
    let mut world = World::new(*bytes_max);
    events.iter().for_each(|event| world.happen(event));
    world.finish();
    world
}

proptest! {
    #![proptest_config(ProptestConfig::with_cases(10_000))]

    #[test]
    fn each_accepted_operation_is_written_once_and_in_order(history in history()) {
        run(&history);
    }
}

#[test]
fn random_histories_reach_all_cases() {
    let mut runner = TestRunner::deterministic();
    let worlds: Vec<_> =
        (0..500).map(|_| run(&history().new_tree(&mut runner).unwrap().current())).collect();
    let sum = |count: fn(&World) -> u64| worlds.iter().map(count).sum::<u64>();
    let counts = [
        sum(|world| world.batches_count),
        sum(|world| world.fenced_count),
        sum(|world| world.rejected_count),
        sum(|world| world.full_count),
    ];
    assert!(counts.iter().all(|&count| count > 20), "{counts:?}");
}
