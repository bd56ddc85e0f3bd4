//! Verifies the certificate of the other side, and determines its identity.

use super::error::{TlsError, refuse_certificate};
use super::issuers::{Issuers, TrustedCa, ca_names};
use super::lifetime::Deadline;
use super::names::{AllowedIdentities, NamePolicy, normalize};
use super::source::NodeTrust;
use super::verifiers::{TrustPolicy, Verdict};
use rustls::pki_types::{CertificateDer, UnixTime};
use rustls::{AlertDescription, CertificateError, DistinguishedName, Error};
use std::sync::Arc;
use std::time::Duration;
use zabkeeper_client::parts::tls::{CertificateInfo, Roots};
use zabkeeper_tree::api::VerifiedIdentity;

#[derive(Debug)]
pub(super) enum Trust {
    Cas(Arc<CaTrust>),
    /// From a [`CredentialSource`](super::source::CredentialSource).
    NodesOnly(Box<dyn NodeTrust>),
}

/// The trust of a node with the settings `Tls`.
#[derive(Debug)]
pub struct CaTrust {
    pub(super) node_issuers: Issuers,
    /// The CAs that are only in `ClientCa`.
    client_only_issuers: Option<Issuers>,
    /// The CAs of `Ca` that also issue clients: all of them if there is no `ClientCa`.
    shared_issuers: SharedIssuers,
    names: NamePolicy,
    /// The deadline of the CA of this node's own certificate.
    pub(super) own_ca: Deadline,
    node_ca_names: Vec<DistinguishedName>,
    all_ca_names: Vec<DistinguishedName>,
}

#[derive(Debug)]
enum SharedIssuers {
    All,
    Only(Option<Issuers>),
}

/// Accepts only nodes.
#[derive(Debug)]
pub(super) struct NodesOnly(pub(super) Arc<Trust>);

impl TrustPolicy for NodesOnly {
    fn identify(&self, chain: &[CertificateDer<'_>], now: UnixTime) -> Verdict {
        self.0.identify_node(chain, now)
    }

    fn ca_names(&self) -> &[DistinguishedName] {
        match &*self.0 {
            Trust::Cas(cas) => &cas.node_ca_names,
            Trust::NodesOnly(trust) => trust.ca_names(),
        }
    }
}

#[derive(Debug)]
pub(super) struct NodesAndClients(pub(super) Arc<Trust>);

impl TrustPolicy for NodesAndClients {
    fn identify(&self, chain: &[CertificateDer<'_>], now: UnixTime) -> Verdict {
        self.0.identify(chain, now)
    }

    fn ca_names(&self) -> &[DistinguishedName] {
        match &*self.0 {
            Trust::Cas(cas) => &cas.all_ca_names,
            Trust::NodesOnly(trust) => trust.ca_names(),
        }
    }
}

impl Trust {
    pub(super) fn as_cas(&self) -> Option<&Arc<CaTrust>> {
        match self {
            Self::Cas(cas) => Some(cas),
            Self::NodesOnly(_) => None,
        }
    }

    pub(super) fn as_nodes_only(&self) -> Option<&dyn NodeTrust> {
        match self {
            Self::Cas(_) => None,
            Self::NodesOnly(trust) => Some(&**trust),
        }
    }

