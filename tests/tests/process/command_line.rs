//! Tests of the `hoard` binary as a process: exit codes, and one-line error messages.

use std::fs;
use std::io::{BufRead, BufReader, Write};
use std::net::TcpListener;
use std::path::PathBuf;
use std::process::{Command, Stdio};

use scatterhoard_tests::process::hoard_path;

/// Runs `hoard` with these arguments and only these environment variables, besides a folder for its state.
fn hoard(args: &[&str], variables: &[(&str, &str)]) -> (Option<i32>, String, String) {
    let mut command = Command::new(hoard_path());
    command.env_clear().env("XDG_STATE_HOME", env!("CARGO_TARGET_TMPDIR"));
    let output = command.envs(variables.iter().copied()).args(args).output();
    let output = output.expect("the binary was built for this test");
    let text = |bytes| String::from_utf8(bytes).expect("it prints UTF-8");
    (output.status.code(), text(output.stdout), text(output.stderr))
}

fn assert_error(args: &[&str], variables: &[(&str, &str)], code: i32, said: &str) {
    let (status, out, err) = hoard(args, variables);
    assert_eq!((status, out.as_str()), (Some(code), ""), "{err}");
    assert!(err.starts_with("hoard: ") && err.contains(said), "{err}");
    assert_eq!(err.lines().count(), 1, "{err}");
}

#[test]
fn help_and_version_are_printed() {
    let (code, out, _) = hoard(&["--help"], &[]);
    assert_eq!(code, Some(0));
    assert!(out.contains("hoard node --join HOST:PORT"), "{out}");
    let (code, version, _) = hoard(&["version"], &[]);
    assert_eq!(code, Some(0));
    let details = version.strip_prefix(hoard(&["--version"], &[]).1.trim_end()).unwrap();
    assert!(details.starts_with(" (commit "), "{version}");
    assert!(details.ends_with(", cluster versions 2 to 8)\n"), "{version}");
    assert_eq!(
        hoard(&["version", "--redis"], &[]).1,
        format!("Redis server v=7.4.2 compatible: {version}")
    );
    let (code, _, err) = hoard(&[], &[]);
    assert_eq!(code, Some(2));
    assert!(err.contains("Usage: hoard <COMMAND>"), "{err}");
}

#[test]
fn a_variable_wins_over_the_file_and_a_flag_over_the_variable() {
    // The port in the error message shows which layer was used.
    let file = PathBuf::from(env!("CARGO_TARGET_TMPDIR")).join("layers.toml");
    fs::write(&file, "listen = \"127.0.0.1:60001\"\n").unwrap();
    let file = file.to_str().unwrap();
    let variable = ("HOARD_LISTEN", "127.0.0.1:60002");
    assert_error(&["node", "--config", file], &[], 2, "port 70001");
    assert_error(&["node"], &[("HOARD_CONFIG", file)], 2, "port 70001");
    assert_error(&["node", "--config", file], &[variable], 2, "port 70002");
    assert_error(&["node", "--config", file, "--listen", "60003"], &[variable], 2, "port 70003");
}

#[test]
fn a_path_in_the_file_is_relative_to_it_even_if_the_working_directory_has_that_name() {
    let dir = tempfile::tempdir().unwrap();
    fs::create_dir(dir.path().join("etc")).unwrap();
    fs::write(dir.path().join("etc/hoard.toml"), "admin-token-file = 'token'\n").unwrap();
    fs::write(dir.path().join("etc/token"), "intended").unwrap();
    fs::write(dir.path().join("token"), "stray").unwrap();
    let mut command = Command::new(hoard_path());
    command.env_clear().current_dir(dir.path()).args(["check-config", "etc/hoard.toml"]);
    let output = command.output().unwrap();
    let out = String::from_utf8(output.stdout).unwrap();
    assert!(output.status.success() && out.contains("--admin-token-file etc/token\n"), "{out}");
}

