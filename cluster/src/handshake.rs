//! Handshake before the first frame: both nodes check that they may talk to each other.
//!
//! The caller sends its hello, the callee its welcome with a proof, the caller its proof, and the callee the
//! result. At any step the callee may reject the connection with a text instead. Each packet is `magic | wire
//! version u16 | len u16 | payload`; this and the form of a rejection are the same in all versions.
//!
//! The proofs cover all bytes of both hellos, so nobody can remove an offer of TLS. `peer_tls.rs` continues from here.
//!
//! A node without a secret may ask for a [password](crate::passwords) instead.

use std::cmp::Ordering::{Equal, Greater, Less};
use std::io;

use bytes::{Buf, BufMut};
use scatterhoard_ring::{ClusterId, ClusterVersion, LAST_RELEASE, NodeId, cmp_last_release};
use scatterhoard_wire::field::{Field, Reader, Trailing, Writer};
use scatterhoard_wire::layout;
use tokio::io::{AsyncReadExt, AsyncWriteExt};

use crate::auth::{Nonce, PROOF_BYTES, Role, Statement, is_proof, proof};
use crate::foreign_port;
use crate::passwords::Credentials;
use crate::{BoxStream, ConnectionClass, Secret};

/// Version of the handshake and the frames. Nodes of different versions do not connect, so it must stay as it is, or
/// no cluster can be upgraded. New messages wait for a [cluster version](scatterhoard_ring::ClusterVersion).
pub(crate) const WIRE_VERSION: u16 = 6;

/// Maximum length of texts in a handshake; longer ones are cut.
pub(crate) const TEXT_BYTES_MAX: usize = 64;

pub(crate) const MAGIC: [u8; 4] = *b"Hrdp";
const PACKET_HEADER_BYTES: usize = 8;
const PAYLOAD_BYTES_MAX: usize = 1024;
const REFUSAL_BYTES_MAX: usize = 512;
const SECRETS_DIFFER: &str = "the secrets of the two nodes differ";
const PASSWORDS_DIFFER: &str = "the passwords of the two nodes differ; the caller needs a current password of an \
                                administrator in --requirepass or its users, or all nodes a --secret-file";
pub(crate) const NAMES_DIFFER: &str = "the two nodes have different values of --cluster-name";
const OTHER_CLUSTER: &str = "cluster ";
const OLD_RELEASE: &str = "release ";
const WELCOME: u8 = 0;
const REFUSED: u8 = 1;

/// The bit in [`Hello::offers`] for TLS.
pub(crate) const OFFER_TLS: u8 = 1;

/// The bit in [`Hello::offers`] of a callee that needs the proof of a password.
const ASKS_PASSWORD: u8 = 2;

/// The bit in [`Hello::offers`] of a node without a secret. Release 0.1.6 takes a peer without it for an older one.
pub(crate) const SEVERAL_PASSWORDS: u8 = 4;

/// The hash of a cluster name. Unlike the name, it has a fixed size.
pub(crate) type NameHash = [u8; 32];

/// Returns true if both nodes have a name, and these differ. A missing one matches any, so one rolling restart adds names.
pub(crate) fn names_differ(one: Option<NameHash>, other: Option<NameHash>) -> bool {
    one.zip(other).is_some_and(|(one, other)| one != other)
}

layout! {
    /// Data that one end sends about itself.
    #[derive(Clone, Debug, PartialEq, Eq)]
    pub(crate) struct Hello {
        /// Zero: not yet known.
        pub(crate) cluster: ClusterId,
        pub(crate) node: NodeId,
        pub(crate) has_secret: bool,
        pub(crate) message_bytes_max: u64,
        pub(crate) nonce: Nonce,
        pub(crate) build: String as ShortText,
        /// Empty: not yet known.
        pub(crate) timers: String as ShortText,
        /// One bit for each capability of the connection. Unknown bits are ignored.
        pub(crate) offers: Option<u8> as Trailing,
        /// Needs `offers` before it.
        pub(crate) cluster_name: Option<NameHash> as Trailing,
    }

    /// The caller's request, before its hello.
    #[derive(Clone, Copy, Debug, PartialEq, Eq)]
    pub(crate) struct DialTarget {
        /// Zero: any node.
        pub(crate) node: NodeId,
        pub(crate) class: ConnectionClass,
    }

    impl enum ConnectionClass { Control = 0, Bulk = 1 }
}

