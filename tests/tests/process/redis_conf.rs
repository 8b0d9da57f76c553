//! Nodes that get their addresses, users and limits from a redis.conf, and `hoard check-config`.

mod examples;
mod settings;

use std::fs;
use std::io::{Read as _, Write as _};
use std::net::{Ipv4Addr, TcpStream};
use std::process::Command;
use std::time::Duration;

use scatterhoard_tests::process::certificates::{Authority, SERVER_EXTENSIONS};
use scatterhoard_tests::process::{
    Cluster, PortBlock, Program, hoard_path, http_request, tool, wait_until,
};

/// Timeout for any condition. Long, because tests share a machine.
const TIMEOUT: Duration = Duration::from_secs(60);

/// A directory and a loopback address of one test, so that its ports can be derived.
struct Machine {
    programs: Cluster,
    ip: Ipv4Addr,
    _block: PortBlock,
}

impl Machine {
    fn new() -> Self {
        let block = PortBlock::reserve();
        let [high, low] = block.ports(0).listen().port().to_be_bytes();
        Self { programs: Cluster::new(0), ip: Ipv4Addr::new(127, 41, high, low), _block: block }
    }

    fn path(&self, name: &str) -> String {
        self.programs.dir().join(name).display().to_string()
    }

    /// Writes a file whose fourth line is the first of `text`.
    fn write(&self, text: &str) -> String {
        let (ip, dir, file) = (self.ip, self.path(""), self.path("redis.conf"));
        fs::write(&file, format!("bind {ip}\nport 40000\ndir {dir:?}\n{text}")).expect("writable");
        file
    }

    fn start(&self, text: &str) -> Program {
        self.start_with("first", &["--config", &self.write(text)])
    }

    fn launch(&self, name: &str, flags: &[&str]) -> Program {
        let mut command = Command::new(hoard_path());
        command.args(["node", "--log", "error", "--state-dir", &self.path(name)]).args(flags);
        self.programs.start_program(name, &mut command)
    }

    fn start_with(&self, name: &str, flags: &[&str]) -> Program {
        let node = self.launch(name, flags);
        while !node.receive_line().contains("is up") {}
        node
    }

    /// Runs `redis-cli`. A `_` between two words stands for a space within one.
    #[track_caller]
    fn expect(&self, args: &str, expected: &str) {
        let line = format!("-h {} -p 40000 {args}", self.ip).replace(" _ ", "\0");
        let output = tool::run("redis-cli", line.split(' ').map(|it| it.replace('\0', " ")));
        assert!((output.stdout.clone() + &output.stderr).contains(expected), "{args}: {output:?}");
    }
}

#[test]
fn disabled_commands_stay_disabled_for_all_users_scripts_and_nodes() {
    let machine = Machine::new();
    let _first =
        machine.start("save ''\nrename-command DEL \"\"\nMAXMEMORY 100m\r\nslowlog-max-len 7");
    machine.expect("CONFIG GET maxmemory", "100000000");
    machine.expect("CONFIG GET slowlog-max-len", "7");
    machine.expect("DEL k", "NOPERM");
    machine.expect("EVAL redis.call('del','k') 0", "ACL failure");
    machine.expect("ACL SETUSER new on >p ~* +@all (~* +del)", "OK");
    machine.expect("--user new --pass p DEL k", "NOPERM");
    machine.expect("--user new --pass p SET k value", "OK");

    let [own, peer] = [40001, 50000].map(|port| format!("{}:{port}", machine.ip));
    let _second =
        machine.start_with("second", &["--standalone", "--listen", &own, "--join", &peer]);
    machine.expect("-p 40001 DEL k", "NOPERM");
    machine.expect("-p 40001 GET k", "value");
}

#[test]
fn disabled_commands_stay_disabled_for_the_admin_token() {
    let machine = Machine::new();
    let disabled = ["GET", "SLOWLOG", "CLIENT"].map(|name| format!("rename-command {name} ''\n"));
    let (file, token) = (machine.write(&disabled.concat()), machine.path("token"));
    fs::write(&token, "a-token-of-this-test").unwrap();
    let _node = machine.start_with("first", &["--config", &file, "--admin-token-file", &token]);
    for (path, status) in
        [("value?key=k", "403"), ("slow-commands", "403"), ("clients", "403"), ("queues", "200")]
    {
        let mut stream = TcpStream::connect((machine.ip, 42000)).unwrap();
        let request = format!(
            "GET /api/{path} HTTP/1.0\r\nAuthorization: Bearer a-token-of-this-test\r\n\r\n"
        );
        stream.write_all(request.as_bytes()).unwrap();
        let mut response = String::new();
        stream.read_to_string(&mut response).unwrap();
        assert_eq!(&response[9..12], status, "{path}: {response}");
    }
}

