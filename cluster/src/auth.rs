//! The cluster's secret, and the proofs derived from it. No I/O; never prints a secret.
//!
//! It authenticates the node that opens a connection, and the sender of a datagram. It does not encrypt, and
//! it does not protect an open connection against an attacker who can write into it.

use std::fmt;

use scatterhoard_ring::{ClusterId, NodeId};

/// Length of a proof and of a nonce, in bytes.
pub(crate) const PROOF_BYTES: usize = 32;

/// Proof of knowledge of the secret.
pub(crate) type Proof = [u8; PROOF_BYTES];

/// A number used once.
pub(crate) type Nonce = [u8; PROOF_BYTES];

/// A secret that only the members know.
#[derive(Clone)]
pub struct Secret {
    handshake: [u8; 32],
    gossip: [u8; 32],
    nonce: [u8; 32],
    has_byte_order_mark: bool,
}

/// Reason why a secret is invalid.
#[derive(Debug, thiserror::Error, PartialEq, Eq)]
pub enum SecretError {
    /// It contains only white space.
    #[error("the secret is empty")]
    Empty,
}

/// Of UTF-8, and of UTF-16 in both orders. Editors on Windows write them.
const BYTE_ORDER_MARKS: [&[u8]; 3] = [b"\xef\xbb\xbf", b"\xff\xfe", b"\xfe\xff"];

impl Secret {
    /// Parses the content of a secret file. White space around it is ignored, for example a newline that an
    /// editor adds.
    pub fn parse(content: &[u8]) -> Result<Self, SecretError> {
        let content = content.trim_ascii();
        if content.is_empty() {
            return Err(SecretError::Empty);
        }
        Ok(Self {
            handshake: blake3::derive_key("scatterhoard peer handshake v1", content),
            gossip: blake3::derive_key("scatterhoard gossip datagram v1", content),
            nonce: blake3::derive_key("scatterhoard handshake nonce v1", content),
            has_byte_order_mark: BYTE_ORDER_MARKS.iter().any(|mark| content.starts_with(mark)),
        })
    }

    /// A warning about the content of the file, if it may differ from the same text in another file.
    ///
    /// The mark cannot be ignored: members of release 0.1.0 with the same file would refuse this node.
    #[must_use]
    pub fn warning(&self) -> Option<&'static str> {
        self.has_byte_order_mark.then_some(
            "the secret file of this node begins with a byte order mark, which counts as a part of the secret",
        )
    }
}

impl fmt::Debug for Secret {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.write_str("Secret(…)")
    }
}

/// The end of a connection that sends a proof. The proofs of both ends differ, so that none can be sent back.
#[derive(Clone, Copy, Debug)]
pub(crate) enum Role {
    Caller,
    Callee,
}

/// The proof that this end sends. Covers the first messages of both ends, with their nonces. Zeroes if the
/// cluster has no secret.
pub(crate) fn proof(secret: Option<&Secret>, end: Role, hello: &[u8], welcome: &[u8]) -> Proof {
    let Some(secret) = secret else { return [0; PROOF_BYTES] };
    let mut hasher = blake3::Hasher::new_keyed(&secret.handshake);
    hasher.update(&[match end {
        Role::Caller => 1,
        Role::Callee => 2,
    }]);
    hasher.update(&(hello.len() as u64).to_be_bytes());
    hasher.update(hello);
    hasher.update(welcome);
    *hasher.finalize().as_bytes()
}

/// Compares two proofs in constant time.
pub(crate) fn constant_time_eq(a: Proof, b: Proof) -> bool {
    blake3::Hash::from_bytes(a) == blake3::Hash::from_bytes(b)
}

/// A number that this process uses once. It is unpredictable without the secret: a hash of the secret, the id
/// of this process, and a counter.
pub(crate) fn nonce(secret: Option<&Secret>, node: NodeId, count: u64) -> Nonce {
    let key = secret.map_or([0; 32], |secret| secret.nonce);
    let mut hasher = blake3::Hasher::new_keyed(&key);
    hasher.update(&node.number().to_be_bytes());
    hasher.update(&count.to_be_bytes());
    *hasher.finalize().as_bytes()
}

/// Authenticates the gossip datagrams of one cluster.
///
/// A datagram is `magic | version | tag of the cluster | MAC | payload`. Without a secret, the MAC's key is
/// derived from the cluster id. This rejects other clusters and damaged packets, but not an attacker.
#[derive(Clone)]
pub(crate) struct Seal {
    tag: [u8; 8],
    key: [u8; 32],
}

/// Reason why a datagram was rejected.
#[derive(Debug, thiserror::Error, PartialEq, Eq)]
pub(crate) enum SealError {
    #[error("not a gossip datagram")]
    Foreign,
    #[error("gossip version {0}, expected {VERSION}")]
    Version(u8),
    #[error("from another cluster")]
    Cluster,
    #[error("damaged, or sealed with a different secret")]
    Mac,
}

pub(crate) const MAGIC: [u8; 4] = *b"Hrdg";
const VERSION: u8 = 1;
const MAC_BYTES: usize = 16;

