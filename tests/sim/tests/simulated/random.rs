//! Random runs with faults in simulated time: checks invariants at every event, linearizability at the end,
//! and that all planned faults and events occurred.
//!
//! `SCALE=10` adds runs, `FROM=1000` sets the first seed, and `SEED=9021` selects a single run.
//! `SETTINGS="nodes=1 standalone=true"` fixes settings, which each run prints.
//! Each run has its own process: otherwise it would not be reproducible.

use std::ops::Range;
use std::process::{Command, Output};
use std::sync::Mutex;
use std::sync::atomic::{AtomicU64, Ordering};

use scatterhoard_check::failure::Failure::{History, Inconclusive, Liveness};
use scatterhoard_check::history::Outcome;
use scatterhoard_check::linear;
use scatterhoard_sim::{Cluster, Coverage, getrandom, random_run};

/// Number of runs from which all planned events must occur.
const SEEDS_COUNT: u64 = 60;

/// Environment variable with the seed for the process of a run.
const RUN_SEED: &str = "RANDOM_RUN_SEED";

/// Number of parallel runs.
const WORKERS_COUNT: usize = 2;

/// Limit of the runs that a campaign adds for planned events that have not occurred.
const EXTRA_SEEDS_COUNT_MAX: u64 = 140;

/// A campaign fails if the checker cannot decide more than one history, and one of this many.
const RUNS_PER_UNDECIDED_MIN: usize = 50;

/// Names of all planned faults and their expected effects in [`Coverage`]. An event that never occurs was not
/// tested.
const PLANNED: &[&str] = &[
    "Crash",
    "CrashLoop",
    "Kill",
    "LongAway",
    "Majority",
    "LastHolder",
    "RollingRestart",
    "Leave",
    "Drain",
    "LeaveUnheard",
    "Join",
    "JoinWhileSplit",
    "Isolate",
    "Split",
    "Bridge",
    "OneWay",
    "served with broken links: Single",
    "served with broken links: OneWay",
    "served with broken links: Udp",
    "served with broken links: Inbound",
    "served with broken links: Outbound",
    "messages crossed a broken link",
    "Hold",
    "SlowDown",
    "Starve",
    "StarveForLong",
    "Lose",
    "Shuffle",
    "Pause",
    "PauseAt",
    "PauseAfterAck",
    "CutAfterAck",
    "PauseTwo",
    "ClockJump",
    "CoreDies",
    "restarts of all full nodes",
    "restarts of one full node",
    "drift=true",
    "nodes=1",
    "nodes=2",
    "replicas=1",
    "replicas=2",
    "standalone=true",
    "partitions=0",
    "databases that were sharded",
    "near hits",
    "reads from followers",
    "replies to replica readers",
    "counters with pending writes",
    "leaves with 1 copies",
    "leaves with 2 copies",
    "clusters that grew from one node",
    "more replicas",
    "fewer replicas",
    "datagrams delayed or duplicated",
    "processes stopped",
    "memory lost during a membership change",
    "held at AfterRead",
    "held at AfterReadIndex",
    "held at BeforePropose",
    "held at BeforeReply",
    "held at BeforeBootstrap",
    "held at BeforeDrop",
    "held at BeforeMapChange",
    "held at BeforeLeaseRenewal",
    "held at BeforeSealReport",
    "held at BeforeChildren",
    "partitions split off",
    "partitions merged",
    "controller leaders",
    "partition leaders",
    "controller generations created",
    "partition generations created",
    "snapshots installed",
    "logs purged",
    "leases lost during a read",
    "reads by lease",
    "reads by read index",
    "writes in doubt",
    "entries acknowledged",
    "replicas dropped",
    "leadership transfers",
    "nodes that became slow",
    "allocations moved",
    "dictionaries",
    "keys evicted",
    "memory limits that changed",
    "runs with writes refused by the memory limit",
    "keys that expire at once",
    "log entries between snapshot chunks",
    "runs with invalidations pushed to clients",
    "pipelines done on the Cluster port",
    "pipelines done on the AnyKey port",
    "pipelines done in strict order",
    "pipelines done in the default order",
    "pipelines done with WAIT",
    "pipelines done with MSET",
    "pipelines received behind unread replies",
    "pipelines with a command in doubt",
    "pipelines with OOM",
    "plain transactions that write",
    "plain transactions that read",
    "scripts rolled back",
    "overlap: seals",
    "renewals in time",
    "renewals too late",
    "long values edited",
];

