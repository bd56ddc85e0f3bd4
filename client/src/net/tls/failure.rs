//! The cause and the remedy of a failed TLS connection. In the texts, "it" is the other side, so
//! that they fit after its address on clients and on nodes.

use super::ensemble_name::{EnsembleName, NameHolder};
use rustls::pki_types::UnixTime;
use rustls::{AlertDescription, CertificateError, Error, InvalidMessage};
use std::{fmt, io};
use x509_parser::time::ASN1Time;

/// Limits the length of a message about a certificate with many names.
const MAX_LISTED_NAMES: usize = 4;

/// The cause inside the [`io::Error`] with which a TLS connection has ended.
#[derive(Clone, PartialEq, Debug)]
pub enum TlsFailure {
    /// One side has refused what the other has sent.
    Protocol(Error),
    /// The other side has closed the connection before the end of the handshake, without an alert.
    ClosedInHandshake,
}

impl TlsFailure {
    /// `None` if the error has nothing to do with TLS.
    pub fn of(error: &io::Error) -> Option<&Self> {
        error.get_ref()?.downcast_ref()
    }

    /// True if the other side has behaved like a node without TLS.
    pub fn suggests_plain_text(&self) -> bool {
        match self {
            Self::Protocol(error) => is_plain_text(error),
            Self::ClosedInHandshake => true,
        }
    }

    /// True if every further attempt will fail until somebody changes a certificate or a setting.
    pub fn is_misconfiguration(&self) -> bool {
        match self {
            Self::Protocol(Error::InvalidCertificate(_) | Error::PeerIncompatible(_)) => true,
            Self::Protocol(Error::AlertReceived(alert)) => describe_alert(*alert).is_some(),
            Self::Protocol(error) => is_plain_text(error),
            Self::ClosedInHandshake => false,
        }
    }
}

impl From<TlsFailure> for io::Error {
    fn from(failure: TlsFailure) -> Self {
        let kind = match failure {
            TlsFailure::Protocol(_) => io::ErrorKind::InvalidData,
            TlsFailure::ClosedInHandshake => io::ErrorKind::UnexpectedEof,
        };
        Self::new(kind, failure)
    }
}

impl fmt::Display for TlsFailure {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        match self {
            Self::Protocol(error) => f.write_str(&describe_error(error)),
            Self::ClosedInHandshake => f.write_str(
                "it closed the connection during the TLS handshake; if it runs without Tls, \
                 connect without TLS, and otherwise see its log",
            ),
        }
    }
}

impl std::error::Error for TlsFailure {}

const fn is_plain_text(error: &Error) -> bool {
    matches!(
        error,
        Error::InvalidMessage(
            InvalidMessage::InvalidContentType | InvalidMessage::UnknownProtocolVersion
        )
    )
}

/// The cause of an error of rustls, and its remedy.
pub fn describe_error(error: &Error) -> String {
    let text = match error {
        Error::InvalidCertificate(error) => return describe_certificate_error(error),
        Error::AlertReceived(alert) => match describe_alert(*alert) {
            Some(text) => text,
            None => return format!("it ended TLS with the alert {alert:?}; see its log"),
        },
        Error::NoCertificatesPresented => {
            "it has sent no certificate, but this port needs that of a node; clients connect to \
             the RequestAddr"
        }
        Error::PeerIncompatible(_) => {
            "it does not offer TLS 1.3 with X25519 or P-256; update its TLS library"
        }
        error if is_plain_text(error) => {
            "it does not use TLS on this port; configure Tls on the node, or connect without \
             --tls and ZABKEEPER_TLS"
        }
        error => return format!("TLS has failed: {error}; check the network between the two"),
    };
    text.to_owned()
}

