//! Verification of servers: the checks of [`Trust`], and more than one acceptable name.

use rustls::client::danger::{HandshakeSignatureValid, ServerCertVerified, ServerCertVerifier};
use rustls::client::verify_server_name;
use rustls::pki_types::{CertificateDer, ServerName, UnixTime};
use rustls::server::ParsedCertificate;
use rustls::{DigitallySignedStruct, Error, SignatureScheme};

use crate::trust::{EndEntity, Role, Trust};

#[derive(Debug)]
pub(super) struct Verifier {
    pub(super) trust: Trust,
    /// Names that are valid for every node.
    pub(super) seed_names: Vec<ServerName<'static>>,
}

impl ServerCertVerifier for Verifier {
    fn verify_server_cert(
        &self,
        end_entity: &CertificateDer<'_>,
        intermediates: &[CertificateDer<'_>],
        server_name: &ServerName<'_>,
        _ocsp_response: &[u8],
        now: UnixTime,
    ) -> Result<ServerCertVerified, Error> {
        let end_entity = EndEntity::new(end_entity, Role::Server)?;
        self.trust.verify(&end_entity, intermediates, now)?;
        let certificate = ParsedCertificate::try_from(end_entity.der())?;
        if !self.seed_names.iter().any(|name| verify_server_name(&certificate, name).is_ok()) {
            verify_server_name(&certificate, server_name)?;
        }
        Ok(ServerCertVerified::assertion())
    }

    fn verify_tls12_signature(
        &self,
        message: &[u8],
        certificate: &CertificateDer<'_>,
        signature: &DigitallySignedStruct,
    ) -> Result<HandshakeSignatureValid, Error> {
        EndEntity::new(certificate, Role::Server)?.verify_tls12(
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
        EndEntity::new(certificate, Role::Server)?.verify_tls13(
            message,
            signature,
            &self.trust.algorithms,
        )
    }

    fn supported_verify_schemes(&self) -> Vec<SignatureScheme> {
        self.trust.algorithms.supported_schemes()
    }
}
