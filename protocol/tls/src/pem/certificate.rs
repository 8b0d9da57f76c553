//! The fields of an X.509 certificate that rustls does not provide. Verifies no signature.

use rustls::pki_types::UnixTime;
use x509_cert::certificate::{CertificateInner, Raw, Version};
use x509_cert::der::oid::AssociatedOid;
use x509_cert::der::oid::db::rfc4519::COMMON_NAME;
use x509_cert::der::{Decode, Encode as _};
use x509_cert::ext::pkix::{BasicConstraints, KeyUsage};

use super::Cause;

/// A parsed certificate.
#[derive(Debug)]
pub struct Certificate(CertificateInner<Raw>);

impl Certificate {
    /// Returns `None` if the bytes are no certificate in DER.
    #[must_use]
    pub fn parse(der: &[u8]) -> Option<Self> {
        CertificateInner::from_der(der).ok().map(Self)
    }

    /// The common name of the subject. `None` also if it has several, since programs disagree on which one counts.
    #[must_use]
    pub fn common_name(&self) -> Option<String> {
        let subject = self.0.tbs_certificate().subject();
        let count = subject.iter().filter(|it| it.oid == COMMON_NAME).count();
        subject.common_name().ok()?.filter(|_| count == 1).map(String::from)
    }

    pub(crate) fn start(&self) -> UnixTime {
        UnixTime::since_unix_epoch(
            self.0.tbs_certificate().validity().not_before.to_unix_duration(),
        )
    }

    /// `None` also if it is malformed.
    pub(crate) fn extension<'a, T: Decode<'a> + AssociatedOid>(&'a self) -> Option<T> {
        self.0.tbs_certificate().get_extension().ok()?.map(|(_is_critical, it)| it)
    }

    /// The last second of its validity.
    #[must_use]
    pub fn expiry(&self) -> UnixTime {
        UnixTime::since_unix_epoch(self.0.tbs_certificate().validity().not_after.to_unix_duration())
    }

    /// The same time in the format of RFC 3339.
    #[must_use]
    pub fn expiry_text(&self) -> String {
        self.0.tbs_certificate().validity().not_after.to_string()
    }

    /// Returns true if it may issue certificates, by the rules of OpenSSL.
    pub(crate) fn is_authority(&self) -> bool {
        let body = self.0.tbs_certificate();
        let (Ok(constraints), Ok(usage)) =
            (body.get_extension::<BasicConstraints>(), body.get_extension::<KeyUsage>())
        else {
            return false;
        };
        let is_old_root =
            self.is_issued_by(self) && (body.version() == Version::V1 || usage.is_some());
        usage.is_none_or(|(_, it)| it.key_cert_sign())
            && constraints.map_or(is_old_root, |(_, it)| it.ca)
    }

    /// Compares only the names.
    pub(super) fn is_issued_by(&self, issuer: &Self) -> bool {
        self.0.tbs_certificate().issuer() == issuer.0.tbs_certificate().subject()
    }

    pub(crate) fn issuer_der(&self) -> Option<Vec<u8>> {
        self.0.tbs_certificate().issuer().to_der().ok()
    }

    pub(super) fn has_public_key(&self, der: &[u8]) -> bool {
        self.0.tbs_certificate().subject_public_key_info().to_der().is_ok_and(|own| own == der)
    }

    pub(super) fn check_validity(&self, now: UnixTime) -> Result<(), Cause> {
        let start = self.0.tbs_certificate().validity().not_before;
        if now > self.expiry() {
            Err(Cause::Expired(self.expiry_text()))
        } else if now < self.start() {
            Err(Cause::NotYetValid(start.to_string()))
        } else {
            Ok(())
        }
    }
}
