//! `hoard restore`: verifies the backup, checks that the target can hold it, and only then writes.

use std::hash::{BuildHasher as _, RandomState};
use std::process::ExitCode;

use anyhow::{Context as _, ensure};
use indicatif::ProgressBar;
use scatterhoard_resp::Value;
use scatterhoard_slots::Database;
use scatterhoard_store::UnixMillis;

use super::contents::{self, Contents};
use super::destination::Destination;
use super::manifest::Manifest;
use super::{database_settings, folder, keys, users};
use crate::data::transfer::location::Location;
use crate::data::transfer::record::Library;
use crate::data::transfer::reply;
use crate::data::transfer::report::{counted, warn};
use crate::data::transfer::{CopyPlan, KeyWriter, Route, Target};
use crate::options::RestoreOptions;
use crate::remote::any_key;
use crate::units::ByteSize;
use crate::{print_text, usage_error};

struct Restore<'a> {
    args: &'a RestoreOptions,
    manifest: Manifest,
    contents: Contents,
    destination: Destination,
    /// Settings of the target.
    value_bytes_max: usize,
    has_unsharded_database_0: bool,
}

/// `hoard restore`.
pub fn run(args: &RestoreOptions) -> anyhow::Result<ExitCode> {
    let to = match any_key::parse(&args.to, "--to") {
        Ok(to) => to,
        Err(error) => return Ok(usage_error(&error)),
    };
    let (restore, mut target) = Restore::prepare(args, to).context("nothing was restored")?;
    database_settings::restore(args, &restore.manifest.database_settings, &mut target)
        .context("no key was restored")?;
    let is_hidden = |database| restore.needs_cluster_ports() && database == Database::ZERO;
    restore.copy(target, &restore.manifest.libraries()?, |it| !is_hidden(it))?;
    if restore.needs_cluster_ports() {
        print_text("the sharded database, through the cluster ports:\n");
        restore.copy(restore.destination.open_cluster_ports()?, &[], is_hidden)?;
    }
    if args.users {
        let restore_users =
            || users::restore(&mut restore.destination.reopen()?, &restore.manifest.users()?);
        restore_users()
            .context("the keys are restored, but the restore of the users has failed")?;
    } else if !restore.manifest.users.is_empty() {
        print_text("the users are not restored without --users\n");
    }
    Ok(ExitCode::SUCCESS)
}

impl<'a> Restore<'a> {
    fn prepare(args: &'a RestoreOptions, to: Vec<Location>) -> anyhow::Result<(Self, Target)> {
        let manifest = folder::read_manifest(&args.dir)?;
        let contents = Contents::verify(&args.dir, &manifest)?;
        contents.print(&args.dir, &manifest);
        let destination = Destination::find(&args.admin, to)?;
        let mut target = destination.open()?;
        let value_bytes_max = target.value_bytes_max();
        let has_unsharded_database_0 = target.has_unsharded_database_0()?;
        let restore = Self {
            args,
            manifest,
            contents,
            destination,
            value_bytes_max,
            has_unsharded_database_0,
        };
        if !args.replace {
            restore.check_empty(&mut target)?;
        }
        restore.check_database_0()?;
        restore.check_sharded_number(&mut target)?;
        restore.check_abilities(&mut target)?;
        let (libraries, now) = (restore.manifest.libraries()?, restore.now(&mut target)?);
        let target =
            target.check_commands(|writer| restore.write(writer, &libraries, now, |_| true))?;
        Ok((restore, target))
    }

    fn has_keys(&self, database: Database) -> bool {
        self.contents.keys_counts.contains_key(&database)
    }

    fn has_sharded_keys_in_0(&self) -> bool {
        self.has_keys(Database::ZERO) && self.manifest.number_of(Database::ZERO) == 0
    }

    /// Returns true if both clusters have two databases 0, and the one that the any-key port lacks has keys.
    fn needs_cluster_ports(&self) -> bool {
        self.has_unsharded_database_0
            && self.manifest.has_unsharded_database_0
            && self.has_sharded_keys_in_0()
    }

    fn check_empty(&self, target: &mut Target) -> anyhow::Result<()> {
        target.check_empty(&self.manifest.libraries()?, None)?;
        if self.has_unsharded_database_0 {
            // A restore that does not use the cluster ports must not depend on them.
            let count = self.destination.sharded_keys_count();
            let count = if self.needs_cluster_ports() { count? } else { count.unwrap_or(0) };
            ensure!(
                count == 0,
                "the target has {} in the sharded database; with --replace, keys with the same names are overwritten",
                counted(count, "key", "keys")
            );
        }
        Ok(())
    }