impl Hello {
    pub(crate) fn offers_tls(&self) -> bool {
        self.offers.is_some_and(|offers| offers & OFFER_TLS != 0)
    }

    pub(crate) fn asks_password(&self) -> bool {
        self.offers.is_some_and(|offers| offers & ASKS_PASSWORD != 0)
    }
}

/// Reason why there is no connection.
#[derive(Debug, thiserror::Error)]
pub(crate) enum HandshakeError {
    /// Rejected by the other end.
    #[error("refused: {0}")]
    RefusedByPeer(String),
    /// Rejected by this end.
    #[error("{0}")]
    RefusedLocally(String),
    /// Rejected by this end, the callee: the caller is a member of a cluster with which this node cannot talk.
    #[error("{0}")]
    IncompatibleMember(String),
    #[error("{0}")]
    Io(#[from] io::Error),
}

/// Caller's side. Returns the data of the callee.
pub(crate) async fn connect(
    stream: &mut BoxStream,
    own: &Hello,
    target: DialTarget,
    credentials: Credentials<'_>,
) -> Result<Hello, HandshakeError> {
    let secret = credentials.secret;
    let hello = [target.encode(), own.encode()].concat();
    write_packet(stream, &hello).await?;

    let welcome = read_response(stream).await?;
    let too_short = || HandshakeError::RefusedLocally("welcome too short".to_owned());
    let (welcome, callee_proof) =
        welcome.split_last_chunk::<PROOF_BYTES>().ok_or_else(too_short)?;
    let peer = Hello::decode(welcome)
        .ok_or_else(|| HandshakeError::RefusedLocally("malformed welcome".to_owned()))?;
    let version = credentials.version.filter(|_| is_version_checked(Role::Caller, peer.cluster));
    if let Some(reason) =
        rejection_reason(own, &peer).or_else(|| version_conflict(&own.build, &peer.build, version?))
    {
        // An old release has accepted the hello. Without a failed proof, it would not know that a cluster expects it, and
        // might create its own.
        if peer.cluster.number() == 0 {
            withhold_proof(stream).await;
        }
        return Err(HandshakeError::RefusedLocally(reason));
    }
    let statement = Statement::Handshake { hello: &hello, welcome };
    if !is_proof(*callee_proof, secret, Role::Callee, statement) {
        withhold_proof(stream).await;
        let reasons: Vec<_> =
            [SECRETS_DIFFER].into_iter().chain(secret.and_then(Secret::warning)).collect();
        return Err(HandshakeError::RefusedLocally(reasons.join("; ")));
    }
    if target.node.number() != 0 && target.node != peer.node {
        let reason = format!("found node {}, expected {}", peer.node, target.node);
        return Err(HandshakeError::RefusedLocally(reason));
    }
    let proofs = if own.has_secret || !peer.asks_password() {
        proof(secret, Role::Caller, statement).to_vec()
    } else {
        credentials.password_proofs(statement)
    };
    write_packet(stream, &proofs).await?;
    read_response(stream).await?;
    Ok(peer)
}

/// Sends an empty packet instead of the caller's proof, so that the callee rejects the connection, too.
async fn withhold_proof(stream: &mut BoxStream) {
    if write_packet(stream, &[]).await.is_ok() {
        let _rejection = read_response(stream).await;
    }
}

/// Callee's side. Returns the data of the caller and the connection class.
pub(crate) async fn accept(
    stream: &mut BoxStream,
    own: &Hello,
    credentials: Credentials<'_>,
) -> Result<(Hello, ConnectionClass), HandshakeError> {
    let result = check_caller(stream, own, &credentials).await;
    if let Err(
        HandshakeError::RefusedLocally(reason) | HandshakeError::IncompatibleMember(reason),
    ) = &result
    {
        let mut rejection = vec![REFUSED];
        let end = reason.floor_char_boundary(REFUSAL_BYTES_MAX);
        rejection.extend_from_slice(&reason.as_bytes()[..end]);
        write_packet(stream, &rejection).await?;
    }
    result
}

async fn check_caller(
    stream: &mut BoxStream,
    own: &Hello,
    credentials: &Credentials<'_>,
) -> Result<(Hello, ConnectionClass), HandshakeError> {
    let secret = credentials.secret;
    let rejected = |reason: &str| HandshakeError::RefusedLocally(reason.to_owned());
    let hello = read_packet(stream).await?;
    let incompatible = |reason: &str| match is_from_member(&hello.payload) {
        true => HandshakeError::IncompatibleMember(reason.to_owned()),
        false => rejected(reason),
    };
    if hello.version != WIRE_VERSION {
        let version = hello.version;
        return Err(incompatible(&format!(
            "wire version {version} does not talk to {WIRE_VERSION} (build {})",
            own.build
        )));
    }
    let (target, peer) = <(DialTarget, Hello)>::decode(&hello.payload[..])
        .ok_or_else(|| rejected("malformed hello"))?;
    if let Some(reason) = rejection_reason(&peer, own)
        .or_else(|| version_conflict(&own.build, &peer.build, credentials.version?))
    {
        return Err(incompatible(&reason));
    }
    if target.node.number() != 0 && target.node != own.node {
        let reason = format!("this is node {}, not {}", own.node, target.node);
        return Err(HandshakeError::RefusedLocally(reason));
    }

    let asking = credentials.asks_password().then(|| own.offers.unwrap_or(0) | ASKS_PASSWORD);
    let welcome = Hello { offers: asking.or(own.offers), ..own.clone() }.encode();
    let statement = Statement::Handshake { hello: &hello.payload, welcome: &welcome };
    let callee_proof = proof(secret, Role::Callee, statement);
    let packet = [&[WELCOME][..], &welcome, &callee_proof].concat();
    write_packet(stream, &packet).await?;

    let packet = read_packet(stream).await?;
    let is_proved = match packet.payload.as_chunks() {
        (&[proof], []) if own.has_secret => is_proof(proof, secret, Role::Caller, statement),
        (proofs @ [_, ..], []) if !own.has_secret => credentials.accepts(proofs, statement),
        _ => return Err(incompatible(SECRETS_DIFFER)),
    };
    if !is_proved {
        return Err(incompatible(if own.has_secret { SECRETS_DIFFER } else { PASSWORDS_DIFFER }));
    }
    write_packet(stream, &[WELCOME]).await?;
    Ok((peer, target.class))
}

/// Returns true if a hello has a cluster id. All wire versions have it at the same place.
fn is_from_member(hello: &[u8]) -> bool {
    <(DialTarget, ClusterId)>::decode(hello).is_some_and(|(_, cluster)| cluster.number() != 0)
}

/// Returns true if the text of an [`RpcError::Refused`](crate::RpcError::Refused) says that the node is a member of
/// another cluster. A rejection has no code, only a text that is the same in all releases.
#[must_use]
pub fn is_other_cluster(reason: &str) -> bool {
    reason.starts_with(OTHER_CLUSTER)
}

/// As [`is_other_cluster`], if one of the two nodes has a release that cannot run beside the other.
#[must_use]
pub fn is_old_release(reason: &str) -> bool {
    reason.starts_with(OLD_RELEASE)
}

/// Reason why a node of the release `own` must not be a member beside one of the release `other`, in a cluster of this version.
/// Only the later release knows this rule.
pub(crate) fn version_conflict(own: &str, other: &str, version: ClusterVersion) -> Option<String> {
    let is_conflict = version < ClusterVersion::RELEASED
        && cmp_last_release(other) == Some(Equal)
        && cmp_last_release(own) == Some(Greater);
    is_conflict.then(|| {
        format!(
            "{OLD_RELEASE}{other} cannot run beside {own} at cluster version {version}: run `hoard upgrade` while all members \
             have {other}, or, with persistence, change the release of all nodes at once"
        )
    })
}

/// Returns false if a member in this role ignores a [`version_conflict`] with a node of this cluster.
///
/// It still calls a node that starts. That then knows that a cluster expects it, calls back, and gets the reason.
pub(crate) fn is_version_checked(role: Role, cluster: ClusterId) -> bool {
    matches!(role, Role::Callee) || cluster.number() != 0
}

/// Reason why two nodes must not connect, if there is one. Both ends use the same rules and texts, so the
/// caller gets the text that the callee logs.
fn rejection_reason(caller: &Hello, callee: &Hello) -> Option<String> {
    let known = |cluster: ClusterId| cluster.number() != 0;
    if known(caller.cluster) && known(callee.cluster) && caller.cluster != callee.cluster {
        return Some(format!(
            "{OTHER_CLUSTER}{} does not talk to {}",
            callee.cluster, caller.cluster
        ));
    }
    if names_differ(caller.cluster_name, callee.cluster_name) {
        return Some(NAMES_DIFFER.to_owned());
    }
    for (old, new) in [(&caller.build, &callee.build), (&callee.build, &caller.build)] {
        if cmp_last_release(old) == Some(Less) && cmp_last_release(new) == Some(Greater) {
            return Some(format!(
                "{OLD_RELEASE}{old} cannot run beside {new}: upgrade all nodes to {LAST_RELEASE} first, and run `hoard upgrade`"
            ));
        }
    }
    match (caller.has_secret, callee.has_secret) {
        (true, true) | (false, false) => {}
        (true, false) => {
            return Some("the caller has a secret, the called node none".to_owned());
        }
        (false, true) => {
            return Some("the called node has a secret, the caller none".to_owned());
        }
    }
    if !caller.timers.is_empty() && !callee.timers.is_empty() && caller.timers != callee.timers {
        return Some(format!(
            "timers differ: the caller's are {} (build {}), the called node's {} (build {})",
            caller.timers, caller.build, callee.timers, callee.build
        ));
    }
    let unnamed = [caller, callee].into_iter().any(|end| end.node.number() == 0);
    unnamed.then(|| "node id missing".to_owned())
}

/// The format of a text of up to [`TEXT_BYTES_MAX`], after its length in one byte.
enum ShortText {}

impl<'a> Field<'a, ShortText> for String {
    fn write_to(&self, out: &mut impl Writer) {
        let end = self.floor_char_boundary(TEXT_BYTES_MAX);
        u8::try_from(end).expect("texts are truncated to 64 bytes").write_to(out);
        out.write(&self.as_bytes()[..end]);
    }