/// The kinds of work beside log entries in flight. Failures occur at changes of the leader. Seals are planned
/// separately, because few runs have both reshapes and slow links.
pub(super) const OVERLAPS: [&str; 7] = [
    "overlap: appends",
    "overlap: entries",
    "overlap: deadlines",
    "overlap: scripts",
    "overlap: WATCH",
    "overlap: reads",
    "overlap: failures",
];

/// Events that occur in every run.
const IN_EVERY_RUN: [&str; 4] =
    ["controller leaders", "partition leaders", "entries acknowledged", "reads by lease"];

/// Default number of runs, from seed 0.
const FIRST_SEEDS_COUNT: u64 = 12;

/// Events that occur in these runs. The list must not depend on the exact course of a run, which changes with the
/// server.
const IN_FIRST_SEEDS: [&str; 37] = [
    // The schedules have them, and they have no precondition.
    "Isolate",
    "Split",
    "Bridge",
    "OneWay",
    "Hold",
    "SlowDown",
    "Starve",
    "StarveForLong",
    "Lose",
    "Shuffle",
    "Pause",
    "PauseAt",
    "PauseAfterAck",
    "CutAfterAck",
    "PauseTwo",
    "ClockJump",
    "standalone=true",
    "clusters that grew from one node",
    // A run with reshapes and slow links waits for it.
    "overlap: seals",
    // Each occurs in at least three of the runs.
    "renewals in time",
    "renewals too late",
    "pipelines done on the Cluster port",
    "pipelines done on the AnyKey port",
    "pipelines done with WAIT",
    "pipelines done with MSET",
    "pipelines received behind unread replies",
    "partitions split off",
    "partitions merged",
    "JoinWhileSplit",
    "Leave",
    "Majority",
    "partition generations created",
    "snapshots installed",
    "logs purged",
    "reads by read index",
    "replicas dropped",
    "leadership transfers",
];

#[test]
fn random_runs_are_linearizable_and_violate_no_invariant() {
    let (from, count) = seeds(FIRST_SEEDS_COUNT, 5000);
    let planned: &[&str] = match count {
        SEEDS_COUNT.. => &[PLANNED, &OVERLAPS].concat(),
        FIRST_SEEDS_COUNT.. if from == 0 => &[&IN_FIRST_SEEDS[..], &OVERLAPS].concat(),
        _ => &IN_EVERY_RUN,
    };
    run_campaign("random", from..from + count, planned);
}

#[test]
fn coverage_counts_are_parsed_as_written() {
    let mut counts = Coverage::default();
    counts.add("writes in doubt");
    counts.add("crash");
    counts.add("crash");
    assert_eq!(counts.to_string(), "2 crash, 1 writes in doubt");
    assert_eq!(Coverage::parse(&counts.to_string()), Some(counts));
}

#[test]
fn settings_that_no_run_has_together_are_reported() {
    let runs = ["1 a=x, 0 a=y, 1 b=x, 9 crash", "1 a=y, 1 b=y, 0 b=z", "1 a=x, 1 b=y"];
    let runs = runs.map(|it| Coverage::parse(it).unwrap());
    assert_eq!(random_run::pairs_never_met(&runs), [("a=y", vec!["b=x"])].into());
}

