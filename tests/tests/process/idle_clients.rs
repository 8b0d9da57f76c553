//! Connections of clients that send nothing: the settings `tcp-keepalive` and `timeout`.

use std::time::Duration;

use scatterhoard_tests::process::resp::{Connection, Value, encode_command};
use scatterhoard_tests::process::{Cluster, sleep_for, tool, wait_until};

const TIMEOUT: Duration = Duration::from_secs(60);

#[test]
fn the_machines_of_clients_are_probed() {
    let cluster = Cluster::new(1);
    let addr = cluster.ports(0).any_key();
    let filter = format!("sport = :{}", addr.port());
    let probed_count = || {
        let sockets = tool::run("ss", ["--tcp", "--options", "state", "established", &filter]);
        sockets.expect_success().matches("timer:(keepalive").count()
    };
    let mut first = Connection::open(addr, TIMEOUT).expect("it listens");
    assert_eq!(first.call(&[b"CONFIG", b"SET", b"tcp-keepalive", b"0"]).unwrap(), Value::ok());
    let mut second = Connection::open(addr, TIMEOUT).expect("it listens");
    second.call(&[b"PING"]).unwrap();
    // Until the last reply is acknowledged, the socket shows its retransmission timer.
    wait_until("only the first is probed", TIMEOUT, || probed_count() == 1);
}

#[test]
fn only_clients_that_wait_for_nothing_time_out() {
    let cluster = Cluster::new(1);
    let open = || Connection::open(cluster.ports(0).any_key(), TIMEOUT).expect("it listens");
    let (mut idle, mut blocked, mut subscriber) = (open(), open(), open());
    blocked.send_raw(&encode_command(&[b"BLPOP", b"jobs", b"0"])).unwrap();
    subscriber.call(&[b"SUBSCRIBE", b"news"]).unwrap();
    assert_eq!(idle.call(&[b"CONFIG", b"SET", b"timeout", b"2"]).unwrap(), Value::ok());
    assert_eq!(idle.read_until_closed().unwrap(), b"");
    sleep_for(Duration::from_secs(2));

    let mut writer = open();
    assert_eq!(writer.call(&[b"PUBLISH", b"news", b"x"]).unwrap(), Value::Integer(1));
    assert_eq!(writer.call(&[b"RPUSH", b"jobs", b"a"]).unwrap(), Value::Integer(1));
    let popped = Value::Array(vec![Value::bulk("jobs"), Value::bulk("a")]);
    assert_eq!(blocked.receive().unwrap(), popped);
}