    fn read_from(input: &mut Reader<'a>) -> Option<Self> {
        let length = u8::read_from(input)?;
        input.read(length.into()).map(printable)
    }
}

/// Text from an unauthenticated peer, safe for a log.
fn printable(text: &[u8]) -> String {
    let text = String::from_utf8_lossy(text);
    text.chars().map(|c| if c.is_control() { '?' } else { c }).collect()
}

struct Packet {
    version: u16,
    payload: Vec<u8>,
}

async fn write_packet(stream: &mut BoxStream, payload: &[u8]) -> io::Result<()> {
    let mut packet = Vec::with_capacity(PACKET_HEADER_BYTES + payload.len());
    packet.put_slice(&MAGIC);
    packet.put_u16(WIRE_VERSION);
    packet.put_u16(u16::try_from(payload.len()).expect("handshake packets have at most 1 KiB"));
    packet.put_slice(payload);
    stream.write_all(&packet).await?;
    stream.flush().await
}

async fn read_packet(stream: &mut BoxStream) -> Result<Packet, HandshakeError> {
    let mut envelope = [0; PACKET_HEADER_BYTES];
    stream.read_exact(&mut envelope).await?;
    let mut input = &envelope[..];
    if !input.starts_with(&MAGIC) {
        return Err(HandshakeError::RefusedLocally(foreign_port::describe(&envelope).to_owned()));
    }
    input.advance(MAGIC.len());
    let (version, len) = (input.get_u16(), usize::from(input.get_u16()));
    if len > PAYLOAD_BYTES_MAX {
        return Err(HandshakeError::RefusedLocally(format!("packet of {len} bytes is too long")));
    }
    let mut payload = vec![0; len];
    stream.read_exact(&mut payload).await?;
    Ok(Packet { version, payload })
}

/// Payload of a welcome. A rejection can be read in any version.
async fn read_response(stream: &mut BoxStream) -> Result<Vec<u8>, HandshakeError> {
    let Packet { version, mut payload } = read_packet(stream).await?;
    match payload.first() {
        Some(&REFUSED) => Err(HandshakeError::RefusedByPeer(printable(&payload[1..]))),
        Some(&WELCOME) if version == WIRE_VERSION => {
            payload.remove(0);
            Ok(payload)
        }
        _ => {
            let reason = format!("wire version {version} does not talk to {WIRE_VERSION}");
            Err(HandshakeError::RefusedLocally(reason))
        }
    }
}

#[cfg(test)]
mod tests {
    use proptest::prelude::*;

