//! TLS for `ureq`. Its own would check the host in the URL, but a node is known by the name in its
//! certificate, as on the client port.

use rustls::pki_types::ServerName;
use rustls::{ClientConnection, StreamOwned};
use std::fmt;
use std::io::{self, ErrorKind, Read, Write};
use ureq::unversioned::transport::{
    Buffers, ConnectionDetails, Connector, LazyBuffers, NextTimeout, Transport, TransportAdapter,
};
use zabkeeper_client::parts::tls::{DialConfig, TlsFailure};

/// Adds TLS to a TCP connection.
#[derive(Debug)]
pub(super) struct TlsConnector(pub(super) DialConfig);

impl<Tcp: Transport> Connector<Tcp> for TlsConnector {
    type Out = TlsTransport<Tcp>;

    fn connect(
        &self,
        details: &ConnectionDetails<'_>,
        tcp: Option<Tcp>,
    ) -> Result<Option<Self::Out>, ureq::Error> {
        let Some(tcp) = tcp else { return Ok(None) };
        let server_name = match &self.0.server_name {
            Some(name) => name.clone(),
            None => host_name(details.uri.host().unwrap_or_default())?,
        };
        let connection = ClientConnection::new(self.0.config.clone(), server_name);
        let mut connection =
            connection.map_err(|error| io::Error::from(TlsFailure::Protocol(error)))?;
        let mut socket = TransportAdapter::new(tcp, details.current_time.clone());
        socket.set_timeout(details.timeout);
        connection.complete_io(&mut socket).map_err(|error| match error.kind() {
            ErrorKind::UnexpectedEof | ErrorKind::ConnectionReset => {
                TlsFailure::ClosedInHandshake.into()
            }
            _ => describe_failure(error),
        })?;
        let config = details.config;
        let buffers = LazyBuffers::new(config.input_buffer_size(), config.output_buffer_size());
        Ok(Some(TlsTransport { buffers, stream: StreamOwned::new(connection, socket) }))
    }
}

fn host_name(host: &str) -> io::Result<ServerName<'static>> {
    host.trim_matches(['[', ']']).to_owned().try_into().map_err(|_| {
        io::Error::other("no certificate can have this host name; set one with --tls-server-name")
    })
}

/// Replaces an error of rustls by one that names the remedy.
fn describe_failure(error: io::Error) -> io::Error {
    match error.downcast::<rustls::Error>() {
        Ok(error) => TlsFailure::Protocol(error).into(),
        Err(error) => error,
    }
}

pub(super) struct TlsTransport<Tcp: Transport> {
    buffers: LazyBuffers,
    stream: StreamOwned<ClientConnection, TransportAdapter<Tcp>>,
}

impl<Tcp: Transport> Transport for TlsTransport<Tcp> {
    fn buffers(&mut self) -> &mut dyn Buffers {
        &mut self.buffers
    }

    fn transmit_output(&mut self, amount: usize, timeout: NextTimeout) -> Result<(), ureq::Error> {
        self.stream.sock.set_timeout(timeout);
        self.stream.write_all(&self.buffers.output()[..amount]).map_err(describe_failure)?;
        Ok(self.stream.flush().map_err(describe_failure)?)
    }

    fn await_input(&mut self, timeout: NextTimeout) -> Result<bool, ureq::Error> {
        self.stream.sock.set_timeout(timeout);
        let count = match self.stream.read(self.buffers.input_append_buf()) {
            // A backup has a trailer, so it needs no alert to show that it is complete.
            Err(error) if error.kind() == ErrorKind::UnexpectedEof => 0,
            result => result.map_err(describe_failure)?,
        };
        self.buffers.input_appended(count);
        Ok(count > 0)
    }

    fn is_open(&mut self) -> bool {
        self.stream.sock.get_mut().is_open()
    }

    fn is_tls(&self) -> bool {
        true
    }
}

impl<Tcp: Transport> fmt::Debug for TlsTransport<Tcp> {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.debug_struct("TlsTransport").finish_non_exhaustive()
    }
}
