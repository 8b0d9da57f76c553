//! Passwords between nodes that have no secret. No I/O.
//!
//! Only the caller proves a password, so that a stranger gets no proof with which to test guesses. It sends a proof for
//! each of its passwords, and the callee needs one of them. Passwords do not encrypt, and do not cover gossip.

use std::sync::Arc;

use scatterhoard_ring::ClusterVersion;

use crate::Secret;
use crate::auth::{PROOF_BYTES, Proof, Role, Statement, constant_time_eq, proof};

/// Limits the guesses in one handshake.
const PROOFS_COUNT_MAX: usize = 16;

/// The passwords of a node for its peers. The default has none.
#[derive(Clone, Debug, Default)]
pub struct PeerPasswords {
    /// Those that the node proves to a callee that asks, the most likely ones first.
    pub proved: Vec<Secret>,
    /// A caller must prove one of these. Empty: the node asks for none.
    pub accepted: Vec<Secret>,
}

/// Everything besides the hellos that decides about one handshake.
#[derive(Default)]
pub(crate) struct Credentials<'a> {
    pub(crate) secret: Option<&'a Secret>,
    /// Unused with a secret.
    pub(crate) passwords: Arc<PeerPasswords>,
    /// The active version of this node's cluster. `None` until it is a member.
    pub(crate) version: Option<ClusterVersion>,
}

impl<'a> From<Option<&'a Secret>> for Credentials<'a> {
    fn from(secret: Option<&'a Secret>) -> Self {
        Self { secret, ..Self::default() }
    }
}

impl Credentials<'_> {
    pub(crate) fn asks_password(&self) -> bool {
        self.secret.is_none() && !self.passwords.accepted.is_empty()
    }

    /// The proofs for a callee that asks for a password.
    pub(crate) fn password_proofs(&self, statement: Statement<'_>) -> Vec<u8> {
        let mut proofs = Vec::new();
        for password in &self.passwords.proved {
            let proof = proof(Some(password), Role::Caller, statement);
            if proofs.len() < PROOFS_COUNT_MAX && !proofs.contains(&proof) {
                proofs.push(proof);
            }
        }
        if proofs.is_empty() { vec![0; PROOF_BYTES] } else { proofs.concat() }
    }

    /// Returns true if a node without a secret accepts these proofs of a caller.
    pub(crate) fn accepts(&self, proofs: &[Proof], statement: Statement<'_>) -> bool {
        if !self.asks_password() {
            return true;
        }
        self.passwords.accepted.iter().map(|it| proof(Some(it), Role::Caller, statement)).any(
            |expected| {
                proofs.iter().take(PROOFS_COUNT_MAX).any(|&it| constant_time_eq(it, expected))
            },
        )
    }
}