    use super::*;
    use crate::passwords::PeerPasswords;

    fn hello_of(cluster: u128, node: u64) -> Hello {
        Hello {
            cluster: ClusterId::new(cluster),
            node: NodeId::new(node),
            has_secret: false,
            message_bytes_max: 1 << 20,
            nonce: [9; PROOF_BYTES],
            build: "0.1.0".to_owned(),
            timers: String::new(),
            offers: None,
            cluster_name: None,
        }
    }

    /// Results of the callee and the caller.
    async fn connect_nodes(
        caller: (&Hello, Option<&Secret>),
        target: u64,
        callee: (&Hello, Option<&Secret>),
    ) -> (Result<Hello, String>, Result<(Hello, ConnectionClass), String>) {
        let (caller_end, callee_end) = tokio::io::duplex(4096);
        let (mut caller_end, mut callee_end): (BoxStream, BoxStream) =
            (Box::new(caller_end), Box::new(callee_end));
        let target = DialTarget { node: NodeId::new(target), class: ConnectionClass::Bulk };
        let calling =
            async move { connect(&mut caller_end, caller.0, target, caller.1.into()).await };
        let accepting = async move { accept(&mut callee_end, callee.0, callee.1.into()).await };
        let (a, b) = tokio::join!(calling, accepting);
        (a.map_err(|error| error.to_string()), b.map_err(|error| error.to_string()))
    }

