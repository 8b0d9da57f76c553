use std::io::{Read, Write};
use std::net::{SocketAddr, TcpListener, TcpStream};
use std::sync::atomic::{AtomicBool, Ordering};
use std::sync::{Arc, Mutex};
use std::thread;

use super::*;
use crate::{KeyOrder, Pacing, Session, StopWhen, Workload};

/// Starts a server that answers each read with `reply(own address, request)`. `None` closes the connection.
fn server(
    reply: impl Fn(SocketAddr, &str) -> Option<String> + Send + Sync + 'static,
) -> SocketAddr {
    let listener = TcpListener::bind("127.0.0.1:0").unwrap();
    let address = listener.local_addr().unwrap();
    let serve = Arc::new(move |mut stream: TcpStream| {
        let mut bytes = [0; 4096];
        while let Ok(length @ 1..) = stream.read(&mut bytes)
            && let Some(reply) = reply(address, &String::from_utf8_lossy(&bytes[..length]))
        {
            stream.write_all(reply.as_bytes()).unwrap();
        }
    });
    thread::spawn(move || {
        for stream in listener.incoming() {
            let serve = serve.clone();
            thread::spawn(move || serve(stream.unwrap()));
        }
    });
    address
}

fn scripted(script: &[&'static str]) -> Topology {
    let script = Mutex::new(VecDeque::from(script.to_vec()));
    let address = server(move |_, _| script.lock().unwrap().pop_front().map(String::from));
    Topology::any_key(vec![address], Session::default())
}

/// A cluster whose only node answers a write with `reply(successor)`, and then reports the successor as the owner.
fn changing_cluster(reply: fn(SocketAddr) -> Option<String>) -> Topology {
    let successor = server(|_, _| Some("+OK\r\n".into()));
    let has_changed = AtomicBool::new(false);
    let seed = server(move |own, request| {
        if request.contains("SET") {
            has_changed.store(true, Ordering::SeqCst);
            return reply(successor);
        }
        let port = if has_changed.load(Ordering::SeqCst) { successor } else { own }.port();
        Some(format!("*1\r\n*3\r\n:0\r\n:16383\r\n*2\r\n$-1\r\n:{port}\r\n"))
    });
    Topology::discover(seed, Session::default()).unwrap()
}

fn load(command: Command, pipeline: u64, requests: u64) -> Load {
    let workload = Workload { keys: 1, ..Workload::example(command, KeyOrder::Sequential) };
    let until = StopWhen::Requests(requests);
    Load { workload, clients: 1, pipeline, pacing: Pacing::ClosedLoop, until }
}

fn outcome_of(load: &Load, script: &[&'static str]) -> Result<Outcome, LoadError> {
    run(load, &scripted(script), |_| Control::Continue)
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
fn a_connection_that_a_single_server_closes_aborts_the_run() {
    assert!(matches!(outcome_of(&load(Command::Set, 1, 1), &[]), Err(LoadError::Connection(..))));
}

#[test]
fn redirections_in_a_cluster_are_followed() {
    let topology = changing_cluster(|successor| {
        let slot = scatterhoard_slots::Slot::for_key(b"key:000000000000").number();
        Some(format!("-MOVED {slot} {successor}\r\n"))
    });
    let outcome = run(&load(Command::Set, 1, 2), &topology, |_| Control::Continue).unwrap();
    assert_eq!((outcome.requests, outcome.moved, outcome.errors.len()), (2, 1, 0));
}

#[test]
fn requests_of_a_failed_connection_are_sent_to_the_new_owner() {
    let topology = changing_cluster(|_| None);
    let outcome = run(&load(Command::Set, 1, 2), &topology, |_| Control::Continue).unwrap();
    assert_eq!((outcome.requests, outcome.disconnects, outcome.errors.len()), (2, 1, 0));
}

#[test]
fn an_open_loop_sends_all_its_requests() {
    let load =
        Load { pacing: Pacing::OpenLoop(500.try_into().unwrap()), ..load(Command::Set, 1, 3) };
    let outcome = outcome_of(&load, &["+OK\r\n"; 3]).unwrap();
    assert_eq!((outcome.requests, outcome.unsent), (3, 0));
}

#[test]
fn an_aborted_run_does_not_wait_for_replies() {
    let outcome = run(&load(Command::Set, 1, 1), &scripted(&[""]), |_| Control::Abort).unwrap();
    assert_eq!(outcome.requests, 0);
}

#[test]
fn the_replies_to_auth_and_select_are_not_counted() {
    let nodes = scripted(&["+OK\r\n", "+OK\r\n", "$-1\r\n"]).nodes().to_vec();
    let session = Session { user: None, password: Some("secret".into()), database: 1 };
    let topology = Topology::any_key(nodes, session);
    let outcome = run(&load(Command::Get, 1, 1), &topology, |_| Control::Continue).unwrap();
    assert_eq!((outcome.requests, outcome.misses), (1, 1));
}