#[test]
fn edited_users_apply_after_a_restart_and_keep_those_of_commands() {
    let machine = Machine::new();
    let with = |password| {
        let users = format!("user default off\nuser app on \">{password}\" ~* &* +@all");
        machine.start(&format!("appendonly yes\nappendfsync always\n{users}"))
    };
    let node = with("a b");
    machine.expect("GET k", "NOAUTH");
    machine.expect("--user app --pass a _ b SET k value", "OK");
    node.kill();
    let node = with("second");
    machine.expect("AUTH app a _ b", "WRONGPASS");
    machine.expect("--user app --pass second ACL SETUSER other on >p", "OK");
    node.kill();
    let _node = with("third");
    machine.expect("AUTH other p", "OK");
    machine.expect("AUTH app second", "WRONGPASS");
    machine.expect("AUTH app third", "OK");
}

#[test]
fn an_edited_password_replaces_a_rotated_one_and_an_unchanged_one_does_not() {
    let machine = Machine::new();
    let with = |text| machine.start(&format!("appendonly yes\nappendfsync always\n{text}"));
    let node = with("requirepass one\nrename-command DEL ''\nmin-replicas-to-write 1");
    machine.expect("-a one ACL SETUSER default resetpass >two", "OK");
    node.kill();
    let node = with("requirepass one");
    machine.expect("AUTH one", "WRONGPASS");
    machine.expect("-a two MSET k 1", "OK");
    machine.expect("-a two DEL k", "1");
    node.kill();
    // As in a new container.
    let _maybe_absent = fs::remove_dir_all(machine.path("first"));
    let node = with("requirepass three");
    machine.expect("AUTH one", "WRONGPASS");
    machine.expect("AUTH two", "WRONGPASS");
    machine.expect("AUTH three", "OK");
    node.kill();
    let _node = with("");
    machine.expect("ACL WHOAMI", "default");
}

#[test]
fn acl_load_reads_the_edited_file_and_a_restart_does_not_repeat_it() {
    let machine = Machine::new();
    let start = "appendonly yes\nappendfsync always\nacl-pubsub-default allchannels";
    let node = machine.start(&format!("{start}\nuser default on >a ~* +@all"));
    machine.write(&format!("{start}\nuser app +nothing"));
    machine.expect("-a a ACL LOAD", "redis.conf:7: user: ");
    machine.write(&format!("{start}\nrequirepass b\nuser app"));
    machine.expect("-a a ACL LOAD", "would lose its password");
    let edited = format!("{start}\nuser default on >b ~* +@all");
    machine.write(&edited);
    machine.expect("-a a ACL LOAD", "OK");
    machine.expect("-a b ACL SETUSER default resetpass >c", "OK");
    machine.expect("-a c ACL SETUSER new on >p +publish", "OK");
    machine.expect("-a c ACL DRYRUN new PUBLISH channel m", "OK");
    node.kill();
    let _node = machine.start(&edited);
    machine.expect("AUTH b", "WRONGPASS");
    machine.expect("AUTH c", "OK");
}

#[test]
fn no_user_of_a_file_is_stored_without_its_record() {
    let machine = Machine::new();
    let node = machine.start("requirepass one");
    let obstacle = machine.path("hoard-data/redis-conf.new");
    fs::create_dir(&obstacle).unwrap();
    machine.expect("-a one ACL SETUSER other on >p", "OK");
    let edited = "requirepass one\nuser guest on >g";
    machine.write(edited);
    machine.expect("-a one ACL LOAD", "cannot record the configuration file");
    node.kill();
    let node = machine.start(edited);
    machine.expect("AUTH guest g", "OK");
    node.kill();
    fs::remove_dir(&obstacle).unwrap();
    let _node = machine.start("requirepass one");
    machine.expect("AUTH guest g", "WRONGPASS");
    machine.expect("AUTH other p", "OK");
}

