//! The ECDSA that OpenSSL has and ring lacks: keys on the curve P-521, and signatures over SHA-512.

use std::sync::{Arc, LazyLock};

use p521::ecdsa::signature::hazmat::PrehashVerifier as _;
use p521::ecdsa::signature::{self, Signer as _};
use rustls::crypto::WebPkiSupportedAlgorithms;
use rustls::pki_types::{
    AlgorithmIdentifier, InvalidSignature, PrivateKeyDer, SignatureVerificationAlgorithm,
    SubjectPublicKeyInfoDer, alg_id,
};
use rustls::sign::{Signer, SigningKey, public_key_to_spki};
use rustls::{SignatureAlgorithm, SignatureScheme};
use sha2::{Digest as _, Sha256, Sha384, Sha512};

type Algorithm = &'static dyn SignatureVerificationAlgorithm;

/// In TLS 1.2, a scheme names only the hash. TLS 1.3 uses the first algorithm of a scheme, so that has its curve.
const ADDED: [(SignatureScheme, Algorithm); 5] = [
    (SignatureScheme::ECDSA_NISTP521_SHA512, &Ecdsa(Curve::P521, Hash::Sha512)),
    (SignatureScheme::ECDSA_NISTP521_SHA512, &Ecdsa(Curve::P384, Hash::Sha512)),
    (SignatureScheme::ECDSA_NISTP521_SHA512, &Ecdsa(Curve::P256, Hash::Sha512)),
    (SignatureScheme::ECDSA_NISTP384_SHA384, &Ecdsa(Curve::P521, Hash::Sha384)),
    (SignatureScheme::ECDSA_NISTP256_SHA256, &Ecdsa(Curve::P521, Hash::Sha256)),
];

/// The algorithms of ring, followed by the slower ones of this module.
pub(crate) static ALGORITHMS: LazyLock<WebPkiSupportedAlgorithms> = LazyLock::new(|| {
    #[expect(deprecated, reason = "see `provider`")]
    let of_ring = rustls::crypto::ring::default_provider().signature_verification_algorithms;
    let schemes = of_ring.mapping.iter().copied();
    let schemes = schemes.chain([(SignatureScheme::ECDSA_NISTP521_SHA512, &[][..])]);
    let mapping = schemes.map(|(scheme, first)| {
        let added = ADDED.into_iter().filter(|it| it.0 == scheme).map(|it| it.1);
        (scheme, &*Vec::from_iter(first.iter().copied().chain(added)).leak())
    });
    WebPkiSupportedAlgorithms {
        all: Vec::from_iter(of_ring.all.iter().copied().chain(ADDED.map(|it| it.1))).leak(),
        mapping: Vec::from_iter(mapping).leak(),
    }
});

#[derive(Debug)]
struct Ecdsa(Curve, Hash);

#[derive(Debug)]
enum Curve {
    P256,
    P384,
    P521,
}

#[derive(Debug)]
enum Hash {
    Sha256,
    Sha384,
    Sha512,
}

impl Curve {
    fn verify(&self, key: &[u8], hash: &[u8], der: &[u8]) -> signature::Result<()> {
        match self {
            Self::P256 => p256::ecdsa::VerifyingKey::from_sec1_bytes(key)?
                .verify_prehash(hash, &p256::ecdsa::Signature::from_der(der)?),
            Self::P384 => p384::ecdsa::VerifyingKey::from_sec1_bytes(key)?
                .verify_prehash(hash, &p384::ecdsa::Signature::from_der(der)?),
            Self::P521 => p521::ecdsa::VerifyingKey::from_sec1_bytes(key)?
                .verify_prehash(hash, &p521::ecdsa::Signature::from_der(der)?),
        }
    }
}

impl SignatureVerificationAlgorithm for Ecdsa {
    fn verify_signature(
        &self,
        public_key: &[u8],
        message: &[u8],
        signature: &[u8],
    ) -> Result<(), InvalidSignature> {
        let hash = match self.1 {
            Hash::Sha256 => Sha256::digest(message).to_vec(),
            Hash::Sha384 => Sha384::digest(message).to_vec(),
            Hash::Sha512 => Sha512::digest(message).to_vec(),
        };
        self.0.verify(public_key, &hash, signature).map_err(|_| InvalidSignature)
    }

    fn public_key_alg_id(&self) -> AlgorithmIdentifier {
        match self.0 {
            Curve::P256 => alg_id::ECDSA_P256,
            Curve::P384 => alg_id::ECDSA_P384,
            Curve::P521 => alg_id::ECDSA_P521,
        }
    }

    fn signature_alg_id(&self) -> AlgorithmIdentifier {
        match self.1 {
            Hash::Sha256 => alg_id::ECDSA_SHA256,
            Hash::Sha384 => alg_id::ECDSA_SHA384,
            Hash::Sha512 => alg_id::ECDSA_SHA512,
        }
    }
}

/// Returns `None` unless it is a key on P-521.
pub(crate) fn load_key(key: &PrivateKeyDer<'_>) -> Option<Arc<dyn SigningKey>> {
    Some(Arc::new(Key(p521::SecretKey::from_der(key.secret_der()).ok()?.into())))
}

#[derive(Clone, Debug)]
struct Key(p521::ecdsa::SigningKey);

impl SigningKey for Key {
    fn choose_scheme(&self, offered: &[SignatureScheme]) -> Option<Box<dyn Signer>> {
        offered.contains(&self.scheme()).then(|| Box::new(self.clone()) as _)
    }

    fn public_key(&self) -> Option<SubjectPublicKeyInfoDer<'_>> {
        let is_compressed = false;
        let point = self.0.verifying_key().to_sec1_point(is_compressed);
        Some(public_key_to_spki(&alg_id::ECDSA_P521, point))
    }

    fn algorithm(&self) -> SignatureAlgorithm {
        SignatureAlgorithm::ECDSA
    }
}

impl Signer for Key {
    fn sign(&self, message: &[u8]) -> Result<Vec<u8>, rustls::Error> {
        let signature: signature::Result<p521::ecdsa::DerSignature> = self.0.try_sign(message);
        let signature = signature.map_err(|error| rustls::Error::General(error.to_string()))?;
        Ok(signature.as_bytes().to_vec())
    }

    fn scheme(&self) -> SignatureScheme {
        SignatureScheme::ECDSA_NISTP521_SHA512
    }
}
