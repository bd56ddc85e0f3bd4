//! Opens connections to nodes, in plain text or with TLS.

use super::blocking::BlockingConn;
use super::conn::Conn;
use super::lookup::{no_address_error, resolve_with_timeout};
#[cfg(feature = "tls")]
use super::tls::{
    failure::TlsFailure,
    settings::{DialConfig, Tls},
};
use mio::{Registry, Token as PollToken};
use std::net::SocketAddr;
use std::sync::Arc;
use std::time::{Duration, Instant};
use std::{fmt, io};
use zabkeeper_core::zab::Status;
use zabkeeper_tree::api::Token;

/// Returns the settings for a connection to a `host:port`.
#[cfg(feature = "tls")]
type DialConfigFn = dyn Fn(&str) -> DialConfig + Send + Sync;

type NodeFilterFn = dyn Fn(&Status, &str) -> Result<(), String> + Send + Sync;
type TokenFn = dyn Fn() -> Option<Token> + Send + Sync;

/// Opens connections to nodes. The default uses plain text.
#[derive(Clone, Default)]
pub struct Connector {
    #[cfg(feature = "tls")]
    dial_config: Option<Arc<DialConfigFn>>,
    local_token: Option<Arc<TokenFn>>,
    pub(crate) node_filter: Option<Arc<NodeFilterFn>>,
}

/// A connection that is being opened.
#[derive(Debug)]
pub struct DialedConn {
    /// Holds its output until the node has been verified.
    pub conn: Conn,
    /// The token to send on it. That of a user is never sent in plain text.
    pub token: Option<Token>,
    #[cfg(feature = "tls")]
    allows_plain_text: bool,
}

impl Connector {
    /// Uses TLS with the settings that `dial_config` returns for each connection. Its argument is
    /// the `host:port` that is dialled.
    #[cfg(feature = "tls")]
    pub fn from_fn(dial_config: impl Fn(&str) -> DialConfig + Send + Sync + 'static) -> Self {
        Self { dial_config: Some(Arc::new(dial_config)), ..Self::default() }
    }

    /// Sends the result of `token` on connections in plain text that stay within this machine.
    #[doc(hidden)]
    #[must_use]
    pub fn with_local_token(
        mut self,
        token: impl Fn() -> Option<Token> + Send + Sync + 'static,
    ) -> Self {
        self.local_token = Some(Arc::new(token));
        self
    }

    /// Makes clients use only the nodes that `filter` accepts. It gets a node's status, and the report
    /// on its `zoo.cfg`.
    #[doc(hidden)]
    #[must_use]
    pub fn with_node_filter(
        mut self,
        filter: impl Fn(&Status, &str) -> Result<(), String> + Send + Sync + 'static,
    ) -> Self {
        self.node_filter = Some(Arc::new(filter));
        self
    }

    pub(crate) const fn has_tls(&self) -> bool {
        #[cfg(feature = "tls")]
        return self.dial_config.is_some();
        #[cfg(not(feature = "tls"))]
        false
    }

    /// True if [`Connector::connect`] would fall back to plain text for a node without TLS.
    #[cfg_attr(not(feature = "tls"), expect(unused_variables))]
    pub fn allows_plain_text(&self, endpoint: &str) -> bool {
        #[cfg(feature = "tls")]
        return self.dial_config.as_ref().is_some_and(|config| config(endpoint).allows_plain_text);
        #[cfg(not(feature = "tls"))]
        false
    }