    #[tokio::test]
    async fn the_encoding_of_a_hello_is_stable() {
        let (left, mut right) = tokio::io::duplex(4096);
        let mut left: BoxStream = Box::new(left);
        let own = Hello { timers: "t".to_owned(), ..hello_of(5, 1) };
        let target = DialTarget { node: NodeId::new(2), class: ConnectionClass::Bulk };
        let reading = async move {
            let mut hello = vec![0; 8 + 82];
            right.read_exact(&mut hello).await.unwrap();
            hello
        };
        let (_, hello) = tokio::join!(connect(&mut left, &own, target, None.into()), reading);
        let numbers = [0, 0, 0, 0, 0, 0, 0, 2, 1, 0, 0, 0, 0, 0, 0, 0, 0, 0, 0, 0, 0, 0, 0, 0, 5];
        let golden = [
            &b"Hrdp\x00\x06\x00\x52"[..],
            &numbers,
            &[0, 0, 0, 0, 0, 0, 0, 1, 0, 0, 0, 0, 0, 0, 0x10, 0, 0],
            &[9; 32],
            b"\x050.1.0\x01t",
        ];
        assert_eq!(hello, golden.concat());
    }

    #[tokio::test]
    async fn nodes_of_one_cluster_connect() {
        let (a, b) = (hello_of(5, 1), hello_of(5, 2));
        let (callee, caller) = connect_nodes((&a, None), 2, (&b, None)).await;
        assert_eq!(callee.unwrap(), b);
        assert_eq!(caller.unwrap(), (a.clone(), ConnectionClass::Bulk));
        // A node without a cluster may connect to any cluster.
        let new_node = hello_of(0, 3);
        assert!(connect_nodes((&new_node, None), 0, (&b, None)).await.0.is_ok());
    }

