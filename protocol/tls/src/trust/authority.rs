//! The checks of authorities that webpki omits. It accepts every root without reading its dates and limits, and ignores
//! the extension `keyUsage`.

use rustls::pki_types::{CertificateDer, UnixTime};
use webpki::{Error, KeyUsage, RequiredEkuNotFoundContext, VerifiedPath};
use x509_cert::der::Decode as _;
use x509_cert::der::oid::AssociatedOid as _;
use x509_cert::der::oid::db::rfc5280::ANY_EXTENDED_KEY_USAGE;
use x509_cert::ext::pkix::{BasicConstraints, ExtendedKeyUsage};

use super::fields::Fields;
use crate::Certificate;

/// Leaves out what may issue no certificate.
pub(super) fn issuers<'a>(all: &[CertificateDer<'a>]) -> impl Iterator<Item = CertificateDer<'a>> {
    all.iter().filter(|it| may_issue(it)).cloned()
}

fn may_issue(der: &[u8]) -> bool {
    Certificate::parse(der).map_or_else(|| has_flag(der) == Some(true), |it| it.is_authority())
}

/// Reads the flag of an authority in a certificate that only webpki can parse, such as one with a date before 1970.
fn has_flag(der: &[u8]) -> Option<bool> {
    let constraints = Fields::parse(der)?.extension(BasicConstraints::OID)?.value;
    Some(BasicConstraints::from_der(constraints).ok()?.ca)
}

/// Checks the root of a chain, if it is among `listed`. One that was renewed may be there twice.
pub(super) fn check_root(
    listed: &[CertificateDer<'_>],
    path: &VerifiedPath<'_>,
    usage: KeyUsage,
    now: UnixTime,
) -> Result<(), Error> {
    let is_root = |it: &&CertificateDer<'_>| {
        webpki::anchor_from_trusted_cert(it).is_ok_and(|it| it == *path.anchor()) && may_issue(it)
    };
    // RFC 5280, 4.2.1.9: self-issued certificates do not count.
    let depth = path.intermediate_certificates().filter(|it| it.subject() != it.issuer()).count();
    let roots = listed.iter().filter(is_root).filter_map(|it| Certificate::parse(it));
    roots.map(|it| check(&it, depth, usage, now)).reduce(Result::or).unwrap_or(Ok(()))
}

fn check(root: &Certificate, depth: usize, usage: KeyUsage, time: UnixTime) -> Result<(), Error> {
    let (not_before, not_after) = (root.start(), root.expiry());
    if time < not_before {
        return Err(Error::CertNotValidYet { time, not_before });
    } else if time > not_after {
        return Err(Error::CertExpired { time, not_after });
    }
    let depth_max = root.extension::<BasicConstraints>().and_then(|it| it.path_len_constraint);
    if depth_max.is_some_and(|max| depth > max.into()) {
        return Err(Error::PathLenConstraintViolated);
    }
    let Some(ExtendedKeyUsage(purposes)) = root.extension() else { return Ok(()) };
    let present =
        Vec::from_iter(purposes.iter().map(|it| Vec::from_iter(it.arcs().map(|it| it as usize))));
    if purposes.contains(&ANY_EXTENDED_KEY_USAGE) || present.contains(&usage.oid_values().collect())
    {
        return Ok(());
    }
    Err(Error::RequiredEkuNotFoundContext(RequiredEkuNotFoundContext { required: usage, present }))
}
