//! Directives about files: they give the data folder, its mode, and the files of Redis to import and to write. Changes no file.

use std::fs;
use std::path::{Path, PathBuf};

use scatterhoard_node::settings::RedisPaths;
use scatterhoard_node::storage::{Inspection, SystemDisk};

use super::directives::{At, Directives};
use super::syntax::{self, Word};

const DUMP_NAME: &str = "dump.rdb";
const FOLDER_NAME: &str = "hoard-data";

/// The rules of Redis for a file without `save`.
const DEFAULT_SAVE_RULES: &str = "3600 1 300 100 60 10000";

pub(super) struct Files {
    pub(super) takeover: Option<PathBuf>,
    pub(super) paths: RedisPaths,
    pub(super) allows_truncated_aof: bool,
    /// The value for `CONFIG SET save`, unless it is empty.
    pub(super) save_rules: Option<String>,
}

pub(super) fn translate(conf: &mut Directives) -> Files {
    let (dir_at, _) = conf.last_or("dir", syntax::word, Word::new());
    let (append_at, appends) = conf.last_or("appendonly", syntax::yes_no, false);
    let (dump_at, dump) = conf.last_or("dbfilename", file_name, DUMP_NAME.to_owned());
    let saves = conf.all("save", save_points);
    let mode = mode(conf, (append_at, appends), &saves);
    // Servers that share a directory differ in this name. Their ports may change.
    let folder = conf.dir.join(match dump.as_str() {
        DUMP_NAME => FOLDER_NAME.to_owned(),
        other => format!("{FOLDER_NAME}-{}", other.strip_suffix(".rdb").unwrap_or(other)),
    });
    // Without an existing folder, the node would go back to the old dump.
    if mode.is_some() || folder.exists() || conf.flags.has("fsync") {
        conf.flag(dir_at, "data-dir", &folder);
    } else {
        conf.applied(dir_at, "only read, because the file asks for no persistence");
    }
    if mode.is_none() && !conf.flags.has("data-dir") && !conf.flags.has("fsync") && folder.exists()
    {
        if has_ended_persistence(&folder) {
            conf.flag(append_at, "fsync", "off");
        } else {
            let folder = folder.display();
            let text =
                format!("{folder} exists, and is used until you run `hoard persistence off`");
            conf.differs(dir_at, text);
        }
    }
    let others = data_folder_names(&conf.dir).join(" and ");
    if !conf.flags.has("data-dir") && !folder.exists() && !others.is_empty() {
        let text = format!(
            "the keys in {others} are not loaded: with this dbfilename, the data folder is {}. If you have edited that \
             line, stop this node, and undo the edit",
            folder.display()
        );
        conf.differs(dir_at, text);
    }
    if !conf.flags.has("data-dir") && !conf.dir.is_dir() {
        let text =
            format!("{} is no directory: correct the path, or create it", conf.dir.display());
        conf.error(dir_at, text);
    }
    let (_, allows_truncated_aof) = conf.last_or("aof-load-truncated", syntax::yes_no, true);
    let (takeover, paths) = takeover(conf, appends, (dump_at, &dump));
    Files { takeover, paths, allows_truncated_aof, save_rules: save_rules(&saves) }
}

/// Returns true if a node has used the folder, and has turned persistence off or left its cluster. Only records remain.
fn has_ended_persistence(folder: &Path) -> bool {
    Inspection::of_small_files(&SystemDisk::new(folder.to_owned())).is_ok_and(|it| {
        folder.join("node").exists() && it.map.is_none_or(|map| !map.persistence.is_on())
    })
}

/// The data folders of all values of `dbfilename`.
fn data_folder_names(dir: &Path) -> Vec<String> {
    let entries = fs::read_dir(dir).into_iter().flatten().flatten();
    let mut names = Vec::from_iter(entries.filter_map(|it| it.file_name().into_string().ok()));
    names.retain(|name| {
        name.strip_prefix(FOLDER_NAME).is_some_and(|it| it.is_empty() || it.starts_with('-'))
    });
    names.sort_unstable();
    names
}