/// Executes the run of the selected seed with these settings, and checks its history.
pub(super) fn check_run(preset: &'static str) {
    let seed = single_seed();
    getrandom::run_seeded(seed, move || {
        let result = random_run::run_random(seed, preset);
        let done = |outcome: &Outcome| matches!(outcome, Outcome::Done { .. });
        let done_count = result.history.iter().filter(|it| done(&it.outcome)).count();
        let count = result.history.len();
        println!("seed {seed}: {done_count} of {count} done in {:?}", result.elapsed);
        let events = result.events.join("\n");
        println!("{events}");
        println!("counts: {}", result.counts);
        if let Some(report) = &result.transactions {
            let violation = report.violation.iter().map(|it| format!("{History} {it}"));
            // The campaign requires that each kind of transaction has succeeded.
            let complaints = report.complaints.iter().filter(|it| !it.contains("not tested"));
            let problems = Vec::from_iter(violation.chain(complaints.cloned()));
            assert!(problems.is_empty(), "seed {seed}: {}", problems.join("\n"));
        }
        assert!(result.was_served(), "{Liveness} less than a third was done");
        // Last, so that a history that is too hard hides no other failure.
        let verdict = linear::check_with_rules(&result.rules, &result.history);
        let failure =
            if matches!(verdict, linear::Verdict::TooHard { .. }) { Inconclusive } else { History };
        assert!(verdict.is_linearizable(), "{failure} seed {seed}: {verdict}");
    });
}

/// Checks that entries have overlapped in a run with concurrent writers, if its links are slow.
#[track_caller]
pub(super) fn assert_overlap(cluster: &Cluster) {
    let count = cluster.counts().get("overlap: entries");
    println!("{count} entries overlapped");
    assert!(count > 0 || !cluster.has_slow_links(), "{Inconclusive} not tested: overlap");
}

/// The seed that a campaign, `scripts/mutants` or a developer has selected; otherwise one that no campaign has.
pub(super) fn single_seed() -> u64 {
    number(RUN_SEED).or_else(|| number("SEED")).unwrap_or(1_000_000)
}

/// Returns the first seed and the number of runs of a campaign with these two sizes.
pub(super) fn seeds(short_count: u64, long_count: u64) -> (u64, u64) {
    match number("SEED") {
        Some(seed) => (seed, 1),
        None => (number("FROM").unwrap_or(0), scatterhoard_scale::runs(short_count, long_count)),
    }
}

/// The results of the runs of a campaign.
#[derive(Default)]
struct Results {
    /// The event counts of each run that has passed.
    passed: Vec<Coverage>,
    /// The seeds whose history is too hard for the checker. They prove nothing, so their events do not count.
    undecided: Vec<u64>,
    failed: Vec<u64>,
}

/// Executes the runs of a module, of which none may fail. Continues with the next seeds until as many have passed, and each
/// planned event has occurred, because the runs that have a rare one change with the server.
pub(super) fn run_campaign(module: &str, seeds: Range<u64>, planned: &[&str]) {
    // Fixed settings may exclude an event.
    let planned = if std::env::var_os("SETTINGS").is_some() { &[] } else { planned };
    let untested = |runs: &[Coverage]| {
        Vec::from_iter(planned.iter().filter(|what| runs.iter().all(|it| it.get(what) == 0)))
    };
    let mut results = run_seeds(module, seeds.clone(), Results::default());
    for first in (seeds.end..seeds.end + EXTRA_SEEDS_COUNT_MAX).step_by(WORKERS_COUNT) {
        let missing = untested(&results.passed);
        let is_complete = missing.is_empty() && results.passed.len() >= seeds.clone().count();
        if is_complete || !results.failed.is_empty() {
            break;
        }
        println!("more runs for {missing:?}");
        results = run_seeds(module, first..first + WORKERS_COUNT as u64, results);
    }
    results.print();
    let Results { passed, undecided, failed } = results;
    assert!(failed.is_empty(), "these seeds failed: {failed:?}");
    let undecided_max = 1 + passed.len() / RUNS_PER_UNDECIDED_MIN;
    assert!(undecided.len() <= undecided_max, "too hard for the checker: {undecided:?}");
    assert!(untested(&passed).is_empty(), "not tested: {:?}", untested(&passed));
}

