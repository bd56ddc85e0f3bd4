//! The causes and remedies of refused connections, in the terms of ZooKeeper's clients.

use rustls::{AlertDescription, CertificateError, Error};
use zabkeeper_runtime_mio::tls::parts::describe_refusal_with_tls12;

pub(crate) const PLAIN_TEXT_REFUSAL: &str = "it sends plain text to the TLS listener; turn TLS on \
    in the client (zookeeper.client.secure=true in Java, use_ssl=True in kazoo), or connect to \
    the plain client port";

pub(crate) fn describe_refusal(error: &Error) -> String {
    let text = match error {
        Error::NoCertificatesPresented => {
            "it has sent no certificate; give it a key store with one that the listener \
             trusts (Java sends no other, and no DSA key), or set ClientAuth to want"
        }
        Error::InvalidCertificate(
            CertificateError::UnknownIssuer | CertificateError::BadSignature,
        ) => {
            "its certificate is not from a trusted CA; add the CA, or a self-signed certificate \
             itself, to the listener's trusted certificates"
        }
        Error::InvalidCertificate(
            CertificateError::UnsupportedSignatureAlgorithmContext { .. }
            | CertificateError::UnsupportedSignatureAlgorithmForPublicKeyContext { .. },
        ) => {
            "its certificate uses an unsupported algorithm, such as SHA-1, DSA or P-521; issue it \
             again with SHA-256, and with RSA, P-256 or P-384"
        }
        Error::AlertReceived(
            AlertDescription::UnknownCA
            | AlertDescription::BadCertificate
            | AlertDescription::CertificateUnknown,
        ) => {
            "it refuses the listener's certificate; add its CA to the client's trust store, and \
             check that it has the host name that the client connects to"
        }
        error => return describe_refusal_with_tls12(error),
    };
    text.to_owned()
}