#[test]
fn a_joining_node_needs_the_password_and_restarts_without_its_join_list() {
    let mut machine = Machine::new();
    let _first = machine.start("save ''\nrequirepass pw");
    machine.expect("-a pw SET k value", "OK");
    let [own, peer] = [40001, 50000].map(|port| format!("{}:{port}", machine.ip));
    for (number, password) in [&[][..], &["--requirepass", "other"]].into_iter().enumerate() {
        machine.programs.add_node(&[&["--standalone", "--join", &peer], password].concat());
        let log = || machine.programs.log(number);
        wait_until("an answer", TIMEOUT, || log().contains("differ") || log().contains("is up"));
        assert!(log().contains("the passwords of the two nodes differ"), "{}", log());
    }
    let flags = ["--join", &peer, "--standalone", "--listen", &own, "--requirepass", "pw"];
    let second = machine.start_with("second", &flags);
    wait_until("the state file", TIMEOUT, || {
        let files = fs::read_dir(machine.path("second")).into_iter().flatten().flatten();
        files.map(|it| it.path()).any(|it| it.extension().is_some_and(|it| it == "toml"))
    });
    machine.expect("-p 40001 -a pw GET k", "value");
    second.kill();
    let _second = machine.start_with("second", &flags[2..]);
}

#[test]
fn a_node_with_the_ports_of_the_other_mode_is_refused() {
    let mut machine = Machine::new();
    let [own, other, peer] = [40000, 40001, 50000].map(|port| format!("{}:{port}", machine.ip));
    let refusal = |machine: &Machine, name: &str, flags: &[&str]| {
        let output = tool::run(
            hoard_path(),
            [&["node", "--state-dir", &machine.path(name)], flags].concat(),
        );
        assert!(output.stderr.contains("Redis ports of this node are swapped"), "{output:?}");
        output.stderr
    };
    let data = machine.path("data");
    let first =
        machine.start_with("first", &["--listen", &own, "--data-dir", &data, "--standalone"]);
    let joining = ["--listen", &other, "--join", &peer];
    assert!(refusal(&machine, "second", &joining).contains("with --standalone"));
    first.kill();
    assert!(
        refusal(&machine, "first", &["--listen", &own, "--data-dir", &data])
            .contains("with --standalone")
    );

    let _sharded = machine.start_with("third", &["--listen", &own]);
    let joining = [&joining[..], &["--standalone"]].concat();
    assert!(refusal(&machine, "fourth", &joining).contains("without --standalone"));
    let chosen = machine.programs.add_node(&["--standalone", "--join", &peer]);
    wait_until("the join", TIMEOUT, || machine.programs.log(chosen).contains("is up"));
}

#[test]
fn an_added_password_and_a_stronger_mode_hold_against_the_data_folder() {
    let machine = Machine::new();
    machine.start("user default on >old ~* &* +@all").kill();
    let edited = "requirepass new\nappendonly yes";
    let node = machine.start(edited);
    machine.expect("AUTH old", "WRONGPASS");
    let url = format!("redis://default:new@{}:40000", machine.ip);
    wait_until("the new mode", TIMEOUT, || {
        tool::run("redis-cli", ["-u", &url, "INFO", "persistence"]).stdout.contains("aof_enabled:1")
    });
    machine.expect("-a new ACL SETUSER default nopass", "OK");
    machine.expect("ECHO open", "open");
    node.kill();
    let _node = machine.start(edited);
    machine.expect("PING", "NOAUTH");
}

#[test]
fn a_file_of_valkey_protects_the_bootstrap_and_can_be_loaded_again() {
    let machine = Machine::new();
    fs::write(machine.path("acl"), "user default on >pw ~* &* alldbs +@all (alldbs +get)").unwrap();
    let (text, absent) = ("save ''\naclfile acl", format!("{}:40002", machine.ip));
    let waiting = machine.launch("waiting", &["--config", &machine.write(text), "--join", &absent]);
    let post = || http_request((machine.ip, 42000).into(), "POST", "/api/bootstrap", "");
    wait_until("the HTTP port", TIMEOUT, || post().map(|it| assert_eq!(it.status, 401)).is_ok());
    waiting.kill();
    let _node = machine.start(text);
    machine.expect("-a pw ACL LOAD", "OK");
}

