//! The Sentinel port. `tests/libraries/sentinel.py` runs real clients against it.

use std::net::{Ipv4Addr, SocketAddr};
use std::time::Duration;

use scatterhoard_tests::process::certificates::Authority;
use scatterhoard_tests::process::resp::{Connection, Value};
use scatterhoard_tests::process::{Cluster, PortBlock, tool, wait_until};

const TIMEOUT: Duration = Duration::from_secs(60);

struct Sentinels {
    cluster: Cluster,
    ports: PortBlock,
}

impl Sentinels {
    fn start(count: usize, flags: &[&str]) -> Self {
        let ports = PortBlock::reserve();
        let cluster = Cluster::at_ip(Ipv4Addr::LOCALHOST.into(), count, |node, _| {
            let port = ports.ports(node).listen().port().to_string();
            ["--standalone", "--sentinel", &port]
                .iter()
                .chain(flags)
                .map(|&it| it.to_owned())
                .collect()
        });
        Self { cluster, ports }
    }

    fn addr(&self, node: usize) -> SocketAddr {
        self.ports.ports(node).listen()
    }

    fn ask(&self, node: usize, command: &str) -> String {
        call(&mut open(self.addr(node)), command)
    }

    /// The any-key port of a node, as in replies and events.
    fn shown(&self, node: usize) -> String {
        format!("127.0.0.1 {}", self.cluster.ports(node).any_key().port())
    }

    fn master_at(&self, node: usize) -> Option<usize> {
        let named = self.ask(node, "SENTINEL get-master-addr-by-name mymaster");
        (0..self.cluster.len()).find(|&it| self.shown(it) == named)
    }

    /// Waits until these nodes name the same one of them.
    fn agreed_master(&self, nodes: &[usize]) -> usize {
        let mut master = None;
        wait_until("one master", TIMEOUT, || {
            master = self.master_at(nodes[0]).filter(|it| nodes.contains(it));
            master.is_some() && nodes.iter().all(|&it| self.master_at(it) == master)
        });
        master.expect("the wait has ended")
    }

    fn wait_for_write(&self, node: usize) {
        let mut data = open(self.cluster.ports(node).any_key());
        wait_until("a write", TIMEOUT, || call(&mut data, "SET a 1") == "+OK");
    }
}

pub(crate) fn open(addr: SocketAddr) -> Connection {
    Connection::open(addr, TIMEOUT).expect("it listens")
}

/// Spaces separate the words of the command, and the elements of the reply.
pub(crate) fn call(connection: &mut Connection, command: &str) -> String {
    let words: Vec<_> = command.split(' ').map(str::as_bytes).collect();
    text(&connection.call(&words).expect("a reply"))
}

fn text(value: &Value) -> String {
    match value {
        Value::Bulk(Some(bytes)) => String::from_utf8_lossy(bytes).into_owned(),
        Value::Array(values) => values.iter().map(text).collect::<Vec<_>>().join(" "),
        other => format!("{other:?}"),
    }
}

fn others(node: usize) -> [usize; 2] {
    [(node + 1) % 3, (node + 2) % 3]
}

#[test]
fn subscribers_get_a_switch_when_the_master_is_killed_or_leaves() {
    let mut nodes = Sentinels::start(3, &[]);
    nodes.wait_for_write(0);
    for is_killed in [true, false] {
        nodes.cluster.wait_ready();
        let mut subscribers = [0, 1, 2].map(|it| open(nodes.addr(it)));
        for subscriber in &mut subscribers {
            assert_eq!(call(subscriber, "SUBSCRIBE +switch-master"), "subscribe +switch-master :1");
        }
        let master = nodes.agreed_master(&[0, 1, 2]);
        let [first, second] = others(master);
        wait_until("the other Sentinels", TIMEOUT, || {
            let list = nodes.ask(first, "SENTINEL sentinels mymaster");
            let has =
                |node| list.contains(&format!("ip 127.0.0.1 port {}", nodes.addr(node).port()));
            has(master)
                && has(second)
                && list.matches("flags").count() == 2
                && !list.contains("s_down")
        });
        if is_killed {
            nodes.cluster.kill(master);
        } else {
            assert!(nodes.cluster.stop(master).success());
        }
        let switch = format!("message +switch-master mymaster {} 127.0.0.1 ", nodes.shown(master));
        for node in [first, second] {
            while !text(&subscribers[node].receive().expect("a switch")).starts_with(&switch) {}
        }
        nodes.wait_for_write(nodes.agreed_master(&[first, second]));
        nodes.cluster.start(master);
    }
}

