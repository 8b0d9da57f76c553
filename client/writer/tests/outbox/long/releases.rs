//! `hoard-writer` of the last release, with an outbox of the current one.

use std::env;
use std::path::{Path, PathBuf};
use std::process::Command;

use crate::recorded::assert_uninstalled;
use crate::site::{BY_ID, Site, wait_for_page};

/// Builds the program first if it is missing.
fn released_writer() -> PathBuf {
    let build = || {
        let script = Path::new(env!("CARGO_MANIFEST_DIR")).join("../../scripts/release-binary");
        let output =
            Command::new(script).args(["22c94aee", "hoard-writer"]).output().expect("it runs");
        assert!(output.status.success(), "{}", String::from_utf8_lossy(&output.stderr));
        String::from_utf8_lossy(&output.stdout).trim_end().into()
    };
    env::var_os("HOARD_RELEASED_WRITER_BIN").map_or_else(build, PathBuf::from)
}

#[test]
fn the_released_writer_relays_and_removes_a_current_outbox() {
    let released = released_writer();
    for mut site in [Site::sqlite, Site::postgres, Site::mysql].into_iter().map(|start| start()) {
        site.sql("CREATE TABLE posts (id integer, likes integer); INSERT INTO posts VALUES (1, 0)");
        site.install(BY_ID);
        site.program.clone_from(&released);
        let relay = site.relay();
        site.check("UPDATE posts SET likes = 1", &["post:1"], &["jobs"]);
        site.succeeds("status");
        wait_for_page(&relay, "/ready", 200, "ok");
        wait_for_page(&relay, "/metrics", 200, "discarded_total{outbox=\"cache\"} 0\n");
        site.succeeds("uninstall");
        assert_uninstalled(&site);
    }
}
