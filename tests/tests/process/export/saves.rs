//! `SAVE`, `BGSAVE`, `BGREWRITEAOF`, `LASTSAVE` and `WAITAOF`.

use super::*;

fn error_of(addr: SocketAddr, line: &str) -> String {
    let words: Vec<_> = line.split(' ').map(str::as_bytes).collect();
    match Connection::open(addr, TIMEOUT).and_then(|mut it| it.call(&words)) {
        Ok(Value::Error(text)) => text,
        other => panic!("{line}: {other:?}"),
    }
}

fn counts(leader: i64, followers: i64) -> Value {
    Value::Array(vec![Value::Integer(leader), Value::Integer(followers)])
}

/// Waits for a second in which nothing has been saved, and returns it.
fn next_second(server: &mut Server) -> i64 {
    let mut now = || server.number("EVAL return(tonumber(redis.call('time')[1])) 0");
    let next = now() + 1;
    wait_until("the next second", TIMEOUT, || now() >= next);
    next
}

#[test]
fn without_persistence_the_errors_name_the_way_out() {
    let cluster = Cluster::with_flags(1, &["--fsync", "off"]);
    let addr = cluster.ports(0).any_key();
    for line in ["SAVE", "BGSAVE SCHEDULE", "BGREWRITEAOF", "CONFIG SET appendfsync always"] {
        let error = error_of(addr, line);
        assert!(error.contains("--data-dir") && error.contains("hoard persistence"), "{error}");
    }
    assert!(error_of(addr, "WAITAOF 1 0 0").ends_with("appendonly is disabled."));
    assert_eq!(Server::open(addr, 0).run("WAITAOF 0 1 0"), counts(0, 0));
}

#[test]
fn saves_and_waits_cover_all_nodes() {
    let disks = tempfile::tempdir().unwrap();
    let mut cluster = Cluster::at_ip([127, 0, 0, 1].into(), 3, |node, _| {
        vec!["--partitions=3".to_owned(), format!("--data-dir={}/{node}", disks.path().display())]
    });
    let addr = cluster.ports(0).any_key();
    let mut server = Server::open(addr, 0);
    let settings = ["appendfsync", "everysec", "appendonly", "yes"].map(Value::bulk);
    assert_eq!(server.run("CONFIG GET append*"), Value::Array(settings.to_vec()));
    server.run("CONFIG SET appendonly yes");
    assert!(error_of(addr, "CONFIG SET appendonly no").contains("hoard persistence"));
    server.run("CONFIG SET divide-plain-multi yes");
    server.run("MSET a 1 b 1 c 1");
    assert_eq!(server.run("WAITAOF 1 2 0"), counts(1, 2));

    for (line, reply) in [("BGSAVE", "Background saving started"), ("SAVE", "OK")] {
        let (before, start) = (server.number("LASTSAVE"), next_second(&mut server));
        assert_eq!(text(&server.run(line)), reply);
        wait_until("the save", TIMEOUT, || line == "SAVE" || server.number("LASTSAVE") != before);
        for addr in cluster.listen_addrs() {
            assert!(Server::open(addr, 0).number("LASTSAVE") >= start, "{line} at {addr}");
        }
    }
    server.run_each(4, |i| ["BGREWRITEAOF", "BGSAVE SCHEDULE"][i % 2].to_owned());
    wait_until("the scheduled saves", TIMEOUT, || {
        !text(&server.run("INFO persistence")).contains("in_progress:1")
    });
    assert!(!text(&server.run("INFO persistence")).contains("status:err"));

    let mut blocked = Connection::open(addr, TIMEOUT).unwrap();
    blocked.send_raw(b"WAITAOF 1 3 0\r\n").unwrap();
    wait_until("a blocked client", TIMEOUT, || {
        text(&server.run("CLIENT LIST")).contains("cmd=waitaof")
    });
    drop(blocked);
    wait_until("its end", TIMEOUT, || !text(&server.run("CLIENT LIST")).contains("cmd=waitaof"));

    cluster.kill(2);
    server.run("MGET a b c");
    server.run("MSET a 2 b 2 c 2");
    assert_eq!(server.run("WAITAOF 1 1 0"), counts(1, 1));
    assert_ne!(server.run("WAITAOF 1 2 100"), counts(1, 2));
    assert_eq!(server.run("SAVE"), Value::ok());
}