/// The steps of StackExchange.Redis 2.8, rueidis and Predis: each verifies the role of the nodes that Sentinel names.
#[test]
fn with_one_master_the_nodes_confirm_what_sentinel_names_before_and_after_a_stall() {
    let mut nodes = Sentinels::start(3, &["--roles", "one-master"]);
    nodes.wait_for_write(0);
    nodes.cluster.wait_ready();
    let confirmed_master = |nodes: &Sentinels| {
        let master = nodes.agreed_master(&[0, 1, 2]);
        let role = |node| call(&mut open(nodes.cluster.ports(node).any_key()), "ROLE");
        assert!(role(master).starts_with("master"));
        let listed = nodes.ask(master, "SENTINEL replicas mymaster");
        for node in others(master) {
            let port = nodes.cluster.ports(node).any_key().port();
            assert!(listed.contains(&format!("port {port} runid")), "{listed}");
            assert!(role(node).starts_with("slave 127.0.0.1"));
        }
        master
    };
    let old = confirmed_master(&nodes);
    let mut subscribers = [0, 1, 2].map(|it| open(nodes.addr(it)));
    for subscriber in &mut subscribers {
        call(subscriber, "SUBSCRIBE +switch-master");
    }
    nodes.cluster.pause(old);
    let new = nodes.agreed_master(&others(old));
    // rueidis avoids only the replicas with this field.
    assert!(nodes.ask(new, "SENTINEL replicas mymaster").contains("s-down-time"));
    nodes.cluster.resume(old);
    let switch =
        format!("message +switch-master mymaster {} {}", nodes.shown(old), nodes.shown(new));
    for subscriber in &mut subscribers {
        assert_eq!(text(&subscriber.receive().expect("a switch")), switch);
    }
    nodes.cluster.wait_ready();
    assert_eq!(confirmed_master(&nodes), new);
}

#[test]
fn a_node_without_a_majority_names_no_master_and_closes_its_clients() {
    let mut nodes = Sentinels::start(3, &[]);
    nodes.wait_for_write(0);
    nodes.cluster.wait_ready();
    let master = nodes.agreed_master(&[0, 1, 2]);
    let mut data = open(nodes.cluster.ports(master).any_key());
    assert!(call(&mut data, "ROLE").starts_with("master"));
    others(master).into_iter().for_each(|it| nodes.cluster.pause(it));
    assert_eq!(data.read_until_closed().unwrap(), b"");
    assert_eq!(nodes.master_at(master), None);
    assert_eq!(nodes.ask(master, "SENTINEL masters"), "");
    assert!(nodes.ask(master, "SENTINEL ckquorum mymaster").starts_with("-NOQUORUM"));
    others(master).into_iter().for_each(|it| nodes.cluster.resume(it));
    nodes.wait_for_write(nodes.agreed_master(&[0, 1, 2]));
}