#[test]
fn the_tls_port_and_the_added_port_need_a_client_certificate() {
    let (machine, authority) = (Machine::new(), Authority::new());
    let (server, client, ca) = (authority.server(), authority.client("app"), authority.ca());
    let _node = machine.start(&format!(
        "tls-port 40001\ntls-cert-file {}\ntls-key-file {}\ntls-ca-cert-file {ca}\ntls-ca-cert-dir {}",
        server.cert, server.key, authority.path("")
    ));
    machine.expect("PING", "PONG");
    for port in [40001, 41000] {
        let tls = format!("-p {port} --tls --cacert {ca}");
        machine.expect(&format!("-p {port} PING"), "requires TLS");
        machine.expect(&format!("{tls} PING"), "rror");
        machine.expect(&format!("{tls} --cert {} --key {} PING", client.cert, client.key), "PONG");
    }
}

#[test]
fn the_folder_of_authorities_completes_the_chain_and_may_be_missing() {
    let (machine, authority) = (Machine::new(), Authority::new());
    fs::create_dir(authority.path("folder")).unwrap();
    let middle = authority.issue("middle", "");
    fs::copy(&middle.cert, authority.path("folder/middle.crt")).unwrap();
    authority.openssl("rehash folder");
    let args = format!("{SERVER_EXTENSIONS} -CA {} -CAkey {}", middle.cert, middle.key);
    let (server, ca) = (authority.issue("leaf", &args), authority.ca());
    let start = |file: &str, folder: &str, rule: &str| {
        machine.start(&format!(
            "save ''\ntls-port 40001\ntls-cert-file {}\ntls-key-file {}\ntls-ca-cert-file {file}\n\
             tls-ca-cert-dir {}\ntls-auth-clients {rule}",
            server.cert,
            server.key,
            authority.path(folder)
        ))
    };
    for (file, folder, rule) in [(&ca, "folder", "no"), (&middle.cert, "missing", "optional")] {
        let node = start(file, folder, rule);
        machine.expect(&format!("-p 40001 --tls --cacert {ca} PING"), "PONG");
        node.kill();
    }
}

#[test]
fn a_unit_that_waits_is_notified_without_a_directive() {
    let machine = Machine::new();
    let socket = std::os::unix::net::UnixDatagram::bind(machine.path("notify")).unwrap();
    socket.set_read_timeout(Some(TIMEOUT)).unwrap();
    let mut command = Command::new(hoard_path());
    command.args(["node", "--state-dir", &machine.path("state"), "--config", &machine.write("")]);
    command.env("NOTIFY_SOCKET", machine.path("notify"));
    let _node = machine.programs.start_program("first", &mut command);
    let mut message = [0; 100];
    while !socket.recv(&mut message).map(|len| message[..len] == *b"READY=1").unwrap() {}
    machine.expect("SET k value", "OK");
}

#[test]
fn a_node_ignores_sighup() {
    let machine = Machine::new();
    let node = machine.start("save 60 1");
    machine.expect("SET k value", "OK");
    for _ in 0..2 {
        let sent = tool::run("sh", ["-c", &format!("kill -HUP {}", node.pid())]);
        assert_eq!(sent.status, Some(0), "{sent:?}");
        machine.expect("GET k", "value");
        machine.expect("SET k value", "OK");
    }
}

#[test]
fn arguments_of_redis_server_follow_the_lines_of_the_file() {
    let machine = Machine::new();
    let file = machine.write("appendonly no\nslowlog-max-len 7\nmaxmemory 1gb");
    let line = "--appendonly yes --save 60 1 --requirepass x --slowlog-max-len 9 --maxmemory 64mb";
    let flags = Vec::from_iter(["--config", &file].into_iter().chain(line.split(' ')));
    let _node = machine.start_with("first", &flags);
    machine.expect("GET k", "NOAUTH");
    machine.expect("-a x INFO persistence", "aof_enabled:1");
    machine.expect("-a x CONFIG GET slowlog-max-len", "9");
    machine.expect("-a x CONFIG GET maxmemory", "67108864");
}

#[test]
fn arguments_of_redis_server_need_no_file() {
    let machine = Machine::new();
    let (ip, dir) = (machine.ip.to_string(), machine.path(""));
    let flags =
        ["--bind", &ip, "--port 40000", "--dir", &dir, "--save", "", "--rename-command", "DEL", ""];
    let _node = machine.start_with("first", &flags);
    machine.expect("MSET a 1 b 2", "OK");
    machine.expect("DEL a", "NOPERM");
    assert!(!fs::exists(machine.path("hoard-data")).unwrap());
}