/// `None` for an alert that is not about certificates or settings.
const fn describe_alert(alert: AlertDescription) -> Option<&'static str> {
    Some(match alert {
        // A CA with the same name as the right one causes a wrong signature.
        AlertDescription::UnknownCA | AlertDescription::DecryptError => {
            "it does not trust the CA of our certificate; use a certificate from its CA, with all \
             intermediate CAs, or add our CA to its ca.crt"
        }
        AlertDescription::CertificateExpired => {
            "it refuses our certificate as expired or not yet valid; check the dates with \
             `zabkeeper certs show`, and renew it or correct the clocks"
        }
        AlertDescription::UnsupportedCertificate => {
            "it refuses our certificate for a missing extended key usage; a node needs serverAuth \
             and clientAuth, a client needs clientAuth"
        }
        AlertDescription::BadCertificate
        | AlertDescription::CertificateUnknown
        | AlertDescription::CertificateRevoked
        | AlertDescription::AccessDenied => {
            "it refuses our certificate; check with `zabkeeper certs show` that it has the right \
             name and ensemble, and see the log of the other side"
        }
        AlertDescription::CertificateRequired => {
            "it requires the certificate of a node on this port; clients connect to the RequestAddr"
        }
        AlertDescription::ProtocolVersion | AlertDescription::HandshakeFailure => {
            "it does not accept TLS 1.3 with our algorithms; check that the address is a node's"
        }
        _ => return None,
    })
}

fn describe_certificate_error(error: &CertificateError) -> String {
    let text = match error {
        CertificateError::UnknownIssuer | CertificateError::BadSignature => {
            "its certificate is not from a trusted CA; give both sides the same ca.crt, and add \
             any intermediate CAs to the certificate's file"
        }
        CertificateError::ExpiredContext { time, not_after } => &format!(
            "its certificate expired on {}, and it is now {}; renew it",
            format_time(*not_after),
            format_time(*time)
        ),
        CertificateError::NotValidYetContext { time, not_before } => &format!(
            "its certificate is not valid before {}, and it is now {}; correct the clocks",
            format_time(*not_before),
            format_time(*time)
        ),
        CertificateError::NotValidForNameContext { expected, presented } => {
            &describe_wrong_name(&expected.to_str(), presented)
        }
        CertificateError::NotValidForName | CertificateError::ApplicationVerificationFailure => {
            "its certificate is not one of this ensemble, or not a node's; compare its names with \
             Tls.Ensemble and Tls.NodeNames"
        }
        CertificateError::InvalidPurpose | CertificateError::InvalidPurposeContext { .. } => {
            "its certificate lacks an extended key usage; a node needs serverAuth and clientAuth, \
             a client needs clientAuth"
        }
        error => &format!("its certificate is not usable ({error}); issue it again"),
    };
    text.to_owned()
}

fn describe_wrong_name(expected: &str, presented: &[String]) -> String {
    let ensemble_of_node = |name: &str| {
        let name = EnsembleName::parse(name).filter(|name| name.holder == NameHolder::Node);
        name.map(|name| name.ensemble)
    };
    let actual_ensemble = presented.iter().find_map(|name| ensemble_of_node(name));
    if let (Some(expected), Some(actual)) = (ensemble_of_node(expected), actual_ensemble) {
        return format!(
            "it is a node of the ensemble {actual}, not of {expected}; correct the address, or \
             use the certificates of that ensemble"
        );
    }
    if presented.is_empty() {
        return "its certificate has no subject alternative name, and a name in the CN does not \
                count; issue it again with a subjectAltName"
            .to_owned();
    }
    // The other side has chosen these names, and they may end up in a log.
    let names = presented.iter().take(MAX_LISTED_NAMES).map(|it| it.escape_default().to_string());
    format!(
        "its certificate is for {}, not for {expected} (wildcards do not count); add that name to \
         the certificate, or choose one of its DNS names with --tls-server-name",
        names.collect::<Vec<_>>().join(", ")
    )
}

fn format_time(time: UnixTime) -> String {
    let seconds = i64::try_from(time.as_secs()).unwrap_or(i64::MAX);
    ASN1Time::from_timestamp(seconds).map_or_else(|_| seconds.to_string(), |time| time.to_string())
}
