//! The runs of both builds, with their cache and logs, and the verdict.

use std::fs::{self, File};
use std::path::{Path, PathBuf};
use std::process::Stdio;
use std::sync::atomic::{AtomicUsize, Ordering::Relaxed};
use std::time::{Duration, Instant};
use std::{env, thread};

use anyhow::{Context as _, Result, ensure};
use scatterhoard_launch::{Process, retry};
use xxhash_rust::xxh3::xxh3_64_with_seed;

use crate::outcome::{DIFFERENCES_FILE, Intended, Outcome};
use crate::sandbox::Sandbox;
use crate::{Args, OUTCOME_FILE, sequence_of};

/// A run takes a few minutes, and each wait of the operator has its own limit.
const RUN_TIMEOUT: Duration = Duration::from_secs(3600);

pub(crate) struct Comparison<'a> {
    args: &'a Args,
    baseline: &'a Path,
    intended: Intended,
    /// The hash of the baseline and of this program.
    programs_hash: u64,
    started_at: Instant,
    begun_count: AtomicUsize,
    finished_count: AtomicUsize,
    stuck_baselines_count: AtomicUsize,
}

impl<'a> Comparison<'a> {
    pub(crate) fn new(args: &'a Args, baseline: &'a Path) -> Result<Self> {
        ensure!(rustix::process::geteuid().is_root(), "only root can create the namespaces");
        ensure!(args.candidate.is_file(), "{} is not a file", args.candidate.display());
        let mut programs_hash = 0;
        for path in [baseline, &env::current_exe()?] {
            let bytes =
                fs::read(path).with_context(|| format!("cannot read {}", path.display()))?;
            programs_hash = xxh3_64_with_seed(&bytes, programs_hash);
        }
        let cache = args.out.join("cache");
        fs::create_dir_all(&cache).with_context(|| format!("cannot create {}", cache.display()))?;
        Ok(Self {
            args,
            baseline,
            intended: args.release.as_deref().map(Intended::read).transpose()?.unwrap_or_default(),
            programs_hash,
            started_at: Instant::now(),
            begun_count: AtomicUsize::new(0),
            finished_count: AtomicUsize::new(0),
            stuck_baselines_count: AtomicUsize::new(0),
        })
    }

    pub(crate) fn run(&self) -> Result<()> {
        let Args { count, jobs, .. } = *self.args;
        let failures = thread::scope(|scope| {
            let workers = (0..jobs.min(count).get()).map(|_| scope.spawn(|| self.work()));
            let workers = Vec::from_iter(workers).into_iter();
            Vec::from_iter(workers.flat_map(|it| it.join().expect("a worker returns its errors")))
        });
        if let stuck @ 1.. = self.stuck_baselines_count.load(Relaxed) {
            println!(
                "The baseline got stuck in {stuck} of {count} sequences, so these prove little. \
                 If the machine was overloaded, lower --jobs."
            );
        }
        let text = failures.join("\n");
        ensure!(failures.is_empty(), "{} of {count} sequences failed\n{text}", failures.len());
        println!("{count} of {count} sequences passed");
        Ok(())
    }

    /// Compares sequences until none is left. Returns the messages about those that failed.
    fn work(&self) -> Vec<String> {
        let mut failures = Vec::new();
        loop {
            let index = self.begun_count.fetch_add(1, Relaxed);
            if index >= self.args.count.get() {
                return failures;
            }
            let seed = self.args.from.wrapping_add(index as u64);
            self.show(seed, "begins");
            let result = self.compare(seed);
            self.finished_count.fetch_add(1, Relaxed);
            let mut text =
                result.as_ref().map_or_else(|it| format!("FAILED: {it:#}"), |()| "passed".into());
            if self.logs(seed).exists() {
                text += &format!("\n  logs: {}", self.logs(seed).display());
                text += &format!("\n  repeat as root: {}", self.command_line(seed));
            }
            self.show(seed, &text);
            failures.extend(result.is_err().then(|| format!("{}: {text}", sequence_of(seed).0)));
        }
    }