#[test]
fn status_shows_the_mode_and_warns_of_a_member_without_standalone() {
    let (machine, other) = (Machine::new(), Machine::new());
    let [main, http, seed] = [40_000, 42_000, 50_000].map(|port| format!("{}:{port}", machine.ip));
    let _first = machine.start_with("first", &["--standalone", "--listen", &main]);
    let swapped = format!("{}:40000", other.ip);
    let flags = ["--listen", &swapped, "--any-key", "41000", "--join", &seed];
    let _second = other.start_with("second", &flags);
    let mut status = String::new();
    wait_until("the warning", TIMEOUT, || {
        status = tool::run(hoard_path(), ["status", "--http", &http]).stdout;
        status.contains(&format!("with --standalone: clients of {swapped} see other keys"))
    });
    assert!(status.contains(&format!("mode: standalone; plain clients use {main};")), "{status}");
    assert!(status.contains(&format!("  {}:41000\n", other.ip)), "{status}");
}

#[test]
fn check_config_explains_arguments_and_refuses_them_after_toml() {
    let machine = Machine::new();
    let file = machine.path("file");
    for (content, argument, status, expected) in [
        ("# nothing", "--hz 10", 0, "command line: hz: no effect"),
        ("hz 10", "--appendonly maybe", 2, "command line: appendonly: expected yes or no"),
        ("zone = 'a'", "--masterauth hunter2", 2, "--masterauth is an argument of redis-server"),
    ] {
        fs::write(&file, content).unwrap();
        let output = tool::run(hoard_path(), ["check-config", &file, argument]);
        let text = output.stdout + &output.stderr;
        assert_eq!(output.status, Some(status), "{text}");
        assert!(text.contains(expected) && !text.contains("hunter2"), "{text}");
    }
}

#[test]
fn port_0_leaves_only_the_socket() {
    let machine = Machine::new();
    let _node = machine.start("port 0\nunixsocket s\nunixsocketperm 700");
    machine.expect(&format!("-s {} PING", machine.path("s")), "PONG");
    assert!([6379, 7379, 8379].iter().all(|&port| TcpStream::connect((machine.ip, port)).is_err()));
}

#[test]
fn check_config_lists_effects_and_all_errors_without_passwords_or_changes() {
    let machine = Machine::new();
    let check = |file: &str, status, expected: &[&str]| {
        let output = tool::run(hoard_path(), ["check-config", file]);
        let text = output.stdout + &output.stderr;
        assert_eq!(output.status, Some(status), "{text}");
        assert!(expected.iter().all(|it| text.contains(it)) && !text.contains("hunter2"), "{text}");
    };
    let file = machine.write("requirepass hunter2\nlogfile log\nhz 10");
    check(&file, 0, &[":4: requirepass: --requirepass", ":6: hz: no effect", "is valid"]);
    assert!(["log", "hoard-data"].iter().all(|it| !fs::exists(machine.path(it)).unwrap()));
    check(&machine.write("databases 50"), 3, &[":4: databases: commands that", "would fail"]);
    check(&machine.write("databases 4\ndaemonize yes"), 0, &["is valid"]);
    check(&machine.write("databases 50\nport x"), 2, &[":5: port: expected"]);
    let file = machine.write("requirepass\nhunter2\nmaxmemroy 1gb");
    check(&file, 2, &[":4: requirepass: needs", ":5: unknown", "did you mean `maxmemory`"]);
    fs::write(&file, "requirepass = 'hunter2'\n\nreplicas = 9\nzon = 'a'").unwrap();
    check(&file, 2, &[":1: requirepass", ":3: `9`", ":4: unknown key"]);
    check(&machine.path("none"), 1, &["cannot read"]);
}

#[test]
fn a_minor_directive_warns_that_it_selects_the_defaults_of_redis() {
    let mut cluster = Cluster::new(0);
    for (node, further) in ["--hz=10", "--appendonly=no"].into_iter().enumerate() {
        let folder = cluster.dir().join(format!("data-{node}")).display().to_string();
        cluster.add_node(&["--data-dir", &folder, "--loglevel", "notice", further]);
        wait_until("a later line", TIMEOUT, || cluster.log(node).contains("data folder in use"));
        assert_eq!(cluster.log(node).contains("To set only the level, use --log."), node == 0);
    }
}
