//! Launchers wait for the ready line of Redis, and stop scripts send `SHUTDOWN`.

use std::fs;

use scatterhoard_tests::process::resp::{Connection, Value};
use scatterhoard_tests::process::wait_until;

use super::{Site, TIMEOUT, commands};

const READY: &str = "Redis version=7.4.2 * Ready to accept connections tcp\n";

impl Site {
    fn start_until_ready(&mut self) {
        self.launch(&[]);
        self.wait_for_log(READY);
    }

    /// Sends a write and this command together, and waits for a successful exit.
    fn shut_down(&mut self, command: &str) {
        let mut client = Connection::open(self.addr(), TIMEOUT).expect("the node listens");
        client.send_raw(&commands(&format!("INCR n\n{command}\nINCR n"))).expect("the node reads");
        assert!(matches!(client.receive(), Ok(Value::Integer(_))));
        assert_eq!(client.receive().ok(), None, "{command}");
        let mut status = None;
        wait_until("the node exits", TIMEOUT, || {
            status = self.cluster.exit_status(0);
            status.is_some()
        });
        assert_eq!(status.and_then(|it| it.code()), Some(0));
        assert_eq!(self.cluster.log(0)[self.log_start..].matches(READY).count(), 1);
    }
}

#[test]
fn shutdown_ends_the_process_and_the_next_start_has_the_keys() {
    for (directives, command) in [
        ("save 900 1", "SHUTDOWN"),
        ("save 900 1", "SHUTDOWN nosave NOW FORCE"),
        ("save ''", "SHUTDOWN SAVE"),
    ] {
        let mut site = Site::new(directives);
        site.start_until_ready();
        site.shut_down(command);
        site.start_until_ready();
        assert_eq!(site.server().number("INCR n"), 2, "{command}");
    }
}

#[test]
fn the_last_save_has_the_writes_of_a_running_script() {
    let mut site = Site::new("save ''");
    site.start_until_ready();
    let mut writer = Connection::open(site.addr(), TIMEOUT).unwrap();
    let script = "local t = redis.call('TIME')[1] redis.log(redis.LOG_WARNING, 'script runs') \
                  while redis.call('TIME')[1] - t < 2 do end return redis.call('INCR', 'n')";
    let request = format!("EVAL \"{script}\" 1 n\r\n");
    writer.send_raw(request.as_bytes()).unwrap();
    site.wait_for_log("script runs");
    let mut client = Connection::open(site.addr(), TIMEOUT).unwrap();
    assert_eq!(client.call(&[b"SHUTDOWN", b"SAVE"]).ok(), None);
    assert_eq!(writer.receive().ok(), Some(Value::Integer(1)));
    wait_until("the node exits", TIMEOUT, || site.cluster.exit_status(0).is_some());
    site.start_until_ready();
    assert_eq!(site.server().number("INCR n"), 2);
}

#[test]
fn a_refused_shutdown_leaves_the_node_running() {
    let mut site = Site::new("");
    let dir = site.path("files");
    fs::create_dir(&dir).unwrap();
    site.configure(&format!("save ''\ndir {dir:?}"));
    site.start_until_ready();
    assert_eq!(site.error_of("SHUTDOWN ABORT"), "ERR No shutdown in progress.");
    assert!(site.error_of("EVAL redis.call('SHUTDOWN') 0").contains("not allowed from script"));
    let mut client = Connection::open(site.addr(), TIMEOUT).unwrap();
    client.call(&[b"MULTI"]).unwrap();
    let refusal = Value::Error("ERR Command not allowed inside a transaction".to_owned());
    assert_eq!(client.call(&[b"SHUTDOWN"]).unwrap(), refusal);
    site.server().run("ACL SETUSER default -@dangerous +acl");
    assert!(site.error_of("SHUTDOWN").starts_with("NOPERM"));
    site.server().run("ACL SETUSER default +shutdown");

    fs::remove_dir_all(&dir).unwrap();
    site.write("files", "no folder");
    assert!(site.error_of("SHUTDOWN SAVE").starts_with("ERR Errors trying to SHUTDOWN"));
    site.shut_down("SHUTDOWN SAVE FORCE");
}
