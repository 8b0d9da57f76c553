//! Verification of the certificates of clients.

use rustls::client::danger::HandshakeSignatureValid;
use rustls::pki_types::{CertificateDer, UnixTime};
use rustls::server::danger::{ClientCertVerified, ClientCertVerifier};
use rustls::{DigitallySignedStruct, DistinguishedName, Error, SignatureScheme};

use super::{EndEntity, Role, Trust};

/// The names of all public authorities would add 15 kB to each handshake. Without names, a client sends any certificate.
const HINTS_MAX: usize = 32;

/// Verifies clients for a server of rustls.
#[derive(Debug)]
pub struct ClientVerifier {
    trust: Trust,
    hints: Vec<DistinguishedName>,
    is_mandatory: bool,
}

impl ClientVerifier {
    /// Each client needs a certificate.
    #[must_use]
    pub fn mandatory(trust: Trust) -> Self {
        let hints = Some(trust.issuer_names()).filter(|it| it.len() <= HINTS_MAX);
        Self { trust, hints: hints.unwrap_or_default(), is_mandatory: true }
    }

    /// A client may have no certificate, but not an invalid one.
    #[must_use]
    pub fn optional(trust: Trust) -> Self {
        Self { is_mandatory: false, ..Self::mandatory(trust) }
    }
}

impl ClientCertVerifier for ClientVerifier {
    fn client_auth_mandatory(&self) -> bool {
        self.is_mandatory
    }

    fn root_hint_subjects(&self) -> &[DistinguishedName] {
        &self.hints
    }

    fn verify_client_cert(
        &self,
        end_entity: &CertificateDer<'_>,
        intermediates: &[CertificateDer<'_>],
        now: UnixTime,
    ) -> Result<ClientCertVerified, Error> {
        let end_entity = EndEntity::new(end_entity, Role::Client)?;
        self.trust.verify(&end_entity, intermediates, now)?;
        Ok(ClientCertVerified::assertion())
    }

    fn verify_tls12_signature(
        &self,
        message: &[u8],
        certificate: &CertificateDer<'_>,
        signature: &DigitallySignedStruct,
    ) -> Result<HandshakeSignatureValid, Error> {
        EndEntity::new(certificate, Role::Client)?.verify_tls12(
            message,
            signature,
            &self.trust.algorithms,
        )
    }

    fn verify_tls13_signature(
        &self,
        message: &[u8],
        certificate: &CertificateDer<'_>,
        signature: &DigitallySignedStruct,
    ) -> Result<HandshakeSignatureValid, Error> {
        EndEntity::new(certificate, Role::Client)?.verify_tls13(
            message,
            signature,
            &self.trust.algorithms,
        )
    }

    fn supported_verify_schemes(&self) -> Vec<SignatureScheme> {
        self.trust.algorithms.supported_schemes()
    }
}
