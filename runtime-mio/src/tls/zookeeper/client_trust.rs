//! Decides which certificates the listener accepts, and what they prove to the node.

use crate::tls::error::{describe_refusal, refuse_certificate};
use crate::tls::issuers::{Issuers, TrustedCa, ca_names};
use crate::tls::lifetime::Deadline;
use crate::tls::trust::Trust;
use crate::tls::verifiers::{TrustPolicy, Verdict};
use rustls::pki_types::{CertificateDer, UnixTime};
use rustls::{CertificateError, DistinguishedName, Error, RootCertStore};
use std::collections::HashMap;
use std::sync::Arc;
use std::time::Duration;
use x509_parser::parse_x509_certificate;
use zabkeeper_client::parts::tls::CertificateInfo;
use zabkeeper_core::api::VerifiedIdentity;

pub(super) const CA_FIELD: &str = "ZooKeeper.Tls.Ca";

/// The contents of `ZooKeeper.Tls.Ca`, which corresponds to a Java trust store.
#[derive(Debug)]
pub(super) struct OwnTrust {
    issuers: Option<Issuers>,
    /// Each of these stands for itself. Only those that are CAs can also issue others.
    listed: HashMap<CertificateDer<'static>, CertificateInfo>,
    ca_names: Vec<DistinguishedName>,
}

impl OwnTrust {
    pub(super) fn new(
        certificates: Vec<(CertificateDer<'static>, CertificateInfo)>,
    ) -> Result<Self, Error> {
        let mut roots = RootCertStore::empty();
        let mut deadlines = Vec::new();
        let mut names = Vec::new();
        for (der, info) in &certificates {
            let (_, parsed) =
                parse_x509_certificate(der).map_err(|_| CertificateError::BadEncoding)?;
            if info.is_ca {
                roots.add(der.clone())?;
                deadlines.push(Deadline::of(info));
                names.push(parsed.subject().as_raw().to_vec());
            } else {
                names.push(parsed.issuer().as_raw().to_vec());
            }
        }
        let cas = roots.roots.into_iter().zip(deadlines);
        let cas = cas.map(|(anchor, deadline)| TrustedCa { anchor, deadline });
        Ok(Self {
            issuers: Issuers::new(CA_FIELD, cas),
            listed: certificates.into_iter().collect(),
            ca_names: ca_names(names.iter().map(Vec::as_slice)),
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

    pub(super) fn have_valid_cas_changed(&self, before: UnixTime, now: UnixTime) -> bool {
        self.issuers.as_ref().is_some_and(|issuers| issuers.have_valid_cas_changed(before, now))
    }

    /// The deadline after which no client is accepted.
    pub(super) fn deadline(&self) -> Deadline {
        Deadline::latest(self.listed.values().map(Deadline::of))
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

impl TrustPolicy for ClientTrust {
    /// The names in a certificate count only if the node trusts it too. Otherwise, the listener's
    /// CA could issue users and admins.
    fn identify(&self, chain: &[CertificateDer<'_>], now: UnixTime) -> Verdict {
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

    fn ca_names(&self) -> &[DistinguishedName] {
        match (&self.own, &self.node) {
            (Some(own), _) => &own.ca_names,
            (None, Some(node)) => &node.all_ca_names,
            (None, None) => &[],
        }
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
