//! The cluster's secret, and the proofs derived from it. No I/O; never prints a secret.
//!
//! A node proves only its own secret, but may accept a second one. So the secret can be changed node by node, without
//! any negotiation.

use std::fmt;

use scatterhoard_ring::NodeId;

/// Length of a proof and of a nonce, in bytes.
pub(crate) const PROOF_BYTES: usize = 32;

/// Proof of knowledge of the secret.
pub(crate) type Proof = [u8; PROOF_BYTES];

/// A number used once.
pub(crate) type Nonce = [u8; PROOF_BYTES];

/// A key that is derived from a secret.
pub(crate) type Key = [u8; 32];

/// A secret that only the members know.
#[derive(Clone)]
pub struct Secret {
    own: Keys,
    other: Option<Box<Keys>>,
}

/// The keys of one secret file.
#[derive(Clone)]
struct Keys {
    handshake: Key,
    gossip: Key,
    nonce: Key,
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
        let own = Keys {
            handshake: blake3::derive_key("scatterhoard peer handshake v1", content),
            gossip: blake3::derive_key("scatterhoard gossip datagram v1", content),
            nonce: blake3::derive_key("scatterhoard handshake nonce v1", content),
            has_byte_order_mark: BYTE_ORDER_MARKS.iter().any(|mark| content.starts_with(mark)),
        };
        Ok(Self { own, other: None })
    }

    /// Also accepts peers that use `other`, and replaces the secret of an earlier call. This node still uses `self`.
    ///
    /// To change the secret, restart all nodes with `old.also_accepting(new)`, then with `new.also_accepting(old)`,
    /// and then with `new`.
    #[must_use]
    pub fn also_accepting(self, other: Self) -> Self {
        Self { own: self.own, other: Some(Box::new(other.own)) }
    }

    /// A warning about the content of the file, if it may differ from the same text in another file.
    ///
    /// The mark cannot be ignored: members of release 0.1.0 with the same file would refuse this node.
    #[must_use]
    pub fn warning(&self) -> Option<&'static str> {
        self.own.has_byte_order_mark.then_some(
            "the secret file of this node begins with a byte order mark, which counts as a part of the secret",
        )
    }

    /// The keys for gossip, beginning with the one that this node uses.
    pub(crate) fn gossip_keys(&self) -> impl Iterator<Item = &Key> {
        self.accepted().map(|keys| &keys.gossip)
    }

    fn accepted(&self) -> impl Iterator<Item = &Keys> {
        std::iter::once(&self.own).chain(self.other.as_deref())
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

impl Role {
    pub(crate) fn opposite(self) -> Self {
        match self {
            Self::Caller => Self::Callee,
            Self::Callee => Self::Caller,
        }
    }
}

/// The data that a proof covers.
#[derive(Clone, Copy)]
pub(crate) enum Statement<'a> {
    /// The first messages of both ends, with their nonces and offers.
    Handshake { hello: &'a [u8], welcome: &'a [u8] },
    /// The exporter value of a TLS session.
    TlsSession(&'a [u8]),
}

impl Keys {
    fn proof(&self, end: Role, statement: Statement<'_>) -> Proof {
        let mut hasher = blake3::Hasher::new_keyed(&self.handshake);
        hasher.update(&[match (statement, end) {
            (Statement::Handshake { .. }, Role::Caller) => 1,
            (Statement::Handshake { .. }, Role::Callee) => 2,
            (Statement::TlsSession(_), Role::Caller) => 3,
            (Statement::TlsSession(_), Role::Callee) => 4,
        }]);
        match statement {
            Statement::Handshake { hello, welcome } => {
                hasher.update(&(hello.len() as u64).to_be_bytes()).update(hello).update(welcome)
            }
            Statement::TlsSession(exported) => hasher.update(exported),
        };
        *hasher.finalize().as_bytes()
    }
}

/// The proof that this end sends. Zeroes if the cluster has no secret.
pub(crate) fn proof(secret: Option<&Secret>, end: Role, statement: Statement<'_>) -> Proof {
    secret.map_or([0; PROOF_BYTES], |secret| secret.own.proof(end, statement))
}

/// Returns true if `received` proves an accepted secret.
pub(crate) fn is_proof(
    received: Proof,
    secret: Option<&Secret>,
    sender: Role,
    statement: Statement<'_>,
) -> bool {
    let Some(secret) = secret else { return received == [0; PROOF_BYTES] };
    secret.accepted().any(|keys| constant_time_eq(received, keys.proof(sender, statement)))
}

/// Compares two proofs in constant time.
pub(crate) fn constant_time_eq(a: Proof, b: Proof) -> bool {
    blake3::Hash::from_bytes(a) == blake3::Hash::from_bytes(b)
}

/// A number that this process uses once. It is unpredictable without the secret: a hash of the secret, the id
/// of this process, and a counter.
pub(crate) fn nonce(secret: Option<&Secret>, node: NodeId, count: u64) -> Nonce {
    let key = secret.map_or([0; 32], |secret| secret.own.nonce);
    let mut hasher = blake3::Hasher::new_keyed(&key);
    hasher.update(&node.number().to_be_bytes());
    hasher.update(&count.to_be_bytes());
    *hasher.finalize().as_bytes()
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
        assert_eq!(a.own.handshake, b.own.handshake);
        assert_eq!(Secret::parse(b" \n").unwrap_err(), SecretError::Empty);
        assert!(!format!("{a:?}").contains("sesame"));
    }

    #[test]
    fn a_proof_depends_on_the_secret_the_role_and_the_handshake() {
        let (secret_a, secret_b) = (secret("a"), secret("b"));
        let handshake = Statement::Handshake { hello: b"hello", welcome: b"welcome" };
        let sent = proof(Some(&secret_a), Role::Caller, handshake);
        assert!(is_proof(sent, Some(&secret_a), Role::Caller, handshake));
        assert!(!is_proof(sent, Some(&secret_a), Role::Callee, handshake));
        assert!(!is_proof(sent, Some(&secret_b), Role::Caller, handshake));
        for other in [
            Statement::Handshake { hello: b"hell", welcome: b"owelcome" },
            Statement::TlsSession(b"\0\0\0\0\0\0\0\x05hellowelcome"),
        ] {
            assert!(!is_proof(sent, Some(&secret_a), Role::Caller, other));
        }
        let (node, other) = (NodeId::new(1), NodeId::new(2));
        assert_ne!(nonce(None, node, 1), nonce(None, node, 2));
        assert_ne!(nonce(None, node, 1), nonce(None, other, 1));
    }
}