    #[tokio::test]
    async fn a_rejection_contains_the_reason() {
        let (a, b) = (hello_of(5, 1), hello_of(5, 2));
        let rejection = |(callee, _): (Result<Hello, String>, _)| callee.unwrap_err();
        let other = hello_of(6, 1);
        let text = rejection(connect_nodes((&other, None), 0, (&b, None)).await);
        assert!(text.starts_with("refused: cluster 0"), "{text}");
        let text = rejection(connect_nodes((&a, None), 3, (&b, None)).await);
        assert!(text.starts_with("refused: this is node"), "{text}");
        let slow = Hello { timers: "250/750".to_owned(), ..a.clone() };
        let fast = Hello { timers: "100/300".to_owned(), ..b.clone() };
        let text = rejection(connect_nodes((&slow, None), 2, (&fast, None)).await);
        assert!(text.contains("timers differ: the caller's are 250/750"), "{text}");
    }

    #[tokio::test]
    async fn a_release_before_the_last_one_is_rejected_in_both_directions() {
        for (other, is_accepted) in [
            ("0.1.0", false),
            ("0.1.5", false),
            (LAST_RELEASE, true),
            ("0.1.10", true),
            ("1.0.0", true),
        ] {
            let own = Hello { build: env!("CARGO_PKG_VERSION").to_owned(), ..hello_of(5, 1) };
            let peer = Hello { build: other.to_owned(), ..hello_of(5, 2) };
            for (caller, callee) in [(&own, &peer), (&peer, &own)] {
                let (result, _) = connect_nodes((caller, None), 0, (callee, None)).await;
                assert_eq!(result.is_ok(), is_accepted, "{other}: {result:?}");
                let advice = format!("upgrade all nodes to {LAST_RELEASE} first");
                assert!(result.err().is_none_or(|it| it.contains(other) && it.contains(&advice)));
            }
        }
    }

    #[tokio::test]
    async fn a_member_below_the_released_version_rejects_the_last_release() {
        let own = Hello { build: env!("CARGO_PKG_VERSION").to_owned(), ..hello_of(5, 1) };
        for (version, build, cluster, calls, is_called) in [
            (Some(6), LAST_RELEASE, 5, false, false),
            (Some(6), LAST_RELEASE, 0, true, false),
            (Some(6), env!("CARGO_PKG_VERSION"), 5, true, true),
            (Some(7), LAST_RELEASE, 5, true, true),
            (None, LAST_RELEASE, 5, true, true),
        ] {
            let peer = Hello { build: build.to_owned(), ..hello_of(cluster, 2) };
            let own = (&own, version.map(ClusterVersion::new));
            for (caller, callee, expected) in
                [(own, (&peer, None), calls), ((&peer, None), own, is_called)]
            {
                let (left, right) = tokio::io::duplex(4096);
                let (mut left, mut right): (BoxStream, BoxStream) =
                    (Box::new(left), Box::new(right));
                let target = DialTarget { node: NodeId::new(0), class: ConnectionClass::Control };
                let at = |version| Credentials { version, ..Credentials::default() };
                let (result, _) = tokio::join!(
                    async move { connect(&mut left, caller.0, target, at(caller.1)).await },
                    accept(&mut right, callee.0, at(callee.1))
                );
                match result {
                    Ok(_) => assert!(expected, "{version:?} {build} {cluster}"),
                    Err(HandshakeError::RefusedByPeer(it) | HandshakeError::RefusedLocally(it)) => {
                        assert!(
                            !expected && is_old_release(&it) && it.contains("`hoard upgrade`"),
                            "{it}"
                        );
                    }
                    Err(error) => panic!("{error}"),
                }
            }
        }
    }

