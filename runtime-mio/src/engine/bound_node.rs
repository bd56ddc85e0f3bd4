//! A node between the binding of its ports and its start.

use super::sockets::Sockets;
use super::start_error::StartError;
use crate::config::ServerOptions;
use crate::host_filter::HostFilter;
use crate::tls::NodeTls;
use zabkeeper_core::zab::Member;

/// The sockets of a node that does not run yet, and what guards them from the first connection on.
#[derive(Debug)]
pub struct BoundNode {
    pub(super) sockets: Sockets,
    pub(super) tls: Option<NodeTls>,
    pub(super) host_filter: Option<HostFilter>,
    /// The configured addresses of a node that has just joined an ensemble. The ensemble may have
    /// recorded older ones.
    pub(super) configured_member: Option<Member>,
}

impl BoundNode {
    /// Applies `Tls` and `RequestHosts`.
    pub fn new(sockets: Sockets, options: &ServerOptions) -> Result<Self, StartError> {
        Ok(Self {
            sockets,
            tls: options.tls().map(|tls| tls.open()).transpose()?,
            host_filter: options.request_hosts.as_deref().map(HostFilter::new),
            configured_member: None,
        })
    }

    pub const fn sockets(&self) -> &Sockets {
        &self.sockets
    }

    pub const fn tls(&self) -> Option<&NodeTls> {
        self.tls.as_ref()
    }
}
