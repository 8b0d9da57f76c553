//! Finds the blocks of a PEM file (RFC 7468), whatever its line ends, indentation and text encoding.
//!
//! rustls only decodes them. Its own search silently skips a block after a byte order mark, an indented one, and one that
//! `cat` has joined to the line before; clients would then get a part of a chain.

use std::collections::BTreeSet;
use std::fs::File;
use std::io::Read as _;
use std::path::Path;

use rustls::pki_types::pem::PemObject;
use rustls::pki_types::{CertificateDer, PrivateKeyDer};

use super::Cause;

/// About twenty times the size of all public authorities.
const FILE_BYTES_MAX: u64 = 4 << 20;

const BEGIN: &str = "-----BEGIN ";
const END: &str = "-----END ";
const DASHES: &str = "-----";

/// The start of [`BEGIN`] in base64, as a Secret of Kubernetes shows it.
const BEGIN_IN_BASE64: &[u8] = b"LS0tLS1CRUdJ";

/// PKCS#8, PKCS#1, SEC1, and PKCS#8 with a passphrase.
const KEY_LABELS: [&str; 4] =
    ["PRIVATE KEY", "RSA PRIVATE KEY", "EC PRIVATE KEY", "ENCRYPTED PRIVATE KEY"];

/// The blocks of a file; at least one.
pub(crate) struct Blocks(Vec<Block>);

struct Block {
    line: usize,
    label: String,
    /// Without white space.
    body: String,
}

impl Blocks {
    pub(super) fn read(path: &Path) -> Result<Self, Cause> {
        let mut bytes = Vec::new();
        if File::open(path)?.take(FILE_BYTES_MAX).read_to_end(&mut bytes)? as u64 == FILE_BYTES_MAX
        {
            return Err(Cause::TooLarge);
        }
        Self::parse(&bytes)
    }

    pub(crate) fn parse(bytes: &[u8]) -> Result<Self, Cause> {
        // Blocks are ASCII, so this decodes UTF-16, and removes byte order marks. A text decoder would miss a block
        // that was appended in another encoding.
        let ascii = bytes.iter().filter(|byte| matches!(byte, 1..0x80));
        let blocks = split(&ascii.copied().map(char::from).collect::<String>())?;
        match bytes.trim_ascii() {
            _ if !blocks.is_empty() => Ok(Self(blocks)),
            [] => Err(Cause::Empty),
            // A sequence of ASN.1.
            [0x30, ..] if !bytes.is_ascii() => Err(Cause::Binary),
            text if text.starts_with(BEGIN_IN_BASE64) => Err(Cause::Base64),
            _ => Err(Cause::NotPem),
        }
    }

    pub(crate) fn certificates(&self) -> Result<Vec<CertificateDer<'static>>, Cause> {
        match self.labelled(&["CERTIFICATE"]).as_slice() {
            [] if self.labelled(&KEY_LABELS).is_empty() => Err(self.missing("certificate")),
            [] => Err(Cause::OnlyKey),
            blocks => blocks.iter().map(|block| block.decode()).collect(),
        }
    }

    pub(super) fn private_key(&self) -> Result<PrivateKeyDer<'static>, Cause> {
        match self.labelled(&KEY_LABELS).as_slice() {
            [] => Err(self.missing("private key in PKCS#8, PKCS#1 or SEC1")),
            [key] if key.label.starts_with("ENCRYPTED") || key.body.starts_with("Proc-Type:") => {
                Err(Cause::EncryptedKey)
            }
            [key] => key.decode(),
            _ => Err(Cause::SeveralKeys),
        }
    }

    fn labelled(&self, labels: &[&str]) -> Vec<&Block> {
        self.0.iter().filter(|block| labels.contains(&block.label.as_str())).collect()
    }

    fn missing(&self, expected: &'static str) -> Cause {
        let labels: BTreeSet<_> = self.0.iter().map(|block| block.label.as_str()).collect();
        Cause::Missing { expected, found: Vec::from_iter(labels).join(", ") }
    }
}

impl Block {
    fn decode<T: PemObject>(&self) -> Result<T, Cause> {
        let Self { line, label, body } = self;
        let text = format!("{BEGIN}{label}{DASHES}\n{body}\n{END}{label}{DASHES}\n");
        T::from_pem_slice(text.as_bytes()).map_err(|_| Cause::Damaged(*line))
    }
}

fn split(text: &str) -> Result<Vec<Block>, Cause> {
    let mut parts = text.split(BEGIN);
    let (mut blocks, mut line, mut between) = (Vec::new(), 1, parts.next().unwrap_or_default());
    loop {
        if let Some((before, _)) = between.split_once(END) {
            return Err(Cause::Incomplete(line + before.matches('\n').count()));
        }
        line += between.matches('\n').count();
        let Some(part) = parts.next() else { return Ok(blocks) };
        let (label, rest) = part.split_once(DASHES).ok_or(Cause::Incomplete(line))?;
        let end = format!("{END}{label}{DASHES}");
        let (body, after) = rest.split_once(&end).ok_or(Cause::Incomplete(line))?;
        // An authority that is commented out must not be trusted.
        if !between.rsplit(['\n', '\r']).next().is_some_and(|start| start.contains('#')) {
            let body = body.split_whitespace().collect();
            blocks.push(Block { line, label: label.to_owned(), body });
        }
        (line, between) = (line + body.matches('\n').count(), after);
    }
}
