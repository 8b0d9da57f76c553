//! Authenticates and encrypts the gossip datagrams of one cluster. No I/O.
//!
//! A datagram is `magic | version | tag of the cluster`, followed by:
//!
//! - version 1, without a secret: `MAC | payload`. The key is derived from the cluster id. This rejects other
//!   clusters and damaged packets, but not an attacker.
//! - version 2, with a secret: `sender | nonce | encrypted payload | MAC`, with ChaCha20-Poly1305 (RFC 8439). The nonce is a counter,
//!   so each sender has a key of its own.
//!
//! Both versions are always accepted. So are repeated datagrams: gossip ignores old state.

use ring::aead::{Aad, CHACHA20_POLY1305, LessSafeKey, NONCE_LEN, Nonce, UnboundKey};
use scatterhoard_ring::{ClusterId, NodeId};

use crate::Secret;
use crate::auth::{Key, PROOF_BYTES, constant_time_eq};

pub(crate) const MAGIC: [u8; 4] = *b"Hrdg";
const AUTHENTICATED: u8 = 1;
const ENCRYPTED: u8 = 2;
const MAC_BYTES: usize = 16;

/// The low bits of a nonce, which count datagrams. Enough for 8,000 years at 1,000 per second.
const COUNTER_BITS: u32 = 48;

/// The keys of one cluster.
pub(crate) struct Seal {
    tag: [u8; 8],
    /// One for each accepted secret. The first one seals.
    keys: Vec<Key>,
}

/// Encrypts the datagrams of one node. Not `Clone`, because a nonce must never repeat.
pub(crate) struct Encryptor {
    /// The bytes before the nonce.
    header: Vec<u8>,
    cipher: LessSafeKey,
    nonce: u128,
}

/// Reason why a datagram was rejected.
#[derive(Debug, thiserror::Error, PartialEq, Eq)]
pub(crate) enum SealError {
    #[error("not a gossip datagram")]
    Foreign,
    #[error("gossip version {0}, expected {AUTHENTICATED} or {ENCRYPTED}")]
    Version(u8),
    #[error("from another cluster")]
    Cluster,
    #[error("damaged, or sealed with a different secret")]
    Mac,
}

impl Seal {
    pub(crate) fn new(secret: Option<&Secret>, cluster: ClusterId) -> Self {
        let id = cluster.number().to_be_bytes();
        let mut tag = [0; 8];
        tag.copy_from_slice(&blake3::derive_key("scatterhoard gossip tag v1", &id)[..8]);
        let derive = |outer: &Key| *blake3::keyed_hash(outer, &id).as_bytes();
        let keys = match secret {
            Some(secret) => secret.gossip_keys().map(derive).collect(),
            None => vec![derive(&[0; 32])],
        };
        Self { tag, keys }
    }

    /// Writes the datagram of version 1 to `out`, which is cleared first.
    pub(crate) fn seal(&self, payload: &[u8], out: &mut Vec<u8>) {
        out.clear();
        out.extend_from_slice(&MAGIC);
        out.push(AUTHENTICATED);
        out.extend_from_slice(&self.tag);
        out.extend_from_slice(&mac(&self.keys[0], payload));
        out.extend_from_slice(payload);
    }

    /// Creates the writer of version 2. Its nonces begin with the start time, in case a program reuses a node id.
    pub(crate) fn encryptor(&self, node: NodeId, incarnation_ms: u64) -> Encryptor {
        let sender = node.number().to_be_bytes();
        Encryptor {
            header: [&MAGIC[..], &[ENCRYPTED], &self.tag, &sender].concat(),
            cipher: cipher(&self.keys[0], sender),
            nonce: u128::from(incarnation_ms) << COUNTER_BITS,
        }
    }

    /// Verifies a datagram of any version, and returns its payload.
    pub(crate) fn open(&self, datagram: &[u8]) -> Result<Vec<u8>, SealError> {
        let rest = datagram.strip_prefix(&MAGIC).ok_or(SealError::Foreign)?;
        let (&version, rest) = rest.split_first().ok_or(SealError::Foreign)?;
        let open = match version {
            AUTHENTICATED => verify,
            ENCRYPTED => decrypt,
            _ => return Err(SealError::Version(version)),
        };
        let (tag, body) = rest.split_first_chunk::<8>().ok_or(SealError::Foreign)?;
        if *tag != self.tag {
            return Err(SealError::Cluster);
        }
        self.keys.iter().find_map(|key| open(key, body)).ok_or(SealError::Mac)
    }
}

impl Encryptor {
    /// Writes the datagram of version 2 to `out`, which is cleared first.
    pub(crate) fn seal(&mut self, payload: &[u8], out: &mut Vec<u8>) {
        self.nonce += 1;
        let [_, _, _, _, nonce @ ..] = self.nonce.to_be_bytes();
        out.clone_from(&self.header);
        out.extend_from_slice(&nonce);
        let start = out.len();
        out.extend_from_slice(payload);
        // No associated data: the key depends on all fields of the header.
        let nonce = Nonce::assume_unique_for_key(nonce);
        let mac = self.cipher.seal_in_place_separate_tag(nonce, Aad::empty(), &mut out[start..]);
        out.extend_from_slice(mac.expect("a datagram has less than 256 GiB").as_ref());
    }
}

