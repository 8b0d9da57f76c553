//! Oracle of the fuzz target `certificates`.

use std::time::Duration;

use rustls::crypto::WebPkiSupportedAlgorithms;
use rustls::pki_types::{
    AlgorithmIdentifier, CertificateDer, InvalidSignature, SignatureVerificationAlgorithm,
    UnixTime, alg_id,
};
use x509_cert::der::asn1::AnyRef;
use x509_cert::der::oid::AssociatedOid as _;
use x509_cert::der::{Decode as _, Encode as _, Reader as _, SliceReader};
use x509_cert::ext::pkix::{BasicConstraints, ExtendedKeyUsage, KeyUsage, SubjectAltName};

use super::fields::Fields;
use super::{EndEntity, Role, Trust, is_certificate_for};
use crate::pem::Blocks;
use crate::{Certificate, HAS_PROVIDER, complete_chain, provider};

/// In 2033, when the certificates of the corpus are valid.
const NOW: UnixTime = UnixTime::since_unix_epoch(Duration::from_secs(2_000_000_000));

/// Accepts each signature of Ed25519, or no mutated certificate would reach the checks after that of its signature.
#[derive(Debug)]
struct AnySignature;

impl SignatureVerificationAlgorithm for AnySignature {
    fn verify_signature(&self, _: &[u8], _: &[u8], _: &[u8]) -> Result<(), InvalidSignature> {
        Ok(())
    }

    fn public_key_alg_id(&self) -> AlgorithmIdentifier {
        alg_id::ED25519
    }

    fn signature_alg_id(&self) -> AlgorithmIdentifier {
        alg_id::ED25519
    }
}

/// Reads the input as a chain in PEM or DER, whose last certificate is trusted, and verifies it for both roles.
///
/// # Panics
/// If the copy for webpki changes more than it should, or a certificate is accepted outside its dates, against its usage,
/// or without a signature on its original bytes.
pub fn certificates(input: &[u8]) {
    let pem = Blocks::parse(input).and_then(|it| it.certificates());
    let chain = pem.unwrap_or_else(|_| split(input));
    let Some(((own, others), root)) = chain.split_first().zip(chain.last()) else { return };
    let _any = is_certificate_for(own, "a.example.test");
    complete_chain(&mut vec![own.clone()], others);
    let lenient = WebPkiSupportedAlgorithms { all: &[&AnySignature], mapping: &[] };
    let mut trust = Trust::of(vec![root.clone()], lenient);
    assert!(trust.issuer_names().len() <= 2);
    for role in [Role::Client, Role::Server] {
        let Ok(entity) = EndEntity::new(own, role) else { continue };
        check_copy(own, entity.der(), role);
        if trust.verify(&entity, others, NOW).is_ok()
            && let Some(accepted) = Certificate::parse(own)
        {
            assert!((accepted.start()..=accepted.expiry()).contains(&NOW));
            let is_for_clients = |it: KeyUsage| it.digital_signature() || it.key_agreement();
            assert!(role == Role::Server || accepted.extension().is_none_or(is_for_clients));
        }
    }
    if HAS_PROVIDER && own != root {
        trust.algorithms = provider().signature_verification_algorithms;
        if EndEntity::new(own, Role::Client).and_then(|it| trust.verify(&it, others, NOW)).is_ok() {
            assert!(others.iter().any(|it| has_signed(it, own, &trust) == Some(true)));
        }
    }
}

/// The values of DER at the start of the input; without any, all of it.
fn split(input: &[u8]) -> Vec<CertificateDer<'static>> {
    let mut reader = SliceReader::new(input).expect("inputs are short");
    let values = std::iter::from_fn(|| reader.tlv_bytes().ok());
    let values = Vec::from_iter(values.map(|it| it.to_vec().into()));
    if values.is_empty() { vec![input.to_vec().into()] } else { values }
}

fn check_copy(original: &[u8], copy: &CertificateDer<'_>, role: Role) {
    let [old, new] = [original, copy].map(|it| Fields::parse(it).expect("both are well-formed"));
    assert_eq!(old.basic, new.basic);
    assert_eq!((old.algorithm, old.signature), (new.algorithm, new.signature));
    let signed = old.body.to_der().expect("it was decoded");
    assert!(AnyRef::from_der(original).is_ok_and(|it| it.value().starts_with(&signed)));
    // The signature of the original also counts for an intermediate with the bytes of the copy.
    assert!(new.extension(BasicConstraints::OID).is_none());
    let values = |id| [&old, &new].map(|it| it.extension(id).map(|it| it.value));
    for [old, new] in [KeyUsage::OID, ExtendedKeyUsage::OID].map(values) {
        assert_eq!(old, new);
    }
    if let [Some(old), new] = values(SubjectAltName::OID)
        && Some(old) != new
    {
        let names = |der| AnyRef::from_der(der).expect("a list was extended").value();
        assert!(role == Role::Client && new.is_some_and(|it| names(it).starts_with(names(old))));
    }
}

fn has_signed(issuer: &CertificateDer<'_>, own: &[u8], trust: &Trust) -> Option<bool> {
    let key_info = webpki::anchor_from_trusted_cert(issuer).ok()?.subject_public_key_info;
    let (key, fields) = (split(&key_info).pop()?, Fields::parse(own)?);
    // A bit string begins with the number of its unused bits.
    let key = AnyRef::from_der(&key).ok()?.value().get(1..)?;
    let (body, signature) = (fields.body.to_der().ok()?, fields.signature.value().get(1..)?);
    Some(trust.algorithms.all.iter().any(|it| it.verify_signature(key, &body, signature).is_ok()))
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn no_certificate_violates_the_invariants() {
        scatterhoard_fuzz::run_bounded("certificates", &[], certificates);
    }

    #[test]
    fn an_unreadable_extension_hides_no_restriction() {
        let chain =
            include_bytes!("../../../../tests/fuzz/corpus/certificates/server-with-long-id");
        let chain = split(chain);
        assert!(Certificate::parse(&chain[0]).is_none());
        let lenient = WebPkiSupportedAlgorithms { all: &[&AnySignature], mapping: &[] };
        let trust = Trust::of(chain[1..].to_vec(), lenient);
        let verify = |role| trust.verify(&EndEntity::new(&chain[0], role)?, &[], NOW);
        assert_eq!(verify(Role::Client), Err(rustls::CertificateError::InvalidPurpose.into()));
        assert_eq!(verify(Role::Server), Ok(()));
    }
}
