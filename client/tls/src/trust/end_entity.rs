//! The certificate of the other side, in a form that webpki accepts.
//!
//! Redis uses OpenSSL, which accepts three kinds of certificates that webpki refuses. The usual commands write them:
//! - version 1 of X.509 (`openssl x509 -req`);
//! - an authority as the end of a chain (`openssl req -x509`);
//! - a server's name only as common name.
//!
//! So webpki gets a copy that has version 3 and no `basicConstraints`, and for a server without `subjectAltName` the
//! common name as such. It makes all its checks on this copy, except that it verifies the issuer's signature on the bytes
//! that were signed. Issuers are never changed: one that is no authority is still refused.

use std::net::IpAddr;

use rustls::client::danger::HandshakeSignatureValid;
use rustls::crypto::{WebPkiSupportedAlgorithms, verify_tls12_signature, verify_tls13_signature};
use rustls::pki_types::{
    AlgorithmIdentifier, CertificateDer, DnsName, InvalidSignature, SignatureVerificationAlgorithm,
};
use rustls::{DigitallySignedStruct, Error};
use x509_cert::der::asn1::{AnyRef, Ia5String, OctetString};
use x509_cert::der::oid::AssociatedOid as _;
use x509_cert::der::{Decode as _, Encode as _, Tag, TagNumber, Tagged as _};
use x509_cert::ext::Extension;
use x509_cert::ext::pkix::name::GeneralName;
use x509_cert::ext::pkix::{BasicConstraints, CertificatePolicies, SubjectAltName};

use crate::Certificate;

/// The optional fields of a `TBSCertificate` (RFC 5280, 4.1).
const VERSION: Tag = Tag::ContextSpecific { constructed: true, number: TagNumber(0) };
const EXTENSIONS: Tag = Tag::ContextSpecific { constructed: true, number: TagNumber(3) };

/// The integer 2 in DER.
const VERSION_3: &[u8] = &[2, 1, 2];

pub(crate) struct EndEntity<'a> {
    original: &'a CertificateDer<'a>,
    /// `None` if the original is malformed. webpki then gets that, and reports the error.
    copy: Option<Rewritten>,
}

#[derive(Debug)]
struct Rewritten {
    der: CertificateDer<'static>,
    /// The `TBSCertificate` in `der`.
    body: Vec<u8>,
    /// That of the original.
    signed_body: Vec<u8>,
}

impl<'a> EndEntity<'a> {
    /// For all checks but that of a server's name.
    pub(crate) fn new(original: &'a CertificateDer<'a>) -> Self {
        Self { original, copy: rewrite(original, None) }
    }

    pub(crate) fn of_server(original: &'a CertificateDer<'a>) -> Self {
        let name = Certificate::parse(original).and_then(|it| it.common_name());
        Self { original, copy: rewrite(original, name.as_deref().and_then(alternative_name)) }
    }

    pub(super) const fn original(&self) -> &CertificateDer<'a> {
        self.original
    }

    /// The certificate for webpki.
    pub(crate) fn der(&self) -> &CertificateDer<'a> {
        self.copy.as_ref().map_or(self.original, |copy| &copy.der)
    }

    /// Calls `verify` with the algorithms for a chain that ends with [`Self::der`].
    pub(super) fn with_algorithms<T>(
        &self,
        all: &[&dyn SignatureVerificationAlgorithm],
        verify: impl FnOnce(&[&dyn SignatureVerificationAlgorithm]) -> T,
    ) -> T {
        let Some(copy) = &self.copy else { return verify(all) };
        let all = Vec::from_iter(all.iter().map(|&algorithm| OnSignedBody { algorithm, copy }));
        verify(&Vec::from_iter(all.iter().map(|it| it as &dyn SignatureVerificationAlgorithm)))
    }

    /// Verifies the possession of the key in TLS 1.2.
    pub(crate) fn verify_tls12(
        &self,
        message: &[u8],
        signature: &DigitallySignedStruct,
        algorithms: &WebPkiSupportedAlgorithms,
    ) -> Result<HandshakeSignatureValid, Error> {
        verify_tls12_signature(message, self.der(), signature, algorithms)
    }

    /// Verifies the possession of the key in TLS 1.3.
    pub(crate) fn verify_tls13(
        &self,
        message: &[u8],
        signature: &DigitallySignedStruct,
        algorithms: &WebPkiSupportedAlgorithms,
    ) -> Result<HandshakeSignatureValid, Error> {
        verify_tls13_signature(message, self.der(), signature, algorithms)
    }
}

