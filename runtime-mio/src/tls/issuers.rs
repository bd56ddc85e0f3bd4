//! A set of trusted CAs. Unlike rustls, it knows their dates.

use super::error::refuse_certificate;
use super::lifetime::Deadline;
use rustls::pki_types::{CertificateDer, TrustAnchor, UnixTime};
use rustls::server::WebPkiClientVerifier;
use rustls::server::danger::ClientCertVerifier;
use rustls::{DistinguishedName, Error, RootCertStore};
use std::collections::BTreeSet;
use std::sync::Arc;
use zabkeeper_client::parts::tls::{CertificateInfo, Roots, check_chain_length, provider};

/// Java refuses handshake messages above 32 KiB.
const MAX_CA_NAME_BYTES: usize = 16 << 10;

#[derive(Clone, Debug)]
pub struct TrustedCa {
    pub anchor: TrustAnchor<'static>,
    pub deadline: Deadline,
}

impl TrustedCa {
    pub(super) fn all_of(roots: &Roots) -> impl Iterator<Item = Self> {
        let pairs = roots.store.roots.iter().zip(&roots.certificates);
        pairs.map(|(anchor, info)| Self { anchor: anchor.clone(), deadline: Deadline::of(info) })
    }
}

#[derive(Debug)]
pub struct Issuers {
    /// The setting that lists the CAs.
    field: &'static str,
    cas: Vec<TrustedCa>,
    verifier: Arc<dyn ClientCertVerifier>,
}

impl Issuers {
    /// `None` if there is no CA.
    pub fn new(field: &'static str, cas: impl IntoIterator<Item = TrustedCa>) -> Option<Self> {
        let cas: Vec<_> = cas.into_iter().collect();
        let roots: RootCertStore = cas.iter().map(|ca| ca.anchor.clone()).collect();
        let builder = WebPkiClientVerifier::builder_with_provider(Arc::new(roots), provider());
        Some(Self { field, cas, verifier: builder.build().ok()? })
    }

    pub(super) fn verify(&self, chain: &[CertificateDer<'_>], now: UnixTime) -> Result<(), Error> {
        self.verify_chain(chain, now)?;
        self.check_ca_dates(chain, now)
    }

    /// Checks signatures, the dates in the chain, and the usage `clientAuth`, which nodes also need.
    pub fn verify_chain(&self, chain: &[CertificateDer<'_>], now: UnixTime) -> Result<(), Error> {
        let (holder, intermediates) = chain.split_first().ok_or(Error::NoCertificatesPresented)?;
        check_chain_length(intermediates)?;
        self.verifier.verify_client_cert(holder, intermediates, now).map(drop)
    }

    /// Completes [`Self::verify_chain`]. Without this, the holder of an expired CA could still
    /// issue certificates to itself.
    pub fn check_ca_dates(&self, chain: &[CertificateDer<'_>], now: UnixTime) -> Result<(), Error> {
        let valid = self.cas.iter().filter(|ca| ca.deadline.is_valid(now.as_secs()));
        if valid.clone().count() == self.cas.len()
            || Self::new(self.field, valid.cloned())
                .is_some_and(|valid| valid.verify_chain(chain, now).is_ok())
        {
            return Ok(());
        }
        Err(refuse_certificate(format!(
            "the CA of its certificate has expired, or is not valid yet; renew the CA in {}",
            self.field
        )))
    }

    /// True if a CA has expired or become valid between the two times.
    pub fn have_valid_cas_changed(&self, before: UnixTime, now: UnixTime) -> bool {
        let [before, now] = [before, now].map(|time| time.as_secs());
        self.cas.iter().any(|ca| ca.deadline.is_valid(before) != ca.deadline.is_valid(now))
    }

    /// The deadline of the CAs that accept a chain. A renewed CA can be listed twice.
    pub fn deadline_for(&self, chain: &[CertificateDer<'_>], now: UnixTime) -> Deadline {
        let accepting = self.cas.iter().filter(|ca| {
            let alone = Self::new(self.field, [(*ca).clone()]);
            alone.is_some_and(|alone| alone.verify_chain(chain, now).is_ok())
        });
        Deadline::latest(accepting.map(|ca| ca.deadline))
    }

    /// Considers only what is needed of a chain. While a CA is being replaced, it contains more.
    pub fn chain_deadline(&self, chain: &[CertificateDer<'_>]) -> Deadline {
        let now = UnixTime::now();
        let mut prefixes = (1..chain.len()).filter_map(|len| chain.get(..len));
        let chain = prefixes.find(|prefix| self.verify_chain(prefix, now).is_ok()).unwrap_or(chain);
        let infos = chain.iter().filter_map(|der| CertificateInfo::parse(der));
        infos.map(|info| Deadline::of(&info)).fold(Deadline::NEVER, Deadline::earliest)
    }

    pub(super) fn subjects(&self) -> &[DistinguishedName] {
        self.verifier.root_hint_subjects()
    }
}

/// The names for a certificate request, by which Java and browsers choose among their keys. There
/// are none if they are too long, and clients then offer any certificate.
pub fn ca_names<'a>(subjects: impl Iterator<Item = &'a [u8]>) -> Vec<DistinguishedName> {
    let subjects: BTreeSet<_> = subjects.collect();
    if subjects.iter().map(|subject| subject.len()).sum::<usize>() > MAX_CA_NAME_BYTES {
        return Vec::new();
    }
    subjects.into_iter().map(|subject| subject.to_vec().into()).collect()
}
