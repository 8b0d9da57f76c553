//! The offers in a handshake: TLS, a password, and a cluster name. The test calls a whole node with a hello of 0.1.6, and
//! continues with its own code for what that release does. Like the recording, this code must not follow a change of the build.

use std::net::SocketAddr;
use std::sync::Arc;

use rustls::client::danger::{HandshakeSignatureValid, ServerCertVerified, ServerCertVerifier};
use rustls::pki_types::{CertificateDer, ServerName, UnixTime};
use rustls::{ClientConfig, DigitallySignedStruct, Error, SignatureScheme};
use scatterhoard_cluster::{BoxStream, Network as _};
use scatterhoard_node::settings::Config;
use scatterhoard_node::{Environment, Node, Secret};
use scatterhoard_recorded::{Block, Transcript};
use tokio::io::{AsyncReadExt as _, AsyncWriteExt as _};
use tokio_rustls::TlsConnector;

use crate::net::{MemoryNet, packet, read_frame, read_packet};

const ACCEPTED: &[u8] = &[0];
const OFFER_TLS: u8 = 1;

/// Starts a node, and connects to a peer port that the network does not record.
async fn connect(config: Config) -> (Node, BoxStream) {
    let peer = SocketAddr::from(([127, 0, 0, 1], 1));
    let net = MemoryNet::default();
    let environment = Environment { net: Arc::new(net.clone()), seed: 1, ..Environment::system() };
    let node = Node::start(Config { peer, ..config }, environment).await.expect("it starts");
    (node, net.connect(peer).await.expect("it listens"))
}

async fn call(block: &mut Block, mut stream: BoxStream) -> std::io::Result<()> {
    let secrets = block.get("secrets").expect("they are recorded").to_owned();
    let proofs = |role, covered: &[u8]| {
        Vec::from_iter(secrets.split(' ').flat_map(|secret| {
            let key = blake3::derive_key("scatterhoard peer handshake v1", secret.as_bytes());
            *blake3::keyed_hash(&key, &[&[role], covered].concat()).as_bytes()
        }))
    };
    let hello = block.bytes("hello");
    stream.write_all(&packet(&hello)).await?;
    let response = read_packet(&mut stream).await?;
    let response = response.strip_prefix(ACCEPTED).expect("the hello is accepted");
    let (welcome, its_proof) = response.split_last_chunk::<32>().expect("it has a proof");
    // After the nonce and two texts. The release knows three bits.
    let offers = welcome[(0..2).fold(65, |at, _| at + 1 + usize::from(welcome[at]))] & 7;
    block.check_bytes("offers", &[offers]);

    let covered = [&(hello.len() as u64).to_be_bytes()[..], &hello, welcome].concat();
    assert_eq!(its_proof[..], if offers == OFFER_TLS { proofs(2, &covered) } else { vec![0; 32] });
    stream.write_all(&packet(&proofs(1, &covered))).await?;
    assert_eq!(read_packet(&mut stream).await?, ACCEPTED, "{}", block.place());
    if offers == OFFER_TLS {
        let name = ServerName::try_from("127.0.0.1").expect("an address");
        let mut tls = connector().connect(name, stream).await?;
        let nonces = [&hello[42..74], &welcome[33..65]].concat();
        let label = b"EXPORTER-scatterhoard-peer-v1";
        let exported = tls.get_ref().1.export_keying_material([0; 32], label, Some(&nonces));
        let exported = exported.expect("the session is open");
        tls.write_all(&proofs(3, &exported)).await?;
        let mut its_proof = [0; 32];
        tls.read_exact(&mut its_proof).await?;
        assert_eq!(its_proof[..], proofs(4, &exported));
        stream = Box::new(tls);
    }
    stream.write_all(&block.bytes("request")).await?;
    block.check_bytes("response", &read_frame(&mut stream).await?);
    Ok(())
}

fn with_secret() -> Config {
    Config { secret: Secret::parse(b"recorded").ok(), ..Config::default() }
}

#[tokio::test(start_paused = true)]
async fn a_node_accepts_the_offers_of_0_1_6() {
    let mut transcript = Transcript::open("0.1.6/handshake.txt");
    let password = || Config { requirepass: Some("recorded".to_owned()), ..Config::default() };
    let users = |lines: &str| Config {
        users: lines.lines().map(str::to_owned).collect(),
        replaces_redis: true,
        ..Config::default()
    };
    for (input, config) in [
        ("TLS", with_secret()),
        ("a cluster name", Config { cluster_name: Some("shop".to_owned()), ..with_secret() }),
        ("requirepass", password()),
        ("one of several passwords", password()),
        ("an unrestricted user", users("user default on >a +get\nuser u on >b ~* &* +@all")),
        ("only restricted users", users("user default on >a +get\nuser u on >b +set")),
    ] {
        let (node, stream) = connect(config).await;
        call(transcript.block(input), stream).await.expect(input);
        node.shutdown().await;
    }
}

#[tokio::test(start_paused = true)]
async fn the_hellos_of_earlier_releases_are_read_and_refused_with_the_way_to_upgrade() {
    for (release, path) in [("0.1.1", "0.1.1/handshake.txt"), ("0.1.5", "0.1.5/handshake.txt")] {
        for block in Transcript::open(path).blocks() {
            let (node, mut stream) = connect(with_secret()).await;
            stream.write_all(&packet(&block.bytes("hello"))).await.unwrap();
            let response = read_packet(&mut stream).await.unwrap();
            let response = String::from_utf8_lossy(&response);
            let is_refused = response.starts_with(&format!("\x01release {release} "));
            assert!(is_refused && response.contains("`hoard upgrade`"), "{response}");
            node.shutdown().await;
        }
    }
}

fn connector() -> TlsConnector {
    let config = ClientConfig::builder_with_provider(scatterhoard_tls::provider())
        .with_protocol_versions(&[&rustls::version::TLS13])
        .expect("the provider supports it")
        .dangerous()
        .with_custom_certificate_verifier(Arc::new(AnyRawKey))
        .with_no_client_auth();
    Arc::new(config).into()
}

#[derive(Debug)]
struct AnyRawKey;

impl ServerCertVerifier for AnyRawKey {
    fn requires_raw_public_keys(&self) -> bool {
        true
    }

    fn supported_verify_schemes(&self) -> Vec<SignatureScheme> {
        vec![SignatureScheme::ED25519]
    }

    fn verify_server_cert(
        &self,
        _: &CertificateDer<'_>,
        _: &[CertificateDer<'_>],
        _: &ServerName<'_>,
        _: &[u8],
        _: UnixTime,
    ) -> Result<ServerCertVerified, Error> {
        Ok(ServerCertVerified::assertion())
    }

    fn verify_tls12_signature(
        &self,
        _: &[u8],
        _: &CertificateDer<'_>,
        _: &DigitallySignedStruct,
    ) -> Result<HandshakeSignatureValid, Error> {
        unreachable!("only TLS 1.3 is offered")
    }

    fn verify_tls13_signature(
        &self,
        message: &[u8],
        key: &CertificateDer<'_>,
        signature: &DigitallySignedStruct,
    ) -> Result<HandshakeSignatureValid, Error> {
        let algorithms = scatterhoard_tls::provider().signature_verification_algorithms;
        rustls::crypto::verify_tls13_signature_with_raw_key(
            message,
            &key.as_ref().into(),
            signature,
            &algorithms,
        )
    }
}
