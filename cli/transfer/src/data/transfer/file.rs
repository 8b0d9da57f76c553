//! `hoard import --from FILE`: a dump or the append-only files of a server as a source of keys.
//!
//! All data is visited twice. The first pass finds damage and unsupported data while the target is unchanged.

mod contents;
mod paths;
pub mod takeover;

use std::collections::{BTreeMap, BTreeSet};
use std::path::Path;

use anyhow::{Context as _, ensure};
use scatterhoard_import::{Item, Key, Value};

use self::contents::{Contents, LoadOptions};
pub(super) use self::paths::names_file;
use super::key_writer::{KeyWriter, Route};
use super::location::Location;
use super::record::{Content, Library, restore_command};
use super::report::{Omission, counted, quoted};
use super::routes::{HIGH_DATABASE_HINT, plan_routes};
use super::target::{CopyPlan, DATABASES_COUNT, Target};
use crate::options::ImportOptions;
use crate::print_text;

/// Kinds of unsupported data that an error names.
const NAMED_KINDS_COUNT: usize = 8;

/// The keys that are imported.
#[derive(Clone, Copy)]
struct Selection {
    from_database: Option<u32>,
    to_database: Option<u32>,
    /// The time of the target at the start.
    now_ms: u64,
    skips_module_data: bool,
    drops_tags: bool,
}

impl Selection {
    /// `None` for a key that is not wanted.
    fn route(self, key: &Key) -> Option<Route> {
        let from = key.database;
        let is_wanted =
            self.from_database.is_none_or(|it| it == from) && !key.is_expired(self.now_ms);
        is_wanted.then_some(Route { from, to: self.to_database.unwrap_or(from) })
    }
}

/// The result of the first pass.
#[derive(Default)]
struct Survey {
    keys_counts: BTreeMap<u32, u64>,
    expired_count: u64,
    libraries: Vec<Library>,
    /// Each kind of unsupported data, with the number of its keys and the name of one.
    unsupported: BTreeMap<String, (u64, Vec<u8>)>,
    /// The descriptions of auxiliary data of modules. Unless it is skipped, they are also in `unsupported`.
    module_data: BTreeSet<String>,
}

pub(super) fn import(path: &Path, to: Vec<Location>, args: &ImportOptions) -> anyhow::Result<()> {
    let (from_database, to_database) = (args.from_database, to[0].url.database);
    let files = paths::open(path)?;
    let mut target = Target::open(to, &args.tls)?;
    let check_empty = |target: &mut Target, libraries: &[Library]| match args.replace {
        true => Ok(()),
        false => target.check_empty(libraries, to_database.or(from_database)),
    };
    // The first pass may take minutes.
    check_empty(&mut target, &[])?;
    let (now_ms, skips_module_data) = (target.sink.time_ms()?, args.skip_module_data);
    let selection = Selection {
        from_database,
        to_database,
        now_ms,
        skips_module_data,
        drops_tags: args.drop_tags,
    };
    let options = LoadOptions { allows_truncated: args.allow_truncated, logged: None };
    let (contents, survey) = Contents::load(files, selection, options)?;
    ensure!(
        survey.unsupported.is_empty() || args.skip_unsupported,
        "{} has unsupported data: {}. Nothing was imported; {} imports the rest",
        path.display(),
        survey.describe_unsupported(),
        if survey.has_only_module_data() { "--skip-module-data" } else { "--skip-unsupported" }
    );
    survey.warn_of_module_data(selection, options);
    let routes = plan_routes(&survey.keys_counts, from_database, to_database)?;
    check_empty(&mut target, &survey.libraries)?;

    let keys_count = routes.iter().filter_map(|route| survey.keys_counts.get(&route.from)).sum();
    let plan =
        CopyPlan { operation: "import", keys_count, skip_unsupported: args.skip_unsupported };
    let write_all = |writer: &mut KeyWriter| {
        survey.libraries.iter().try_for_each(|library| writer.load_library(library))?;
        contents.visit(&mut |item| write(item, selection, writer))
    };
    target.check_commands(write_all).context("nothing was imported")?.copy(plan, write_all)?;
    if survey.expired_count > 0 {
        print_text(&format!(
            "{} expired\n",
            counted(survey.expired_count, "other key has", "other keys have")
        ));
    }
    Ok(())
}

