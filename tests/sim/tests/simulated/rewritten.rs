//! Writes that a leader changes or refuses before it logs them, on every path to the log.

use scatterhoard_node::ClusterVersion;
use scatterhoard_sim::{Cluster, Port};

/// A sorted set of the RDB type 3, in which `a` has the score 7.
const OLD_PAYLOAD: &[u8] = b"\x03\x01\x01\x61\x01\x37\x06\x00\xb6\xb3\x96\x82\xf4\x87\x6d\x45";

/// Runs a command at each node: alone, in a transaction, and in a script. Returns the replies to `check` after each.
fn on_every_path(
    cluster: &mut Cluster,
    setup: &str,
    command: &[&[u8]],
    check: &str,
) -> Vec<String> {
    let script =
        [&[&b"EVAL"[..], b"return redis.call(unpack(ARGV))", b"1", b"k"], command].concat();
    let paths: [&[&[&[u8]]]; 3] = [&[command], &[&[b"MULTI"], command, &[b"EXEC"]], &[&script]];
    let mut replies = Vec::new();
    for node in 1..=3 {
        let connection = cluster.open_connection(node, Port::AnyKey);
        for requests in paths {
            cluster.send_command(&connection, setup);
            for request in requests {
                cluster.send_binary_command(&connection, request).expect("a reply");
            }
            replies.push(cluster.send_command(&connection, check));
        }
    }
    replies
}

#[test]
fn payloads_are_converted_and_ranges_of_names_are_checked() {
    let (restore, remove): (&[&[u8]], &[&[u8]]) =
        (&[b"RESTORE", b"k", b"0", OLD_PAYLOAD], &[b"ZREMRANGEBYLEX", b"k", b"[a", b"[n"]);
    let fill = "DEL k\nZADD k 3 a 1 z 2 m";
    let mut cluster = Cluster::builder(3).version_max(ClusterVersion::OLDEST).build(1);
    assert_eq!(on_every_path(&mut cluster, "DEL k", restore, "ZCOUNT k 7 7"), ["1"; 9]);
    assert_eq!(on_every_path(&mut cluster, fill, remove, "ZCARD k"), ["3"; 9]);
}

#[test]
fn the_writes_of_redis_8_have_no_effect_before_version_3() {
    let stream = "DEL k\nXADD k 1 f v\nXGROUP CREATE k g 0\nXREADGROUP GROUP g c STREAMS k >";
    // The last two are the replies to the check in versions 2 and 3.
    let cases = [
        ("SET k 1", "INCREX k BYFLOAT 0.5 EX 100", "GET k", ["1", "1.5"]),
        ("DEL k", "BF.INSERT k CAPACITY 5 ITEMS a", "BF.CARD k", ["0", "1"]),
        (stream, "XACKDEL k g ACKED IDS 1 1", "XLEN k", ["1", "0"]),
        (stream, "XDELEX k IDS 1 1", "XLEN k", ["1", "0"]),
        (stream, "XADD k DELREF MAXLEN 1 2 f v", "XACK k g 1", ["1", "0"]),
        (stream, "XTRIM k MAXLEN 0 DELREF", "XACK k g 1", ["1", "0"]),
        (stream, "XTRIM k MAXLEN 0 KEEPREF", "XLEN k", ["0", "0"]),
    ];
    for (at, version) in [2, 3].into_iter().enumerate() {
        let mut cluster = Cluster::builder(3).version_max(ClusterVersion::new(version)).build(2);
        for (setup, command, check, expected) in cases {
            let words: Vec<_> = command.split(' ').map(str::as_bytes).collect();
            let replies = on_every_path(&mut cluster, setup, &words, check);
            assert_eq!(replies, [expected[at]; 9], "{command} in version {version}");
        }
        for node in 1..=3 {
            let connection = cluster.open_connection(node, Port::AnyKey);
            let reply = cluster.send_command(&connection, "INCREX n");
            assert_eq!(reply.starts_with("-UPGRADE INCREX"), version == 2, "{reply}");
        }
    }
}
