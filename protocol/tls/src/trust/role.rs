//! The side of a connection, and the extensions that restrict a certificate to one. webpki reads only `extendedKeyUsage`.

use x509_cert::der::Decode as _;
use x509_cert::der::asn1::BitStringRef;
use x509_cert::der::oid::{AssociatedOid as _, ObjectIdentifier};
use x509_cert::ext::pkix::KeyUsage;

use super::fields::RawExtension;

/// `nsCertType`. The script with which Redis creates certificates separates the roles only by it.
pub(super) const NETSCAPE_TYPE: ObjectIdentifier =
    ObjectIdentifier::new_unwrap("2.16.840.1.113730.1.1");

#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(crate) enum Role {
    Client,
    Server,
}

impl Role {
    pub(super) const fn extended_usage(self) -> webpki::KeyUsage {
        match self {
            Self::Client => webpki::KeyUsage::client_auth(),
            Self::Server => webpki::KeyUsage::server_auth(),
        }
    }

    /// Applies the rules of OpenSSL to an extension of an end entity. A malformed restriction allows nothing.
    pub(super) fn is_allowed_by(self, extension: &RawExtension<'_>) -> bool {
        if extension.is(KeyUsage::OID) {
            KeyUsage::from_der(extension.value).is_ok_and(|it| {
                it.digital_signature()
                    || it.key_agreement()
                    || (self == Self::Server && it.key_encipherment())
            })
        } else if extension.is(NETSCAPE_TYPE) {
            let bit = match self {
                Self::Client => 0,
                Self::Server => 1,
            };
            BitStringRef::from_der(extension.value).is_ok_and(|it| it.bits().nth(bit) == Some(true))
        } else {
            true
        }
    }
}
