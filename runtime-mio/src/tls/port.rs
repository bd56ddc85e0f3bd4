//! The rules by which each kind of port shakes hands and identifies the other side.

use super::error::describe_refusal;
use super::node::NodeTls;
use super::verifiers::Verdict;
use super::zookeeper::{self, ZooKeeperTls};
use crate::net::PortClass;
use rustls::ServerConfig;
use rustls::pki_types::{CertificateDer, UnixTime};
use std::sync::Arc;
use zabkeeper_tree::api::VerifiedIdentity;

/// The TLS of one port.
#[derive(Clone)]
pub(crate) enum PortTls {
    Messages(NodeTls),
    Requests(NodeTls),
    ZooKeeper { tls: ZooKeeperTls, accepts_plain_text: bool },
}

impl PortTls {
    pub(crate) const fn class(&self) -> PortClass {
        match self {
            Self::Messages(_) => PortClass::Nodes,
            Self::Requests(_) | Self::ZooKeeper { .. } => PortClass::Clients,
        }
    }

    pub(super) const fn is_zookeeper(&self) -> bool {
        matches!(self, Self::ZooKeeper { .. })
    }

    /// True if the port's handler decides about connections without TLS.
    pub(super) const fn passes_on_plain_text(&self) -> bool {
        !matches!(self, Self::ZooKeeper { accepts_plain_text: false, .. })
    }

    /// Changes whenever [`Self::identify`] may judge a chain differently, except by its dates.
    pub(crate) fn generation(&self) -> u64 {
        match self {
            Self::Messages(tls) | Self::Requests(tls) => tls.generation(),
            Self::ZooKeeper { tls, .. } => tls.generation(),
        }
    }

    pub(super) fn accept_config(&self) -> Result<Arc<ServerConfig>, rustls::Error> {
        match self {
            Self::Messages(tls) => Ok(tls.accept_nodes_config()),
            Self::Requests(tls) => Ok(tls.accept_clients_config()),
            Self::ZooKeeper { tls, .. } => tls.accept_config(),
        }
    }

    /// Verifies the chain of a completed handshake with the current CAs and time.
    pub(crate) fn identify(&self, chain: &[CertificateDer<'_>]) -> Verdict {
        match self {
            Self::Messages(tls) => tls.credentials().trust.identify_node(chain, UnixTime::now()),
            _ if chain.is_empty() => Ok(VerifiedIdentity::Anonymous),
            Self::Requests(tls) => tls.credentials().trust.identify(chain, UnixTime::now()),
            Self::ZooKeeper { tls, .. } => tls.identify(chain),
        }
    }

    pub(super) fn describe_refusal(&self, error: &rustls::Error) -> String {
        match self {
            Self::Messages(_) | Self::Requests(_) => describe_refusal(error),
            Self::ZooKeeper { .. } => zookeeper::describe_refusal(error),
        }
    }
}
