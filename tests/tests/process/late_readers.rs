//! Clients that send more than the kernel's buffers hold before they read, or never read.

use std::io::{Read, Write};
use std::net::{SocketAddr, TcpStream};
use std::time::Duration;

use scatterhoard_tests::process::resp::encode_command;
use scatterhoard_tests::process::{Cluster, PortBlock, hoard_path, http_get, wait_until};

use super::sentinel::{call, open};

const TIMEOUT: Duration = Duration::from_secs(30);

/// More than the buffers of both ends of a connection.
const PIPELINE_BYTES: usize = 48 << 20;
const WORD_BYTES: usize = 8000;

fn connect(addr: SocketAddr) -> TcpStream {
    let stream = TcpStream::connect(addr).expect("the node listens");
    stream.set_read_timeout(Some(TIMEOUT)).expect("a valid timeout");
    stream.set_write_timeout(Some(TIMEOUT)).expect("a valid timeout");
    stream
}

/// Returns requests and their replies. `command` must return its word.
fn pipeline(command: impl Fn(&[u8]) -> Vec<u8>) -> (Vec<u8>, Vec<u8>) {
    let (mut requests, mut replies) = (Vec::new(), Vec::new());
    for number in 0..PIPELINE_BYTES / WORD_BYTES {
        let word = format!("{number:08}").repeat(WORD_BYTES / 8);
        requests.append(&mut command(word.as_bytes()));
        write!(replies, "${WORD_BYTES}\r\n{word}\r\n").expect("it is in memory");
    }
    (requests, replies)
}

fn echo(word: &[u8]) -> Vec<u8> {
    encode_command(&[b"ECHO", word])
}

#[track_caller]
fn expect(stream: &mut impl Read, expected: &[u8]) {
    let mut received = vec![0; expected.len()];
    stream.read_exact(&mut received).expect("all replies arrive");
    assert!(received == expected, "{:.200}", String::from_utf8_lossy(&received));
}

pub(super) fn check_long_pipeline(stream: &mut (impl Read + Write)) {
    let (requests, replies) = pipeline(echo);
    stream.write_all(&requests).expect("the node keeps reading");
    expect(stream, &replies);
}

#[test]
fn a_pipeline_that_is_sent_before_any_read_gets_all_replies_on_every_port() {
    let block = PortBlock::reserve();
    let sentinel = block.ports(0).listen();
    let cluster =
        Cluster::with_flags(1, &["--standalone", "--sentinel", &sentinel.port().to_string()]);
    for addr in [cluster.ports(0).listen(), cluster.ports(0).any_key(), sentinel] {
        check_long_pipeline(&mut connect(addr));
    }
}

#[test]
fn a_forwarded_pipeline_gets_all_replies_after_its_client_has_closed_its_side() {
    let cluster = Cluster::new(3);
    let (requests, replies) =
        pipeline(|word| encode_command(&[b"EVAL_RO", b"return ARGV[1]", b"1", &word[..8], word]));
    let mut stream = connect(cluster.ports(0).any_key());
    stream.write_all(&requests).unwrap();
    stream.shutdown(std::net::Shutdown::Write).unwrap();
    expect(&mut stream, &replies);
}

#[test]
fn a_blocked_client_can_send_a_long_pipeline() {
    let cluster = Cluster::new(1);
    let addr = cluster.ports(0).any_key();
    let (mut stream, (requests, replies)) = (connect(addr), pipeline(echo));
    stream.write_all(&[b"BRPOPLPUSH q q 0\r\n", &requests[..]].concat()).unwrap();
    assert_eq!(call(&mut open(addr), "RPUSH q a"), ":1");
    expect(&mut stream, &[b"$1\r\na\r\n", &replies[..]].concat());
}

#[test]
fn writes_with_short_replies_are_executed_while_earlier_replies_wait() {
    let cluster = Cluster::new(1);
    let addr = cluster.ports(0).any_key();
    let (mut stream, mut other) = (connect(addr), open(addr));
    stream.write_all(b"SETRANGE large 8000000 x\r\nGET large\r\nSET done yes\r\n").unwrap();
    stream.write_all(&pipeline(|word| encode_command(&[b"SET", b"k", word])).0).unwrap();
    wait_until("the write is executed", TIMEOUT, || call(&mut other, "GET done") == "yes");
}

#[test]
fn a_client_that_is_still_sending_can_read_the_error_that_names_its_limit() {
    let cluster = Cluster::with_flags(1, &["--max-value", "1mb"]);
    let large = vec![b'v'; PIPELINE_BYTES];
    let cases = [
        (echo(&large), "an argument has at most 1048576 bytes (--max-value)"),
        (
            encode_command(&Vec::from_iter(large.chunks(1000))),
            "a request has at most 9437184 bytes",
        ),
    ];
    for (request, expected) in cases {
        let (mut stream, mut reply) = (connect(cluster.ports(0).any_key()), String::new());
        stream.write_all(&request).unwrap();
        stream.read_to_string(&mut reply).unwrap();
        assert!(reply.contains(expected), "{reply}");
    }
}

#[test]
fn under_a_cap_on_memory_100_clients_that_never_read_are_closed_and_others_are_served() {
    const CAP_BYTES: usize = 512 << 20;
    let mut cluster = Cluster::new(1);
    assert!(cluster.stop(0).success());
    let ports = cluster.ports(0);
    let mut command = std::process::Command::new("prlimit");
    command.arg(format!("--data={CAP_BYTES}")).arg(hoard_path()).arg("node").args(ports.flags());
    let log = cluster.dir().join("capped.log");
    command.stderr(std::fs::File::create(&log).unwrap());
    let _node = cluster.start_program("capped", &mut command);
    wait_until("it is ready", TIMEOUT, || {
        http_get(ports.http(), "/ready").is_ok_and(|response| response.status == 200)
    });
    let (mut reader, value) = (open(ports.any_key()), "v".repeat(500_000));
    assert_eq!(call(&mut reader, &format!("SET k {value}")), "+OK");
    let requests = b"GET k\r\n".repeat(150_000);
    let mut senders = Vec::from_iter((0..100).map(|_| connect(ports.any_key())));
    for _ in 0..CAP_BYTES / requests.len() {
        senders.retain_mut(|stream| stream.write_all(&requests).is_ok());
        assert!(call(&mut reader, "GET k") == value);
    }
    assert!(senders.is_empty());
    assert!(call(&mut reader, "INFO stats").contains("evicted_clients:100"));
    assert!(std::fs::read_to_string(log).unwrap().contains("exceed the memory for all clients"));
}
