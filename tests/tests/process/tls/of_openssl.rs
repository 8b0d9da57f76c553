//! Certificates that Redis accepts, and those that it refuses.

use std::fs;

use scatterhoard_tests::process::certificates::{Authority, Identity, SERVER_EXTENSIONS};
use scatterhoard_tests::process::{Cluster, hoard_path, tool};

use super::{call, connect, single_node, who_am_i};

const NEW_KEY: &str = "-newkey ec -pkeyopt ec_paramgen_curve:P-256 -nodes";

/// Creates `NAME.crt` with the common name `admin`, followed by the certificate of its issuer. Without extensions, OpenSSL
/// 3.0 writes version 1.
fn signed_by(authority: &Authority, issuer: &str, name: &str, extensions: &str) -> Identity {
    authority.write("extensions", extensions);
    let file = if extensions.is_empty() { "" } else { "-extfile extensions" };
    authority.openssl(&format!(
        "req {NEW_KEY} -subj /O={name}/CN=admin -keyout {name}.key -out request"
    ));
    authority.openssl(&format!(
        "x509 -req -in request -CA {issuer}.crt -CAkey {issuer}.key -set_serial 1 -out {name}.crt {file}"
    ));
    let [own, chain] = [name, issuer].map(|it| authority.read(&format!("{it}.crt")));
    authority.write(&format!("{name}.crt"), own + &chain);
    authority.identity(&format!("{name}.crt"), &format!("{name}.key"))
}

fn self_signed(authority: &Authority, name: &str, args: &str) -> Identity {
    authority.openssl(&format!("req -x509 {NEW_KEY} -keyout {name}.key -out {name}.crt {args}"));
    authority.identity(&format!("{name}.crt"), &format!("{name}.key"))
}

fn start(authority: &Authority, flags: &[&str]) -> Cluster {
    authority.write("users", "user admin on ~* +@all\n");
    let users = authority.path("users");
    single_node(authority, &[&["--acl-file", &users, "--tls-client-user", "cn"], flags].concat())
}

#[test]
fn clients_may_have_version_1_or_be_an_authority_but_only_authorities_issue() {
    let (it, stranger) = (Authority::new(), Authority::new());
    let own = self_signed(&it, "own", "-subj /CN=admin");
    let pinned =
        self_signed(&it, "pinned", "-subj /O=a/CN=admin -addext basicConstraints=CA:FALSE");
    it.write("trusted", ["ca.crt", "own.crt", "pinned.crt"].map(|name| it.read(name)).concat());
    let cluster = start(&it, &["--tls-client-ca", &it.path("trusted")]);
    let accepted = [
        own,
        pinned,
        signed_by(&it, "ca", "old", ""),
        signed_by(&it, "ca", "plain", "basicConstraints=CA:FALSE"),
        signed_by(&it, "ca", "middle", "basicConstraints=CA:TRUE"),
        signed_by(&it, "middle", "below", ""),
        signed_by(&it, "ca", "no-issuer", "basicConstraints=CA:TRUE\nkeyUsage=digitalSignature"),
    ];
    for identity in accepted {
        assert_eq!(who_am_i(&cluster, &it, Some(&identity)), "admin", "{identity:?}");
    }

    it.openssl("req -new -key old.key -subj /CN=admin -out request");
    it.openssl("x509 -req -in request -CA ca.crt -CAkey ca.key -days -1 -out expired.crt");
    let name = it.path("").trim_end_matches('/').rsplit('/').next().unwrap().to_owned();
    self_signed(&it, "same-name", &format!("-subj /CN=authority{name}"));
    let refused = [
        signed_by(&it, "old", "by-version-1", ""),
        signed_by(&it, "plain", "by-client", ""),
        signed_by(&it, "pinned", "by-pinned", "basicConstraints=CA:FALSE"),
        signed_by(&it, "no-issuer", "by-wrong-usage", ""),
        signed_by(&it, "same-name", "by-impostor", ""),
        signed_by(
            &it,
            "ca",
            "server-only",
            "basicConstraints=CA:TRUE\nextendedKeyUsage=serverAuth",
        ),
        signed_by(&it, "ca", "issuer-only", "basicConstraints=CA:TRUE\nkeyUsage=keyCertSign"),
        signed_by(&stranger, "ca", "old", ""),
        self_signed(&it, "like-own", "-subj /CN=admin"),
        it.identity("expired.crt", "old.key"),
    ];
    for identity in refused {
        let reply = who_am_i(&cluster, &it, Some(&identity));
        assert!(reply != "admin" && reply != "default", "{identity:?}: {reply}");
    }
}

