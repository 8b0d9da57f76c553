//! `hoard backup`: reads the data file of each partition from its leader, one at a time.
//!
//! Progress is kept by slots, not by partitions. After a failure, a new plan names the partitions that have the missing
//! slots now, so leader changes, failed nodes and reshapes need no cases of their own.

use std::fs::File;
use std::io::{self, Read};
use std::process::ExitCode;
use std::time::Duration;

use anyhow::{Context as _, anyhow, bail, ensure};
use indicatif::{HumanBytes, ProgressBar};
use scatterhoard_api::{BackupPartition, BackupPlan};
use scatterhoard_node::storage;
use scatterhoard_slots::{PartitionId, SlotRange};
use tokio::time::Instant;

use super::checksum::ChecksumReader;
use super::contents::check_header;
use super::folder::NewFolder;
use super::manifest::{DataFile, Manifest};
use super::node::{Failure, Node};
use crate::data::transfer::report::{counted, warn};
use crate::options::BackupOptions;
use crate::output::{progress, terminal};
use crate::remote::any_key;
use crate::remote::http_client::HttpClient;
use crate::suspension::Suspensions;
use crate::{print_text, usage_error};

const RETRY_PAUSE: Duration = Duration::from_millis(300);

const UNREACHABLE_HINT: &str =
    "if this machine reaches the nodes at other addresses, name each with --from";

/// The part of the progress bar for one partition.
const PARTITION_STEPS: u64 = 1000;

struct Backup {
    /// The nodes in the flags, by their advertised addresses. This machine may not reach those.
    contacted: Vec<(String, Node)>,
    plan: BackupPlan,
    manifest: Manifest,
    folder: NewFolder,
    bar: ProgressBar,
}

/// `hoard backup`.
pub fn run(args: &BackupOptions) -> anyhow::Result<ExitCode> {
    let nodes = match any_key::parse(&args.from, "--from") {
        Ok(from) if from.is_empty() => vec![Node::Http(HttpClient::new(args.admin.clone())?)],
        Ok(from) => args.admin.endpoints(from)?.into_iter().map(Node::Redis).collect(),
        Err(error) => return Ok(usage_error(&error)),
    };
    let (contacted, plan) = contact(nodes, args.wait.0)?;
    let manifest = Manifest {
        cluster: plan.cluster.clone(),
        time_ms: plan.time_ms,
        hash_seed: plan.hash_seed.clone(),
        has_unsharded_database_0: plan.has_unsharded_database_0,
        database_settings: plan.database_settings.clone().unwrap_or_default(),
        files: Vec::new(),
        functions: plan.functions.clone(),
        users: plan.users.clone(),
    };
    let folder = NewFolder::create(&args.dir)?;
    let bar = progress::bar("saving {wide_bar} {prefix}, {msg}, {elapsed}");
    let mut backup = Backup { contacted, plan, manifest, folder, bar };
    let saved = backup.save_all(args.wait.0);
    let Backup { manifest, folder, bar, .. } = backup;
    bar.finish_and_clear();
    saved.and_then(|()| folder.finish(&manifest)).context("no backup was made")?;
    print_text(&format!(
        "saved {} ({}) to {} in {:.1} s\n",
        counted(manifest.files.len() as u64, "partition", "partitions"),
        HumanBytes(manifest.bytes()),
        args.dir.display(),
        bar.elapsed().as_secs_f64()
    ));
    Ok(ExitCode::SUCCESS)
}

/// Returns the nodes that answer, with their advertised addresses, and a plan.
fn contact(nodes: Vec<Node>, wait: Duration) -> anyhow::Result<(Vec<(String, Node)>, BackupPlan)> {
    let (mut contacted, mut newest, mut errors) = (Vec::new(), None::<BackupPlan>, Vec::new());
    for node in nodes {
        let mut retries = Retries::new(wait);
        // Only a node that answers is waited for: otherwise the address is probably wrong.
        let plan = loop {
            match node.plan() {
                Ok(plan) => break Ok(plan),
                Err(Failure::Unreachable(error)) => break Err(error),
                Err(failure) => retries.wait(failure, &ProgressBar::hidden())?,
            }
        };
        let Ok(plan) = plan.map_err(|error| errors.push(error)) else { continue };
        let is_same = newest.as_ref().is_none_or(|it| it.cluster == plan.cluster);
        ensure!(is_same, "--from: {node} is a node of another cluster");
        contacted.push((plan.http.clone(), node));
        newest = Some(plan);
    }
    let Some(plan) = newest else {
        return Err(errors.remove(0).context("no backup was made (see --http and --from)"));
    };
    errors.iter().for_each(|error| warn(&terminal::plain_line(&format!("{error:#}"))));
    Ok((contacted, plan))
}

impl Backup {
    fn save_all(&mut self, wait: Duration) -> anyhow::Result<()> {
        let mut retries = Retries::new(wait);
        loop {
            let files_count = self.manifest.files.len();
            let Err(failure) = self.save_missing() else { return Ok(()) };
            if self.manifest.files.len() > files_count {
                retries = Retries::new(wait);
            }
            retries.wait(failure, &self.bar)?;
            self.renew_plan();
        }
    }

    /// Keeps the old plan if no member has a new one: its leaders may still work.
    fn renew_plan(&mut self) {
        let mut members = std::iter::once(&self.plan.http).chain(&self.plan.members);
        let plan = members.find_map(|addr| {
            let plan = self.client_of(addr)?.plan().ok()?;
            (plan.cluster == self.manifest.cluster).then_some(plan)
        });
        if let Some(plan) = plan {
            self.plan = plan;
        }
    }

