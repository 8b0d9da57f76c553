use std::collections::BTreeMap;

use rand::rngs::StdRng;
use rand::seq::{IndexedMutRandom, SliceRandom};
use rand::{RngExt, SeedableRng};

use super::*;

type State = BTreeMap<Key, Vec<Token>>;

fn key(name: &str) -> Key {
    Key { database: 1, name: name.to_owned() }
}

/// A transaction with steps such as `x+1` (append) and `x=1,2` (read).
pub(super) fn done(invoked: u64, at: u64, text: &str) -> Transaction {
    let mut lists = Vec::new();
    let parse = |word: &str| {
        let mut tokens = word[2..].split_terminator(',').map(|it| it.parse().unwrap());
        if word.contains('+') {
            return Step::Append(key(&word[..1]), tokens.next().unwrap());
        }
        lists.push(tokens.collect());
        Step::Read(key(&word[..1]))
    };
    let steps = text.split(' ').map(parse).collect();
    Transaction {
        client: 0,
        label: "EVAL",
        steps,
        invoked,
        outcome: Completion::Done { lists, at },
    }
}

pub(super) fn unknown(invoked: u64, text: &str) -> Transaction {
    Transaction { outcome: Completion::Unknown, ..done(invoked, invoked, text) }
}

fn anomaly(history: &[Transaction]) -> Option<Anomaly> {
    check(history).err().map(|it| it.anomaly)
}

fn concurrent(texts: &[&str]) -> Option<Anomaly> {
    anomaly(&texts.iter().map(|text| done(0, 9, text)).collect::<Vec<_>>())
}

#[test]
fn concurrent_transactions_may_take_effect_in_any_order() {
    assert_eq!(concurrent(&[]), None);
    assert_eq!(concurrent(&["x=1 y=2 y+3", "x= x+1 x=1 y+2", "x= y=", "y+4"]), None);
}

#[test]
fn partial_transactions_lost_updates_and_write_skew_are_cycles() {
    for texts in [
        ["x+1 y+2", "x=1 y="],
        ["x+1 x+2", "x=1"],
        ["x= x+1", "x= x+2"],
        ["x= y+1", "y= x+2"],
        ["x+1 y=2", "y+2 x=1"],
    ] {
        assert_eq!(concurrent(&texts), Some(Anomaly::Cycle), "{texts:?}");
    }
}

#[test]
fn a_transaction_reads_its_earlier_appends_but_not_its_later_ones() {
    for text in ["x+1 x=", "x=1 x+1", "x+1 x+2 x=2,1"] {
        assert_eq!(concurrent(&[text]), Some(Anomaly::Internal), "{text}");
    }
}

#[test]
fn repeated_and_overwritten_appends_are_detected() {
    assert_eq!(concurrent(&["x+1", "x=1,1"]), Some(Anomaly::DuplicateAppend));
    assert_eq!(concurrent(&["x+1 x=1", "x+2 x=2"]), Some(Anomaly::IncompatibleOrder));
}

#[test]
fn a_token_must_be_in_the_database_to_which_it_was_appended() {
    let steps = vec![Step::Append(Key { database: 2, ..key("x") }, 1)];
    let history = [Transaction { steps, ..unknown(0, "x+1") }, done(1, 2, "x=1")];
    assert_eq!(anomaly(&history), Some(Anomaly::GarbageRead));
    assert_eq!(anomaly(&history[1..]), Some(Anomaly::GarbageRead));
}

#[test]
fn a_refused_transaction_must_never_take_effect() {
    let refused = Transaction { outcome: Completion::Refused("nil".into()), ..unknown(0, "x+1") };
    assert_eq!(anomaly(&[refused, done(8, 9, "x=1")]), Some(Anomaly::AbortedRead));
}

#[test]
fn a_transaction_in_doubt_takes_effect_as_a_whole_after_its_invocation_or_never() {
    let with = |read| anomaly(&[unknown(2, "x+1 y+2"), done(3, 4, "x="), read]);
    assert_eq!(with(done(5, 6, "x= y=")), None);
    assert_eq!(with(done(5, 6, "x=1 y=2")), None);
    assert_eq!(with(done(5, 6, "x= y=2")), Some(Anomaly::Cycle));
    assert_eq!(anomaly(&[unknown(2, "x+1"), done(0, 1, "x=1")]), Some(Anomaly::Cycle));
}

