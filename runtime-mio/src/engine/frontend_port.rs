//! The ports that a frontend adds to those of every node.

use super::ports::{MAX_FRONTEND_PORTS, Port};
use crate::tls::{FrontendTls, ListenerTls, PortTls};
use std::io;
use std::net::{SocketAddr, TcpListener};
use std::sync::Arc;

/// A further port for clients. Its connections go to the frontend's handler.
pub struct FrontendPort {
    tls_setting: &'static str,
    purpose: &'static str,
    listener: TcpListener,
    tls: Option<FrontendTls>,
}

impl FrontendPort {
    /// The log describes the port with `purpose`, and names `tls_setting` after a failed handshake.
    pub const fn new(
        tls_setting: &'static str,
        purpose: &'static str,
        listener: TcpListener,
        tls: Option<FrontendTls>,
    ) -> Self {
        Self { tls_setting, purpose, listener, tls }
    }

    pub(super) fn address_and_purpose(&self) -> io::Result<(SocketAddr, &'static str)> {
        Ok((self.listener.local_addr()?, self.purpose))
    }
}

/// What the event loop knows about the frontend's ports.
#[derive(Default)]
pub(crate) struct FrontendPorts {
    ports: Vec<(&'static str, Option<FrontendTls>)>,
    /// Each only once, although several ports may share it.
    distinct_tls: Vec<Arc<dyn ListenerTls>>,
}

impl FrontendPorts {
    /// Also returns the listeners.
    pub(super) fn new(ports: Vec<FrontendPort>) -> (Self, Vec<(Port, TcpListener)>) {
        assert!(ports.len() <= MAX_FRONTEND_PORTS, "a token cannot name so many ports");
        let (mut table, mut listeners) = (Self::default(), Vec::new());
        for (index, FrontendPort { tls_setting, listener, tls, .. }) in (0..).zip(ports) {
            if let Some(tls) = tls.as_ref().map(FrontendTls::listener)
                && !table.distinct_tls.iter().any(|known| Arc::ptr_eq(known, tls))
            {
                table.distinct_tls.push(Arc::clone(tls));
            }
            table.ports.push((tls_setting, tls));
            listeners.push((Port::Frontend(index), listener));
        }
        (table, listeners)
    }

    pub(super) fn iter(&self) -> impl Iterator<Item = Port> + use<> {
        (0..).take(self.ports.len()).map(Port::Frontend)
    }

    pub(super) fn tls_setting(&self, index: u8) -> Option<&'static str> {
        Some(self.ports.get(usize::from(index))?.0)
    }

    pub(super) fn tls(&self, index: u8) -> Option<PortTls> {
        Some(PortTls::Frontend(index, self.ports.get(usize::from(index))?.1.clone()?))
    }

    pub(super) fn distinct_tls(&self) -> impl Iterator<Item = &dyn ListenerTls> {
        self.distinct_tls.iter().map(Arc::as_ref)
    }
}