/// `name` becomes the `subjectAltName`, unless there is one.
fn rewrite(original: &[u8], name: Option<Extension>) -> Option<Rewritten> {
    let [body, algorithm, signature] =
        Vec::<AnyRef<'_>>::from_der(original).ok()?.try_into().ok()?;
    let signed_body = body.to_der().ok()?;
    let mut fields = Vec::<AnyRef<'_>>::from_der(&signed_body).ok()?;
    let mut extensions = match fields.pop_if(|it| it.tag() == EXTENSIONS) {
        Some(field) => Vec::<Extension>::from_der(field.value()).ok()?,
        None => Vec::new(),
    };
    // OpenSSL ignores policies, too, but webpki refuses those that are marked as critical.
    extensions
        .retain(|it| ![BasicConstraints::OID, CertificatePolicies::OID].contains(&it.extn_id));
    if !extensions.iter().any(|it| it.extn_id == SubjectAltName::OID) {
        extensions.extend(name);
    }
    if fields.first()?.tag() != VERSION {
        fields.insert(0, AnyRef::new(VERSION, VERSION_3).ok()?);
    }
    let encoded = extensions.to_der().ok()?;
    if !extensions.is_empty() {
        fields.push(AnyRef::new(EXTENSIONS, &encoded).ok()?);
    }
    let body = fields.to_der().ok()?;
    let der = vec![AnyRef::from_der(&body).ok()?, algorithm, signature].to_der().ok()?;
    Some(Rewritten { der: der.into(), body, signed_body })
}

/// `None` if the common name is neither an address nor a host name.
fn alternative_name(common_name: &str) -> Option<Extension> {
    let name = if let Ok(address) = common_name.parse::<IpAddr>() {
        let octets = match address {
            IpAddr::V4(address) => address.octets().to_vec(),
            IpAddr::V6(address) => address.octets().to_vec(),
        };
        GeneralName::IpAddress(OctetString::new(octets).ok()?)
    } else {
        DnsName::try_from(common_name.strip_prefix("*.").unwrap_or(common_name)).ok()?;
        GeneralName::DnsName(Ia5String::new(common_name).ok()?)
    };
    let extn_value = OctetString::new(SubjectAltName(vec![name]).to_der().ok()?).ok()?;
    Some(Extension { extn_id: SubjectAltName::OID, critical: false, extn_value })
}

/// An algorithm that verifies the signature of the copy on the body of the original.
#[derive(Debug)]
struct OnSignedBody<'a> {
    algorithm: &'a dyn SignatureVerificationAlgorithm,
    copy: &'a Rewritten,
}

impl SignatureVerificationAlgorithm for OnSignedBody<'_> {
    fn verify_signature(
        &self,
        public_key: &[u8],
        message: &[u8],
        signature: &[u8],
    ) -> Result<(), InvalidSignature> {
        let message = if message == self.copy.body { &self.copy.signed_body } else { message };
        self.algorithm.verify_signature(public_key, message, signature)
    }

    fn public_key_alg_id(&self) -> AlgorithmIdentifier {
        self.algorithm.public_key_alg_id()
    }

    fn signature_alg_id(&self) -> AlgorithmIdentifier {
        self.algorithm.signature_alg_id()
    }
}
