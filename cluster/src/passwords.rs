//! Passwords between nodes that have no secret. No I/O.
//!
//! Only the caller proves a password, so that a stranger gets no proof with which to test guesses. It sends a proof for
//! each of its passwords, and the callee needs one of them. Passwords do not encrypt, and do not cover gossip.
//!
//! Release 0.1.5 sends and checks one proof, of the password with which it was started. It asks only with a redis.conf.

use std::collections::BTreeMap;
use std::sync::Arc;

use scatterhoard_ring::NodeId;

use crate::Secret;
use crate::auth::{PROOF_BYTES, Proof, Role, Statement, constant_time_eq, proof};

/// Limits the guesses in one handshake.
const PROOFS_COUNT_MAX: usize = 16;

/// The passwords of a node for its peers. The default has none.
#[derive(Clone, Debug, Default)]
pub struct PeerPasswords {
    /// The one with which the node was started, for release 0.1.5.
    pub initial: Option<Secret>,
    /// Those that the node proves to a callee that asks, the most likely ones first.
    pub proved: Vec<Secret>,
    /// A caller must prove one of these. Empty: the node asks for none.
    pub accepted: Vec<Secret>,
}

/// A member of release 0.1.5 to which this node is connected. It cannot follow a change of the passwords.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(crate) enum OldMember {
    /// It admits every caller. So a stranger gains nothing if it poses as this member.
    Open,
    /// It asks for the initial password, and proves that.
    Asking,
}

/// Everything with which one handshake is authenticated.
#[derive(Default)]
pub(crate) struct Credentials<'a> {
    pub(crate) secret: Option<&'a Secret>,
    /// Unused with a secret.
    pub(crate) passwords: Arc<PeerPasswords>,
    pub(crate) old_members: BTreeMap<NodeId, OldMember>,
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

    /// The proofs for a callee that asks for a password, and takes several.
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
    pub(crate) fn accepts(
        &self,
        caller: NodeId,
        proofs: &[Proof],
        statement: Statement<'_>,
    ) -> bool {
        let old_member = self.old_members.get(&caller).copied();
        if !self.asks_password() || old_member == Some(OldMember::Open) {
            return true;
        }
        let initial = self.passwords.initial.iter().filter(|_| old_member.is_some());
        let accepted = self.passwords.accepted.iter().chain(initial);
        accepted.map(|it| proof(Some(it), Role::Caller, statement)).any(|expected| {
            proofs.iter().take(PROOFS_COUNT_MAX).any(|&it| constant_time_eq(it, expected))
        })
    }
}
