//! The volumes of a run, and the faults of their disks. Each is a tmpfs, so a power cut loses no completed write.
//!
//! If disks may hang, a node reaches its volume through a relay, the FUSE program `bindfs`, which is paused for that. With
//! `fsfreeze`, a waiting node could not be killed, and the frozen file system and its loop device would outlive a killed run.

use std::collections::{BTreeMap, BTreeSet};
use std::fs;
use std::os::unix::fs::MetadataExt as _;
use std::path::{Path, PathBuf};
use std::process::Command;
use std::time::Duration;

use anyhow::{Context as _, Result, ensure};
use scatterhoard_launch::{Process, Signal, retry};
use scatterhoard_operator::{DiskState, Folder, Kind, Sequence, Volume};

use crate::sandbox::Sandbox;

/// More than the checks permit a folder to use.
const DISK_BYTES: u64 = 256 << 20;

/// The time for a relay to start, and for the attempts of a step that a node's write can disturb.
const TIMEOUT: Duration = Duration::from_secs(30);

pub(crate) struct Volumes {
    sandbox: Sandbox,
    may_hang: bool,
    hanging: BTreeSet<Volume>,
    relays: BTreeMap<Volume, Process>,
}

fn disk_path(volume: Volume) -> String {
    format!("/run/volume{}", volume.0)
}

fn relay_path(volume: Volume) -> String {
    format!("/run/relay{}", volume.0)
}

impl Volumes {
    pub(crate) fn new(sandbox: Sandbox, sequence: &Sequence) -> Self {
        let may_hang = sequence.acts.iter().any(|it| it.kind == Kind::HarmDisk(DiskState::Hanging));
        Self { sandbox, may_hang, hanging: BTreeSet::new(), relays: BTreeMap::new() }
    }

    /// The path of a volume, which is created if it is new.
    fn disk(&self, volume: Volume) -> Result<String> {
        let path = disk_path(volume);
        if !fs::exists(&path)? {
            fs::create_dir(&path)?;
            self.sandbox
                .run(&format!("mount -t tmpfs -o size={DISK_BYTES},mode=700 disk {path}"))?;
        }
        Ok(path)
    }

    /// Returns the path of a volume for a new process.
    pub(crate) fn attach(&mut self, volume: Volume) -> Result<String> {
        let disk = self.disk(volume)?;
        if !self.may_hang {
            return Ok(disk);
        }
        let path = relay_path(volume);
        fs::create_dir_all(&path)?;
        let device = fs::metadata(&path)?.dev();
        let relay = Process::spawn(Command::new("bindfs").args(["-f", &disk, &path]));
        self.relays.insert(volume, relay.context("cannot start bindfs")?);
        retry(TIMEOUT, || {
            ensure!(fs::metadata(&path)?.dev() != device, "bindfs has not mounted {path}");
            Ok(())
        })?;
        self.update_relay(volume)?;
        Ok(path)
    }

    /// Aborts the pending writes of a killed process, which cannot exit before that.
    pub(crate) fn detach(&mut self, volume: Volume) -> Result<()> {
        if self.relays.remove(&volume).is_some() {
            self.sandbox.run(&format!("umount --lazy --no-canonicalize {}", relay_path(volume)))?;
            // FUSE keeps deleted files under these names while they are open.
            self.sandbox.run(&format!("find {} -name .fuse_hidden* -delete", disk_path(volume)))?;
        }
        Ok(())
    }

    fn update_relay(&self, volume: Volume) -> Result<()> {
        let Some(relay) = self.relays.get(&volume) else { return Ok(()) };
        Ok(relay.signal(if self.hanging.contains(&volume) {
            Signal::STOP
        } else {
            Signal::CONT
        })?)
    }

    /// Faults add up, until the disk works again.
    pub(crate) fn set_state(&mut self, volume: Volume, state: DiskState) -> Result<()> {
        let disk = self.disk(volume)?;
        let resize = |bytes| self.sandbox.run(&format!("mount -o remount,size={bytes} {disk}"));
        match state {
            DiskState::Working => {
                resize(DISK_BYTES)?;
                self.hanging.remove(&volume);
            }
            DiskState::Hanging => self.hanging.extend([volume]),
            DiskState::Full => retry(TIMEOUT, || {
                let space = rustix::fs::statvfs(&disk)?;
                // A size of 0 would be unlimited.
                resize((space.f_blocks - space.f_bfree).max(1) * space.f_frsize)
            })?,
        }
        self.update_relay(volume)
    }

    /// The node of the source must be paused. Its last call may still rename a file.
    pub(crate) fn copy(&self, from: Volume, to: Volume) -> Result<()> {
        let source = self.disk(from)?;
        let target = self.disk(to)?;
        retry(TIMEOUT, || {
            self.sandbox.run(&format!("find {target} -mindepth 1 -delete"))?;
            self.sandbox.run(&format!("cp --archive {source}/. {target}"))
        })
    }

    pub(crate) fn measure(&self, volume: Volume) -> Result<Folder> {
        let disk = PathBuf::from(self.disk(volume)?);
        let space = rustix::fs::statvfs(&disk)?;
        Ok(Folder {
            sets_count: entries(&disk.join("set-aside"))
                .filter(|it| !it.ends_with("incomplete"))
                .count(),
            bytes: (space.f_blocks - space.f_bfree) * space.f_frsize,
        })
    }

    pub(crate) fn contains(&self, volume: Volume, text: &str) -> Result<bool> {
        Ok(has_text(Path::new(&self.disk(volume)?), text))
    }
}

/// Ignores errors, because a node may delete files meanwhile.
fn entries(folder: &Path) -> impl Iterator<Item = PathBuf> {
    fs::read_dir(folder).into_iter().flatten().flatten().map(|it| it.path())
}

fn has_text(path: &Path, text: &str) -> bool {
    match fs::read(path) {
        Ok(bytes) => String::from_utf8_lossy(&bytes).contains(text),
        Err(_) => entries(path).any(|it| has_text(&it, text)),
    }
}
