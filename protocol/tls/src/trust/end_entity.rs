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
//!
//! webpki applies name constraints only to `subjectAltName`. So that of a client also gets the common names to which
//! OpenSSL applies them.

use std::net::IpAddr;

use rustls::client::danger::HandshakeSignatureValid;
use rustls::crypto::{WebPkiSupportedAlgorithms, verify_tls12_signature, verify_tls13_signature};
use rustls::pki_types::{
    AlgorithmIdentifier, CertificateDer, DnsName, InvalidSignature, SignatureVerificationAlgorithm,
};
use rustls::{CertificateError, DigitallySignedStruct, Error};
use x509_cert::der::asn1::{Any, AnyRef, OctetString};
use x509_cert::der::oid::{AssociatedOid as _, ObjectIdentifier};
use x509_cert::der::{Decode as _, Encode as _, Tag, TagNumber, Tagged as _};
use x509_cert::ext::Extension;
use x509_cert::ext::pkix::{BasicConstraints, CertificatePolicies, SubjectAltName};

use super::fields::{EXTENSIONS, Fields};
use super::role::{NETSCAPE_TYPE, Role};
use crate::Certificate;

/// Kinds of a `GeneralName` (RFC 5280, 4.2.1.6).
const DNS_NAME: Tag = Tag::ContextSpecific { constructed: false, number: TagNumber(2) };
const IP_ADDRESS: Tag = Tag::ContextSpecific { constructed: false, number: TagNumber(7) };

/// The extensions that the copy lacks. webpki would refuse the last two if they are marked as critical. OpenSSL ignores
/// policies, too, and [`Role`] checks the type.
const OMITTED: [ObjectIdentifier; 3] =
    [BasicConstraints::OID, CertificatePolicies::OID, NETSCAPE_TYPE];

pub(crate) struct EndEntity<'a> {
    original: &'a CertificateDer<'a>,
    fields: Fields<'a>,
    role: Role,
    copy: Rewritten,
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
    /// Fails if the certificate is malformed.
    pub(crate) fn new(original: &'a CertificateDer<'a>, role: Role) -> Result<Self, Error> {
        let fields = Fields::parse(original).ok_or(CertificateError::BadEncoding)?;
        let names = match role {
            Role::Client => names_of_client(&fields),
            Role::Server => name_of_server(original, &fields).map(|name| vec![name]),
        };
        let copy = rewrite(&fields, names).map_err(|_| CertificateError::BadEncoding)?;
        Ok(Self { original, fields, role, copy })
    }

    /// The usage that webpki has to check. Fails if another extension forbids the role.
    pub(super) fn extended_usage(&self) -> Result<webpki::KeyUsage, CertificateError> {
        let is_allowed = self.fields.extensions.iter().all(|it| self.role.is_allowed_by(it));
        is_allowed.then(|| self.role.extended_usage()).ok_or(CertificateError::InvalidPurpose)
    }

    pub(super) const fn original(&self) -> &CertificateDer<'a> {
        self.original
    }

    /// The certificate for webpki.
    pub(crate) fn der(&self) -> &CertificateDer<'a> {
        &self.copy.der
    }

    /// Calls `verify` with the algorithms for a chain that ends with [`Self::der`].
    pub(super) fn with_algorithms<T>(
        &self,
        all: &[&dyn SignatureVerificationAlgorithm],
        verify: impl FnOnce(&[&dyn SignatureVerificationAlgorithm]) -> T,
    ) -> T {
        let copy = &self.copy;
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

/// `names` replace the `subjectAltName`.
fn rewrite(fields: &Fields<'_>, names: Option<Vec<Any>>) -> x509_cert::der::Result<Rewritten> {
    let mut kept = Vec::from_iter(&fields.extensions);
    kept.retain(|it| !OMITTED.iter().any(|&id| it.is(id)));
    let mut extensions = Vec::from_iter(kept.iter().map(|it| Any::from(it.whole)));
    if let Some(names) = names {
        let extn_value = OctetString::new(names.to_der()?)?;
        let new = Extension { extn_id: SubjectAltName::OID, critical: false, extn_value };
        let new = Any::encode_from(&new)?;
        match kept.iter().position(|it| it.is(SubjectAltName::OID)) {
            Some(at) => extensions[at] = new,
            None => extensions.push(new),
        }
    }
    let encoded = extensions.to_der()?;
    let mut body = fields.basic.clone();
    if !extensions.is_empty() {
        body.push(AnyRef::new(EXTENSIONS, &encoded)?);
    }
    let body = body.to_der()?;
    let der = vec![AnyRef::from_der(&body)?, fields.algorithm, fields.signature].to_der()?;
    Ok(Rewritten { der: der.into(), body, signed_body: fields.body.to_der()? })
}

/// The common name, if it is an address or a host name, and there is no `subjectAltName`.
fn name_of_server(original: &[u8], fields: &Fields<'_>) -> Option<Any> {
    if fields.extension(SubjectAltName::OID).is_some() {
        return None;
    }
    let name = Certificate::parse(original)?.common_name()?;
    match name.parse() {
        Ok(IpAddr::V4(address)) => Any::new(IP_ADDRESS, address.octets()).ok(),
        Ok(IpAddr::V6(address)) => Any::new(IP_ADDRESS, address.octets()).ok(),
        Err(_) => {
            DnsName::try_from(name.strip_prefix("*.").unwrap_or(&name)).ok()?;
            Any::new(DNS_NAME, name.as_bytes()).ok()
        }
    }
}

/// The alternative names, followed by the common names that look like domains. `None` if the former have a host name, or
/// are malformed, which webpki refuses under any constraint.
fn names_of_client(fields: &Fields<'_>) -> Option<Vec<Any>> {
    let mut names: Vec<Any> = match fields.extension(SubjectAltName::OID) {
        Some(extension) => Vec::from_der(extension.value).ok()?,
        None => Vec::new(),
    };
    if names.iter().any(|it| it.tag() == DNS_NAME) {
        return None;
    }
    let domains = fields.common_names().into_iter().filter(|it| is_like_domain(it));
    names.extend(domains.filter_map(|it| Any::new(DNS_NAME, it.as_bytes()).ok()));
    (!names.is_empty()).then_some(names)
}

fn is_like_domain(name: &str) -> bool {
    let is_label = |label: &str| {
        !label.is_empty()
            && label.trim_matches('-') == label
            && label.bytes().all(|it| it.is_ascii_alphanumeric() || b"-_".contains(&it))
    };
    name.contains('.') && name.split('.').all(is_label)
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
