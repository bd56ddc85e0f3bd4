//! The causes and remedies of refused connections, in the terms of ZooKeeper's clients.

use crate::tls::trust::{self, refuse_certificate};
use rustls::pki_types::CertificateDer;
use rustls::{AlertDescription, CertificateError, Error};
use x509_parser::parse_x509_certificate;
use x509_parser::prelude::X509Version;
use x509_parser::public_key::PublicKey;

const MIN_RSA_KEY_BITS: usize = 2048;

pub(crate) const PLAIN_TEXT_REFUSAL: &str = "it sends plain text to the TLS listener; turn TLS on \
    in the client (zookeeper.client.secure=true in Java, use_ssl=True in kazoo), or connect to \
    ZooKeeperAddr";

/// Refuses certificates that Java accepts, and for which the errors of rustls name no remedy.
pub(super) fn check_supported(holder: &CertificateDer<'_>) -> Result<(), Error> {
    let (_, parsed) = parse_x509_certificate(holder).map_err(|_| CertificateError::BadEncoding)?;
    let reason = match parsed.public_key().parsed() {
        _ if parsed.version() != X509Version::V3 => {
            "its certificate is not X.509 version 3; sign the same request again with an \
             extension, for example with `openssl x509 -req -extfile <(echo \
             extendedKeyUsage=clientAuth)`"
        }
        Ok(PublicKey::RSA(key)) if significant_bits(key.modulus) < MIN_RSA_KEY_BITS => {
            "its RSA key is too short; issue a certificate for a key of at least 2048 bits"
        }
        _ => return Ok(()),
    };
    Err(refuse_certificate(reason.to_owned()))
}

fn significant_bits(integer: &[u8]) -> usize {
    8 * integer.iter().skip_while(|byte| **byte == 0).count()
}

pub(crate) fn describe_refusal(error: &Error) -> String {
    let text = match error {
        Error::NoCertificatesPresented => {
            "it has sent no certificate; give it a key store with one that ZooKeeper.Tls.Ca \
             trusts (Java sends no other, and no DSA key), or set ClientAuth to want"
        }
        Error::InvalidCertificate(
            CertificateError::UnknownIssuer | CertificateError::BadSignature,
        ) => {
            "its certificate is not from a trusted CA; add the CA, or a self-signed certificate \
             itself, to ZooKeeper.Tls.Ca"
        }
        Error::InvalidCertificate(
            CertificateError::UnsupportedSignatureAlgorithmContext { .. }
            | CertificateError::UnsupportedSignatureAlgorithmForPublicKeyContext { .. },
        ) => {
            "its certificate uses an unsupported algorithm, such as SHA-1, DSA or P-521; issue it \
             again with SHA-256, and with RSA, P-256 or P-384"
        }
        Error::PeerIncompatible(reason) => {
            return format!(
                "it offers neither TLS 1.3, nor TLS 1.2 with ECDHE and AES-GCM or ChaCha20 for the \
                 key type of the listener ({reason:?}); check its protocols and cipher suites"
            );
        }
        Error::AlertReceived(
            AlertDescription::UnknownCA
            | AlertDescription::BadCertificate
            | AlertDescription::CertificateUnknown,
        ) => {
            "it refuses the listener's certificate; add its CA to the client's trust store, and \
             check that it has the host name that the client connects to"
        }
        error => return trust::describe_refusal(error),
    };
    text.to_owned()
}
