//! Decides which certificates the listener accepts, and what they prove to the node.

use super::refusal::check_supported;
use crate::tls::trust::{Issuers, Trust, Verdict};
use rustls::client::danger::HandshakeSignatureValid;
use rustls::crypto::{WebPkiSupportedAlgorithms, verify_tls12_signature, verify_tls13_signature};
use rustls::pki_types::{CertificateDer, UnixTime};
use rustls::server::danger::{ClientCertVerified, ClientCertVerifier};
use rustls::{
    CertificateError, DigitallySignedStruct, DistinguishedName, Error, RootCertStore,
    SignatureScheme,
};
use std::collections::{BTreeSet, HashMap};
use std::iter;
use std::sync::Arc;
use std::time::Duration;
use x509_parser::parse_x509_certificate;
use zabkeeper_client::parts::tls::CertificateInfo;
use zabkeeper_core::api::VerifiedIdentity;

/// Java refuses handshake messages above 32 KiB.
const MAX_ISSUER_HINT_BYTES: usize = 16 << 10;

/// The contents of `ZooKeeper.Tls.Ca`, which corresponds to a Java trust store.
#[derive(Debug)]
pub(super) struct OwnTrust {
    issuers: Option<Issuers>,
    /// Each of these stands for itself. Only those that are CAs can also issue others.
    listed: HashMap<CertificateDer<'static>, CertificateInfo>,
    /// Java chooses among the keys of its key store by these names.
    issuer_hints: Vec<DistinguishedName>,
}

impl OwnTrust {
    pub(super) fn new(
        certificates: Vec<(CertificateDer<'static>, CertificateInfo)>,
    ) -> Result<Self, Error> {
        let mut roots = RootCertStore::empty();
        let mut hints = BTreeSet::new();
        for (der, info) in &certificates {
            let (_, parsed) =
                parse_x509_certificate(der).map_err(|_| CertificateError::BadEncoding)?;
            if info.is_ca {
                roots.add(der.clone())?;
                hints.insert(parsed.subject().as_raw().to_vec());
            } else {
                hints.insert(parsed.issuer().as_raw().to_vec());
            }
        }
        // Without hints, clients offer any certificate.
        if hints.iter().map(Vec::len).sum::<usize>() > MAX_ISSUER_HINT_BYTES {
            hints.clear();
        }
        Ok(Self {
            issuers: Issuers::new(roots),
            listed: certificates.into_iter().collect(),
            issuer_hints: hints.into_iter().map(Into::into).collect(),
        })
    }

    fn verify(&self, chain: &[CertificateDer<'_>], now: UnixTime) -> Result<(), Error> {
        let holder = chain.first().ok_or(Error::NoCertificatesPresented)?;
        match (self.listed.get(holder), &self.issuers) {
            (Some(info), _) => check_validity(info, now),
            (None, Some(issuers)) => issuers.verify(chain, now),
            (None, None) => Err(CertificateError::UnknownIssuer.into()),
        }
    }
}

fn check_validity(info: &CertificateInfo, time: UnixTime) -> Result<(), Error> {
    let [not_before, not_after] = [info.not_before, info.not_after].map(|seconds| {
        UnixTime::since_unix_epoch(Duration::from_secs(seconds.try_into().unwrap_or(0)))
    });
    if time < not_before {
        return Err(CertificateError::NotValidYetContext { time, not_before }.into());
    }
    if time > not_after {
        return Err(CertificateError::ExpiredContext { time, not_after }.into());
    }
    Ok(())
}

/// The trust of the listener and of its node at one moment.
#[derive(Debug)]
pub(super) struct ClientTrust {
    pub(super) own: Option<Arc<OwnTrust>>,
    pub(super) node: Option<Arc<Trust>>,
}

impl ClientTrust {
    /// Never returns [`VerifiedIdentity::Anonymous`]. The names in a certificate count only if the
    /// node trusts it too. Otherwise, the listener's CA could issue users and admins.
    pub(super) fn identify(&self, chain: &[CertificateDer<'_>], now: UnixTime) -> Verdict {
        chain.first().map_or(Ok(()), check_supported)?;
        let identify_for_node = || match &self.node {
            Some(node) => node.identify(chain, now),
            None => Err(CertificateError::UnknownIssuer.into()),
        };
        let Some(own) = &self.own else { return identify_for_node() };
        own.verify(chain, now)?;
        Ok(identify_for_node().unwrap_or(VerifiedIdentity::CertificateNames(Vec::new())))
    }
}

#[derive(Debug)]
pub(super) struct ClientVerifier {
    pub(super) trust: ClientTrust,
    pub(super) algorithms: WebPkiSupportedAlgorithms,
    pub(super) is_mandatory: bool,
}

impl ClientCertVerifier for ClientVerifier {
    fn client_auth_mandatory(&self) -> bool {
        self.is_mandatory
    }

    fn root_hint_subjects(&self) -> &[DistinguishedName] {
        self.trust.own.as_ref().map_or(&[], |own| &own.issuer_hints)
    }

    fn verify_client_cert(
        &self,
        end_entity: &CertificateDer<'_>,
        intermediates: &[CertificateDer<'_>],
        now: UnixTime,
    ) -> Result<ClientCertVerified, Error> {
        let chain: Vec<_> = iter::once(end_entity).chain(intermediates).cloned().collect();
        self.trust.identify(&chain, now).map(|_| ClientCertVerified::assertion())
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
