//! The commands of `hoard`, and `hoard-writer`.

use std::process::Command;

use scatterhoard_client::Cluster as Client;
use scatterhoard_tests::process::certificates::Authority;
use scatterhoard_tests::process::tool::{self, ToolOutput};
use scatterhoard_tests::process::{Cluster, hoard_path, hoard_writer_path, runtime, wait_until};
use scatterhoard_writes::{Statement, Writes};

use super::{TIMEOUT, assert_nothing_denied, config, redis_cli, start, start_redis, url};

fn hoard(line: &str) -> ToolOutput {
    tool::run(hoard_path(), line.split_whitespace())
}

#[track_caller]
fn assert_succeeds(line: &str) {
    let _printed = hoard(line).expect_success();
}

#[track_caller]
fn assert_fails(output: &ToolOutput, reason: &str) {
    assert!(output.status == Some(1) && output.stderr.contains(reason), "{output:?}");
    assert!(!output.stderr.contains("s3cret"), "{output:?}");
}

#[test]
fn commands_work_with_tls_a_client_certificate_and_a_user() {
    let authority = Authority::new();
    let (ca, client) = (authority.ca(), authority.client("ops"));
    let users = [
        "ops ~* +@all",
        "queues ~* +hoard.queues",
        "bench ~hoard-bench:* +ping +cluster|slots +get +set +del",
    ];
    let mut cluster = start(&authority, 3, &users, &["--tls-client-ca", &ca]);
    let ports = cluster.ports(0);
    let tls = format!("--cacert {ca} --cert {} --key {}", client.cert, client.key);
    let login = format!("--http localhost:{} {tls} --password s3cret --user", ports.http().port());
    for command in [
        "status",
        "top --once --show clients",
        "partitions",
        "rebalance --dry-run",
        "recover",
        "upgrade",
    ] {
        assert_succeeds(&format!("{command} {login} ops"));
    }
    assert_succeeds(&format!("queues {login} queues"));
    let bench = format!("bench {} {tls} -c 2 -P 8", url("bench", ports.listen()));
    assert_succeeds(&format!("{bench} -n 500 --keys 100"));
    assert_succeeds(&format!("{bench} -n 16 --keys 4 --value-size 1mb"));

    assert_fails(&hoard(&format!("{bench} -n 1 --keys 1 --prefix other")), "NOPERM");
    assert_fails(&hoard(&format!("queues {login} bench")), "NOPERM");
    assert_fails(&hoard(&format!("leave {login} bench")), "403");
    assert_fails(&hoard(&format!("leave {login} unknown")), "rejected the user unknown");
    let anonymous = format!("bench {} --cacert {ca}", url("bench", ports.listen()));
    assert_fails(&hoard(&anonymous), "--cert");
    // The other members confirm it.
    assert_succeeds(&format!("ready --wait 50s {login} ops"));
    assert_succeeds(&format!("leave --wait 50s {login} ops"));
    wait_until("the node exits", TIMEOUT, || cluster.exit_status(0).is_some());
}

#[test]
fn each_failure_of_tls_names_its_flag() {
    let authority = Authority::new();
    let (cluster, plain) = (start(&authority, 1, &["app"], &[]), Cluster::new(1));
    let (ca, ports) = (authority.ca(), cluster.ports(0));
    for command in [
        format!("status --http {}", ports.http()),
        format!("bench {} -n 1 --keys 1 --password s3cret", ports.listen()),
    ] {
        assert_fails(&hoard(&command), "--tls");
        assert_fails(&hoard(&format!("{command} --tls")), "--cacert");
        assert_fails(&hoard(&format!("{command} --cacert {ca}")), "--sni");
        assert_fails(&hoard(&format!("{command} --cacert {ca}.missing")), "ca.crt.missing");
        assert_fails(&hoard(&format!("{command} --cacert {ca} --key {ca}")), "--cert");
        assert_succeeds(&format!("{command} --cacert {ca} --sni localhost"));
    }
    let to_plain = format!("status --http {} --cacert {ca}", plain.ports(0).http());
    assert_fails(&hoard(&to_plain), "without TLS");
    // The second one replaces the CAs of the system.
    for variable in ["HOARD_CACERT", "SSL_CERT_FILE"] {
        let mut status = Command::new(hoard_path());
        status.args(["status", "--http", &format!("https://localhost:{}", ports.http().port())]);
        let output = status.env(variable, &ca).output().unwrap();
        assert!(output.status.success(), "{output:?}");
    }
}