    /// Keeps the logs if the candidate was worse at least once, or has failed a check.
    fn compare(&self, seed: u64) -> Result<()> {
        let title = sequence_of(seed).0;
        let logs = self.logs(seed);
        if logs.exists() {
            fs::remove_dir_all(&logs)?;
        }
        let candidate = self.run_once(seed, &self.args.candidate, "candidate")?;
        let mut worse = candidate.worse_than(&self.cached_baseline(seed)?);
        if worse.is_empty() && !candidate.has_failed_checks() {
            fs::remove_dir_all(&logs)?;
        }
        for measure in worse.extract_if(.., |it| self.intended.allows(&title, it)) {
            self.show(seed, &format!("worse as intended: {measure}"));
        }
        if !worse.is_empty() {
            self.show(seed, &format!("worse once: {}", worse.join(", ")));
            let candidate = self.run_once(seed, &self.args.candidate, "candidate-again")?;
            // The first result of the baseline may have been luck.
            let baseline = self.run_once(seed, self.baseline, "baseline-again")?;
            worse.retain(|it| candidate.worse_than(&baseline).contains(it));
        }
        let entries =
            Vec::from_iter(worse.iter().map(|it| format!("\"{title}: {it}\""))).join(", ");
        ensure!(worse.is_empty(), "worse twice. If intended, add to {DIFFERENCES_FILE}: {entries}");
        Ok(())
    }

    fn cached_baseline(&self, seed: u64) -> Result<Outcome> {
        let sequence = format!("{:?}", sequence_of(seed).1);
        let key = xxh3_64_with_seed(sequence.as_bytes(), self.programs_hash);
        let path = self.args.out.join(format!("cache/{key:016x}.json"));
        if let Ok(outcome) = read_outcome(&path) {
            self.show(seed, &format!("baseline (cached): {outcome}"));
            return Ok(outcome);
        }
        let outcome = self.run_once(seed, self.baseline, "baseline")?;
        if outcome.is_stuck {
            // An overloaded machine has this effect too. In the cache, it would hide regressions for good.
            self.stuck_baselines_count.fetch_add(1, Relaxed);
        } else {
            fs::write(path, serde_json::to_vec(&outcome)?)?;
        }
        Ok(outcome)
    }

    fn run_once(&self, seed: u64, hoard: &Path, name: &str) -> Result<Outcome> {
        let out = self.logs(seed).join(name);
        fs::create_dir_all(&out)?;
        let log = File::create(out.join("log"))?;
        let mut command = Sandbox::command()?;
        command.arg(hoard.canonicalize()?).arg(format!("--from={seed}")).arg("--out").arg(&out);
        command.stdin(Stdio::null()).stdout(log.try_clone()?).stderr(log);
        // The cause of a failure must be in the last lines.
        command.env("RUST_BACKTRACE", "0");
        let mut child = Process::spawn(&mut command).context("cannot start unshare")?;
        let status = retry(RUN_TIMEOUT, || child.exit_status().context("the run does not end"))?;
        let log = fs::read_to_string(out.join("log"))?;
        let tail = Vec::from_iter(log.lines().skip(log.lines().count().saturating_sub(5)));
        ensure!(status.success(), "{name} has no result ({status}):\n    {}", tail.join("\n    "));
        read_outcome(&out.join(OUTCOME_FILE))
            .inspect(|it| self.show(seed, &format!("{name}: {it}")))
    }

    fn logs(&self, seed: u64) -> PathBuf {
        self.args.out.join(format!("seed-{seed}"))
    }

    fn show(&self, seed: u64, text: &str) {
        let seconds = self.started_at.elapsed().as_secs();
        let finished = self.finished_count.load(Relaxed);
        println!("{seconds:5} s {finished:3}/{}  {}: {text}", self.args.count, sequence_of(seed).0);
    }

    /// The command that compares only this sequence.
    fn command_line(&self, seed: u64) -> String {
        let Args { candidate, out, release, .. } = self.args;
        let program = PathBuf::from(env::args_os().next().unwrap_or_default());
        let quote = |path: &Path| format!("'{}'", path.to_string_lossy().replace('\'', r"'\''"));
        let programs = [&program, candidate, self.baseline].map(quote).join(" ");
        let acts = env::var("ACTS").map(|it| format!("ACTS={it} ")).unwrap_or_default();
        let release = release.as_ref().map(|it| format!(" --release {it}")).unwrap_or_default();
        format!("{acts}{programs} --from {seed} --count 1 --out {}{release}", quote(out))
    }
}

fn read_outcome(path: &Path) -> Result<Outcome> {
    Ok(serde_json::from_slice(&fs::read(path)?)?)
}