fn mac(key: &Key, payload: &[u8]) -> [u8; MAC_BYTES] {
    let mut mac = [0; MAC_BYTES];
    mac.copy_from_slice(&blake3::keyed_hash(key, payload).as_bytes()[..MAC_BYTES]);
    mac
}

fn verify(key: &Key, body: &[u8]) -> Option<Vec<u8>> {
    let (received, payload) = body.split_first_chunk()?;
    // Padded to the length of a proof, for the comparison in constant time.
    let padded = |mac: &[u8; MAC_BYTES]| {
        let mut bytes = [0; PROOF_BYTES];
        bytes[..MAC_BYTES].copy_from_slice(mac);
        bytes
    };
    constant_time_eq(padded(received), padded(&mac(key, payload))).then(|| payload.to_vec())
}

fn cipher(key: &Key, sender: [u8; 8]) -> LessSafeKey {
    let mut hasher = blake3::Hasher::new_derive_key("scatterhoard gossip encryption v2");
    let key = hasher.update(key).update(&sender).finalize();
    LessSafeKey::new(UnboundKey::new(&CHACHA20_POLY1305, key.as_bytes()).expect("it has 32 bytes"))
}

fn decrypt(key: &Key, body: &[u8]) -> Option<Vec<u8>> {
    let (sender, rest) = body.split_first_chunk()?;
    let (nonce, encrypted) = rest.split_first_chunk::<NONCE_LEN>()?;
    let (nonce, mut payload) = (Nonce::assume_unique_for_key(*nonce), encrypted.to_vec());
    let length = cipher(key, *sender).open_in_place(nonce, Aad::empty(), &mut payload).ok()?.len();
    payload.truncate(length);
    Some(payload)
}

#[cfg(test)]
mod tests {
    use std::collections::BTreeSet;

    use super::*;

    const CLUSTER: ClusterId = ClusterId::new(7);
    const PAYLOAD: &[u8] = b"alive";

    fn secret(content: &str) -> Secret {
        Secret::parse(content.as_bytes()).unwrap()
    }

    /// One datagram of each version.
    fn datagrams(secret: &Secret) -> [Vec<u8>; 2] {
        let (seal, mut datagrams) = (Seal::new(Some(secret), CLUSTER), [Vec::new(), Vec::new()]);
        seal.seal(PAYLOAD, &mut datagrams[0]);
        seal.encryptor(NodeId::new(1), 1).seal(PAYLOAD, &mut datagrams[1]);
        datagrams
    }

    #[test]
    fn only_datagrams_of_members_are_accepted() {
        let seal = Seal::new(Some(&secret("a")), CLUSTER);
        for (datagram, overhead) in datagrams(&secret("a")).into_iter().zip([29, 49]) {
            assert_eq!(datagram.len(), PAYLOAD.len() + overhead);
            assert_eq!(seal.open(&datagram).unwrap(), PAYLOAD);

            let check = |seal: Seal, error| assert_eq!(seal.open(&datagram), Err(error));
            check(Seal::new(Some(&secret("b")), CLUSTER), SealError::Mac);
            check(Seal::new(None, CLUSTER), SealError::Mac);
            check(Seal::new(Some(&secret("a")), ClusterId::new(8)), SealError::Cluster);

            for index in 0..datagram.len() {
                assert!(seal.open(&datagram[..index]).is_err(), "cut to {index} bytes");
                let mut damaged = datagram.clone();
                damaged[index] ^= 3;
                assert!(seal.open(&damaged).is_err(), "byte {index} damaged");
            }
        }
    }

    #[test]
    fn the_other_secret_opens_but_does_not_seal() {
        let both = secret("a").also_accepting(secret("b"));
        assert_eq!(datagrams(&both), datagrams(&secret("a")));
        for datagram in [datagrams(&secret("a")), datagrams(&secret("b"))].concat() {
            assert_eq!(Seal::new(Some(&both), CLUSTER).open(&datagram).unwrap(), PAYLOAD);
        }
    }

    #[test]
    fn no_two_datagrams_have_the_same_key_stream() {
        let seal = Seal::new(Some(&secret("a")), CLUSTER);
        let (mut seen, mut datagram) = (BTreeSet::from([PAYLOAD.to_vec()]), Vec::new());
        for (node, incarnation_ms) in [(1, 1), (2, 1), (1, 2)] {
            let mut encryptor = seal.encryptor(NodeId::new(node), incarnation_ms);
            for _ in 0..3 {
                encryptor.seal(PAYLOAD, &mut datagram);
                let end = datagram.len() - MAC_BYTES;
                assert!(seen.insert(datagram[end - PAYLOAD.len()..end].to_vec()));
            }
        }
    }
}