#[test]
fn source_and_target_of_an_import_have_their_own_settings() {
    let (old, new) = (Authority::new(), Authority::new());
    let users = [
        "target ~* +@read +@write +@connection +info +time +function|list",
        "source ~* +@read +@connection +info +time +function|list +cluster|nodes \
         +hoard.get +hoard.inspect +hoard.queues",
    ];
    let (cluster, plain) = (start(&new, 2, &users, &[]), Cluster::new(1));
    let (redis, ports) = (start_redis(&old.server()), cluster.ports(0));
    let (old, new) = (old.ca(), new.ca());
    for command in ["MSET a 1 b 2 c 3", "RPUSH list a b", "SETRANGE large 8000000 end"] {
        redis_cli(&old, redis.addr(), command);
    }
    let (from, to) = (url("default", redis.addr()), url("target", ports.any_key()));
    let import = format!("import --from {from} --to {to}");
    assert_fails(&hoard(&format!("{import} --cacert {old}")), "--from-cacert");
    assert_fails(&hoard(&format!("{import} --from-cacert {old}")), " --cacert");
    let without_tls = import.replace("rediss", "redis");
    assert_fails(&hoard(&without_tls), "rediss://");
    assert_fails(&hoard(&format!("{without_tls} --from-cacert {old}")), "rediss://");
    assert_succeeds(&format!("{import} --from-cacert {old} --cacert {new}"));

    assert_fails(&hoard(&format!("import --from {} --to {to}", ports.listen())), "requires TLS");
    let (from, to) = (url("source", ports.listen()), plain.ports(0).any_key());
    assert_succeeds(&format!("import --from {from} --from-cacert {new} --to {to}"));
    for (command, reply) in [("DBSIZE", "5"), ("GETRANGE large 8000000 -1", "end")] {
        let line = format!("-p {} {command}", to.port());
        assert_eq!(tool::run("redis-cli", line.split(' ')).expect_success().trim(), reply);
    }
}

#[test]
fn a_writer_works_with_the_least_rules_and_exits_without_them() {
    const SQL: &str = "CREATE TABLE IF NOT EXISTS written (id INTEGER)";
    let authority = Authority::new();
    let users = [
        "writer +cluster|slots +hoard.pending +hoard.pending.read ~default:*",
        "least +cluster|slots +hoard.pending ~default:*",
        "app +cluster|slots +hoard.pending +hoard.pending.read +eval_ro +time ~default:*",
    ];
    let cluster = start(&authority, 1, &users, &[]);
    let (ca, addr) = (authority.ca(), cluster.ports(0).listen());
    authority.write("allow.toml", format!("statements = [{SQL:?}]"));
    authority.write("app.db", "");
    let line = |user| {
        format!(
            "--database sqlite://{} --allow {} --nodes {addr} --cacert {ca} --sni localhost --user {user} \
             --password s3cret",
            authority.path("app.db"),
            authority.path("allow.toml")
        )
    };
    let write_as = |user| {
        let mut writer = Command::new(hoard_writer_path());
        let writer = cluster.start_program(user, writer.args(line(user).split(' ')));
        runtime().block_on(async {
            let client =
                Client::connect_with(config(&url("app", addr), Some(ca.clone()), None)).await;
            let writes = Writes::builder(client.unwrap()).build();
            writes.execute(Statement::new(SQL)).await.unwrap();
            writes.wait_until_written(tokio::time::Instant::now() + TIMEOUT).await.unwrap();
        });
        writer.kill();
    };
    write_as("writer");
    assert_nothing_denied(&ca, addr);
    write_as("least");
    let denied =
        tool::run(hoard_writer_path(), line("least").split(' ').chain(["--queue", "other"]));
    assert_fails(&denied, "the user needs +hoard.pending ~other:*");
}
