//! The certificates that one side trusts, and the verification of the other side's chain by webpki.

mod authority;
mod clients;
mod end_entity;
mod fields;
#[cfg(any(test, fuzzing))]
pub mod fuzz;
mod role;

use std::path::Path;
use std::sync::Arc;

use rustls::crypto::WebPkiSupportedAlgorithms;
use rustls::pki_types::{CertificateDer, UnixTime};
use rustls::{CertificateError, DistinguishedName, Error, OtherError, RootCertStore};
use webpki::VerifiedPath;

use self::authority::{check_root, issuers};
pub use self::clients::ClientVerifier;
pub(crate) use self::end_entity::EndEntity;
pub(crate) use self::role::Role;
use crate::pem::{read_hashed_folder, read_valid_certificates};
use crate::{Certificate, PemError, provider};

/// Trusted certificates. Each one is accepted from the owner of its key; only authorities can also issue others.
#[derive(Debug)]
pub struct Trust {
    authorities: RootCertStore,
    listed: Vec<CertificateDer<'static>>,
    pub(crate) algorithms: WebPkiSupportedAlgorithms,
}

impl Trust {
    /// Reads a PEM file, and a folder that `openssl rehash` has prepared.
    ///
    /// # Errors
    /// A file or the folder cannot be used.
    pub fn read(file: Option<&Path>, folder: Option<&Path>) -> Result<Self, PemError> {
        let mut listed = file.map_or(Ok(Vec::new()), read_valid_certificates)?;
        listed.extend(folder.map_or(Ok(Vec::new()), read_hashed_folder)?);
        Ok(Self::of(listed, provider().signature_verification_algorithms))
    }

    fn of(listed: Vec<CertificateDer<'static>>, algorithms: WebPkiSupportedAlgorithms) -> Self {
        let mut authorities = RootCertStore::empty();
        authorities.add_parsable_certificates(issuers(&listed));
        Self { authorities, listed, algorithms }
    }

    /// The authorities of the operating system, if it has any.
    pub(crate) fn of_system() -> Option<Self> {
        let mut authorities = RootCertStore::empty();
        // Stores of systems often have a few unreadable entries.
        authorities.add_parsable_certificates(rustls_native_certs::load_native_certs().certs);
        let algorithms = provider().signature_verification_algorithms;
        (!authorities.is_empty()).then_some(Self { authorities, listed: Vec::new(), algorithms })
    }

    /// The certificates that were read, in their order.
    #[must_use]
    pub fn certificates(&self) -> &[CertificateDer<'static>] {
        &self.listed
    }

    fn issuer_names(&self) -> Vec<DistinguishedName> {
        let issuers = self.listed.iter().filter_map(|it| Certificate::parse(it)?.issuer_der());
        let mut names = self.authorities.subjects();
        for name in issuers {
            if !names.iter().any(|known| known.as_ref() == name) {
                names.push(name.into());
            }
        }
        names
    }

    /// Verifies signatures, dates, constraints and usage, but no name.
    pub(crate) fn verify(
        &self,
        end_entity: &EndEntity<'_>,
        intermediates: &[CertificateDer<'_>],
        now: UnixTime,
    ) -> Result<(), Error> {
        let original = end_entity.original();
        let usage = end_entity.extended_usage()?;
        let intermediates = Vec::from_iter(issuers(intermediates));
        let check = |path: &VerifiedPath<'_>| check_root(&self.listed, path, usage, now);
        let verified = end_entity.with_algorithms(self.algorithms.all, |algorithms| {
            let certificate = webpki::EndEntityCert::try_from(end_entity.der())?;
            let roots = &self.authorities.roots;
            certificate
                .verify_for_usage(algorithms, roots, &intermediates, now, usage, None, Some(&check))
                .map(drop)
        });
        match verified {
            // webpki looks for the issuer after it has checked the dates and the usage.
            Err(
                webpki::Error::UnknownIssuer
                | webpki::Error::InvalidSignatureForPublicKey
                | webpki::Error::UnsupportedSignatureAlgorithmContext(_)
                | webpki::Error::UnsupportedSignatureAlgorithmForPublicKeyContext(_),
            ) if self.listed.iter().any(|it| it == original) => Ok(()),
            result => result.map_err(|error| certificate_error(error).into()),
        }
    }
}

/// Returns true if a client would accept the certificate of a server for this host, provided that it trusts its issuer.
#[must_use]
pub fn is_certificate_for(certificate: &CertificateDer<'_>, host: &str) -> bool {
    let (Ok(certificate), Ok(name)) = (EndEntity::new(certificate, Role::Server), host.try_into())
    else {
        return false;
    };
    webpki::EndEntityCert::try_from(certificate.der())
        .is_ok_and(|it| it.verify_is_valid_for_subject_name(&name).is_ok())
}

/// Selects the alert for the other side, and the explanation for this one.
fn certificate_error(error: webpki::Error) -> CertificateError {
    match error {
        webpki::Error::CertNotValidYet { time, not_before } => {
            CertificateError::NotValidYetContext { time, not_before }
        }
        webpki::Error::CertExpired { time, not_after } => {
            CertificateError::ExpiredContext { time, not_after }
        }
        webpki::Error::UnknownIssuer => CertificateError::UnknownIssuer,
        webpki::Error::InvalidSignatureForPublicKey => CertificateError::BadSignature,
        webpki::Error::RequiredEkuNotFoundContext(_) => CertificateError::InvalidPurpose,
        other => CertificateError::Other(OtherError(Arc::new(other))),
    }
}
