use tempfile::TempDir;

use super::FileKind::{Dump, Log};
use super::*;

const MANIFEST: &str = "logs/a.aof.manifest";
const BASE: &str = "logs/a.aof.1.base.rdb";
const INCREMENT: &str = "logs/a.aof.1.incr.aof";

struct Site {
    dir: TempDir,
    folder: RedisFolder,
}

impl Site {
    fn new() -> Self {
        let dir = tempfile::tempdir().unwrap();
        let [dump_name, log_folder_name, log_name] = ["a.rdb", "logs", "a.aof"].map(str::to_owned);
        let paths = RedisPaths { dir: dir.path().to_owned(), dump_name, log_folder_name, log_name };
        let data_dir = dir.path().join("data");
        fs::create_dir(&data_dir).unwrap();
        fs::create_dir(dir.path().join("logs")).unwrap();
        Self {
            dir,
            folder: RedisFolder { paths, data_dir: Some(data_dir), state_dir: None, port: 0 },
        }
    }

    fn write(&self, name: &str, text: &str) {
        fs::write(self.dir.path().join(name), text).unwrap();
    }

    fn read(&self, name: &str) -> Option<String> {
        fs::read_to_string(self.dir.path().join(name)).ok()
    }

    fn begin(&self, kind: FileKind, text: &str) -> NewFile {
        let mut file = self.folder.create(kind).unwrap();
        file.append(text.as_bytes()).unwrap();
        file
    }

    fn save(&self, kind: FileKind, text: &str) {
        self.folder.install(kind, self.begin(kind, text), Role::Export).unwrap();
    }

    fn is_own(&self, name: &str) -> bool {
        let mut groups = self.folder.all_groups(self.dir.path());
        groups.any(|it| it[0] == Path::new(name) && self.folder.is_own(&it).unwrap())
    }
}

#[test]
fn each_foreign_dump_is_set_aside_once_and_never_overwritten() {
    let site = Site::new();
    for (original, folder) in [("VALKEY080", "redis-originals"), ("later", "redis-originals-2")] {
        site.write("a.rdb", original);
        assert!(!site.is_own("a.rdb") && site.folder.find_foreign(Dump).unwrap().is_some());
        for text in ["one", "two"] {
            site.save(Dump, text);
            assert!(site.is_own("a.rdb") && site.read("a.rdb").unwrap() == text);
        }
        assert_eq!(site.read(&format!("{folder}/a.rdb")).unwrap(), original);
    }
    site.folder.mark_outdated(Dump).unwrap();
    assert_eq!(site.read("a.rdb.outdated").unwrap(), "two");
    assert!(site.read("a.rdb").is_none() && !site.folder.originals(3).exists());
    assert!(site.folder.is_of_valkey());

    site.write("a.rdb", "last");
    site.folder.mark_outdated(Dump).unwrap();
    assert_eq!(site.read("redis-originals-3/a.rdb").unwrap(), "last");
}

#[test]
fn append_only_files_are_set_aside_together_and_without_those_of_other_servers() {
    let (site, manifest) = (Site::new(), manifest_text("a.aof"));
    let originals = [(MANIFEST, &*manifest), (BASE, "base"), (INCREMENT, ""), ("a.aof", "old")];
    originals.iter().for_each(|(name, text)| site.write(name, text));
    site.write("logs/a.aof.2.manifest", "other");
    site.save(Log, "one");
    site.save(Dump, "dump");
    site.save(Log, "two");
    for (name, text) in originals {
        assert_eq!(site.read(&format!("redis-originals/{name}")).unwrap(), text);
    }
    assert_eq!(site.read(BASE).unwrap(), "two");
    assert!(site.is_own(MANIFEST) && site.is_own("a.rdb") && site.read("a.aof").is_none());
    assert_eq!(fs::read_dir(site.dir.path().join("logs")).unwrap().count(), 4);

    site.write(INCREMENT, "Redis has continued");
    assert!(!site.is_own(MANIFEST));
}

#[test]
fn a_dump_is_known_on_both_sides_of_its_rename_but_not_after_the_next_save() {
    let site = Site::new();
    site.save(Dump, "one");
    let files = [site.begin(Dump, "two")];
    site.folder.record(&files, Role::Export).unwrap();
    assert!(site.is_own("a.rdb"));
    files.into_iter().try_for_each(NewFile::rename).unwrap();
    assert!(site.is_own("a.rdb"));

    site.save(Dump, "three");
    site.write("a.rdb", "two");
    assert!(!site.is_own("a.rdb"), "a restored backup needs a decision");
}

#[test]
fn a_manifest_quotes_only_unusual_names() {
    for (name, word) in
        [("a", "a.1.base.rdb"), ("a b", r#""a b.1.base.rdb""#), ("\"", r#""\".1.base.rdb""#)]
    {
        assert!(manifest_text(name).starts_with(&format!("file {word} seq 1 type b\n")), "{name}");
    }
}

#[test]
fn the_record_of_0_1_3_names_its_dump_as_the_only_copy() {
    let folder = scatterhoard_recorded::path("0.1.3/only-copy");
    let dump = folder.join("dump.rdb");
    let fingerprint = Fingerprint::read(&dump, &dump).unwrap();
    let record = Record::read(&folder.join("record")).unwrap();
    assert_eq!(record.role_of(&[fingerprint]), Some(Role::OnlyCopy));
}

#[test]
fn no_line_in_the_records_of_0_1_3_is_ignored() {
    for (name, role) in [("files-after-import", Role::Seen), ("files-after-save", Role::Export)] {
        let path = scatterhoard_recorded::path("0.1.3/records").join(name);
        let record = Record::read(&path).unwrap();
        assert!(record.roles.values().all(|it| *it == role));
        assert_eq!(record.to_string(), fs::read_to_string(path).unwrap());
    }
}
