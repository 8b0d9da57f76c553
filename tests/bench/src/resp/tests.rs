use std::net::TcpListener;
use std::thread;

use super::*;
use crate::workload::{KeyOrder, Workload};

/// A server for one client that sends scripted replies.
struct Scripted {
    listener: TcpListener,
}

impl Scripted {
    fn new() -> Self {
        Self { listener: TcpListener::bind("127.0.0.1:0").unwrap() }
    }

    fn address(&self) -> SocketAddr {
        self.listener.local_addr().unwrap()
    }

    /// Answers each read with the next line of the script, then waits until the client disconnects.
    fn replies_with(self, script: Vec<String>) -> thread::JoinHandle<()> {
        thread::spawn(move || {
            let (mut stream, _) = self.listener.accept().unwrap();
            let mut bytes = [0; 4096];
            for line in script {
                assert!(stream.read(&mut bytes).unwrap() > 0);
                stream.write_all(line.as_bytes()).unwrap();
            }
            while stream.read(&mut bytes).unwrap() > 0 {}
        })
    }
}

fn load(command: Command, pipeline: usize, requests: u64) -> Load {
    let workload =
        Workload { command, keys: 1, order: KeyOrder::Sequential, value_bytes: 3, seed: 1 };
    Load { workload, connections: 1, pipeline, until: StopWhen::Requests(requests) }
}

fn outcome_of(load: &Load, script: &[&str]) -> anyhow::Result<Outcome> {
    let server = Scripted::new();
    let topology = Topology::single(server.address());
    let server = server.replies_with(script.iter().map(ToString::to_string).collect());
    let outcome = run(load, topology);
    server.join().unwrap();
    outcome
}

#[test]
fn a_batch_is_sent_after_the_previous_one_was_answered() {
    let outcome = outcome_of(&load(Command::Set, 2, 3), &["+OK\r\n+OK\r\n", "+OK\r\n"]).unwrap();
    assert_eq!((outcome.requests, outcome.errors.len()), (3, 0));
}

#[test]
fn misses_and_wrong_values_are_counted_separately() {
    let outcome =
        outcome_of(&load(Command::Get, 3, 3), &["$-1\r\n$3\r\nabc\r\n$2\r\nab\r\n"]).unwrap();
    assert_eq!((outcome.requests, outcome.misses, outcome.errors["WRONG-LENGTH"]), (3, 1, 1));
}

#[test]
fn a_set_with_wait_counts_once_and_only_if_it_was_replicated() {
    let script = ["+OK\r\n:2\r\n", "+OK\r\n:0\r\n", "-OOM full\r\n:1\r\n"];
    let outcome = outcome_of(&load(Command::SetWait1, 1, 3), &script).unwrap();
    assert_eq!(outcome.requests, 3);
    assert_eq!((outcome.errors["NOT-REPLICATED"], outcome.errors["OOM"]), (1, 1));
}

#[test]
fn a_redirection_by_a_single_server_is_an_error() {
    let outcome = outcome_of(&load(Command::Set, 1, 1), &["-MOVED 1 127.0.0.1:1\r\n"]).unwrap();
    assert_eq!((outcome.moved, outcome.errors["MOVED"]), (0, 1));
}

#[test]
fn unexpected_replies_abort_the_run() {
    assert!(outcome_of(&load(Command::Set, 1, 1), &["+OK\r\n+OK\r\n"]).is_err());
}

#[test]
fn redirections_in_a_cluster_are_followed() {
    let (old, new) = (Scripted::new(), Scripted::new());
    let slots = |node: SocketAddr| {
        format!("*1\r\n*3\r\n:0\r\n:16383\r\n*2\r\n$9\r\n127.0.0.1\r\n:{}\r\n", node.port())
    };
    let slot = scatterhoard_ring::Slot::for_key(b"key:000000000000").number();
    let moved = format!("-MOVED {slot} {}\r\n", new.address());
    let (old_address, at_first, later) =
        (old.address(), slots(old.address()), slots(new.address()));
    let new = new.replies_with(vec!["+OK\r\n".into(), "+OK\r\n".into()]);
    let old = thread::spawn(move || {
        // Expected requests: the slot map, the key, and after the MOVED reply the slot map again.
        let (mut slots_connection, _) = old.listener.accept().unwrap();
        let mut bytes = [0; 4096];
        assert!(slots_connection.read(&mut bytes).unwrap() > 0);
        slots_connection.write_all(at_first.as_bytes()).unwrap();
        let (mut writer, _) = old.listener.accept().unwrap();
        assert!(writer.read(&mut bytes).unwrap() > 0);
        writer.write_all(moved.as_bytes()).unwrap();
        let (mut slots_connection, _) = old.listener.accept().unwrap();
        assert!(slots_connection.read(&mut bytes).unwrap() > 0);
        slots_connection.write_all(later.as_bytes()).unwrap();
        while writer.read(&mut bytes).unwrap() > 0 {}
    });
    let topology = Topology::discover(&[old_address]).unwrap();
    let outcome = run(&load(Command::Set, 1, 2), topology).unwrap();
    assert_eq!((outcome.requests, outcome.moved, outcome.errors.len()), (2, 1, 0));
    old.join().unwrap();
    new.join().unwrap();
}

#[test]
fn the_reply_to_select_is_not_counted() {
    let server = Scripted::new();
    let topology = Topology::any_key(vec![server.address()], 1);
    let server = server.replies_with(vec!["+OK\r\n".into(), "$-1\r\n".into()]);
    let outcome = run(&load(Command::Get, 1, 1), topology).unwrap();
    server.join().unwrap();
    assert_eq!((outcome.requests, outcome.misses), (1, 1));
}
