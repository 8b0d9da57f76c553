//! Determinism: equal seeds give equal runs, packet for packet. Otherwise failures could not be replayed.
//!
//! Each run has its own process: tokio numbers tasks over the lifetime of a process, and ends them in an
//! order that depends on these numbers.

use std::hash::{BuildHasher, RandomState};
use std::process::Command;
use std::time::Duration;

use scatterhoard_sim::{Cluster, Trace, getrandom, random_run};

/// All messages that turmoil delivers, and the logs of the nodes.
const FILTER: &str = "turmoil=trace,scatterhoard_node=debug,scatterhoard_replication=debug,\
                      scatterhoard_cluster=debug,events=info";

/// Environment variable with the seed for the process of a run.
const SEED: &str = "TRACE_SEED";

/// Marks the start and the end of the trace in the output of such a process.
const MARK: &str = "=== trace ===";

#[test]
fn the_seed_determines_the_random_numbers_of_the_system() {
    let draw = |seed| getrandom::run_seeded(seed, || RandomState::new().hash_one("key"));
    assert_eq!(draw(7), draw(7));
    assert_ne!(draw(7), draw(8));
}

#[test]
fn equal_seeds_give_equal_traces_of_a_scripted_run() {
    assert_same("determinism::equal_seeds_give_equal_traces_of_a_scripted_run", scripted_trace);
}

#[test]
fn equal_seeds_give_equal_traces_of_a_random_run() {
    assert_same("determinism::equal_seeds_give_equal_traces_of_a_random_run", |seed| {
        random_trace(seed, "")
    });
}

#[test]
fn equal_seeds_give_equal_traces_with_dictionaries() {
    assert_same("determinism::equal_seeds_give_equal_traces_with_dictionaries", |seed| {
        random_trace(seed, "compression=dictionary nodes=3 data=light")
    });
}

/// Runs the calling test, which has this name, in separate processes. There, it only prints the trace.
fn assert_same(run: &str, trace: fn(u64) -> String) {
    if let Some(seed) = super::random::number(SEED) {
        return println!("{MARK}\n{}{MARK}", trace(seed));
    }
    let (one, other) = (trace_of(run, 21), trace_of(run, 21));
    let differing = one.lines().zip(other.lines()).position(|(one, other)| one != other);
    if let Some(line) = differing {
        let around = |text: &str| {
            let lines = text.lines().skip(line.saturating_sub(3)).take(6);
            lines.map(|line| line.chars().take(400).collect::<String>() + "\n").collect::<String>()
        };
        panic!("line {line} differs:\n{}\nand\n{}", around(&one), around(&other));
    }
    assert_eq!(one.len(), other.len(), "one trace ends before the other");
    assert!(one.lines().count() > 5000, "the trace shows what happened");
    assert_ne!(one, trace_of(run, 22), "another seed is another run");
}

fn scripted_trace(seed: u64) -> String {
    getrandom::run_seeded(seed, move || {
        let trace = Trace::start(FILTER);
        let mut cluster = Cluster::builder(3).partitions(2).build(seed);
        for count in 0..10 {
            let _result = cluster.set("k", &count.to_string());
        }
        let leader = cluster.leader_of("k");
        cluster.crash(leader);
        cluster.wait(Duration::from_secs(3));
        cluster.restart(leader);
        cluster.wait_stable();
        drop(cluster);
        trace.text()
    })
}

/// All faults that the seed selects, and the resulting history.
fn random_trace(seed: u64, preset: &'static str) -> String {
    getrandom::run_seeded(seed, move || {
        let trace = Trace::start(FILTER);
        let result = random_run::run_random(seed, preset);
        format!(
            "{}{}\n{}\n{:?}\n",
            trace.text(),
            result.events.join("\n"),
            result.counts,
            result.history
        )
    })
}

/// Returns the trace without the traffic of the admin interface: hyper puts the real date into every
/// response.
fn trace_of(run: &str, seed: u64) -> String {
    let this = std::env::current_exe().expect("a test knows its binary");
    let mut child = Command::new(this);
    child.args(["--exact", run, "--nocapture"]).env(SEED, seed.to_string());
    let printed = child.output().expect("a test binary can be started").stdout;
    let printed = String::from_utf8(printed).expect("a trace is text");
    let trace = printed.split(MARK).nth(1).expect("the run has printed its trace");
    let lines = trace.lines().filter(|line| !line.contains(":8379 "));
    lines.fold(String::with_capacity(trace.len()), |text, line| text + line + "\n")
}

#[test]
fn a_trace_has_events_that_a_thread_without_one_has_emitted_first() {
    let emit = || tracing::info!(target: "shared", "an event");
    let trace = Trace::start("shared=info");
    getrandom::run_seeded(0, emit);
    emit();
    assert_eq!(trace.text().matches("an event").count(), 1);
}
