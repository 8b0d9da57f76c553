//! Error messages of TLS connections, each with its remedy.

use std::io;

use rustls::{AlertDescription, CertificateError, Error};

use super::{ClientTls, SettingNames};

impl ClientTls {
    /// Returns cause and remedy for an error of rustls; `None` for other errors. In TLS 1.3, a server rejects a client
    /// certificate after the client's handshake, so the first read fails.
    #[must_use]
    pub fn explain(&self, error: &io::Error) -> Option<String> {
        Some(describe(error.get_ref()?.downcast_ref()?, self.names))
    }

    /// Adds the remedy to any error of a handshake.
    #[must_use]
    pub fn handshake_error(&self, error: &io::Error) -> io::Error {
        io::Error::other(match error.get_ref().and_then(|inner| inner.downcast_ref()) {
            Some(Error::InvalidMessage(_)) => {
                "this port answers without TLS: connect without TLS, or give the server a certificate"
                    .to_owned()
            }
            Some(error) => describe(error, self.names),
            None => {
                // A socket reports its timeout as "resource temporarily unavailable".
                let is_timeout = error.kind() == io::ErrorKind::WouldBlock;
                let cause = if is_timeout { "timed out".to_owned() } else { error.to_string() };
                format!("no answer to the TLS handshake ({cause}); is it a port without TLS?")
            }
        })
    }
}

pub(super) fn describe(error: &Error, names: &SettingNames) -> String {
    let cert_file = names.cert_file;
    let text = match error {
        Error::InvalidCertificate(error) => describe_certificate(error, names),
        Error::AlertReceived(AlertDescription::CertificateRequired) => {
            format!("the server requires a client certificate: give it with {cert_file}")
        }
        Error::AlertReceived(
            alert @ (AlertDescription::UnknownCA
            | AlertDescription::BadCertificate
            | AlertDescription::CertificateExpired
            | AlertDescription::CertificateUnknown
            | AlertDescription::DecryptError
            | AlertDescription::UnsupportedCertificate),
        ) => format!(
            "the server rejected the client certificate ({alert:?}): {cert_file} needs a valid one for \
             clients, from a CA that the server trusts"
        ),
        Error::AlertReceived(AlertDescription::HandshakeFailure) => format!(
            "the server refused the handshake: it is a port without TLS, requires a client certificate \
             ({cert_file}), or has only outdated ciphers"
        ),
        other => other.to_string(),
    };
    format!("TLS: {text}")
}

fn describe_certificate(error: &CertificateError, names: &SettingNames) -> String {
    let SettingNames { ca_file, server_name, .. } = names;
    match error {
        // The signature is bad if another CA has the same name.
        CertificateError::UnknownIssuer | CertificateError::BadSignature => format!(
            "the server's certificate is from an unknown CA: give the certificate of that CA with {ca_file}"
        ),
        CertificateError::NotValidForNameContext { presented, .. } if presented.is_empty() => {
            "the server's certificate names no host: issue one with the server's name as subjectAltName"
                .to_owned()
        }
        CertificateError::NotValidForNameContext { .. } => {
            format!("{error}; connect to such a name, or give it with {server_name}")
        }
        CertificateError::ExpiredContext { .. } | CertificateError::NotValidYetContext { .. } => {
            format!("{error}; renew the server's certificate, or correct the clock")
        }
        _ => format!(
            "the server's certificate is invalid ({error}): it must be one for servers; \
             if it is self-signed, give it with {ca_file}"
        ),
    }
}
