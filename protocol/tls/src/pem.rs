//! Reads certificates and private keys from PEM files. Each error names the file and the cause.

mod blocks;
mod certificate;

use std::cmp::Reverse;
use std::path::{Path, PathBuf};
use std::sync::Arc;
use std::{fs, io};

use rustls::RootCertStore;
use rustls::crypto::CryptoProvider;
use rustls::pki_types::{CertificateDer, UnixTime};
use rustls::sign::{CertifiedKey, SigningKey};

pub(crate) use self::blocks::Blocks;
pub use self::certificate::Certificate;

/// Reason why a file with certificates or a key cannot be used.
#[derive(Debug, thiserror::Error)]
#[error("{}: {cause}", path.display())]
pub struct PemError {
    path: PathBuf,
    cause: Cause,
}

#[derive(Debug, thiserror::Error)]
pub(crate) enum Cause {
    #[error("cannot read the file: {0}")]
    Unreadable(#[from] io::Error),
    #[error("cannot read the folder: {0}")]
    Folder(io::Error),
    #[error("the file is too large for certificates or a key")]
    TooLarge,
    #[error("the file is empty")]
    Empty,
    #[error(
        "the file is DER or PKCS#12, not PEM; convert it with `openssl x509 -inform der`, `openssl pkey \
         -inform der` or `openssl pkcs12 -nodes`"
    )]
    Binary,
    #[error("the whole file is encoded in base64; decode it with `base64 -d`")]
    Base64,
    #[error("the file is not PEM: it has no line -----BEGIN …-----")]
    NotPem,
    #[error("the block in line {0} is incomplete: its BEGIN or END line is missing or damaged")]
    Incomplete(usize),
    #[error("the block in line {0} is damaged: it is not valid base64")]
    Damaged(usize),
    #[error("the file has a private key, but no certificate; are the files swapped?")]
    OnlyKey,
    #[error("the file has no {expected}, only: {found}")]
    Missing { expected: &'static str, found: String },
    #[error("the private key is encrypted; decrypt it with `openssl pkey`")]
    EncryptedKey,
    #[error("the file has several private keys")]
    SeveralKeys,
    #[error(
        "the private key is damaged or not supported; use RSA with 2048, 3072 or 4096 bits, ECDSA with the \
         named curve P-256, P-384 or P-521, or Ed25519"
    )]
    UnsupportedKey,
    #[error("certificate {0} of the file is not valid X.509")]
    InvalidCertificate(usize),
    #[error("the private key does not match the certificate in {}", .0.display())]
    Mismatch(PathBuf),
    #[error("the certificate expired at {0}")]
    Expired(String),
    #[error("the certificate is not valid before {0}; check the clock of this machine")]
    NotYetValid(String),
}

impl Cause {
    fn in_file(self, path: &Path) -> PemError {
        PemError { path: path.to_owned(), cause: self }
    }
}

/// True if this program can use TLS: it has the feature `ring`.
pub const HAS_PROVIDER: bool = cfg!(feature = "ring");

/// The cryptography of all TLS connections. It does not depend on the default provider of the process.
///
/// # Panics
/// Without [`HAS_PROVIDER`].
#[must_use]
pub fn provider() -> Arc<CryptoProvider> {
    #[cfg(feature = "ring")]
    #[expect(deprecated, reason = "ring has no post-quantum key exchange, but is far smaller")]
    {
        use rustls::crypto::ring::kx_group::{SECP256R1, SECP384R1, X25519};
        // rustls offers P-384 first, which costs more than all the rest of a handshake.
        let kx_groups = vec![X25519, SECP256R1, SECP384R1];
        Arc::new(CryptoProvider {
            kx_groups,
            signature_verification_algorithms: *crate::ecdsa::ALGORITHMS,
            ..rustls::crypto::ring::default_provider()
        })
    }
    #[cfg(not(feature = "ring"))]
    panic!("TLS needs the feature `ring` of scatterhoard-tls")
}

/// As [`provider`], without the key exchange P-384. A server of rustls would ask every client for it, whatever the order.
///
/// # Panics
/// Without [`HAS_PROVIDER`].
#[must_use]
pub fn server_provider() -> Arc<CryptoProvider> {
    let mut provider = Arc::unwrap_or_clone(provider());
    provider.kx_groups.retain(|group| group.name() != rustls::NamedGroup::secp384r1);
    Arc::new(provider)
}

/// Reads the certificates of a file, in their order. Other blocks, and text between blocks, are ignored.
///
/// # Errors
/// The file is unreadable or damaged, or has no certificate.
pub fn read_certificates(path: &Path) -> Result<Vec<CertificateDer<'static>>, PemError> {
    Blocks::read(path).and_then(|it| it.certificates()).map_err(|cause| cause.in_file(path))
}