#[test]
fn an_empty_variable_is_unset_and_an_invalid_one_is_named() {
    // Protected mode passes only with the password. Then the node fails at its peer port, which is in use.
    let file = PathBuf::from(env!("CARGO_TARGET_TMPDIR")).join("password.toml");
    fs::write(&file, "requirepass = 'p'\nlisten = '192.0.2.1:7001'\n").unwrap();
    let taken = TcpListener::bind("127.0.0.1:0").unwrap();
    let peer = taken.local_addr().unwrap().to_string();
    let args = ["node", "--log", "off", "--peer", &peer, "--config", file.to_str().unwrap()];
    assert_error(
        &args,
        &[("HOARD_REQUIREPASS", ""), ("HOARD_MAXMEMORY", "")],
        1,
        "cannot listen on",
    );

    assert_error(
        &["node"],
        &[("HOARD_REPLICAS", "many")],
        2,
        "--replicas comes from HOARD_REPLICAS",
    );
    for variable in ["HOARD_CONFIG", "HOARD_SECRET_FILE", "HOARD_ADMIN_TOKEN_FILE"] {
        assert_error(&["node"], &[(variable, "/nowhere")], 1, &format!("comes from {variable}"));
    }
    let variables = [("HOARD_MIN_REPLICAS", "3"), ("HOARD_REPLICAS", "5")];
    let (_, _, error) = hoard(&["node", "--replicas=2"], &variables);
    assert!(
        error.ends_with("--replicas 2; --min-replicas comes from HOARD_MIN_REPLICAS\n"),
        "{error}"
    );
}

#[test]
fn a_mistake_is_one_line_and_exits_with_2() {
    assert_error(&["node", "--no-such-flag"], &[], 2, "--no-such-flag");
    assert_error(&["nod"], &[], 2, "a similar subcommand exists: 'node'");
    assert_error(&["node"], &[("HOARD_REPLICAS", "many")], 2, "--replicas");
    assert_error(&["node", "--fsync", "always"], &[], 2, "needs --data-dir");
    for setting in [["--listen", "10.0.0.5:7001"], ["--protected-mode", "maybe"]] {
        assert_error(
            &["node", "--state-dir", "/tmp", setting[0], setting[1]],
            &[],
            2,
            "--protected-mode",
        );
    }
    for (flag, value, said) in [
        ("--replace-after", "200ms", "--replace-after 200ms is less than 450ms"),
        ("--replace-after", "3650d", "--replace-after is more than 49 days"),
        ("--partitions", "0", "expected a whole number from 1 to 1024"),
        ("--partitions", "1025", "expected a whole number from 1 to 1024"),
        ("--replicas", "0", "expected a whole number from 1 to 7"),
        ("--replicas", "8", "expected a whole number from 1 to 7"),
        ("--min-replicas", "0", "expected a whole number from 1 to 7"),
        ("--min-replicas", "4", "--min-replicas 4 is more than --replicas 3"),
        ("--max-value", "1023b", "--max-value 1023 is not between 1kb and 512mb"),
        ("--max-value", "513mb", "--max-value 513mb is not between 1kb and 512mb"),
    ] {
        assert_error(&["node", flag, value], &[], 2, said);
    }
    let file = PathBuf::from(env!("CARGO_TARGET_TMPDIR")).join("unknown.toml");
    fs::write(&file, "\nprot = 1\n").unwrap();
    let file = file.to_str().unwrap();
    assert_error(&["node", "--config", file], &[], 2, &format!("{file}:2: unknown key `prot`"));
}

#[test]
fn what_does_not_work_is_one_line_and_exits_with_1() {
    assert_error(&["node", "--config", "/nowhere/a.toml"], &[], 1, "/nowhere/a.toml");
    assert_error(&["node", "--secret-file", "/nowhere/secret"], &[], 1, "/nowhere/secret");
    let taken = TcpListener::bind("127.0.0.1:0").unwrap();
    let address = taken.local_addr().unwrap().to_string();
    let peer = ["node", "--listen", "1", "--log", "error", "--peer", &address];
    assert_error(&peer, &[], 1, &format!("cannot listen on {address}"));

    let site = TcpListener::bind("127.0.0.1:0").unwrap().local_addr().unwrap().to_string();
    for command in [&["status"][..], &["ready"], &["leave"], &["drain", "a"]] {
        let args: Vec<&str> = command.iter().copied().chain(["--http", &site]).collect();
        assert_error(&args, &[], 1, &format!("no answer from a node at {site}"));
    }
}