    /// Never returns [`VerifiedIdentity::Anonymous`].
    pub(super) fn identify(&self, chain: &[CertificateDer<'_>], now: UnixTime) -> Verdict {
        match self {
            Self::Cas(cas) => cas.identify(chain, now),
            // Any other identity would have full control while access is off.
            Self::NodesOnly(_) => self.identify_node(chain, now),
        }
    }

    /// Refuses all certificates except those of nodes.
    pub(super) fn identify_node(&self, chain: &[CertificateDer<'_>], now: UnixTime) -> Verdict {
        match self {
            Self::Cas(cas) => cas.identify_node(chain, now),
            Self::NodesOnly(trust) => {
                trust.verify_node(chain, now).map(|()| VerifiedIdentity::Node)
            }
        }
    }

    /// True if a node's chain is valid, or was until it or its CA expired. A node keeps its
    /// connections and keys after it has renewed its certificate, and closing them could cost a
    /// leader its quorum.
    pub(super) fn has_trusted_node_issuer(&self, chain: &[CertificateDer<'_>]) -> bool {
        let now = unix_time();
        let ends = chain.iter().filter_map(|der| CertificateInfo::parse(der));
        let ends = ends.filter_map(|info| u64::try_from(info.not_after).ok());
        std::iter::once(now).chain(ends.filter(|end| *end < now)).any(|seconds| {
            let time = UnixTime::since_unix_epoch(Duration::from_secs(seconds));
            match self {
                Self::Cas(cas) => {
                    let verdict = cas.identify_ignoring_ca_dates(chain, time);
                    verdict.is_ok_and(|(identity, _)| identity == VerifiedIdentity::Node)
                }
                Self::NodesOnly(trust) => trust.verify_node_ignoring_ca_dates(chain, time).is_ok(),
            }
        })
    }

    /// True if a CA has expired or become valid between the two times.
    pub(super) fn have_valid_cas_changed(&self, before: UnixTime, now: UnixTime) -> bool {
        match self {
            Self::Cas(cas) => cas.have_valid_cas_changed(before, now),
            Self::NodesOnly(trust) => trust.have_valid_cas_changed(before, now),
        }
    }
}

impl CaTrust {
    pub(super) fn new(
        ca: &Roots,
        client_ca: Option<&Roots>,
        names: NamePolicy,
        own_chain: &[CertificateDer<'_>],
    ) -> Result<Self, TlsError> {
        let client_issuers = |is_shared: bool| {
            let cas = TrustedCa::all_of(client_ca?);
            let cas = cas.filter(|it| ca.store.roots.contains(&it.anchor) == is_shared);
            Issuers::new("Tls.ClientCa", cas)
        };
        let node_issuers = Issuers::new("Tls.Ca", TrustedCa::all_of(ca))
            .ok_or_else(|| TlsError::new("Tls.Ca", "the file contains no CA"))?;
        let client_only_issuers = client_issuers(false);
        let node_subjects = node_issuers.subjects().iter();
        let client_subjects = client_only_issuers.iter().flat_map(Issuers::subjects);
        Ok(Self {
            own_ca: node_issuers.deadline_for(own_chain, UnixTime::now()),
            node_ca_names: ca_names(node_subjects.clone().map(AsRef::as_ref)),
            all_ca_names: ca_names(node_subjects.chain(client_subjects).map(AsRef::as_ref)),
            node_issuers,
            client_only_issuers,
            shared_issuers: match client_ca {
                None => SharedIssuers::All,
                Some(_) => SharedIssuers::Only(client_issuers(true)),
            },
            names,
        })
    }

    /// Never returns [`VerifiedIdentity::Anonymous`].
    pub fn identify(&self, chain: &[CertificateDer<'_>], now: UnixTime) -> Verdict {
        let (identity, issuers) = self.identify_ignoring_ca_dates(chain, now)?;
        // The end of the nodes' own CA must not break up the ensemble, or keep it from starting.
        if identity != VerifiedIdentity::Node || self.own_ca.is_valid(now.as_secs()) {
            issuers.check_ca_dates(chain, now)?;
        }
        Ok(identity)
    }

    /// Also returns the CAs that have accepted the chain.
    fn identify_ignoring_ca_dates(
        &self,
        chain: &[CertificateDer<'_>],
        now: UnixTime,
    ) -> Result<(VerifiedIdentity, &Issuers), Error> {
        let (mut allowed, issuers) = self.verify_issuer(chain, now)?;
        let holder = parse_holder(chain)?;
        allowed.may_be_node &= holder.allows_server_auth;
        let identity = self.names.classify(normalize(&holder.names), allowed);
        Ok((identity.map_err(refuse_certificate)?, issuers))
    }

    /// True if a CA has expired or become valid between the two times.
    pub(super) fn have_valid_cas_changed(&self, before: UnixTime, now: UnixTime) -> bool {
        let shared = match &self.shared_issuers {
            SharedIssuers::All => None,
            SharedIssuers::Only(issuers) => issuers.as_ref(),
        };
        let mut all = self.client_only_issuers.iter().chain(shared).chain([&self.node_issuers]);
        all.any(|issuers| issuers.have_valid_cas_changed(before, now))
    }

    /// The CAs of both nodes and clients, for a certificate request.
    pub fn all_ca_names(&self) -> &[DistinguishedName] {
        &self.all_ca_names
    }

    /// True if the holder claims to be a user or a node of this ensemble. It verifies nothing.
    pub fn names_user_or_node(&self, chain: &[CertificateDer<'_>]) -> bool {
        let names = parse_holder(chain).map(|holder| normalize(&holder.names));
        names.is_ok_and(|names| names.iter().any(|name| self.names.is_user_or_node(name)))
    }

    /// Refuses all certificates except those of nodes.
    pub(super) fn identify_node(&self, chain: &[CertificateDer<'_>], now: UnixTime) -> Verdict {
        let identity = self.identify(chain, now)?;
        if identity == VerifiedIdentity::Node {
            return Ok(identity);
        }
        let names = normalize(&parse_holder(chain)?.names);
        Err(refuse_certificate(self.names.describe_missing_node_name(&names)))
    }

    fn verify_issuer(
        &self,
        chain: &[CertificateDer<'_>],
        now: UnixTime,
    ) -> Result<(AllowedIdentities, &Issuers), Error> {
        // `ClientCa` comes first, because `Ca` may have signed it as well.
        let client_error =
            match self.client_only_issuers.as_ref().map(|it| (it.verify_chain(chain, now), it)) {
                Some((Ok(()), issuers)) => {
                    return Ok((
                        AllowedIdentities { may_be_node: false, has_client_issuer: true },
                        issuers,
                    ));
                }
                Some((Err(error), _)) => Some(error),
                None => None,
            };
        match (self.node_issuers.verify_chain(chain, now), client_error) {
            (Ok(()), _) => {}
            (Err(Error::InvalidCertificate(CertificateError::UnknownIssuer)), Some(error))
            | (Err(error), _) => return Err(error),
        }
        let has_client_issuer = match &self.shared_issuers {
            SharedIssuers::All => true,
            SharedIssuers::Only(issuers) => {
                issuers.as_ref().is_some_and(|issuers| issuers.verify(chain, now).is_ok())
            }
        };
        Ok((AllowedIdentities { may_be_node: true, has_client_issuer }, &self.node_issuers))
    }
}

fn parse_holder(chain: &[CertificateDer<'_>]) -> Result<CertificateInfo, Error> {
    let holder = chain.first().and_then(|der| CertificateInfo::parse(der));
    holder.ok_or_else(|| CertificateError::BadEncoding.into())
}

/// True if either side has refused the other's certificate.
pub(super) const fn is_certificate_error(error: &Error) -> bool {
    matches!(
        error,
        Error::InvalidCertificate(_)
            | Error::NoCertificatesPresented
            | Error::AlertReceived(
                AlertDescription::UnknownCA
                    | AlertDescription::BadCertificate
                    | AlertDescription::CertificateExpired
                    | AlertDescription::CertificateUnknown
                    | AlertDescription::UnsupportedCertificate
                    | AlertDescription::DecryptError
            )
    )
}

/// The Unix time after which the next certificate of a verified chain is invalid. Those that have
/// already expired were not needed. `None` for an empty chain.
pub(super) fn chain_expires_at(chain: &[CertificateDer<'_>]) -> Option<u64> {
    let end_of = |der: &CertificateDer<'_>| {
        CertificateInfo::parse(der).and_then(|it| it.not_after.try_into().ok()).unwrap_or(0)
    };
    let (holder, intermediates) = chain.split_first()?;
    let now = unix_time();
    Some(intermediates.iter().map(end_of).filter(|end| *end >= now).fold(end_of(holder), u64::min))
}

pub fn unix_time() -> u64 {
    UnixTime::now().as_secs()
}