#[test]
fn the_port_answers_as_sentinel_and_serves_no_keys() {
    let nodes = Sentinels::start(1, &["--sentinel-name", "jobs"]);
    wait_until("a master", TIMEOUT, || nodes.ask(0, "SENTINEL masters").contains("flags master"));
    let mut client = open(nodes.addr(0));
    for (command, expected) in [
        ("sentinel GET-MASTER-ADDR-BY-NAME jobs", nodes.shown(0).as_str()),
        ("SENTINEL get-master-addr-by-name mymaster", "nil"),
        ("SENTINEL master mymaster", "-ERR No such master"),
        ("SENTINEL master jobs", "num-slaves 0 num-other-sentinels 0"),
        ("SENTINEL ckquorum jobs", "+OK 1 usable"),
        ("SENTINEL failover jobs", "-ERR not supported"),
        ("SENTINEL", "SENTINEL HELP"),
        ("HELLO 2 SETNAME app", "mode sentinel"),
        ("CLIENT GETNAME", "app"),
        ("CLIENT SETINFO lib-name x", "+OK"),
        ("CLIENT INFO", " name=app "),
        ("CLIENT GETREDIR", ":-1"),
        ("CLIENT TRACKING ON", "+OK"),
        ("CLIENT TRACKINGINFO", "flags on redirect :0"),
        ("ACL WHOAMI", "default"),
        ("ACL LIST", "-ERR unknown command"),
        ("COMMAND COUNT", ":14"),
        ("CLIENT LIST", "-ERR unknown command"),
        ("INFO", "redis_mode:sentinel"),
        ("INFO sentinel", "master0:name=jobs,status=ok"),
        ("ROLE", "sentinel jobs"),
        ("GET a", "-ERR unknown command 'GET' on the Sentinel port"),
        ("PUBLISH +switch-master x", "-ERR unknown command"),
        ("CLIENT KILL TYPE normal", "-ERR unknown command"),
        ("PSUBSCRIBE *", "psubscribe * :1"),
        ("PING", "pong"),
        (&format!("SUBSCRIBE {}", "x".repeat(200)), "-ERR the Sentinel port allows"),
        ("PUNSUBSCRIBE", "punsubscribe * :0"),
        (&format!("PING {}", "x".repeat(9000)), "-ERR Protocol error"),
    ] {
        let reply = call(&mut client, command);
        assert!(reply.contains(expected), "{command:.50}: {reply}");
    }
    let mut client = open(nodes.addr(0));
    client.send_raw(b"HELLO 3\r\nSENTINEL masters\r\nSUBSCRIBE a\r\nQUIT\r\n").unwrap();
    let replies = String::from_utf8(client.read_until_closed().unwrap()).unwrap();
    assert!(
        replies.starts_with('%') && replies.contains("*1\r\n%") && replies.contains(">3"),
        "{replies}"
    );
}

/// The first commands of each library, with its options for tracking and names. Redis Sentinel 8.8 accepts them all.
const HANDSHAKES: [(&str, &str); 9] = [
    (
        "rueidis",
        "HELLO 3 AUTH default data SETNAME app; INFO SERVER; CLIENT TRACKING ON OPTIN; CLIENT NO-EVICT ON; \
         CLIENT SETINFO LIB-NAME rueidis; UNSUBSCRIBE +sentinel +slave -sdown +sdown +switch-master +reboot; \
         SUBSCRIBE +sentinel +slave -sdown +sdown +switch-master +reboot; SENTINEL SENTINELS mymaster",
    ),
    (
        "rueidis with broadcasts",
        "HELLO 3 AUTH default data; CLIENT TRACKING ON PREFIX a BCAST NOLOOP; SENTINEL REPLICAS mymaster",
    ),
    (
        "go-redis",
        "hello 3 auth default data setname app; client setname app; client tracking on; \
         client setinfo LIB-VER 9.0.0; sentinel sentinels mymaster; subscribe +switch-master +replica-reconf-done",
    ),
    (
        "Jedis",
        "AUTH data; CLIENT SETNAME app; CLIENT SETINFO LIB-NAME jedis; SUBSCRIBE +switch-master",
    ),
    (
        "Lettuce",
        "HELLO 3 AUTH default data; CLIENT SETINFO lib-name Lettuce; SENTINEL MASTER mymaster; PSUBSCRIBE *",
    ),
    ("Redisson", "AUTH default data; HELLO 3; CLIENT SETNAME app; PING; SENTINEL SLAVES mymaster"),
    (
        "StackExchange.Redis",
        "AUTH data; SENTINEL MASTERS; INFO replication; INFO server; PING; ROLE",
    ),
    ("Predis", "AUTH data; SENTINEL sentinels mymaster; SENTINEL slaves mymaster"),
    ("redis-cli", "AUTH data; COMMAND DOCS; COMMAND"),
];