#[test]
fn a_client_needs_its_role_and_a_permitted_name_even_if_it_is_listed() {
    let it = Authority::new();
    self_signed(&it, "named", "-subj /CN=named -addext nameConstraints=permitted;DNS:a.test");
    let issued = "-CA named.crt -CAkey named.key -subj";
    let cases = [
        (issued, "/CN=admin -addext nsCertType=critical,client", true),
        (issued, "/CN=admin -addext nsCertType=server", false),
        (issued, "/CN=admin -addext keyUsage=keyAgreement", true),
        (issued, "/CN=admin -addext keyUsage=keyEncipherment", false),
        (issued, "/CN=app.a.test", true),
        (issued, "/CN=app.b.test", false),
        (issued, "/CN=app.a.test/CN=app.b.test", false),
        (issued, "/CN=app.b.test -addext subjectAltName=IP:127.0.0.1", false),
        (issued, "/CN=app.b.test -addext subjectAltName=DNS:app.a.test", true),
        ("-subj", "/CN=app.b.test", true),
        ("-subj", "/CN=type -addext nsCertType=server", false),
        ("-subj", "/CN=usage -addext extendedKeyUsage=serverAuth", false),
    ];
    // It is no authority, so only the list could admit it.
    self_signed(&it, "old", "-subj /CN=old -addext keyUsage=digitalSignature");
    it.openssl("x509 -in old.crt -signkey old.key -days -1 -out expired.crt");
    let mut clients = vec![(it.identity("expired.crt", "old.key"), "expired", false)];
    let mut trusted = it.read("named.crt") + &it.read("expired.crt");
    for (number, (start, args, is_served)) in cases.into_iter().enumerate() {
        let identity = self_signed(&it, &number.to_string(), &format!("{start} {args}"));
        clients.push((identity, args, is_served));
        if start != issued {
            trusted += &it.read(&format!("{number}.crt"));
        }
    }
    it.write("trusted", trusted);
    let cluster = single_node(&it, &["--tls-client-ca", &it.path("trusted")]);
    clients.retain(|(identity, _, is_served)| {
        (who_am_i(&cluster, &it, Some(identity)) == "default") != *is_served
    });
    assert!(clients.is_empty(), "{:#?}", Vec::from_iter(clients.iter().map(|it| it.1)));
}

#[test]
fn a_server_needs_its_role() {
    let it = Authority::new();
    for (role, expected) in [("server", "connected"), ("client", "must be one for servers")] {
        let identity = signed_by(&it, "ca", role, &format!("nsCertType={role}"));
        let cluster = Cluster::with_flags(1, &identity.node_flags());
        let text = status(&cluster, &["--cacert", &it.ca(), "--sni", "admin"]);
        assert!(text.contains(expected), "{role}: {text}");
    }
}

#[test]
fn the_dates_and_limits_of_a_trusted_authority_hold() {
    let it = Authority::new();
    for (name, extension) in [
        ("expired", "keyUsage=keyCertSign"),
        ("renewed", "keyUsage=keyCertSign"),
        ("flat", "basicConstraints=CA:TRUE,pathlen:0"),
        ("for-servers", "extendedKeyUsage=serverAuth"),
    ] {
        self_signed(&it, name, &format!("-subj /CN={name} -addext {extension}"));
    }
    for name in ["expired", "renewed"] {
        it.openssl(&format!("x509 -in {name}.crt -signkey {name}.key -days -1 -out {name}.old"));
    }
    let trusted = ["expired.old", "renewed.old", "renewed.crt", "flat.crt", "for-servers.crt"];
    it.write("trusted", trusted.map(|name| it.read(name)).concat());
    let cluster = start(&it, &["--tls-client-ca", &it.path("trusted")]);
    signed_by(&it, "flat", "middle", "basicConstraints=CA:TRUE");
    for (issuer, is_served) in [
        ("renewed", true),
        ("flat", true),
        ("expired", false),
        ("middle", false),
        ("for-servers", false),
    ] {
        let reply = who_am_i(&cluster, &it, Some(&signed_by(&it, issuer, "client", "")));
        assert_eq!(reply == "admin", is_served, "{issuer}: {reply}");
    }
}

