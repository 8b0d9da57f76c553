//! Splits a certificate into its fields (RFC 5280, 4.1), without decoding their values.
//!
//! [`Certificate`](crate::Certificate) refuses some values that webpki accepts, such as a very long id. They must not
//! hide a restriction.

use x509_cert::der::asn1::AnyRef;
use x509_cert::der::oid::ObjectIdentifier;
use x509_cert::der::oid::db::rfc4519::COMMON_NAME;
use x509_cert::der::{Decode as _, Encode as _, Tag, TagNumber, Tagged as _};
use x509_cert::ext::pkix::name::DirectoryString;
use x509_cert::name::Name;

/// The optional fields of a `TBSCertificate`.
const VERSION: Tag = Tag::ContextSpecific { constructed: true, number: TagNumber(0) };
pub(super) const EXTENSIONS: Tag = Tag::ContextSpecific { constructed: true, number: TagNumber(3) };

/// The integer 2 in DER.
const VERSION_3: &[u8] = &[2, 1, 2];

const SUBJECT_INDEX: usize = 5;

pub(super) struct Fields<'a> {
    /// The `TBSCertificate`.
    pub(super) body: AnyRef<'a>,
    /// Its fields before the extensions. They begin with version 3 if it names no version.
    pub(super) basic: Vec<AnyRef<'a>>,
    pub(super) extensions: Vec<RawExtension<'a>>,
    pub(super) algorithm: AnyRef<'a>,
    pub(super) signature: AnyRef<'a>,
}

pub(super) struct RawExtension<'a> {
    pub(super) whole: AnyRef<'a>,
    id: &'a [u8],
    pub(super) value: &'a [u8],
}

impl<'a> Fields<'a> {
    /// `None` if the certificate is malformed.
    pub(super) fn parse(der: &'a [u8]) -> Option<Self> {
        let [body, algorithm, signature] =
            Vec::<AnyRef<'_>>::from_der(der).ok()?.try_into().ok()?;
        let mut basic: Vec<AnyRef<'_>> = body.decode_as().ok()?;
        let extensions = match basic.pop_if(|it| it.tag() == EXTENSIONS) {
            Some(field) => Vec::from_der(field.value()).ok()?,
            None => Vec::new(),
        };
        // In a copy without the last list of extensions, another one would take its place.
        if basic.iter().any(|it| it.tag() == EXTENSIONS) {
            return None;
        }
        if basic.first()?.tag() != VERSION {
            basic.insert(0, AnyRef::new(VERSION, VERSION_3).ok()?);
        }
        let extensions = extensions.into_iter().map(RawExtension::parse).collect::<Option<_>>()?;
        Some(Self { body, basic, extensions, algorithm, signature })
    }

    /// The first extension with this id.
    pub(super) fn extension(&self, id: ObjectIdentifier) -> Option<&RawExtension<'a>> {
        self.extensions.iter().find(|it| it.is(id))
    }

    /// The readable common names of the subject. Others select no user either.
    pub(super) fn common_names(&self) -> Vec<String> {
        let subject = self.basic.get(SUBJECT_INDEX).and_then(|it| it.decode_as::<Name>().ok());
        let names = subject.iter().flat_map(Name::iter).filter(|it| it.oid == COMMON_NAME);
        let texts = names.filter_map(|it| DirectoryString::from_der(&it.value.to_der().ok()?).ok());
        texts.map(String::from).collect()
    }
}

impl<'a> RawExtension<'a> {
    fn parse(whole: AnyRef<'a>) -> Option<Self> {
        let parts: Vec<AnyRef<'a>> = whole.decode_as().ok()?;
        let ([id, value] | [id, _, value]) = *parts.as_slice() else { return None };
        let has_types = id.tag() == Tag::ObjectIdentifier && value.tag() == Tag::OctetString;
        has_types.then(|| Self { whole, id: id.value(), value: value.value() })
    }

    pub(super) fn is(&self, id: ObjectIdentifier) -> bool {
        self.id == id.as_bytes()
    }
}