#[test]
fn the_port_accepts_the_handshakes_of_libraries() {
    let nodes = Sentinels::start(1, &["--requirepass", "data"]);
    let replies_to = |commands: &str| {
        let mut client = open(nodes.addr(0));
        client.send_raw(format!("{commands}; QUIT; ").replace("; ", "\r\n").as_bytes()).unwrap();
        String::from_utf8(client.read_until_closed().unwrap()).unwrap()
    };
    wait_until("a master", TIMEOUT, || replies_to("AUTH data; INFO").contains("master0"));
    for (library, handshake) in HANDSHAKES {
        let replies =
            replies_to(&format!("{handshake}; SENTINEL get-master-addr-by-name mymaster"));
        let is_error = |line: &str| line.starts_with('-') && line != "-sdown";
        assert!(
            !replies.lines().any(is_error) && replies.contains("127.0.0.1"),
            "{library}: {replies}"
        );
    }
    let muted =
        "AUTH data; CLIENT REPLY SKIP; PING a; CLIENT REPLY OFF; PING b; CLIENT REPLY ON; PING";
    assert_eq!(replies_to(muted), "+OK\r\n+OK\r\n+PONG\r\n+OK\r\n");
}

#[test]
fn the_port_needs_the_password_of_the_data_unless_it_has_its_own() {
    for (flags, right, wrong) in
        [(&[][..], "data", "own"), (&["--sentinel-password", "own"], "own", "data")]
    {
        let nodes = Sentinels::start(1, &[&["--requirepass", "data"], flags].concat());
        let mut client = open(nodes.addr(0));
        assert!(call(&mut client, &format!("AUTH {wrong}")).starts_with("-WRONGPASS"));
        for command in ["SENTINEL masters", "SUBSCRIBE a", "INFO", "HELLO 3"] {
            let reply = call(&mut client, command);
            assert!(
                reply.starts_with("-NOAUTH") && reply.contains("--sentinel-password"),
                "{reply}"
            );
        }
        assert!(call(&mut client, &format!("HELLO 2 AUTH default {right}")).contains("sentinel"));
        assert_eq!(call(&mut client, "PING"), "+PONG");
    }
}

#[test]
fn clients_of_an_open_port_get_no_keys_and_lock_out_nobody() {
    let flags = ["--requirepass", "data", "--sentinel-password", "none", "--max-clients", "8"];
    let nodes = Sentinels::start(1, &flags);
    let mut idle = Vec::new();
    for _ in 0..12 {
        let mut client = open(nodes.addr(0));
        assert_eq!(call(&mut client, "PING"), "+PONG");
        assert_eq!(call(&mut client, "AUTH anything"), "+OK");
        idle.push(client);
    }
    assert_eq!(idle[0].read_until_closed().unwrap(), b"");
    let mut data = open(nodes.cluster.ports(0).any_key());
    assert!(call(&mut data, "GET a").starts_with("-NOAUTH"));
    assert_eq!(call(&mut data, "AUTH data"), "+OK");
}

#[test]
fn the_port_requires_tls_like_the_others() {
    let authority = Authority::new();
    let nodes = Sentinels::start(1, &authority.server().node_flags());
    assert!(nodes.ask(0, "PING").contains("requires TLS"));
    let (port, ca) = (nodes.addr(0).port().to_string(), authority.ca());
    let role = tool::run("redis-cli", ["-p", &port, "--tls", "--cacert", &ca, "ROLE"]);
    assert_eq!(role.expect_success(), "sentinel\nmymaster\n");
}
