//! Tests that ports are exclusive, that failed starts are explained, and that no process is left behind.
#![expect(clippy::disallowed_methods, reason = "runs real processes in real time")]

use std::collections::BTreeSet;
use std::env;
use std::io::{BufRead as _, BufReader, Read as _};
use std::process::{Command, Stdio};
use std::time::Instant;

use scatterhoard_launch::{PortBlock, Process, Server, hoard, wait_ready};

#[test]
fn concurrent_port_blocks_do_not_overlap() {
    let blocks = [(); 5].map(|()| PortBlock::reserve());
    let nodes = blocks.iter().flat_map(|block| (0..10).map(|node| block.ports(node)));
    let addrs = nodes.flat_map(|it| [it.listen(), it.any_key(), it.http(), it.peer()]);
    assert_eq!(addrs.collect::<BTreeSet<_>>().len(), 200);
}

#[test]
fn a_server_that_exits_ends_the_wait_with_its_log() {
    let block = PortBlock::reserve();
    let mut server = Server::temporary(&env::temp_dir(), block.ports(0)).unwrap();
    assert!(!server.has_run());
    server.start(hoard::command("echo".as_ref(), server.ports)).unwrap();
    let error = wait_ready([&mut server], hoard::check_ready).unwrap_err().to_string();
    assert!(error.contains("exited unexpectedly") && error.contains("node --listen"), "{error}");
    assert!(server.has_run() && !server.is_running());
}

#[test]
fn a_process_ends_with_its_killed_parent() {
    if env::var_os("IS_PARENT").is_some() {
        let child = Process::spawn(Command::new("sleep").arg("60")).unwrap();
        println!("started");
        let _never = child.wait();
        return;
    }
    let mut command = Command::new(env::current_exe().unwrap());
    command.args(["killed_parent", "--nocapture"]).env("IS_PARENT", "1").stdout(Stdio::piped());
    let mut parent = Process::spawn(&mut command).unwrap();
    let mut output = BufReader::new(parent.stdout.take().unwrap());
    assert!(output.by_ref().lines().any(|line| line.unwrap().ends_with("started")));
    drop(parent);
    // The child has inherited the pipe, which stays open until it exits.
    let killed_at = Instant::now();
    output.read_to_end(&mut Vec::new()).unwrap();
    assert!(killed_at.elapsed().as_secs() < 30);
}
