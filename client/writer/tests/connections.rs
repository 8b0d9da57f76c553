//! Connections of the program to PostgreSQL and MySQL.

use std::process::Command;

use scatterhoard_launch::PortBlock;
use scatterhoard_launch::mysql::MySql;
use scatterhoard_launch::postgres::Postgres;

/// Replays one row to a table that the program creates itself. Returns the output, or the error.
fn replay(url: &str) -> Result<String, String> {
    let directory = tempfile::tempdir().expect("writable");
    let file = directory.path().join("rows.log");
    std::fs::write(&file, "{\"data\":{\"bucket\":\"a\",\"number\":0,\"token\":0}}\n")
        .expect("writable");
    let mut command = Command::new(env!("CARGO_BIN_EXE_hoard-writer"));
    command.args(["replay", "--database", url, "--table", "scatterhoard_batches"]).arg(file);
    let output = command.output().expect("it can be started");
    match output.status.success() {
        true => Ok(String::from_utf8_lossy(&output.stdout).into_owned()),
        false => Err(String::from_utf8_lossy(&output.stderr).into_owned()),
    }
}

#[test]
fn tls_is_used_if_it_is_required_or_offered() {
    let server = Postgres::start_with_tls();
    let url = server.tls_url();
    let output = replay(&format!("{url}?sslmode=require")).expect("encrypted");
    assert!(output.starts_with("1 rows inserted"), "{output}");
    replay(&url).expect("encrypted");
    let error = replay(&format!("{url}?sslmode=disable")).expect_err("the server requires it");
    assert!(error.matches("no encryption").count() == 1 && !error.contains("at line"), "{error}");
    let error = replay(&format!("{url}?sslmode=verify-full")).expect_err("self-signed");
    assert!(error.contains("certificate"), "{error}");
    replay(&format!("{url}?sslmode=no-verify&sslrootcert=/dev/null")).expect("encrypted");
    for query in [
        "sslrootcert=system",
        "sslmode=require&sslrootcert=/dev/null",
        "sslrootcert=/dev/null",
        "sslmode=require&channel_binding=require",
    ] {
        let error = replay(&format!("{url}?{query}")).expect_err("no CA has issued it");
        assert!(error.contains("certificate") || error.contains("no CAs"), "{error}");
    }
}

#[test]
fn the_error_for_a_certificate_that_only_psql_accepts_has_a_command_that_repairs_it() {
    const REQUEST: &str = "openssl req -new -key server.key -subj /CN=localhost";
    let mut server = Postgres::start_with_tls();
    let data = server.url().split_once("host=").expect("its directory").1.to_owned();
    let url = server.tls_url().replace("127.0.0.1", "localhost");
    let url = format!("{url}?sslmode=verify-full&sslrootcert={data}/server.crt");
    let mut replay_with = |command: &str| {
        let script = format!("{command} && cp new.crt server.crt");
        let output = Command::new("sh").args(["-c", &script]).current_dir(&data).output().unwrap();
        assert!(output.status.success(), "{output:?}");
        server.kill();
        server.start_again();
        replay(&url)
    };
    let mut error = String::new();
    for kind in [
        "-x509",
        "-x509 -addext basicConstraints=CA:FALSE",
        "| openssl x509 -req -signkey server.key",
    ] {
        error = replay_with(&format!("{REQUEST} {kind} -out new.crt")).expect_err(kind);
        assert!(error.contains("`openssl"), "{error}");
    }
    replay_with(&error.split('`').nth(1).unwrap().replace("HOST", "localhost")).expect("repaired");

    // A public authority could have issued a certificate for another host.
    let other_host = url.replace("@localhost", "@127.0.0.1");
    for mode in ["verify-ca", "require"] {
        let error = replay(&other_host.replace("verify-full", mode)).expect_err(mode);
        assert!(
            error.contains("not valid for name") && error.contains("sslmode=no-verify"),
            "{error}"
        );
    }
}

#[test]
fn each_mode_of_mysql_checks_what_it_promises() {
    const CREATE: &str = "for name in server other; do openssl req -x509 -newkey rsa:2048 -nodes -keyout $name.key \
        -out $name.crt -subj /CN=$name -addext subjectAltName=DNS:localhost -addext basicConstraints=CA:FALSE; done";
    let directory = tempfile::tempdir().expect("writable");
    let folder = directory.path().display();
    let output = Command::new("sh").args(["-ec", CREATE]).current_dir(&directory).output().unwrap();
    assert!(output.status.success(), "{output:?}");
    let server = MySql::start(&[
        &format!("--ssl-cert={folder}/server.crt"),
        &format!("--ssl-key={folder}/server.key"),
        "--require-secure-transport",
    ]);
    for (host, query, cause) in [
        ("127.0.0.1", "", ""),
        ("127.0.0.1", "ssl-mode=REQUIRED", ""),
        ("127.0.0.1", "ssl-mode=DISABLED", "returned from database"),
        ("localhost", "ssl-ca=DIR/server.crt", ""),
        ("127.0.0.1", "ssl-ca=DIR/server.crt", "ssl-mode=REQUIRED"),
        ("127.0.0.1", "ssl-mode=VERIFY_CA&ssl-ca=DIR/server.crt", "ssl-mode=REQUIRED"),
        ("localhost", "ssl-ca=DIR/other.crt", "certificate"),
        ("localhost", "ssl-mode=VERIFY_IDENTITY", "certificate"),
        ("localhost", "ssl-mode=VERIFY_IDENTITY&ssl-ca=DIR/server.crt", ""),
        ("127.0.0.1", "ssl-mode=VERIFY_IDENTITY&ssl-ca=DIR/server.crt", "certificate"),
    ] {
        let url = server.url().replace("127.0.0.1", host);
        let url = format!("{url}?{}", query.replace("DIR", &folder.to_string()));
        let error = replay(&url).err().unwrap_or_default();
        assert!(error.contains(cause) && error.is_empty() == cause.is_empty(), "{url}: {error}");
    }
}

#[test]
fn a_closed_port_is_named_in_the_error() {
    let ports = PortBlock::reserve();
    let address = ports.ports(0).listen().to_string();
    let error = replay(&format!("postgres://app:secret@{address}/app")).expect_err("closed");
    assert!(error.contains(&address) && error.contains("Connection refused"), "{error}");
    assert!(!error.contains("secret"), "{error}");
}