/// Reads the certificates of trusted authorities.
///
/// # Errors
/// As [`read_certificates`].
pub fn read_roots(path: &Path) -> Result<RootCertStore, PemError> {
    let mut roots = RootCertStore::empty();
    roots.add_parsable_certificates(read_valid_certificates(path)?);
    Ok(roots)
}

pub(crate) fn read_valid_certificates(
    path: &Path,
) -> Result<Vec<CertificateDer<'static>>, PemError> {
    let certificates = read_certificates(path)?;
    match certificates.iter().position(|it| webpki::anchor_from_trusted_cert(it).is_err()) {
        Some(at) => Err(Cause::InvalidCertificate(at + 1).in_file(path)),
        None => Ok(certificates),
    }
}

/// Reads the files of a folder that OpenSSL would find: those with the names that `openssl rehash` gives. Like OpenSSL, it
/// skips those that are unusable, such as links to removed files.
pub(crate) fn read_hashed_folder(folder: &Path) -> Result<Vec<CertificateDer<'static>>, PemError> {
    let is_hashed = |path: &PathBuf| {
        let name = path.file_name().and_then(|name| name.to_str()?.split_once('.'));
        name.is_some_and(|(hash, number)| {
            hash.len() == 8
                && u32::from_str_radix(hash, 16).is_ok()
                && number.parse::<u32>().is_ok()
        })
    };
    let paths = fs::read_dir(folder).and_then(|all| all.map(|it| Ok(it?.path())).collect());
    let mut paths: Vec<_> = paths.map_err(|error| Cause::Folder(error).in_file(folder))?;
    paths.retain(is_hashed);
    paths.sort_unstable();
    Ok(paths.iter().filter_map(|path| read_valid_certificates(path).ok()).flatten().collect())
}

/// Appends the intermediate authorities among `known` to a certificate that has no chain, as OpenSSL does.
pub fn complete_chain(chain: &mut Vec<CertificateDer<'static>>, known: &[CertificateDer<'static>]) {
    let [own] = chain.as_slice() else { return };
    let mut last = Certificate::parse(own);
    let mut known =
        Vec::from_iter(known.iter().filter_map(|it| Some((it, Certificate::parse(it)?))));
    known.retain(|(_, it)| it.is_authority() && !it.is_issued_by(it));
    // Of an authority that was renewed, the newest certificate.
    known.sort_by_key(|(_, it)| Reverse(it.expiry()));
    while let Some(at) = last.and_then(|last| known.iter().position(|it| last.is_issued_by(&it.1)))
    {
        let (der, issuer) = known.remove(at);
        chain.push(der.clone());
        last = Some(issuer);
    }
}

/// Reads a certificate with its chain, and its private key. Both may be in one file.
///
/// # Errors
/// A file cannot be used, the key belongs to none of the certificates, or its certificate is not valid now.
pub fn read_identity(cert: &Path, key: &Path) -> Result<CertifiedKey, PemError> {
    read_identity_at(cert, key, UnixTime::now()).map(|(identity, _)| identity)
}

/// As [`read_identity`], with the caller's clock. Also returns the certificate of the key.
///
/// # Errors
/// As [`read_identity`].
pub fn read_identity_at(
    cert: &Path,
    key: &Path,
    now: UnixTime,
) -> Result<(CertifiedKey, Certificate), PemError> {
    let mut chain = read_certificates(cert)?;
    let signing_key = read_key(key).map_err(|cause| cause.in_file(key))?;
    let parsed = chain.iter().zip(1..).map(|(der, number)| {
        Certificate::parse(der).ok_or_else(|| Cause::InvalidCertificate(number).in_file(cert))
    });
    let mut parsed = parsed.collect::<Result<Vec<_>, _>>()?;
    // `CertifiedKey::keys_match` rejects version 1 of X.509, which `openssl x509 -req` writes and many clients accept.
    let public_key = signing_key.public_key();
    let at = public_key.and_then(|key| parsed.iter().position(|it| it.has_public_key(&key)));
    let at = at.ok_or_else(|| Cause::Mismatch(cert.to_owned()).in_file(key))?;
    // Some authorities deliver the chain with the root first.
    chain[..=at].reverse();
    let own = parsed.swap_remove(at);
    own.check_validity(now).map_err(|cause| cause.in_file(cert))?;
    Ok((CertifiedKey::new(chain, signing_key), own))
}

fn read_key(path: &Path) -> Result<Arc<dyn SigningKey>, Cause> {
    let key = Blocks::read(path)?.private_key()?;
    let loaded = provider().key_provider.load_private_key(key.clone_key()).ok();
    #[cfg(feature = "ring")]
    let loaded = loaded.or_else(|| crate::ecdsa::load_key(&key));
    loaded.ok_or(Cause::UnsupportedKey)
}