#[test]
fn a_single_node_that_cannot_save_its_keys_starts_only_with_fsync_off() {
    let taken = TcpListener::bind("127.0.0.1:0").unwrap();
    let peer = taken.local_addr().unwrap().to_string();
    let node = ["node", "--listen", "1", "--log", "off", "--peer", &peer];
    let state = [("HOARD_STATE_DIR", "/dev/null/state")];
    assert_error(&node, &state, 1, "--fsync off to save none. It cannot create /dev/null/state/");
    assert_error(&[&node[..], &["--fsync", "off"]].concat(), &state, 1, "cannot listen on");
}

#[test]
fn a_typo_gets_the_nearest_flag_or_directive() {
    for (line, expected) in [
        ("check-config /dev/null --apendonly yes", "'--appendonly'"),
        ("check-config /dev/null --dbfilname=a", "'--dbfilename'"),
        ("node --svae 60 1", "'--save'"),
        ("node --replica 3", "'--replicas'"),
    ] {
        assert_error(&Vec::from_iter(line.split(' ')), &[], 2, expected);
    }
}

#[test]
fn a_port_without_http_is_recognized() {
    // A node answers with an error, and Redis closes the connection.
    for reply in ["-ERR unknown command\r\n", ""] {
        let site = TcpListener::bind("127.0.0.1:0").unwrap();
        let status = Command::new(hoard_path())
            .args(["status", "--http", &site.local_addr().unwrap().to_string()])
            .stderr(Stdio::piped())
            .spawn()
            .unwrap();
        let (mut asked, _) = site.accept().unwrap();
        BufReader::new(&asked).lines().find(|line| line.as_ref().unwrap().is_empty());
        asked.write_all(reply.as_bytes()).unwrap();
        drop(asked);
        let error = String::from_utf8(status.wait_with_output().unwrap().stderr).unwrap();
        assert!(error.contains("--http needs the HTTP port"), "{error}");
    }
}

