//! Lets rustls refuse a certificate during the handshake, so that the other side gets an alert.

use super::error::{describe_unlisted, refuse_certificate};
use rustls::client::danger::{HandshakeSignatureValid, ServerCertVerified, ServerCertVerifier};
use rustls::crypto::{WebPkiSupportedAlgorithms, verify_tls12_signature, verify_tls13_signature};
use rustls::pki_types::{CertificateDer, ServerName, UnixTime};
use rustls::server::danger::{ClientCertVerified, ClientCertVerifier};
use rustls::{
    CertificateError, DigitallySignedStruct, DistinguishedName, Error, PeerIncompatible,
    SignatureScheme,
};
use std::{fmt, iter};
use x509_parser::parse_x509_certificate;
use x509_parser::prelude::X509Version;
use x509_parser::public_key::PublicKey;
use zabkeeper_client::parts::tls::provider;
use zabkeeper_tree::api::VerifiedIdentity;

pub const MIN_RSA_KEY_BITS: usize = 2048;

pub type Verdict = Result<VerifiedIdentity, Error>;

/// The certificates that a port accepts.
pub trait TrustPolicy: fmt::Debug + Send + Sync + 'static {
    /// Never returns [`VerifiedIdentity::Anonymous`].
    fn identify(&self, chain: &[CertificateDer<'_>], now: UnixTime) -> Verdict;

    /// The CAs that a certificate request names.
    fn ca_names(&self) -> &[DistinguishedName];
}

#[derive(Debug)]
pub(super) struct Verifier {
    trust: Box<dyn TrustPolicy>,
    is_mandatory: bool,
    algorithms: WebPkiSupportedAlgorithms,
}

impl Verifier {
    pub(super) fn new(trust: impl TrustPolicy, is_mandatory: bool) -> Self {
        let algorithms = provider().signature_verification_algorithms;
        Self { trust: Box::new(trust), is_mandatory, algorithms }
    }

    fn verify(
        &self,
        end_entity: &CertificateDer<'_>,
        intermediates: &[CertificateDer<'_>],
        now: UnixTime,
    ) -> Verdict {
        check_supported(end_entity)?;
        let chain: Vec<_> = iter::once(end_entity).chain(intermediates).cloned().collect();
        self.trust.identify(&chain, now)
    }
}

/// Refuses certificates that Java and OpenSSL accept, and for which the errors of rustls name no remedy.
pub fn check_supported(holder: &CertificateDer<'_>) -> Result<(), Error> {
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

pub fn significant_bits(integer: &[u8]) -> usize {
    8 * integer.iter().skip_while(|byte| **byte == 0).count()
}

impl ClientCertVerifier for Verifier {
    fn client_auth_mandatory(&self) -> bool {
        self.is_mandatory
    }

    fn root_hint_subjects(&self) -> &[DistinguishedName] {
        self.trust.ca_names()
    }

    fn verify_client_cert(
        &self,
        end_entity: &CertificateDer<'_>,
        intermediates: &[CertificateDer<'_>],
        now: UnixTime,
    ) -> Result<ClientCertVerified, Error> {
        self.verify(end_entity, intermediates, now).map(|_| ClientCertVerified::assertion())
    }

    fn verify_tls12_signature(
        &self,
        message: &[u8],
        cert: &CertificateDer<'_>,
        signature: &DigitallySignedStruct,
    ) -> Result<HandshakeSignatureValid, Error> {
        verify_tls12_signature(message, cert, signature, &self.algorithms)
    }

    fn verify_tls13_signature(
        &self,
        message: &[u8],
        cert: &CertificateDer<'_>,
        signature: &DigitallySignedStruct,
    ) -> Result<HandshakeSignatureValid, Error> {
        verify_tls13_signature(message, cert, signature, &self.algorithms)
    }

    fn supported_verify_schemes(&self) -> Vec<SignatureScheme> {
        self.algorithms.supported_schemes()
    }
}

impl ServerCertVerifier for Verifier {
    /// Ignores the dialled name: any node of the ensemble may answer at any address.
    fn verify_server_cert(
        &self,
        end_entity: &CertificateDer<'_>,
        intermediates: &[CertificateDer<'_>],
        _: &ServerName<'_>,
        _: &[u8],
        now: UnixTime,
    ) -> Result<ServerCertVerified, Error> {
        // The client library would answer a wrong name with a remedy that does not apply here.
        self.verify(end_entity, intermediates, now)
            .map(|_| ServerCertVerified::assertion())
            .map_err(|error| describe_unlisted(&error).map_or(error, refuse_certificate))
    }

    fn verify_tls12_signature(
        &self,
        _: &[u8],
        _: &CertificateDer<'_>,
        _: &DigitallySignedStruct,
    ) -> Result<HandshakeSignatureValid, Error> {
        Err(PeerIncompatible::Tls12NotOfferedOrEnabled.into())
    }

    fn verify_tls13_signature(
        &self,
        message: &[u8],
        cert: &CertificateDer<'_>,
        signature: &DigitallySignedStruct,
    ) -> Result<HandshakeSignatureValid, Error> {
        verify_tls13_signature(message, cert, signature, &self.algorithms)
    }

    fn supported_verify_schemes(&self) -> Vec<SignatureScheme> {
        self.algorithms.supported_schemes()
    }
}
