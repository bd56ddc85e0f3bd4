//! The bound listeners of the ZooKeeper port.

use crate::settings::ZooKeeperConfig;
use crate::tls::ZooKeeperTls;
use std::io;
use std::net::{SocketAddr, TcpListener};
use std::sync::Arc;
use zabkeeper_runtime_mio::embedded::StartError;
use zabkeeper_runtime_mio::parts::{FrontendPort, bind_listener};
use zabkeeper_runtime_mio::tls::parts::{FrontendTls, ListenerTls};

const PLAIN_FIELD: &str = "ZooKeeperAddr";
const TLS_FIELD: &str = "ZooKeeper.Tls.Addr";

#[derive(Debug, Default)]
pub(crate) struct ZooKeeperListeners {
    /// With port unification, it accepts TLS too.
    plain: Option<TcpListener>,
    tls_only: Option<TcpListener>,
}

impl ZooKeeperListeners {
    /// Fails before it binds anything if the settings are invalid.
    pub(crate) fn bind(config: Option<&ZooKeeperConfig>) -> Result<Self, StartError> {
        let Some(config) = config else { return Ok(Self::default()) };
        config.codec_config().map_err(StartError::ZooKeeperConfig)?;
        let bind =
            |field, addr: Option<&String>| addr.map(|it| bind_listener(field, it)).transpose();
        Ok(Self {
            plain: bind(PLAIN_FIELD, config.addr.as_ref())?,
            tls_only: bind(TLS_FIELD, config.separate_tls_addr())?,
        })
    }

    pub(crate) fn iter(&self) -> impl Iterator<Item = &TcpListener> {
        self.plain.iter().chain(&self.tls_only)
    }

    pub(crate) fn plain_addr(&self) -> io::Result<Option<SocketAddr>> {
        self.plain.as_ref().map(TcpListener::local_addr).transpose()
    }

    pub(crate) fn tls_addr(&self) -> io::Result<Option<SocketAddr>> {
        self.tls_only.as_ref().map(TcpListener::local_addr).transpose()
    }

    /// The ports for the event loop.
    pub(crate) fn into_ports(self, tls: Option<&ZooKeeperTls>) -> Vec<FrontendPort> {
        let is_unified = tls.is_some_and(ZooKeeperTls::has_port_unification);
        let tls = tls.map(|tls| Arc::new(tls.clone()) as Arc<dyn ListenerTls>);
        let plain = self.plain.map(|listener| {
            let tls = tls.clone().filter(|_| is_unified).map(FrontendTls::Optional);
            FrontendPort::new(TLS_FIELD, "ZooKeeper", listener, tls)
        });
        let tls_only = self.tls_only.map(|listener| {
            FrontendPort::new(
                TLS_FIELD,
                "ZooKeeper with TLS",
                listener,
                tls.map(FrontendTls::Required),
            )
        });
        plain.into_iter().chain(tls_only).collect()
    }
}
