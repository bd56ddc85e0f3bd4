//! Trusted CAs and individually trusted certificates, as in a Java trust store.

use rustls::pki_types::{CertificateDer, UnixTime};
use rustls::{CertificateError, DistinguishedName, Error, RootCertStore};
use std::collections::HashMap;
use std::time::Duration;
use x509_parser::parse_x509_certificate;
use zabkeeper_client::parts::tls::CertificateInfo;
use zabkeeper_runtime_mio::tls::parts::Deadline;
use zabkeeper_runtime_mio::tls::parts::{Issuers, TrustedCa, ca_names};

pub(super) const CA_FIELD: &str = "ZooKeeper.Tls.Ca";

/// The contents of `ZooKeeper.Tls.Ca`, or of a trust store.
#[derive(Debug)]
pub(super) struct OwnTrust {
    issuers: Option<Issuers>,
    /// Each of these stands for itself. Only those that are CAs can also issue others.
    listed: HashMap<CertificateDer<'static>, CertificateInfo>,
    pub(super) ca_names: Vec<DistinguishedName>,
}

impl OwnTrust {
    /// Refusals name `setting` as the place of the CAs.
    pub(super) fn for_setting(
        setting: &'static str,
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
            issuers: Issuers::new(setting, cas),
            listed: certificates.into_iter().collect(),
            ca_names: ca_names(names.iter().map(Vec::as_slice)),
        })
    }

    pub(super) fn verify(&self, chain: &[CertificateDer<'_>], now: UnixTime) -> Result<(), Error> {
        self.verify_ignoring_ca_dates(chain, now)?;
        self.issuers_of(chain).map_or(Ok(()), |issuers| issuers.check_ca_dates(chain, now))
    }

    pub(super) fn verify_ignoring_ca_dates(
        &self,
        chain: &[CertificateDer<'_>],
        now: UnixTime,
    ) -> Result<(), Error> {
        let holder = chain.first().ok_or(Error::NoCertificatesPresented)?;
        match (self.listed.get(holder), &self.issuers) {
            // Java ignores these dates too, so the owners of such certificates never renew them.
            (Some(_), _) => Ok(()),
            (None, Some(issuers)) => issuers.verify_chain(chain, now),
            (None, None) => Err(CertificateError::UnknownIssuer.into()),
        }
    }

    pub(super) fn lists(&self, certificate: &CertificateDer<'_>) -> bool {
        self.listed.contains_key(certificate)
    }

    /// The deadline of the CAs that a chain needs.
    pub(super) fn ca_deadline_for(&self, chain: &[CertificateDer<'_>], now: UnixTime) -> Deadline {
        self.issuers_of(chain).map_or(Deadline::NEVER, |issuers| issuers.deadline_for(chain, now))
    }

    /// The deadline of the part of a chain that is needed.
    pub(super) fn chain_deadline(&self, chain: &[CertificateDer<'_>]) -> Deadline {
        if let Some(issuers) = self.issuers_of(chain) {
            return issuers.chain_deadline(chain);
        }
        let holder = chain.first().and_then(|der| CertificateInfo::parse(der));
        holder.as_ref().map_or(Deadline::NEVER, Deadline::of)
    }

    /// `None` if there are no CAs, or if the holder is listed and needs none.
    fn issuers_of(&self, chain: &[CertificateDer<'_>]) -> Option<&Issuers> {
        self.issuers.as_ref().filter(|_| !chain.first().is_some_and(|holder| self.lists(holder)))
    }

    pub(super) fn have_valid_cas_changed(&self, before: UnixTime, now: UnixTime) -> bool {
        self.issuers.as_ref().is_some_and(|issuers| issuers.have_valid_cas_changed(before, now))
    }

    /// The deadline of the last entry.
    pub(super) fn deadline(&self) -> Deadline {
        Deadline::latest(self.listed.values().map(Deadline::of))
    }
}

pub(super) fn check_validity(info: &CertificateInfo, time: UnixTime) -> Result<(), Error> {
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
        let trust = OwnTrust::for_setting(CA_FIELD, original_and_renewed.into()).unwrap();
        let holder = CertificateParams::default().signed_by(&key, &Issuer::new(ca, ca_key));
        let chain = [holder.unwrap().into()];
        let accepted =
            [2005, 2015, 2025, 2035, 2045].map(|year| trust.verify(&chain, start_of(year)).is_ok());
        assert_eq!(accepted, [false, true, false, true, false]);
        assert!(!trust.have_valid_cas_changed(start_of(2015), start_of(2016)));
        assert!(trust.have_valid_cas_changed(start_of(2015), start_of(2025)));
    }
}