impl Seal {
    /// Bytes that are added to the payload.
    #[cfg(test)]
    const OVERHEAD: usize = MAGIC.len() + 1 + 8 + MAC_BYTES;

    pub(crate) fn new(secret: Option<&Secret>, cluster: ClusterId) -> Self {
        let id = cluster.number().to_be_bytes();
        let outer = secret.map_or([0; 32], |secret| secret.gossip);
        let mut tag = [0; 8];
        tag.copy_from_slice(&blake3::derive_key("scatterhoard gossip tag v1", &id)[..8]);
        Self { tag, key: *blake3::keyed_hash(&outer, &id).as_bytes() }
    }

    /// Writes the authenticated datagram to `out`, which is cleared first.
    pub(crate) fn seal(&self, payload: &[u8], out: &mut Vec<u8>) {
        out.clear();
        out.extend_from_slice(&MAGIC);
        out.push(VERSION);
        out.extend_from_slice(&self.tag);
        out.extend_from_slice(&self.mac(payload));
        out.extend_from_slice(payload);
    }

    /// Verifies a datagram and returns its payload.
    pub(crate) fn open<'a>(&self, datagram: &'a [u8]) -> Result<&'a [u8], SealError> {
        let rest = datagram.strip_prefix(&MAGIC).ok_or(SealError::Foreign)?;
        let (&version, rest) = rest.split_first().ok_or(SealError::Foreign)?;
        if version != VERSION {
            return Err(SealError::Version(version));
        }
        let (tag, rest) = rest.split_first_chunk::<8>().ok_or(SealError::Foreign)?;
        if *tag != self.tag {
            return Err(SealError::Cluster);
        }
        let (mac, payload) = rest.split_first_chunk::<MAC_BYTES>().ok_or(SealError::Foreign)?;
        // Padded to the length of a proof, for the comparison in constant time.
        let padded = |mac: &[u8; MAC_BYTES]| {
            let mut bytes = [0; PROOF_BYTES];
            bytes[..MAC_BYTES].copy_from_slice(mac);
            bytes
        };
        if !constant_time_eq(padded(mac), padded(&self.mac(payload))) {
            return Err(SealError::Mac);
        }
        Ok(payload)
    }

    fn mac(&self, payload: &[u8]) -> [u8; MAC_BYTES] {
        let mut mac = [0; MAC_BYTES];
        mac.copy_from_slice(&blake3::keyed_hash(&self.key, payload).as_bytes()[..MAC_BYTES]);
        mac
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    fn secret(content: &str) -> Secret {
        Secret::parse(content.as_bytes()).unwrap()
    }

    #[test]
    fn white_space_around_a_secret_is_ignored() {
        let (a, b) = (secret("open sesame"), secret("  open sesame\r\n"));
        assert_eq!(a.handshake, b.handshake);
        assert_eq!(Secret::parse(b" \n").unwrap_err(), SecretError::Empty);
        assert!(!format!("{a:?}").contains("sesame"));
    }

    #[test]
    fn a_proof_depends_on_the_secret_the_role_and_the_handshake() {
        let (secret_a, secret_b) = (secret("a"), secret("b"));
        let expected = proof(Some(&secret_a), Role::Caller, b"hello", b"welcome");
        assert!(constant_time_eq(
            expected,
            proof(Some(&secret_a), Role::Caller, b"hello", b"welcome")
        ));
        assert!(!constant_time_eq(
            expected,
            proof(Some(&secret_a), Role::Callee, b"hello", b"welcome")
        ));
        assert!(!constant_time_eq(
            expected,
            proof(Some(&secret_a), Role::Caller, b"hell", b"owelcome")
        ));
        assert!(!constant_time_eq(
            expected,
            proof(Some(&secret_b), Role::Caller, b"hello", b"welcome")
        ));
        let (node, other) = (NodeId::new(1), NodeId::new(2));
        assert_ne!(nonce(None, node, 1), nonce(None, node, 2));
        assert_ne!(nonce(None, node, 1), nonce(None, other, 1));
    }

    #[test]
    fn only_datagrams_of_members_are_accepted() {
        let cluster = ClusterId::new(7);
        let seal = Seal::new(Some(&secret("a")), cluster);
        let mut datagram = Vec::new();
        seal.seal(b"alive", &mut datagram);
        assert_eq!(datagram.len(), b"alive".len() + Seal::OVERHEAD);
        assert_eq!(seal.open(&datagram), Ok(&b"alive"[..]));

        let check = |seal: Seal, error| assert_eq!(seal.open(&datagram), Err(error));
        check(Seal::new(Some(&secret("b")), cluster), SealError::Mac);
        check(Seal::new(None, cluster), SealError::Mac);
        check(Seal::new(Some(&secret("a")), ClusterId::new(8)), SealError::Cluster);

        for cut in 0..datagram.len() {
            assert!(seal.open(&datagram[..cut]).is_err(), "cut to {cut} bytes");
        }
        for index in 0..datagram.len() {
            let mut damaged = datagram.clone();
            damaged[index] ^= 1;
            assert!(seal.open(&damaged).is_err(), "byte {index} damaged");
        }
    }
}
