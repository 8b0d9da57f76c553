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
use scatterhoard_api::{BackupPartition, BackupPlan, ESTIMATED_BYTES_HEADER};
use scatterhoard_node::storage;
use scatterhoard_slots::{PartitionId, SlotRange};
use tokio::time::Instant;

use super::checksum::ChecksumReader;
use super::contents::check_header;
use super::folder::NewFolder;
use super::manifest::{DataFile, Manifest};
use crate::data::transfer::report::{counted, warn};
use crate::options::BackupOptions;
use crate::output::{progress, terminal};
use crate::print_text;
use crate::remote::http_client::{HttpClient, HttpResponse};
use crate::remote::queries::response_error;

const PATH: &str = "/api/backup";

/// A node that sends nothing for this time counts as failed.
const SILENCE_MAX: Duration = Duration::from_secs(15);
const RETRY_PAUSE: Duration = Duration::from_millis(300);

/// The part of the progress bar for one partition.
const PARTITION_STEPS: u64 = 1000;

enum Failure {
    /// A later attempt may succeed.
    Temporary(anyhow::Error),
    Fatal(anyhow::Error),
}

struct Backup {
    contacted: HttpClient,
    /// The address under which the cluster knows the contacted node. This machine may not reach that one.
    contacted_as: String,
    plan: BackupPlan,
    manifest: Manifest,
    folder: NewFolder,
    bar: ProgressBar,
}

/// `hoard backup`.
pub fn run(args: &BackupOptions) -> anyhow::Result<ExitCode> {
    let contacted = HttpClient::new(args.admin.clone())?;
    let mut retries = Retries::new(args.wait.0);
    // Only a node that answers is waited for: otherwise the address is probably wrong.
    let plan = loop {
        match parse_plan(&contacted, &contacted.get_private(PATH, SILENCE_MAX)?) {
            Ok(plan) => break plan,
            Err(failure) => retries.wait(failure, &ProgressBar::hidden())?,
        }
    };
    let manifest = Manifest {
        cluster: plan.cluster.clone(),
        time_ms: plan.time_ms,
        hash_seed: plan.hash_seed.clone(),
        has_unsharded_database_0: plan.has_unsharded_database_0,
        files: Vec::new(),
        functions: plan.functions.clone(),
        users: plan.users.clone(),
    };
    let folder = NewFolder::create(&args.dir)?;
    let bar = progress::bar("saving {wide_bar} {prefix}, {msg}, {elapsed}");
    let mut backup =
        Backup { contacted, contacted_as: plan.http.clone(), plan, manifest, folder, bar };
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
            let client = self.client_of(addr)?;
            let plan = parse_plan(&client, &client.get_private(PATH, SILENCE_MAX).ok()?).ok()?;
            (plan.cluster == self.manifest.cluster).then_some(plan)
        });
        if let Some(plan) = plan {
            self.plan = plan;
        }
    }

    /// `None` also for an invalid address.
    fn client_of(&self, addr: &str) -> Option<HttpClient> {
        if addr == self.contacted_as {
            return Some(self.contacted.clone());
        }
        let mut client = self.contacted.for_member(addr)?;
        client.login.clone_from(&self.contacted.login);
        Some(client)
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
        let response = client.download(&format!("{PATH}?partition={id}"), SILENCE_MAX);
        let response = response.map_err(temporary)?.map_err(|it| refusal(&client, &it))?;
        let estimate = response.headers().get(ESTIMATED_BYTES_HEADER);
        let estimated_bytes = estimate.and_then(|it| it.to_str().ok()?.parse().ok()).unwrap_or(0);
        let (copy, path) = self.folder.create_data_file(id).map_err(Failure::Fatal)?;
        let show = self.progress(estimated_bytes);
        let mut download =
            Download { body: response.into_body().into_reader(), copy, written: Ok(()), show };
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

fn parse_plan(client: &HttpClient, response: &HttpResponse) -> Result<BackupPlan, Failure> {
    if response.status != 200 {
        return Err(refusal(client, response));
    }
    let plan = serde_json::from_str(&response.text);
    plan.with_context(|| format!("{client} is not a node of Scatterhoard")).map_err(Failure::Fatal)
}

fn refusal(client: &HttpClient, response: &HttpResponse) -> Failure {
    let Err(error) = response_error::<std::convert::Infallible>(client, response);
    match response.status {
        404 => Failure::Fatal(anyhow!(
            "{client} has no {PATH}: upgrade all nodes to a release with backups"
        )),
        500.. => Failure::Temporary(error),
        _ => Failure::Fatal(error),
    }
}

/// The failures since the last saved partition.
struct Retries {
    time_max: Duration,
    first_at: Option<Instant>,
}

impl Retries {
    fn new(time_max: Duration) -> Self {
        Self { time_max, first_at: None }
    }

    /// Pauses before the next attempt, or returns the failure if there is none.
    fn wait(&mut self, failure: Failure, bar: &ProgressBar) -> anyhow::Result<()> {
        let error = match failure {
            Failure::Temporary(error) => error,
            Failure::Fatal(error) => bail!(error),
        };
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