#[test]
fn a_node_before_0_1_5_gets_an_error_and_no_change() {
    for (release, line) in [
        ("0.1.4", "status"),
        ("0.1.0", "top --once"),
        ("0.1.4", "partitions 4"),
        ("0.1.4", "rebalance"),
        ("0.1.1", "replicas 2"),
        ("0.1.2", "shard 1"),
        ("0.1.2", "compression"),
        ("0.1.4", "persistence always"),
        ("0.1.4", "recover"),
        ("0.1.5", "upgrade"),
    ] {
        let site = TcpListener::bind("127.0.0.1:0").unwrap();
        let command = Command::new(hoard_path())
            .args(line.split(' '))
            .args(["--http", &site.local_addr().unwrap().to_string()])
            .stderr(Stdio::piped())
            .spawn()
            .unwrap();
        let (mut asked, _) = site.accept().unwrap();
        drop(site);
        let head = BufReader::new(&asked).lines().map(Result::unwrap);
        let head = Vec::from_iter(head.take_while(|it| !it.is_empty()));
        assert!(head[0].starts_with("GET "), "{line}: {head:?}");
        let body = format!(r#"{{"version": "{release}"}}"#);
        write!(asked, "HTTP/1.1 200 OK\r\nContent-Length: {}\r\n\r\n{body}", body.len()).unwrap();
        let output = command.wait_with_output().unwrap();
        let error = String::from_utf8(output.stderr).unwrap();
        let expected = format!("runs release {release}, and this command needs 0.1.6 or later");
        assert!(output.status.code() == Some(1) && error.contains(&expected), "{line}: {error}");
    }
}

#[test]
fn a_node_is_drained_by_its_name_whatever_that_is() {
    let site = TcpListener::bind("127.0.0.1:0").unwrap();
    let address = site.local_addr().unwrap().to_string();
    let drain = Command::new(hoard_path())
        .args(["drain", "rack 4/a&b=é+", "--http", &address])
        .stdout(Stdio::piped())
        .spawn()
        .unwrap();
    let (mut asked, _) = site.accept().unwrap();
    let mut first = String::new();
    BufReader::new(&asked).read_line(&mut first).unwrap();
    asked.write_all(b"HTTP/1.1 202 Accepted\r\nContent-Length: 0\r\n\r\n").unwrap();
    assert_eq!(first, "POST /api/drain?node=rack+4%2Fa%26b%3D%C3%A9%2B HTTP/1.1\r\n");
    let output = drain.wait_with_output().unwrap();
    let out = String::from_utf8(output.stdout).unwrap();
    assert!(output.status.success() && out.starts_with("rack 4/a&b=é+ is leaving"), "{out}");
}

#[test]
fn bash_completes_the_flags_of_a_node() {
    let completions = hoard(&["completions", "bash"], &[]);
    assert_eq!((completions.0, completions.2.as_str()), (Some(0), ""));
    let script = format!(
        "{}\nCOMP_WORDS=(hoard node --maxmemory-p) COMP_CWORD=2\n\
         _hoard hoard --maxmemory-p node\necho \"${{COMPREPLY[@]}}\"",
        completions.1
    );
    let bash = Command::new("bash").args(["-c", &script]).output().unwrap();
    assert_eq!(String::from_utf8_lossy(&bash.stdout), "--maxmemory-policy\n", "{bash:?}");
    for shell in ["fish", "zsh"] {
        assert!(hoard(&["completions", shell], &[]).1.contains("maxmemory-policy"), "{shell}");
    }
}

#[test]
fn every_command_has_a_man_page() {
    let dir = PathBuf::from(env!("CARGO_TARGET_TMPDIR")).join("man");
    let (code, _, err) = hoard(&["man", dir.to_str().unwrap()], &[]);
    assert_eq!((code, err.as_str()), (Some(0), ""));
    for page in ["hoard", "hoard-status", "hoard-queues-retry"] {
        assert!(dir.join(page).with_extension("1").exists(), "{page}");
    }
    let page = fs::read_to_string(dir.join("hoard-node.1")).unwrap();
    assert!(page.contains("\\-\\-maxmemory\\-policy") && page.contains("HOARD_MAXMEMORY_POLICY"));
}

#[test]
fn no_message_repeats_a_password_that_lacks_its_quotes() {
    for password in [&["Hunter2", "Hunter3"][..], &["--Hunter2"]] {
        for command in [["node", "--requirepass"], ["keys", "--password"]] {
            let (code, _, error) = hoard(&[&command[..], password].concat(), &[]);
            assert_ne!(code, Some(0));
            assert!(error.contains("quotes") && !error.contains("Hunter"), "{error}");
        }
    }
}

#[test]
fn no_message_repeats_the_password_of_an_address() {
    let dir = tempfile::tempdir().unwrap();
    let file = dir.path().join("file").display().to_string();
    for address in [
        "redis://:Hunter2@127.0.0.1:1",
        "'tls://app:Hunter2,Hunter3 Hunter4@127.0.0.1:1/0'",
        "app:Hunter2@127.0.0.1:1",
        "127.0.0.1:1,password=Hunter2",
    ] {
        let mut outputs = vec![
            hoard(&["status"], &[("HOARD_HTTP", address)]),
            hoard(&["status", "--help"], &[("HOARD_HTTP", address)]),
            hoard(&["status", &format!("--http={address}")], &[]),
        ];
        for start in [
            "",
            "status",
            "keys --http",
            "check",
            "node",
            "check-config /dev/null --join",
            "check-config /dev/null --log",
            "check-config /dev/null --bind",
        ] {
            outputs.push(hoard(&Vec::from_iter(start.split_whitespace().chain([address])), &[]));
        }
        for line in ["join = ", "http = ", "join ", "bind ", "include "] {
            fs::write(&file, format!("{line}{address:?}")).unwrap();
            outputs.push(hoard(&["check-config", &file], &[]));
        }
        for (_, out, err) in outputs {
            let text = out + &err;
            assert!(!text.is_empty() && !text.contains("unter"), "{text}");
        }
    }
}