    fn check_database_0(&self) -> anyhow::Result<()> {
        let (has_sharded, has_unsharded) =
            (self.has_sharded_keys_in_0(), self.has_keys(Database::UNSHARDED_ZERO));
        if self.needs_cluster_ports() {
            ensure!(
                self.destination.has_cluster_ports(),
                "the any-key port of the target does not reach its sharded database; that needs --http instead of --to, and the advertised addresses"
            );
        } else if self.has_unsharded_database_0 && has_sharded {
            warn(
                "database 0 was sharded, and becomes unsharded: only the any-key port will have its keys",
            );
        } else if !self.has_unsharded_database_0 && has_unsharded {
            ensure!(
                !has_sharded,
                "the backup has a sharded and an unsharded database 0; create the target with --any-key-database-0 unsharded"
            );
            warn(
                "database 0 was unsharded, and becomes sharded: a transaction can use only one slot",
            );
        }
        Ok(())
    }

    /// Checks the unsharded database of the backup whose number is that of the target's sharded one.
    fn check_sharded_number(&self, target: &mut Target) -> anyhow::Result<()> {
        if let Some(number @ 1..) = target.database_settings()?.sharded_database
            && Database::with_index(number.into()).is_some_and(|it| self.has_keys(it))
        {
            ensure!(
                !self.needs_cluster_ports(),
                "the backup has keys in database {number} and in database 0 of the cluster port, which are one database in the target; create it with another --sharded-database"
            );
            warn(&format!(
                "database {number} was unsharded, and becomes sharded: a transaction can use only one slot"
            ));
        }
        Ok(())
    }

    fn check_abilities(&self, target: &mut Target) -> anyhow::Result<()> {
        let (bytes, limit) = (self.contents.word_bytes_max, ByteSize(self.value_bytes_max as u64));
        ensure!(
            bytes <= self.value_bytes_max,
            "the backup has a value of {bytes} bytes; create the target with a higher --max-value than {limit}"
        );
        // Neither command changes anything, because the name does not exist.
        let unused = format!("hoard-restore-{:016x}", RandomState::new().hash_one(0)).into_bytes();
        if self.contents.needs_hoard_restore {
            // A write would create another database.
            target.select(0)?;
            reply::success(target.call(&[b"HOARD.RESTORE", &unused, b"KEEP"])?)
                .context("the backup has tags, soft deadlines or Bloom filters, but the target rejects HOARD.RESTORE")?;
        }
        if self.args.users && !self.manifest.users.is_empty() {
            reply::success(target.call(&[b"ACL", b"DELUSER", &unused])?)
                .context("the target rejects changes of users")?;
            // The rule is invalid, so it creates no user.
            if let Value::Error(text) = target.call(&[b"ACL", b"SETUSER", &unused, b"invalid"])? {
                ensure!(!reply::has_refusal(&text), "the target rejects changes of users: {text}");
            }
        }
        Ok(())
    }

    fn copy(
        &self,
        mut target: Target,
        libraries: &[Library],
        is_wanted: impl Fn(Database) -> bool,
    ) -> anyhow::Result<()> {
        let (contents, now) = (&self.contents, self.now(&mut target)?);
        let counts = contents.keys_counts.iter().filter(|(database, _)| is_wanted(**database));
        let keys_count =
            counts.map(|(_, count)| count).sum::<u64>().saturating_sub(contents.expired_count);
        let plan = CopyPlan { operation: "restore", keys_count, skip_unsupported: false };
        target.copy(plan, |writer| self.write(writer, libraries, now, is_wanted))
    }

    /// A target with a late clock must not get keys that had expired before the backup.
    fn now(&self, target: &mut Target) -> anyhow::Result<UnixMillis> {
        let time_ms = reply::time_ms(target.call(&[b"TIME"])?).context("TIME failed")?;
        Ok(UnixMillis::new(time_ms.max(self.manifest.time_ms)))
    }

    fn write(
        &self,
        writer: &mut KeyWriter,
        libraries: &[Library],
        now: UnixMillis,
        is_wanted: impl Fn(Database) -> bool,
    ) -> anyhow::Result<()> {
        libraries.iter().try_for_each(|library| writer.load_library(library))?;
        for file in self.manifest.files.iter().filter(|file| is_wanted(file.database())) {
            let store =
                contents::load(&self.args.dir, &self.manifest, file, &ProgressBar::hidden())?;
            let database = self.manifest.number_of(file.database()).into();
            for key in file.slots().flat_map(|slot| store.stored_keys(slot, now)) {
                writer.select(Route { from: database, to: database })?;
                keys::write(writer, &key, self.value_bytes_max)?;
            }
        }
        Ok(())
    }
}
