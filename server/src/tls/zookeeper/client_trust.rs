//! Decides which certificates the listener accepts, and what they prove to the node.

use crate::tls::error::{describe_refusal, refuse_certificate};
use crate::tls::trust::{CaTrust, Trust};
use crate::tls::verifiers::{TrustPolicy, Verdict};
use rustls::pki_types::{CertificateDer, UnixTime};
use rustls::{CertificateError, DistinguishedName};
use std::sync::Arc;
use zabkeeper_tree::api::VerifiedIdentity;

pub(super) use crate::tls::own_trust::{CA_FIELD, OwnTrust};

/// The trust of the listener and of its node at one moment.
#[derive(Debug)]
pub(super) struct ClientTrust {
    pub(super) own: Option<Arc<OwnTrust>>,
    pub(super) node: Option<Arc<Trust>>,
}

impl ClientTrust {
    /// The trust store of `ssl.quorum.*` says nothing about clients, so it does not count here.
    fn node(&self) -> Option<&CaTrust> {
        self.node.as_deref().and_then(Trust::as_cas)
    }
}

impl TrustPolicy for ClientTrust {
    /// The names in a certificate count only if the node trusts it too. Otherwise, the listener's
    /// CA could issue users and admins.
    fn identify(&self, chain: &[CertificateDer<'_>], now: UnixTime) -> Verdict {
        let identify_for_node = || match self.node() {
            Some(node) => node.identify(chain, now),
            None => Err(CertificateError::UnknownIssuer.into()),
        };
        let Some(own) = &self.own else { return identify_for_node() };
        own.verify(chain, now)?;
        identify_for_node().or_else(|error| {
            // A client must not lose its user, and gain `ZooKeeper.User`, by omitting a part of
            // its chain.
            if self.node().is_some_and(|node| node.names_user_or_node(chain)) {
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
        match (&self.own, self.node()) {
            (Some(own), _) => &own.ca_names,
            (None, Some(node)) => &node.all_ca_names,
            (None, None) => &[],
        }
    }
}
