//! Certificates and keys as tools and people write them.

use std::net::TcpStream;

use scatterhoard_tests::process::certificates::{Authority, SERVER_EXTENSIONS};
use scatterhoard_tests::process::{Cluster, PortBlock, hoard_path, tool, wait_until};

use super::{TIMEOUT, redis_cli};

/// Restarts the node, and connects with a client that knows only the root.
fn assert_served(cluster: &mut Cluster, authority: &Authority, flags: &[&str]) {
    cluster.kill(0);
    cluster.set_flags(0, &[flags, &["--fsync", "off"]].concat());
    cluster.start(0);
    let addr = cluster.ports(0).any_key();
    wait_until("it listens", TIMEOUT, || {
        cluster.assert_alive();
        TcpStream::connect(addr).is_ok()
    });
    let reply = redis_cli(addr, &format!("--tls --cacert {} PING", authority.ca()));
    assert_eq!(reply, "PONG", "{flags:?}");
}

#[test]
fn keys_of_the_usual_types_and_formats_work() {
    let (authority, mut cluster) = (Authority::new(), Cluster::new(1));
    for (key, command) in [
        ("rsa-pkcs1", "genrsa -traditional"),
        ("rsa-pkcs8", "pkey -in rsa-pkcs1"),
        ("p256-sec1", "ecparam -genkey -name prime256v1"),
        ("p384-sec1", "ecparam -genkey -name secp384r1 -noout"),
        ("p384-pkcs8", "pkey -in p384-sec1 -text"),
        ("p521-sec1", "ecparam -genkey -name secp521r1"),
        ("p521-pkcs8", "pkey -in p521-sec1"),
        ("ed25519", "genpkey -algorithm ed25519"),
    ] {
        authority.openssl(&format!("{command} -out {key}"));
        authority.openssl(&format!("req -new -key {key} -subj /CN=localhost -out request"));
        // Version 1 of X.509 with OpenSSL 3.0, as in many tutorials.
        authority.openssl("x509 -req -in request -CA ca.crt -CAkey ca.key -out cert");
        assert_served(&mut cluster, &authority, &authority.identity("cert", key).node_flags());
    }
}

#[test]
fn a_chain_and_its_key_in_one_file_work_in_any_layout() {
    let (authority, mut cluster) = (Authority::new(), Cluster::new(1));
    let issuer = authority.issue("issuer", "");
    let args = format!("{SERVER_EXTENSIONS} -CA {} -CAkey {}", issuer.cert, issuer.key);
    let _leaf = authority.issue("leaf", &args);
    let [root, issuer, leaf, key] =
        ["ca.crt", "issuer.crt", "leaf.crt", "leaf.key"].map(|name| authority.read(name));
    let all = format!("{leaf}{issuer}{key}");
    let utf16 = format!("\u{feff}{all}").encode_utf16().flat_map(u16::to_le_bytes).collect();
    let texts = [
        ("root-first", format!("{key}{root}{issuer}{leaf}")),
        ("crlf", all.replace('\n', "\r\n")),
        ("bom", all.replace("-----BEGIN", "\u{feff}-----BEGIN")),
        ("text", all.replace("-----BEGIN", "Bag Attributes\nsubject=O = Müller\n-----BEGIN")),
        ("indented", all.replace('\n', " \n    ")),
        ("joined", [leaf.trim(), issuer.trim(), key.trim()].concat()),
        ("one-line", all.replace('\n', " ")),
        ("commented", format!("{all}# {}", authority.read("ca.key").replace('\n', "\n# "))),
    ];
    let files = texts.map(|(name, text)| (name, text.into_bytes()));
    for (name, content) in files.into_iter().chain([("utf-16", utf16)]) {
        authority.write(name, content);
        assert_served(&mut cluster, &authority, &["--tls-cert", &authority.path(name)]);
    }
}

fn assert_refused(flags: &[&str], expected: &str) {
    let block = PortBlock::reserve();
    let listen = block.ports(0).listen().to_string();
    let output = tool::run(hoard_path(), [&["node", "--listen", &listen], flags].concat());
    assert!(output.status != Some(0) && output.stderr.contains(expected), "{expected}: {output:?}");
}

fn write_unusable_files(authority: &Authority) {
    let cert = authority.read("server.crt");
    authority.write("empty", "");
    authority.write("cut", format!("\n{}", &cert[..200]));
    authority.write("damaged", cert.replacen("MII", "M!I", 1));
    authority.write(
        "ca.cnf",
        "[own]\ndatabase=index\nrand_serial=yes\npolicy=any\n[any]\ncommonName=supplied\n",
    );
    for command in [
        "x509 -in server.crt -outform der -out der.crt",
        "pkey -in server.key -outform der -out der.key",
        "base64 -in server.crt -out base64",
        "pkey -in server.key -aes128 -passout pass:secret -out pkcs8.key",
        "ec -in server.key -aes128 -passout pass:secret -out sec1.key",
        "genrsa -out short.key 1024",
        "req -new -key server.key -subj /CN=server -out request",
    ] {
        authority.openssl(command);
    }
    for year in [2001, 2101] {
        authority.write("index", "");
        authority.openssl(&format!(
            "ca -batch -config ca.cnf -name own -cert ca.crt -keyfile ca.key -md sha256 \
             -outdir . -in request -startdate {year}0101000000Z -enddate {year}0201000000Z -out {year}"
        ));
    }
}

#[test]
fn an_unusable_file_stops_the_start_with_its_name_and_the_cause() {
    let authority = Authority::new();
    let server = authority.server();
    write_unusable_files(&authority);
    for (cert, key, expected) in [
        ("absent", "server.key", "absent: cannot read the file"),
        ("empty", "server.key", "empty: the file is empty"),
        ("cut", "server.key", "cut: the block in line 2 is incomplete"),
        ("damaged", "server.key", "damaged: the block in line 1 is damaged"),
        ("der.crt", "server.key", "der.crt: the file is DER"),
        ("base64", "server.key", "base64: the whole file is encoded in base64"),
        (
            "request",
            "server.key",
            "request: the file has no certificate, only: CERTIFICATE REQUEST",
        ),
        ("2001", "server.key", "2001: the certificate expired at 2001-02-01T00:00:00Z"),
        ("2101", "server.key", "2101: the certificate is not valid before 2101-01-01"),
        ("server.key", "server.crt", "server.key: the file has a private key, but no certificate"),
        ("server.crt", "server.crt", "server.crt: the file has no private key"),
        ("server.crt", "der.key", "der.key: the file is DER"),
        ("server.crt", "pkcs8.key", "pkcs8.key: the private key is encrypted"),
        ("server.crt", "sec1.key", "sec1.key: the private key is encrypted"),
        ("server.crt", "short.key", "short.key: the private key is damaged or not supported"),
        ("server.crt", "ca.key", "ca.key: the private key does not match the certificate in"),
    ] {
        assert_refused(&authority.identity(cert, key).node_flags(), &authority.path(expected));
    }
    for (flags, expected) in [
        (["--tls-client-ca", &authority.path("ca.cnf")], "ca.cnf: the file is not PEM"),
        (["--tls-client-user", "cn"], "--tls-client-user needs --tls-client-ca"),
        (["--tls-auth-clients", "yes"], "--tls-auth-clients needs --tls-client-ca"),
    ] {
        assert_refused(&[server.node_flags().as_slice(), &flags].concat(), expected);
    }
    for flags in [["--tls", "required"], ["--tls-key", "a"], ["--tls-client-ca", "a"]] {
        assert_refused(&flags, "needs --tls-cert");
    }
}