    /// `None` also for an invalid address.
    fn client_of(&self, addr: &str) -> Option<Node> {
        let given = self.contacted.iter().find(|it| it.0 == addr).map(|it| it.1.clone());
        given.or_else(|| self.contacted[0].1.member_at(addr))
    }

    fn save_missing(&mut self) -> Result<(), Failure> {
        let with_missing = |partition: &BackupPartition| {
            let range = SlotRange::new(partition.first_slot, partition.last_slot.checked_add(1)?)?;
            let slots = self.manifest.missing(PartitionId::new(partition.id).database(), range);
            (!slots.is_empty()).then(|| (partition.clone(), slots))
        };
        let missing: Vec<_> = self.plan.partitions.iter().filter_map(with_missing).collect();
        let count = self.manifest.files.len() + missing.len();
        self.bar.set_length(count as u64 * PARTITION_STEPS);
        for (partition, slots) in missing {
            self.bar.set_prefix(format!("partition {} of {count}", self.manifest.files.len() + 1));
            let file = DataFile { partition: partition.id, slots, ..DataFile::default() };
            let file = self.save(partition.leader.as_deref(), file)?;
            self.manifest.files.push(file);
        }
        Ok(())
    }

    /// Writes and syncs a file, and completes its description.
    fn save(&mut self, leader: Option<&str>, file: DataFile) -> Result<DataFile, Failure> {
        let id = file.partition;
        let temporary = |error: anyhow::Error| {
            Failure::Temporary(error.context(format!("cannot read partition {id}")))
        };
        let client = leader.and_then(|addr| self.client_of(addr));
        let client = client.context("it has no leader").map_err(temporary)?;
        let (body, estimated_bytes) = client.download(id).map_err(|failure| match failure {
            Failure::Unreachable(error) => temporary(anyhow!("{error:#} ({UNREACHABLE_HINT})")),
            failure => failure,
        })?;
        let (copy, path) = self.folder.create_data_file(id).map_err(Failure::Fatal)?;
        let show = self.progress(estimated_bytes);
        let mut download = Download { body, copy, written: Ok(()), show };
        let received = receive(&mut download, &self.manifest, file);
        let written = download.written.and_then(|()| download.copy.sync_all());
        written
            .with_context(|| format!("cannot write {}", path.display()))
            .map_err(Failure::Fatal)?;
        if received.is_err() {
            self.folder.remove(&path).map_err(Failure::Fatal)?;
        }
        received.with_context(|| format!("the transfer from {client} failed")).map_err(temporary)
    }

    /// A function that adds received bytes of the next file to the bar.
    fn progress(&self, estimated_bytes: u64) -> impl FnMut(u64) + use<> {
        let (bar, saved_bytes, mut bytes) = (self.bar.clone(), self.manifest.bytes(), 0);
        let start = self.manifest.files.len() as u64 * PARTITION_STEPS;
        move |count| {
            bytes += count;
            bar.set_position(start + PARTITION_STEPS * bytes / estimated_bytes.max(bytes + 1));
            bar.set_message(HumanBytes(saved_bytes + bytes).to_string());
        }
    }
}

/// The end of a response does not prove that a file is complete: a proxy may hide that it was cut off.
fn receive(body: impl Read, manifest: &Manifest, file: DataFile) -> anyhow::Result<DataFile> {
    let mut reader = ChecksumReader::new(body);
    check_header(&storage::verify(&mut reader)?, manifest, &file)?;
    let (bytes, checksum) = reader.finish()?;
    Ok(DataFile { bytes, checksum, ..file })
}

/// Copies a response into a file while it is read.
struct Download<R, F> {
    body: R,
    copy: File,
    /// Kept apart from the errors of the response, which are retried.
    written: io::Result<()>,
    show: F,
}

impl<R: Read, F: FnMut(u64)> Read for Download<R, F> {
    fn read(&mut self, buffer: &mut [u8]) -> io::Result<usize> {
        let count = self.body.read(buffer)?;
        if let Err(error) = crate::data::large_file::append(&mut self.copy, &buffer[..count]) {
            self.written = Err(error);
            return Err(io::ErrorKind::Other.into());
        }
        (self.show)(count as u64);
        Ok(count)
    }
}

/// The failures since the last saved partition.
struct Retries {
    time_max: Duration,
    first_at: Option<Instant>,
    suspensions: Suspensions,
}

impl Retries {
    fn new(time_max: Duration) -> Self {
        Self { time_max, first_at: None, suspensions: Suspensions::watch() }
    }

    /// Pauses before the next attempt, or returns the failure if there is none.
    fn wait(&mut self, failure: Failure, bar: &ProgressBar) -> anyhow::Result<()> {
        let error = match failure {
            Failure::Unreachable(error) | Failure::Temporary(error) => error,
            Failure::Fatal(error) => bail!(error),
        };
        if self.suspensions.take() {
            self.first_at = None;
        }
        let is_first = self.first_at.is_none();
        let elapsed = self.first_at.get_or_insert_with(Instant::now).elapsed();
        ensure!(
            elapsed < self.time_max,
            "{error:#} (retried for {} s, see --wait)",
            elapsed.as_secs()
        );
        if is_first {
            bar.suspend(|| warn(&terminal::plain_line(&format!("{error:#}; retrying"))));
        }
        progress::pause(RETRY_PAUSE);
        Ok(())
    }
}
