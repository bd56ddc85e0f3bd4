//! Decides which certificates the listener accepts, and what they prove to the node.

use super::refusal::check_supported;
use crate::tls::trust::{Issuers, Trust, Verdict, describe_refusal, refuse_certificate};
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
    /// The same CAs as in `issuers`, which ignores their dates.
    cas: Vec<(CertificateDer<'static>, CertificateInfo)>,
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
            cas: certificates.iter().filter(|(_, info)| info.is_ca).cloned().collect(),
            listed: certificates.into_iter().collect(),
            issuer_hints: hints.into_iter().map(Into::into).collect(),
        })
    }

    fn verify(&self, chain: &[CertificateDer<'_>], now: UnixTime) -> Result<(), Error> {
        let holder = chain.first().ok_or(Error::NoCertificatesPresented)?;
        match (self.listed.get(holder), &self.issuers) {
            (Some(info), _) => check_validity(info, now),
            (None, Some(issuers)) => {
                issuers.verify(chain, now)?;
                self.check_ca_validity(chain, now)
            }
            (None, None) => Err(CertificateError::UnknownIssuer.into()),
        }
    }

    /// Otherwise, the holder of an expired CA could still issue certificates to itself.
    fn check_ca_validity(&self, chain: &[CertificateDer<'_>], now: UnixTime) -> Result<(), Error> {
        if self.valid_cas(now).count() == self.cas.len() {
            return Ok(());
        }
        let mut roots = RootCertStore::empty();
        roots.add_parsable_certificates(self.valid_cas(now).cloned());
        if Issuers::new(roots).is_some_and(|issuers| issuers.verify(chain, now).is_ok()) {
            return Ok(());
        }
        let reason = "the CA of its certificate has expired, or is not valid yet; renew the CA in \
                      ZooKeeper.Tls.Ca";
        Err(refuse_certificate(reason.to_owned()))
    }

    /// True if a CA has expired or become valid between the two times.
    pub(super) fn have_valid_cas_changed(&self, before: UnixTime, now: UnixTime) -> bool {
        !self.valid_cas(before).eq(self.valid_cas(now))
    }

    fn valid_cas(&self, time: UnixTime) -> impl Iterator<Item = &CertificateDer<'static>> {
        let valid = self.cas.iter().filter(move |(_, info)| check_validity(info, time).is_ok());
        valid.map(|(der, _)| der)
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
        identify_for_node().or_else(|error| {
            // A client must not lose its user, and gain `ZooKeeper.User`, by omitting a part of
            // its chain.
            if self.node.as_ref().is_some_and(|node| node.names_user_or_node(chain)) {
                return Err(refuse_certificate(format!(
                    "its certificate names a user or a node of this ensemble, so the node's Tls \
                     must accept it too: {}",
                    describe_refusal(&error)
                )));
            }
            Ok(VerifiedIdentity::CertificateNames(Vec::new()))
        })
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

#[cfg(test)]
mod tests {
    use super::*;
    use rcgen::{
        BasicConstraints, CertificateParams, DnType, IsCa, Issuer, KeyPair, date_time_ymd,
    };

    fn start_of(year: i32) -> UnixTime {
        let seconds = date_time_ymd(year, 1, 1).unix_timestamp().try_into().unwrap();
        UnixTime::since_unix_epoch(Duration::from_secs(seconds))
    }

    #[test]
    fn ca_issues_only_between_its_dates() {
        let [ca_key, key] = [(); 2].map(|()| KeyPair::generate().unwrap());
        let mut ca = CertificateParams::default();
        ca.distinguished_name.push(DnType::CommonName, "ca");
        ca.is_ca = IsCa::Ca(BasicConstraints::Unconstrained);
        let original_and_renewed = [(2010, 2020), (2030, 2040)].map(|(start, end)| {
            (ca.not_before, ca.not_after) = (date_time_ymd(start, 1, 1), date_time_ymd(end, 1, 1));
            let der = CertificateDer::from(ca.self_signed(&ca_key).unwrap());
            let info = CertificateInfo::parse(&der).unwrap();
            (der, info)
        });
        let trust = OwnTrust::new(original_and_renewed.into()).unwrap();
        let holder = CertificateParams::default().signed_by(&key, &Issuer::new(ca, ca_key));
        let chain = [holder.unwrap().into()];
        let accepted =
            [2005, 2015, 2025, 2035, 2045].map(|year| trust.verify(&chain, start_of(year)).is_ok());
        assert_eq!(accepted, [false, true, false, true, false]);
        assert!(!trust.have_valid_cas_changed(start_of(2015), start_of(2016)));
        assert!(trust.have_valid_cas_changed(start_of(2015), start_of(2025)));
    }
}
