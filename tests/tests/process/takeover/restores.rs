//! A node with a data folder does not ignore a file that an operator has restored.

use std::fs::{self, File};
use std::time::SystemTime;

use scatterhoard_tests::process::resp::Value;

use super::{AOF, RECORD, Site, commands};

impl Site {
    /// As `cp -p` of an old backup.
    fn restore(&self, name: &str, content: &[u8]) {
        self.write(name, content);
        let set =
            File::open(self.path(name)).and_then(|it| it.set_modified(SystemTime::UNIX_EPOCH));
        set.expect("the file is writable");
    }
}

#[test]
fn a_restored_dump_with_its_old_time_stops_the_start_until_the_data_folder_is_gone() {
    let mut site = Site::new("save 3600 1");
    site.start();
    let [backup, _] = ["SET k good", "SET k bad"].map(|line| {
        site.server().run(line);
        site.server().run("BGSAVE SCHEDULE");
        assert!(site.wait_for_saves().contains("rdb_last_bgsave_status:ok"));
        site.read("dump.rdb")
    });
    site.stop();
    site.restore("dump.rdb", &backup);
    site.assert_refused("To load it, stop all nodes, and move");
    fs::remove_dir_all(site.data_dir()).unwrap();
    site.start();
    assert_eq!(site.server().run("GET k"), Value::bulk("good"));
}

#[test]
fn an_old_file_without_a_record_is_recorded_with_a_warning() {
    let mut site = Site::new("appendonly yes");
    site.start();
    site.stop();
    site.restore(AOF, &commands("SET k 1"));
    site.assert_refused("was restored");
    fs::remove_file(site.data_dir().join(RECORD)).unwrap();
    for text in ["has no record of the file", "knows the file"] {
        site.start();
        site.wait_for_log(text);
        // A clean stop would replace the file.
        site.cluster.kill(0);
    }
    site.restore(AOF, &commands("SET k 2"));
    site.assert_refused("was restored");
}