    /// Starts to connect to `addr`, which is an address of `endpoint`, like [`Conn::dial`].
    pub fn dial(
        &self,
        #[cfg_attr(not(feature = "tls"), expect(unused_variables))] endpoint: &str,
        addr: SocketAddr,
        poll_token: PollToken,
        registry: &Registry,
    ) -> io::Result<DialedConn> {
        #[cfg(feature = "tls")]
        if let Some(dial_config) = &self.dial_config {
            let DialConfig { config, server_name, token, allows_plain_text } =
                dial_config(endpoint);
            let server_name = server_name.map_or_else(|| host_name(endpoint, addr), Ok)?;
            let tls = rustls::ClientConnection::new(config, server_name);
            let mut conn = Conn::dial(addr, poll_token, registry)?;
            conn.start_tls(tls.map_err(TlsFailure::Protocol)?.into());
            let allows_plain_text = allows_plain_text && token.is_none();
            return Ok(DialedConn { conn, token, allows_plain_text });
        }
        let conn = Conn::dial(addr, poll_token, registry)?;
        Ok(DialedConn {
            token: self.local_token.as_ref().filter(|_| conn.is_local()).and_then(|read| read()),
            conn,
            #[cfg(feature = "tls")]
            allows_plain_text: false,
        })
    }

    /// Connects to the first address of `endpoint` (`host:port`) that accepts, and completes the
    /// TLS handshake. `timeout` applies to the lookup, and to each address.
    pub fn connect(&self, endpoint: &str, timeout: Duration) -> io::Result<BlockingConn> {
        Ok(self.connect_with_token(endpoint, timeout)?.0)
    }

    /// Like [`Connector::connect`]. Also returns the token that a client port needs.
    pub(super) fn connect_with_token(
        &self,
        endpoint: &str,
        timeout: Duration,
    ) -> io::Result<(BlockingConn, Option<Token>)> {
        let mut reported_error = None;
        for addr in resolve_with_timeout(endpoint, timeout)? {
            match self.connect_addr(endpoint, addr, Instant::now() + timeout) {
                Ok(connected) => return Ok(connected),
                // An address at which no node listens says less than a refused certificate.
                Err(_) if reported_error.as_ref().is_some_and(is_misconfiguration) => {}
                Err(error) => reported_error = Some(error),
            }
        }
        Err(reported_error.unwrap_or_else(no_address_error))
    }

    pub(super) fn connect_addr(
        &self,
        endpoint: &str,
        addr: SocketAddr,
        deadline: Instant,
    ) -> io::Result<(BlockingConn, Option<Token>)> {
        let poll = mio::Poll::new()?;
        let dialed = self.dial(endpoint, addr, PollToken(0), poll.registry())?;
        match BlockingConn::establish(dialed.conn, poll, deadline) {
            #[cfg(feature = "tls")]
            Err(error)
                if dialed.allows_plain_text
                    && TlsFailure::of(&error).is_some_and(TlsFailure::suggests_plain_text) =>
            {
                Self::default().connect_addr(endpoint, addr, deadline)
            }
            result => Ok((result?, dialed.token)),
        }
    }
}

/// True if a connection has failed because of a certificate or a TLS setting.
#[cfg(feature = "tls")]
pub fn is_misconfiguration(error: &io::Error) -> bool {
    TlsFailure::of(error).is_some_and(TlsFailure::is_misconfiguration)
}

/// Always false without TLS.
#[cfg(not(feature = "tls"))]
pub fn is_misconfiguration(_: &io::Error) -> bool {
    false
}

#[cfg(feature = "tls")]
fn host_name(
    endpoint: &str,
    addr: SocketAddr,
) -> io::Result<rustls::pki_types::ServerName<'static>> {
    if endpoint.parse::<SocketAddr>().is_ok() {
        return Ok(addr.ip().into());
    }
    let host = endpoint.rsplit_once(':').map_or(endpoint, |(host, _port)| host);
    host.to_owned().try_into().map_err(|_| {
        let message = "no certificate can have this host name; set one with --tls-server-name";
        io::Error::new(io::ErrorKind::InvalidInput, message)
    })
}

#[cfg(feature = "tls")]
impl From<Tls> for Connector {
    fn from(tls: Tls) -> Self {
        Self::from_fn(move |_| tls.dial_config())
    }
}

impl fmt::Debug for Connector {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        let mut fields = f.debug_struct("Connector");
        #[cfg(feature = "tls")]
        fields.field("uses_tls", &self.dial_config.is_some());
        fields.finish()
    }
}