    #[tokio::test]
    async fn nodes_without_the_secret_are_rejected() {
        let (secret_a, secret_b) = (Secret::parse(b"a").unwrap(), Secret::parse(b"b").unwrap());
        let with_secret = |node| Hello { has_secret: true, ..hello_of(5, node) };
        let (a, b) = (with_secret(1), with_secret(2));
        assert!(connect_nodes((&a, Some(&secret_a)), 2, (&b, Some(&secret_a))).await.1.is_ok());
        let (callee, caller) = connect_nodes((&a, Some(&secret_b)), 2, (&b, Some(&secret_a))).await;
        let differ = "the secrets of the two nodes differ";
        assert_eq!(
            (callee.unwrap_err(), caller.unwrap_err()),
            (differ.to_owned(), differ.to_owned())
        );
        let marked = Secret::parse(b"\xef\xbb\xbfa\r\n").unwrap();
        let (callee, _) = connect_nodes((&a, Some(&marked)), 2, (&b, Some(&secret_a))).await;
        assert!(callee.unwrap_err().contains("byte order mark"));
        // A caller that ignores the callee's proof is rejected because of its own.
        let (left, right) = tokio::io::duplex(4096);
        let (mut left, mut right): (BoxStream, BoxStream) = (Box::new(left), Box::new(right));
        let attacker = async move {
            let target = DialTarget { node: NodeId::new(2), class: ConnectionClass::Control };
            let hello = (target, with_secret(1)).encode();
            write_packet(&mut left, &hello).await.unwrap();
            read_response(&mut left).await.unwrap();
            write_packet(&mut left, &[0; PROOF_BYTES]).await.unwrap();
            read_response(&mut left).await.unwrap_err().to_string()
        };
        let (rejection, accepted) =
            tokio::join!(attacker, accept(&mut right, &b, Some(&secret_a).into()));
        assert_eq!(rejection, format!("refused: {differ}"));
        assert!(accepted.is_err());
        let (callee, caller) =
            connect_nodes((&hello_of(5, 1), None), 2, (&b, Some(&secret_a))).await;
        let text = "the called node has a secret, the caller none";
        assert_eq!(callee.unwrap_err(), format!("refused: {text}"));
        assert_eq!(caller.unwrap_err(), text);
        let (callee, _) = connect_nodes((&a, Some(&secret_a)), 2, (&hello_of(5, 2), None)).await;
        let text = "the caller has a secret, the called node none";
        assert_eq!(callee.unwrap_err(), format!("refused: {text}"));
    }

    /// Each letter is a password.
    fn credentials(proved: &str, accepted: &str) -> Credentials<'static> {
        let parse =
            |text: &str| Vec::from_iter(text.bytes().map(|it| Secret::parse(&[it]).unwrap()));
        let passwords = PeerPasswords { proved: parse(proved), accepted: parse(accepted) };
        Credentials { passwords: passwords.into(), ..Credentials::default() }
    }

