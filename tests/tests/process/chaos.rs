//! Runs `hoard-chaos` as a user would, on loopback, which needs no privileges.

use std::fs;
use std::hash::{BuildHasher as _, RandomState};
use std::path::PathBuf;

use scatterhoard_chaos::testbed::SmallDisk;
use scatterhoard_tests::process::tool::{ToolOutput, run};
use scatterhoard_tests::process::{hoard_chaos_path, hoard_path};

/// An output directory that is deleted when this is dropped.
struct Out(PathBuf);

impl Out {
    fn new(name: &str) -> Self {
        Self(
            std::env::temp_dir()
                .join(format!("hoard-proof-{:016x}-{name}", RandomState::new().hash_one(0))),
        )
    }

    fn run_chaos(&self, words: &str) -> ToolOutput {
        let out = ["--out", self.0.to_str().expect("temporary directories have plain names")];
        let hoard =
            ["--hoard", hoard_path().to_str().expect("the target directory has a plain name")];
        let words = hoard.into_iter().chain(out).chain(words.split(' '));
        run(hoard_chaos_path(), words.chain(["--loopback"]))
    }

    fn campaign(&self) -> serde_json::Value {
        let written = fs::read(self.0.join("campaign.json")).expect("it was written");
        serde_json::from_slice(&written).expect("it is JSON")
    }
}

impl Drop for Out {
    fn drop(&mut self) {
        let _not_there = fs::remove_dir_all(&self.0);
    }
}

#[test]
fn a_campaign_ends_with_a_verdict_and_a_report() {
    let out = Out::new("good");
    let output = out.run_chaos("--seed 5 --minutes 0.2 --faults kill,pause").expect_success();
    assert!(output.contains("lost writes: 0") && output.contains("PROVEN"), "{output}");
    assert!(
        output.contains("replay: scripts/chaos --seed 5 --minutes 0.2 --faults kill,pause"),
        "{output}"
    );
    assert!(output.contains("violations of strict serializability: 0"), "{output}");
    let campaign = out.campaign();
    assert_eq!(campaign["verdict"]["complaints"], serde_json::json!([]));
    let kinds: Vec<_> =
        campaign["faults"].as_array().unwrap().iter().map(|it| it["kind"].clone()).collect();
    assert!(kinds.contains(&"kill".into()) && kinds.contains(&"pause".into()), "{kinds:?}");
    assert!(campaign["verdict"]["operations"].as_u64().unwrap() > 1000);
    let report = fs::read_to_string(out.0.join("report.html")).unwrap();
    assert!(report.contains("scripts/chaos --seed 5"), "{report:.2000}");
    assert!(!out.0.join("nodes").exists(), "what nodes logged is kept only if something is wrong");
}

#[test]
fn no_write_is_lost_when_all_nodes_are_killed_or_disks_are_full() {
    let faults = if SmallDisk::mount(1).is_ok() { "kill-all,disk-full" } else { "kill-all" };
    let words = format!("--seed 1 --minutes 0.25 --memory 0 --faults {faults}");
    assert_no_violation(&Out::new("data").run_chaos(&words).stdout);
}

#[test]
fn standalone_nodes_with_threads_lose_only_the_writes_after_a_snapshot() {
    let out = Out::new("snapshot");
    let words = "--seed 1 --minutes 0.1 --memory 0 --faults kill-all --fsync snapshot --standalone --threads 2";
    let output = out.run_chaos(words).stdout;
    assert_no_violation(&output);
    let campaign = out.campaign();
    assert!(campaign["verdict"]["undone_writes"].as_u64().unwrap() > 0, "{output}");
    let leaderships = campaign["leaderships"].as_array().unwrap();
    assert!(
        leaderships.iter().any(|it| it["partition"] == 8),
        "the unsharded database is observed"
    );
}

#[track_caller]
fn assert_no_violation(output: &str) {
    for line in ["lost writes: 0", "linearizable", "violations of strict serializability: 0"] {
        assert!(output.lines().any(|it| it == line), "{line}: {output}");
    }
    // These faults stop all clients, so a short run on a busy machine may lack some kinds of operations.
    let is_tolerated = |line: &str| line.contains("not tested") && !line.contains("planned fault");
    assert!(output.lines().filter(|it| it.starts_with("complaint:")).all(is_tolerated), "{output}");
}

#[test]
fn a_fault_that_never_happened_fails_the_campaign() {
    let out = Out::new("untested");
    let output = out.run_chaos("--seed 1 --minutes 0.001 --faults kill,cut");
    assert_eq!(output.status, Some(1), "{output:?}");
    for expected in
        ["not tested: planned fault kill did not happen", "cut was requested but is not possible"]
    {
        assert!(output.stdout.contains(expected), "{expected}: {}", output.stdout);
    }
    assert!(output.stdout.ends_with("FAILED\n") && out.0.join("nodes/n1/log").exists());
}