#[test]
fn p_521_sha_512_and_critical_policies_are_accepted() {
    let it = Authority::new();
    let create = |name: &str, curve: &str, args: &str| {
        let key = NEW_KEY.replace("P-256", curve);
        it.openssl(&format!("req -x509 {key} -keyout {name}.key -out {name}.crt {args}"));
        it.identity(&format!("{name}.crt"), &format!("{name}.key"))
    };
    for curve in ["P-384", "P-521"] {
        create(curve, curve, &format!("-subj /CN={curve}"));
    }
    // Nothing depends on the signature of a certificate that is trusted itself.
    let pinned = create("pinned", "P-256", "-subj /CN=admin -sha224");
    it.write(
        "trusted",
        ["ca.crt", "P-384.crt", "P-521.crt", "pinned.crt"].map(|name| it.read(name)).concat(),
    );
    let cluster = start(&it, &["--tls-client-ca", &it.path("trusted")]);
    assert_eq!(who_am_i(&cluster, &it, Some(&pinned)), "admin");
    create("impostor", "P-521", "-subj /CN=P-521");
    for (issuer, curve, args) in [
        ("ca", "P-521", "-sha512"),
        ("ca", "P-256", "-addext certificatePolicies=critical,1.2.3"),
        ("P-384", "P-256", "-sha512"),
        ("P-521", "P-256", "-sha256"),
        ("P-521", "P-256", "-sha384"),
        ("P-521", "P-521", "-sha512"),
        ("impostor", "P-521", "-sha512"),
    ] {
        let all = format!("-subj /CN=admin -CA {issuer}.crt -CAkey {issuer}.key {args}");
        let reply = who_am_i(&cluster, &it, Some(&create("client", curve, &all)));
        assert_eq!(reply == "admin", issuer != "impostor", "{issuer} {curve} {args}: {reply}");
    }
}

#[test]
fn only_the_hashed_files_of_a_folder_are_trusted() {
    let (it, hashed, unhashed) = (Authority::new(), Authority::new(), Authority::new());
    let folder = it.path("folder");
    fs::create_dir(&folder).unwrap();
    it.write("folder/README", "text");
    it.write("folder/hashed.pem", hashed.read("ca.crt"));
    it.openssl("rehash folder");
    it.write("folder/unhashed.pem", unhashed.read("ca.crt"));
    let cluster = start(&it, &["--tls-client-ca", &it.ca(), "--tls-client-ca-dir", &folder]);
    let is_served = |issuer: &Authority| who_am_i(&cluster, &it, Some(&issuer.client("admin")));
    assert_eq!([&it, &hashed, &unhashed].map(|it| is_served(it) == "admin"), [true, true, false]);
}

fn status(cluster: &Cluster, flags: &[&str]) -> String {
    let http = cluster.ports(0).http().to_string();
    let output = tool::run(hoard_path(), [&["status", "--http", &http], flags].concat());
    if output.status == Some(0) { "connected".to_owned() } else { output.stderr }
}

#[test]
fn the_common_name_counts_only_for_a_server_without_other_names() {
    let it = Authority::new();
    let old = signed_by(&it, "ca", "old", "");
    let named = signed_by(&it, "ca", "named", "subjectAltName=DNS:other.test");
    for (identity, name, other) in [(old, "admin", "other.test"), (named, "other.test", "admin")] {
        let cluster = Cluster::with_flags(1, &identity.node_flags());
        assert_eq!(status(&cluster, &["--cacert", &it.ca(), "--sni", name]), "connected");
        let error = status(&cluster, &["--cacert", &it.ca(), "--sni", other]);
        assert!(error.contains("not valid for name"), "{error}");
    }
}

#[test]
fn the_chain_is_completed_from_the_file_of_issuers() {
    let it = Authority::new();
    signed_by(&it, "ca", "middle", "basicConstraints=CA:TRUE");
    self_signed(
        &it,
        "leaf",
        &format!("-CA middle.crt -CAkey middle.key -subj /CN=a {SERVER_EXTENSIONS}"),
    );
    let (leaf, issuers) = (it.identity("leaf.crt", "leaf.key"), it.path("middle.crt"));
    let cluster =
        Cluster::with_flags(1, &[&leaf.node_flags()[..], &["--tls-issuers", &issuers]].concat());
    assert_eq!(status(&cluster, &["--cacert", &it.ca()]), "connected");
}

#[test]
fn https_serves_the_names_of_the_certificate_and_the_announced_one() {
    let it = Authority::new();
    let names = "-addext basicConstraints=CA:FALSE -addext subjectAltName=DNS:a.test,DNS:*.pods.test,IP:127.0.0.1";
    let server = it.issue("server", names);
    let flags =
        [&server.node_flags()[..], &["--advertise-hostname", "b.test", "--tls", "optional"]];
    let cluster = Cluster::with_flags(1, &flags.concat());
    for (host, expected) in
        [("a.test", 200), ("x.pods.test", 200), ("b.test", 200), ("c.test", 403)]
    {
        let mut stream = connect(cluster.ports(0).http(), &it.ca());
        let request = format!("GET /api/status HTTP/1.1\r\nHost: {host}:1\r\n");
        let line = call(&mut stream, &request).unwrap();
        assert!(line.starts_with(&format!("HTTP/1.1 {expected}")), "{host}: {line}");
    }
}