/// Executes runs, and adds their results.
fn run_seeds(module: &str, seeds: Range<u64>, results: Results) -> Results {
    let (next, results) = (AtomicU64::new(seeds.start), Mutex::new(results));
    std::thread::scope(|scope| {
        for _ in 0..WORKERS_COUNT {
            scope.spawn(|| {
                loop {
                    let seed = next.fetch_add(1, Ordering::Relaxed);
                    if seed >= seeds.end {
                        return;
                    }
                    let output = run_in_process(module, seed);
                    results.lock().expect("nobody panicked").add(module, seed, &output);
                }
            });
        }
    });
    results.into_inner().expect("nobody panicked")
}

fn run_in_process(module: &str, seed: u64) -> Output {
    let this = std::env::current_exe().expect("a test knows its binary");
    let mut child = Command::new(this);
    child
        .args(["--exact", &format!("{module}::long::the_run_of_one_seed_passes"), "--nocapture"])
        .env(RUN_SEED, seed.to_string());
    child.output().expect("a test binary can be started")
}

impl Results {
    /// Prints and records the result of a run.
    fn add(&mut self, module: &str, seed: u64, output: &Output) {
        let (out, errors) =
            (String::from_utf8_lossy(&output.stdout), String::from_utf8_lossy(&output.stderr));
        if output.status.success() {
            println!("{}", out.lines().find(|line| line.starts_with("seed")).unwrap_or_default());
            let counts = out.lines().find_map(|line| line.strip_prefix("counts: "));
            self.passed.push(counts.and_then(Coverage::parse).expect("a run prints its counts"));
        } else if errors.contains(&format!("{Inconclusive} seed {seed}:")) {
            println!("seed {seed}: too hard for the checker");
            self.undecided.push(seed);
        } else {
            println!("{errors}\n{out}");
            let fixed =
                std::env::var("SETTINGS").map_or(String::new(), |it| format!("SETTINGS='{it}' "));
            println!(
                "replay: {fixed}SEED={seed} cargo test --test simulated {module}::long::the_run"
            );
            println!("add \"{module} {seed}\" to tests/sim/tests/simulated/failed_seeds.txt");
            self.failed.push(seed);
        }
    }

    fn print(&self) {
        let Self { passed, undecided, failed } = self;
        let mut counts = Coverage::default();
        passed.iter().for_each(|it| counts.merge(it));
        println!("what happened:");
        for (what, count) in counts.iter() {
            println!("{count:>9} {what}");
        }
        for (one, others) in random_run::pairs_never_met(passed) {
            println!("{one} never met {}", others.join(" "));
        }
        println!(
            "{} runs passed; too hard for the checker: {undecided:?}; failed: {failed:?}",
            passed.len()
        );
    }
}

/// Number in an environment variable.
pub(super) fn number(name: &str) -> Option<u64> {
    std::env::var(name).ok().map(|text| text.parse().expect("a number"))
}

/// Repeats the runs of the campaigns with other seeds.
mod long {
    use super::*;

    #[test]
    fn the_seeds_that_have_failed_pass() {
        let lines = include_str!("failed_seeds.txt").lines();
        let mut results = Results::default();
        for line in lines.filter(|line| !line.is_empty() && !line.starts_with('#')) {
            let mut words = line.split_whitespace();
            let module = words.next().expect(line);
            let seed = words.next().and_then(|it| it.parse().ok()).expect(line);
            results.add(module, seed, &run_in_process(module, seed));
        }
        assert!(results.failed.is_empty(), "these seeds failed: {:?}", results.failed);
        assert!(results.undecided.is_empty(), "too hard for the checker: {:?}", results.undecided);
    }

    /// The campaign runs this in separate processes.
    #[test]
    fn the_run_of_one_seed_passes() {
        check_run("");
    }
}