    /// Returns true if node 2 accepts node 1.
    async fn is_accepted(caller: Credentials<'_>, callee: Credentials<'_>) -> bool {
        let (left, right) = tokio::io::duplex(4096);
        let (mut left, mut right): (BoxStream, BoxStream) = (Box::new(left), Box::new(right));
        let target = DialTarget { node: NodeId::new(2), class: ConnectionClass::Control };
        let (one, two) = (hello_of(5, 1), hello_of(5, 2));
        let (called, accepted) = tokio::join!(
            connect(&mut left, &one, target, caller),
            accept(&mut right, &two, callee)
        );
        assert_eq!(called.is_ok(), accepted.is_ok());
        accepted.is_ok()
    }

    #[tokio::test]
    async fn a_caller_needs_one_of_the_accepted_passwords() {
        for (proved, accepted, expected) in [
            ("", "", true),
            ("a", "", true),
            ("", "a", false),
            ("ab", "cd", false),
            ("ab", "cb", true),
        ] {
            let result = is_accepted(credentials(proved, ""), credentials("", accepted));
            assert_eq!(result.await, expected, "{proved} to {accepted}");
        }
    }

    #[tokio::test]
    async fn another_wire_version_is_rejected_with_a_text() {
        let (mut left, right) = tokio::io::duplex(4096);
        let mut right: BoxStream = Box::new(right);
        let b = hello_of(5, 2);
        let old = async move {
            left.write_all(b"Hrdp\x00\x63\x00\x01?").await.unwrap();
            let mut rejection = Vec::new();
            left.read_to_end(&mut rejection).await.unwrap();
            String::from_utf8_lossy(&rejection).into_owned()
        };
        let accepting = async {
            let accepted = accept(&mut right, &b, None.into()).await;
            drop(right);
            accepted
        };
        let (rejection, accepted) = tokio::join!(old, accepting);
        assert!(rejection.contains("wire version 99 does not talk to 6"), "{rejection}");
        assert!(accepted.is_err());
    }

    #[tokio::test]
    async fn the_callee_distinguishes_incompatible_members_from_other_callers() {
        let (right, wrong) = (Secret::parse(b"a").unwrap(), Secret::parse(b"b").unwrap());
        let own = Hello { has_secret: true, ..hello_of(0, 2) };
        for (cluster, secret) in [(5, Some(&wrong)), (5, None), (0, Some(&wrong)), (0, None)] {
            let (caller_end, callee_end) = tokio::io::duplex(4096);
            let (mut caller_end, mut callee_end): (BoxStream, BoxStream) =
                (Box::new(caller_end), Box::new(callee_end));
            let caller = Hello { has_secret: secret.is_some(), ..hello_of(cluster, 1) };
            let target = DialTarget { node: NodeId::new(0), class: ConnectionClass::Control };
            let (_, accepted) = tokio::join!(
                connect(&mut caller_end, &caller, target, secret.into()),
                accept(&mut callee_end, &own, Some(&right).into())
            );
            let error = accepted.unwrap_err();
            assert_eq!(matches!(error, HandshakeError::IncompatibleMember(_)), cluster != 0);
            assert!(!is_other_cluster(&error.to_string()));
        }
        assert!(is_other_cluster(&rejection_reason(&hello_of(5, 1), &hello_of(6, 2)).unwrap()));
    }

    proptest! {
        #[test]
        fn random_bytes_are_accepted_only_if_they_are_complete_and_valid(
            bytes in prop::collection::vec(any::<u8>(), 0..300),
        ) {
            prop_assert_eq!(DialTarget::decode(&bytes[..]).is_some(), matches!(bytes.get(8), Some(0 | 1)));
            if let Some(hello) = Hello::decode(&bytes[..]) {
                prop_assert!(!(hello.build + &hello.timers).contains(char::is_control));
                let end = (0..=bytes.len()).find(|&end| Hello::decode_exact(&bytes[..end]).is_some());
                prop_assert!(Hello::decode(&bytes[..end.unwrap() - 1]).is_none());
            }
        }
    }
}
