//! Decides which certificates the listener accepts, and what they prove to the node.

use rustls::pki_types::{CertificateDer, UnixTime};
use rustls::{CertificateError, DistinguishedName};
use std::sync::Arc;
use zabkeeper_runtime_mio::tls::parts::CaTrust;
use zabkeeper_runtime_mio::tls::parts::{TrustPolicy, Verdict};
use zabkeeper_runtime_mio::tls::parts::{describe_refusal, refuse_certificate};
use zabkeeper_tree::api::VerifiedIdentity;

pub(super) use crate::tls::own_trust::{CA_FIELD, OwnTrust};

/// The trust of the listener and of its node at one moment.
#[derive(Debug)]
pub(super) struct ClientTrust {
    pub(super) own: Option<Arc<OwnTrust>>,
    /// The trust store of `ssl.quorum.*` says nothing about clients, so it does not count here.
    pub(super) node: Option<Arc<CaTrust>>,
}

impl TrustPolicy for ClientTrust {
    /// The names in a certificate count only if the node trusts it too. Otherwise, the listener's
    /// CA could issue users and admins.
    fn identify(&self, chain: &[CertificateDer<'_>], now: UnixTime) -> Verdict {
        let identify_for_node = || match self.node.as_deref() {
            Some(node) => node.identify(chain, now),
            None => Err(CertificateError::UnknownIssuer.into()),
        };
        let Some(own) = &self.own else { return identify_for_node() };
        own.verify(chain, now)?;
        identify_for_node().or_else(|error| {
            // A client must not lose its user, and gain `ZooKeeper.User`, by omitting a part of
            // its chain.
            if self.node.as_deref().is_some_and(|node| node.names_user_or_node(chain)) {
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
        match (&self.own, self.node.as_deref()) {
            (Some(own), _) => &own.ca_names,
            (None, Some(node)) => node.all_ca_names(),
            (None, None) => &[],
        }
    }
}
