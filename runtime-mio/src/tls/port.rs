//! The rules by which each kind of port shakes hands and identifies the other side.

use super::error::describe_refusal;
use super::node::NodeTls;
use super::verifiers::Verdict;
use crate::net::PortClass;
use rustls::ServerConfig;
use rustls::pki_types::{CertificateDer, UnixTime};
use std::sync::Arc;
use zabkeeper_tree::api::VerifiedIdentity;

/// The certificate and the trust of a port that a frontend adds. They may differ from the node's.
pub trait ListenerTls: Send + Sync {
    /// The configuration for one handshake.
    fn accept_config(&self) -> Result<Arc<ServerConfig>, rustls::Error>;

    /// Verifies a chain that is not empty with the current CAs and time.
    fn identify(&self, chain: &[CertificateDer<'_>]) -> Verdict;

    /// The subject of a verified certificate, or the reason why it cannot name a client.
    fn subject(&self, certificate: &CertificateDer<'_>) -> Result<String, &'static str>;

    /// Changes whenever [`Self::identify`] may judge a chain differently, except by its dates.
    fn generation(&self) -> u64;

    /// Changes whenever open connections must be checked again.
    fn check_count(&self) -> u64;

    fn failed_reloads(&self) -> u64;

    /// The cause of a failed handshake, and its remedy.
    fn describe_refusal(&self, error: &rustls::Error) -> String;

    /// The same, for a client that has not begun one.
    fn describe_plain_text(&self) -> &'static str;
}

/// The TLS of a port that a frontend adds.
#[derive(Clone)]
pub enum FrontendTls {
    /// The port also accepts plain text.
    Optional(Arc<dyn ListenerTls>),
    Required(Arc<dyn ListenerTls>),
}

impl FrontendTls {
    pub(crate) const fn listener(&self) -> &Arc<dyn ListenerTls> {
        let (Self::Optional(listener) | Self::Required(listener)) = self;
        listener
    }
}

/// The TLS of one port.
#[derive(Clone)]
pub enum PortTls {
    Messages(NodeTls),
    Requests(NodeTls),
    /// With the port's index in the frontend's list.
    Frontend(u8, FrontendTls),
}

impl PortTls {
    pub(crate) const fn class(&self) -> PortClass {
        match self {
            Self::Messages(_) => PortClass::Nodes,
            Self::Requests(_) | Self::Frontend(..) => PortClass::Clients,
        }
    }

    pub(super) const fn frontend_port(&self) -> Option<u8> {
        match self {
            Self::Messages(_) | Self::Requests(_) => None,
            Self::Frontend(index, _) => Some(*index),
        }
    }

    /// Why a connection without TLS is refused. `None` if the port's handler decides about it.
    pub(super) fn plain_text_refusal(&self) -> Option<&'static str> {
        match self {
            Self::Frontend(_, FrontendTls::Required(tls)) => Some(tls.describe_plain_text()),
            _ => None,
        }
    }

    /// Changes whenever [`Self::identify`] may judge a chain differently, except by its dates.
    pub fn generation(&self) -> u64 {
        match self {
            Self::Messages(tls) | Self::Requests(tls) => tls.generation(),
            Self::Frontend(_, tls) => tls.listener().generation(),
        }
    }

    pub(super) fn accept_config(&self) -> Result<Arc<ServerConfig>, rustls::Error> {
        match self {
            Self::Messages(tls) => Ok(tls.accept_nodes_config()),
            Self::Requests(tls) => Ok(tls.accept_clients_config()),
            Self::Frontend(_, tls) => tls.listener().accept_config(),
        }
    }

    /// Verifies the chain of a completed handshake with the current CAs and time.
    pub fn identify(&self, chain: &[CertificateDer<'_>]) -> Verdict {
        match self {
            Self::Messages(tls) => tls.credentials().trust.identify_node(chain, UnixTime::now()),
            _ if chain.is_empty() => Ok(VerifiedIdentity::Anonymous),
            Self::Requests(tls) => tls.credentials().trust.identify(chain, UnixTime::now()),
            Self::Frontend(_, tls) => tls.listener().identify(chain),
        }
    }

    /// `None` for the node's own ports, which name their clients by other means.
    pub(super) fn subject(
        &self,
        certificate: &CertificateDer<'_>,
    ) -> Option<Result<String, &'static str>> {
        let Self::Frontend(_, tls) = self else { return None };
        Some(tls.listener().subject(certificate))
    }

    pub(super) fn describe_refusal(&self, error: &rustls::Error) -> String {
        match self {
            Self::Messages(_) | Self::Requests(_) => describe_refusal(error),
            Self::Frontend(_, tls) => tls.listener().describe_refusal(error),
        }
    }
}