#[test]
fn a_lost_append_is_explained_without_unrelated_transactions() {
    let history = [done(2, 3, "y+2"), done(0, 1, "x+1"), done(4, 5, "y=2 x=")];
    assert_eq!(
        check(&history).unwrap_err().to_string(),
        "not strictly serializable: each of these transactions must precede the next one\n  \
         T2 read db1/x without an append of T1\n  \
         T1 was answered before T2 was sent\n\
         T2: EVAL of client 0 at 4, done at 5; read db1/y = [2]; read db1/x = []\n\
         T1: EVAL of client 0 at 0, done at 1; append 1 to db1/x"
    );
}

/// Executes steps, and returns the results of the reads.
fn execute(state: &mut State, steps: &[Step]) -> Vec<Vec<Token>> {
    let mut lists = Vec::new();
    for step in steps {
        let list = state.entry(step.key().clone()).or_default();
        match step {
            Step::Read(_) => lists.push(list.clone()),
            Step::Append(_, token) => list.push(*token),
        }
    }
    lists
}

/// The definition of strict serializability: tries all orders.
fn has_order(state: &State, remaining: &[&Transaction]) -> bool {
    let Some(deadline) = remaining.iter().filter_map(|it| it.done_at()).min() else { return true };
    (0..remaining.len()).any(|at| {
        let (mut state, mut remaining) = (state.clone(), remaining.to_vec());
        let next = remaining.remove(at);
        let expected = execute(&mut state, &next.steps);
        let fits = match &next.outcome {
            Completion::Done { lists, .. } => *lists == expected,
            Completion::Refused(_) => false,
            Completion::Unknown => true,
        };
        fits && next.invoked <= deadline && has_order(&state, &remaining)
    })
}

fn correct_history(rng: &mut StdRng, count: u64) -> Vec<Transaction> {
    let mut state = State::new();
    let transaction = |number: u64| {
        let mut steps = Vec::new();
        for at in 0..rng.random_range(1..=4) {
            let key = key(&(number / 20 + rng.random_range(0..2)).to_string());
            let token = 4 * number + at;
            steps.push(if rng.random() { Step::Read(key) } else { Step::Append(key, token) });
        }
        let (invoked, at) = (number + rng.random_range(0..4), number + rng.random_range(3..6));
        let outcome = match rng.random_range(0..10) {
            0 => Completion::Refused(String::new()),
            1 => Completion::Unknown,
            2 => {
                execute(&mut state, &steps);
                Completion::Unknown
            }
            _ => Completion::Done { lists: execute(&mut state, &steps), at },
        };
        Transaction { client: 0, label: "EVAL", steps, invoked, outcome }
    };
    (0..count).map(transaction).collect()
}

fn corrupt(rng: &mut StdRng, transaction: &mut Transaction) {
    let Completion::Done { lists, at } = &mut transaction.outcome else { return };
    match (rng.random_range(0..8), lists.choose_mut(rng)) {
        (0 | 1, Some(list)) => list.truncate(rng.random_range(0..=list.len())),
        (2, Some(list)) => list.push(rng.random_range(0..16)),
        (3, Some(list)) => list.shuffle(rng),
        (4, _) => transaction.steps.shuffle(rng),
        (5, _) => transaction.outcome = Completion::Refused(String::new()),
        _ => {
            transaction.invoked = rng.random_range(0..10);
            *at = transaction.invoked + rng.random_range(0..2);
        }
    }
}

#[test]
fn the_verdict_on_random_histories_is_that_of_a_search_of_all_orders() {
    const SEEDS_COUNT: u64 = 30_000;
    let mut correct_count = 0;
    for seed in 0..SEEDS_COUNT {
        let rng = &mut StdRng::seed_from_u64(seed);
        let mut history = correct_history(rng, 1 + seed % 6);
        for _ in 0..rng.random_range(1..4) {
            history.shuffle(rng);
            corrupt(rng, &mut history[0]);
        }
        let expected = has_order(&State::new(), &history.iter().collect::<Vec<_>>());
        assert_eq!(check(&history).is_ok(), expected, "seed {seed}: {history:#?}");
        correct_count += u64::from(expected);
    }
    assert!((20..80).contains(&(100 * correct_count / SEEDS_COUNT)), "both verdicts are frequent");
}

#[test]
fn a_stale_read_in_a_long_history_has_a_short_explanation() {
    let mut history = correct_history(&mut StdRng::seed_from_u64(1), 100_000);
    assert_eq!(check(&history), Ok(()));
    history.push(done(200_000, 200_001, "7="));
    let explanation = check(&history).unwrap_err().explanation;
    assert!(explanation.lines().count() <= 7, "{explanation}");
}