impl Survey {
    fn add(&mut self, item: Item, selection: Selection) {
        let is_module_data = item.is_module_data();
        match item {
            Item::Key(key) if key.is_expired(selection.now_ms) => self.expired_count += 1,
            Item::Key(key) => {
                *self.keys_counts.entry(key.database).or_default() += 1;
                let kind = match (selection.route(&key), key.value) {
                    (Some(Route { to: DATABASES_COUNT.., from }), _) => {
                        format!("database {from} ({HIGH_DATABASE_HINT})")
                    }
                    (Some(_), Value::Unsupported(kind)) => kind,
                    _ => return,
                };
                self.unsupported.entry(kind).or_insert((0, key.name)).0 += 1;
            }
            Item::Library(code) => self.libraries.push(Library { name: library_name(&code), code }),
            Item::Unsupported(kind) => {
                self.module_data.extend(is_module_data.then(|| kind.clone()));
                if !(is_module_data && selection.skips_module_data) {
                    self.unsupported.insert(kind, (0, Vec::new()));
                }
            }
            Item::Property { .. } => {}
        }
    }

    /// Returns true if `--skip-module-data` would leave nothing unsupported.
    fn has_only_module_data(&self) -> bool {
        self.unsupported.keys().all(|kind| self.module_data.contains(kind))
    }

    fn warn_of_module_data(&self, selection: Selection, options: LoadOptions<'_>) {
        for kind in self.module_data.iter().filter(|_| selection.skips_module_data) {
            options.warn(&format!("left out the {kind}"));
        }
    }

    fn describe_unsupported(&self) -> String {
        let named =
            self.unsupported.iter().take(NAMED_KINDS_COUNT).map(
                |(kind, (count, key))| match count {
                    0 => kind.clone(),
                    1 => format!("the key {} of {kind}", quoted(key)),
                    _ => format!("{count} keys of {kind}, such as {}", quoted(key)),
                },
            );
        let more = (self.unsupported.len() > NAMED_KINDS_COUNT).then(|| "and more".to_owned());
        named.chain(more).collect::<Vec<_>>().join("; ")
    }
}

/// The name in a first line such as `#!lua name=library`.
fn library_name(code: &[u8]) -> Vec<u8> {
    let line = code.iter().take_while(|&&byte| byte != b'\n');
    let line: Vec<u8> = line.copied().filter(|byte| !b"\"'".contains(byte)).collect();
    let mut options =
        line.split(u8::is_ascii_whitespace).filter_map(|word| word.split_at_checked("name=".len()));
    options.find(|(name, _)| name.eq_ignore_ascii_case(b"name=")).unwrap_or_default().1.to_vec()
}

fn write(item: Item, selection: Selection, writer: &mut KeyWriter) -> anyhow::Result<()> {
    let key = match item {
        Item::Key(key) => key,
        _ if selection.skips_module_data && item.is_module_data() => return Ok(()),
        Item::Unsupported(kind) => {
            writer.report.leave_out(&kind, Omission::Unsupported, "not supported");
            return Ok(());
        }
        Item::Library(_) | Item::Property { .. } => return Ok(()),
    };
    let Some(route) = selection.route(&key) else { return Ok(()) };
    let mut attributes = key.attributes();
    attributes.iter_mut().filter(|_| selection.drops_tags).for_each(|it| it.tags.clear());
    let reason = match key.value {
        _ if route.to >= DATABASES_COUNT => HIGH_DATABASE_HINT.to_owned(),
        Value::Unsupported(kind) => format!("{kind} is not supported"),
        Value::String(value) => {
            writer.select(route)?;
            let content = match attributes {
                Some(attributes) => {
                    let command = restore_command(&key.name, &[b"STRING", &value], &attributes);
                    Content::Commands(vec![command])
                }
                None => Content::String { value, fresh_ms: None },
            };
            return writer.put(key.name, content, key.deadline_ms);
        }
        Value::Collection(payload) => {
            writer.select(route)?;
            return match attributes {
                Some(attributes) => writer.put_collection_with(&key.name, &payload, attributes),
                None => writer.put_collection(key.name, &payload, key.deadline_ms),
            };
        }
    };
    writer.report.leave_out_key(route.from, &key.name, Omission::Unsupported, &reason);
    Ok(())
}