/// Each line adds its rules, and an empty one removes all earlier ones.
fn save_rules(saves: &[(At, String)]) -> Option<String> {
    if saves.is_empty() {
        return Some(DEFAULT_SAVE_RULES.to_owned());
    }
    let lines = saves.rsplit(|(_, rules)| rules.is_empty()).next()?;
    (!lines.is_empty()).then(|| Vec::from_iter(lines.iter().map(|it| it.1.as_str())).join(" "))
}

/// Sets `--fsync`, and returns its value. `None`: Redis would save nothing.
fn mode(
    conf: &mut Directives,
    (append_at, appends): (At, bool),
    saves: &[(At, String)],
) -> Option<&'static str> {
    let choice = |args: &[Word]| syntax::one_of(args, &["always", "everysec", "no"]);
    let (fsync_at, fsync) = conf.last_or("appendfsync", choice, "everysec");
    let mode = match (appends, save_rules(saves)) {
        (true, _) if fsync == "always" => Some("always"),
        (true, _) => Some("everysec"),
        (false, Some(_)) => Some("snapshot"),
        (false, None) => None,
    };
    for at in saves.iter().map(|it| it.0).chain([append_at, fsync_at]) {
        match mode {
            Some(mode) => conf.flag(at, "fsync", mode),
            None => conf.applied(at, "no persistence"),
        }
    }
    if mode == Some("snapshot") && !conf.flags.has("fsync") {
        conf.applied(append_at, "no log of writes; only snapshots, by the rules of `save`");
        conf.applied(fsync_at, "not used with appendonly no, as in Redis");
    }
    mode
}

/// The file to import, and the names of all files of Redis. Unlike Redis, a node whose `appendonly` was just turned on does not
/// ignore the dump.
fn takeover(
    conf: &mut Directives,
    appends: bool,
    (dump_at, dump): (At, &str),
) -> (Option<PathBuf>, RedisPaths) {
    let (folder_at, folder) = conf.last_or("appenddirname", file_name, "appendonlydir".to_owned());
    let (log_at, log) = conf.last_or("appendfilename", file_name, "appendonly.aof".to_owned());
    let names = RedisPaths {
        dir: conf.dir.clone(),
        dump_name: dump.to_owned(),
        log_folder_name: folder.clone(),
        log_name: log.clone(),
    };
    let (dump, manifest) = (conf.dir.join(dump), format!("{folder}/{log}.manifest"));
    let (used, unused, paths) = if appends {
        // Before Redis 7, there was only one file.
        let paths = vec![conf.dir.join(manifest), conf.dir.join(log), dump];
        (vec![folder_at, log_at, dump_at], Vec::new(), paths)
    } else {
        (vec![dump_at], vec![folder_at, log_at], vec![dump])
    };
    let found = paths.iter().find(|path| {
        path.try_exists().unwrap_or_else(|error| {
            conf.error(used[0], format!("cannot read {}: {error}", path.display()));
            false
        })
    });
    let text = match found {
        Some(path) => format!("a new cluster imports {}", path.display()),
        None => format!("nothing to import: there is no {}", paths[0].display()),
    };
    used.into_iter().for_each(|at| conf.applied(at, &text));
    let text = "not read with appendonly no; for the files of BGREWRITEAOF";
    unused.into_iter().for_each(|at| conf.applied(at, text));
    (found.cloned(), names)
}

fn file_name(args: &[Word]) -> Result<String, String> {
    let name = Some(syntax::text(args)?).filter(|it| !it.is_empty() && !it.contains('/'));
    name.ok_or_else(|| "expected a name without a directory; `dir` sets that".to_owned())
}

fn save_points(args: &[Word]) -> Result<String, String> {
    let words = if args.is_empty() { Vec::new() } else { syntax::list(args)? };
    let is_point = |pair: &[String]| match pair {
        [seconds, changes] => {
            matches!((seconds.parse(), changes.parse::<u64>()), (Ok(1_u64..), Ok(_)))
        }
        _ => false,
    };
    let points = words.chunks(2).all(is_point).then(|| words.join(" "));
    points.ok_or_else(|| "expected pairs of seconds and changes, or \"\"".to_owned())
}
