//! The sockets on which a node listens. They are bound before the node starts.

use super::frontend_port::FrontendPort;
use super::listeners::Listeners;
use super::ports::{LISTENER_CONN_ID, PORT_SPECS, Port, PortSpec};
use super::start_error::StartError;
use crate::config::{ServerConfig, ServerOptions};
use crate::host_filter::HostFilter;
use crate::net::{canonical_addr, resolve_blocking};
use mio::{Interest, Registry};
use socket2::{Domain, SockRef, Socket, Type};
use std::net::{Ipv4Addr, Ipv6Addr, SocketAddr, TcpListener, UdpSocket};
use std::{io, iter};
use zabkeeper_core::types::NodeId;

/// Maximum number of connections that wait to be accepted. After a fail-over, thousands of clients
/// connect at the same time. If the queue is full, TCP delays further connections by a second or
/// more. The system may set a lower limit (`net.core.somaxconn`).
pub const ACCEPT_BACKLOG: i32 = 4096;

/// The bound sockets of a node that does not run yet.
#[derive(Debug)]
pub struct Sockets {
    election: UdpSocket,
    /// The listeners of the TCP ports, in the order of the port table.
    listeners: Vec<(Port, TcpListener)>,
    /// See [`ServerOptions::serves_requests_everywhere`].
    serves_requests_everywhere: bool,
}

impl Sockets {
    /// Binds the configured addresses.
    pub fn bind(config: &ServerConfig) -> Result<Self, StartError> {
        Self::bind_ports(config, &[Port::Messages, Port::Requests])
    }

    /// Like [`Self::bind`], but also follows [`ServerOptions::serves_requests_everywhere`].
    pub fn bind_for(options: &ServerOptions) -> Result<Self, StartError> {
        Self::bind_with_native_port(options, &[Port::Messages])
    }

    fn bind_with_native_port(
        options: &ServerOptions,
        other_ports: &[Port],
    ) -> Result<Self, StartError> {
        let config = options.node();
        let wildcard_port =
            port_number(&config.request_addr).filter(|_| options.serves_requests_everywhere());
        let Some(port) = wildcard_port else {
            let mut tcp_ports = other_ports.to_vec();
            tcp_ports.push(Port::Requests);
            return Self::bind_ports(config, &tcp_ports);
        };
        let mut sockets = Self::bind_ports(config, other_ports)?;
        let addr = SocketAddr::from((Ipv6Addr::UNSPECIFIED, port));
        let listener = listen_everywhere(port)
            .map_err(|error| bind_error(Port::Requests.spec().config_key, addr, error))?;
        sockets.listeners.push((Port::Requests, listener));
        sockets.serves_requests_everywhere = true;
        Ok(sockets)
    }

    /// Like [`Self::bind_for`], for a check while another program has the port for messages.
    #[doc(hidden)]
    pub fn bind_without_message_port(options: &ServerOptions) -> Result<Self, StartError> {
        Self::bind_with_native_port(options, &[])
    }

    fn bind_ports(config: &ServerConfig, tcp_ports: &[Port]) -> Result<Self, StartError> {
        let own = config.membership.members().get(&config.node);
        let own = own.ok_or(StartError::NotMember(config.node))?;
        let addr_of = |spec: &PortSpec| {
            let name = (spec.configured_addr)(config, own);
            // If `ListenIp` is configured, use only the port of the address, because this machine
            // may be unable to resolve the host name.
            if let (Some(ip), Some(port)) = (config.listen_ip, port_number(name)) {
                return Ok(canonical_addr(SocketAddr::new(ip, port)));
            }
            resolve(spec.config_key, name)
        };
        Self::bind_all(tcp_ports, addr_of, bind_error)
    }

    /// Binds free ports of the loopback interface. For an ensemble within one process, bind the
    /// sockets of all nodes first, so that all addresses are known before any node starts.
    pub fn loopback() -> io::Result<Self> {
        let tcp_ports = [Port::Messages, Port::Requests];
        Self::bind_all(&tcp_ports, |_| Ok((Ipv4Addr::LOCALHOST, 0).into()), |_, _, error| error)
    }

    fn bind_all<E>(
        tcp_ports: &[Port],
        addr_of: impl Fn(&PortSpec) -> Result<SocketAddr, E>,
        to_error: impl Fn(&'static str, SocketAddr, io::Error) -> E,
    ) -> Result<Self, E> {
        let [election, others @ ..] = &PORT_SPECS;
        let addr = addr_of(election)?;
        let election_socket =
            UdpSocket::bind(addr).map_err(|error| to_error(election.config_key, addr, error))?;
        let listen = |spec: &PortSpec| {
            let addr = addr_of(spec)?;
            let listener = listen(addr).map_err(|error| to_error(spec.config_key, addr, error))?;
            Ok((spec.port, listener))
        };
        let required = others.iter().filter(|spec| tcp_ports.contains(&spec.port));
        let listeners = required.map(listen).collect::<Result<_, E>>()?;
        Ok(Self { election: election_socket, listeners, serves_requests_everywhere: false })
    }

    /// The address to which votes are sent, over UDP.
    pub fn election_addr(&self) -> io::Result<SocketAddr> {
        self.addr(Port::Election)
    }

    /// The address to which peers connect, over TCP.
    pub fn message_addr(&self) -> io::Result<SocketAddr> {
        self.addr(Port::Messages)
    }

    /// The address to which clients connect, over TCP.
    pub fn request_addr(&self) -> io::Result<SocketAddr> {
        self.addr(Port::Requests)
    }

    /// The address at which this machine can always reach the client port. The configured address
    /// may only work on other machines, for example because of address translation.
    pub(crate) fn local_request_addr(&self) -> io::Result<SocketAddr> {
        let mut addr = self.request_addr()?;
        if self.serves_requests_everywhere {
            // Where IPv6 is turned off, as in many containers, `::` can be bound, but `::1` is missing.
            addr.set_ip(Ipv4Addr::LOCALHOST.into());
        } else if addr.ip().is_unspecified() {
            addr.set_ip(match addr {
                SocketAddr::V4(_) => Ipv4Addr::LOCALHOST.into(),
                SocketAddr::V6(_) => Ipv6Addr::LOCALHOST.into(),
            });
        }
        Ok(addr)
    }

    /// A second handle to the election socket.
    pub(crate) fn clone_election_socket(&self) -> io::Result<UdpSocket> {
        self.election.try_clone()
    }

    /// The listener for client connections. While a node waits to be added to an ensemble, it uses
    /// this listener to answer operators.
    pub(crate) fn request_listener(&self) -> Option<&TcpListener> {
        let mut listeners = self.listeners.iter();
        listeners.find(|(port, _)| *port == Port::Requests).map(|(_, listener)| listener)
    }

    fn addr(&self, port: Port) -> io::Result<SocketAddr> {
        match self.listeners.iter().find(|(other, _)| *other == port) {
            Some((_, listener)) => listener.local_addr(),
            None => self.election.local_addr(),
        }
    }

    /// Logs the IP addresses on which the node listens, because the configuration may contain host
    /// names instead. Returns the election address.
    pub(super) fn log_addresses(
        &self,
        node: NodeId,
        frontend_ports: &[FrontendPort],
    ) -> io::Result<SocketAddr> {
        let ports = iter::once(Port::Election).chain(self.listeners.iter().map(|(port, _)| *port));
        let descriptions = ports
            .map(|port| Ok((self.addr(port)?, port.spec().purpose)))
            .chain(frontend_ports.iter().map(FrontendPort::address_and_purpose))
            .map(|port| port.map(|(addr, purpose)| format!("{addr} ({purpose})")))
            .collect::<io::Result<Vec<_>>>()?;
        log::info!("{node}: listens on {}", descriptions.join(", "));
        self.election_addr()
    }

    /// Registers the sockets for events. Returns the election socket and the listeners.
    pub(crate) fn register(
        mut self,
        frontend_listeners: Vec<(Port, TcpListener)>,
        host_filter: Option<HostFilter>,
        registry: &Registry,
    ) -> io::Result<(mio::net::UdpSocket, Listeners)> {
        self.election.set_nonblocking(true)?;
        let mut election = mio::net::UdpSocket::from_std(self.election);
        registry.register(
            &mut election,
            Port::Election.token(LISTENER_CONN_ID),
            Interest::READABLE,
        )?;
        self.listeners.extend(frontend_listeners);
        Ok((election, Listeners::register(self.listeners, host_filter, registry)?))
    }
}

fn port_number(addr: &str) -> Option<u16> {
    addr.rsplit_once(':')?.1.parse().ok()
}

fn resolve(field: &'static str, name: &str) -> Result<SocketAddr, StartError> {
    resolve_blocking(name).map_err(|error| StartError::Resolve {
        field,
        addr: name.to_owned(),
        error,
    })
}

fn bind_error(field: &'static str, addr: SocketAddr, error: io::Error) -> StartError {
    StartError::Bind { field, addr: addr.to_string(), error }
}

/// Binds a frontend's port at `name`, which is the value of the setting `field`.
pub fn bind_listener(field: &'static str, name: &str) -> Result<TcpListener, StartError> {
    let addr = resolve(field, name)?;
    listen_dual_stack(addr).map_err(|error| bind_error(field, addr, error))
}

/// Binds a TCP port, for which `[::]` also stands for all addresses of IPv4.
pub fn listen_dual_stack(addr: SocketAddr) -> io::Result<TcpListener> {
    match addr {
        SocketAddr::V6(addr) if addr.ip().is_unspecified() => listen_everywhere(addr.port()),
        _ => listen(addr),
    }
}

/// Like ZooKeeper and Go, listens on IPv4 and IPv6 whatever the system's default is, or on IPv4
/// alone if the system has no IPv6.
fn listen_everywhere(port: u16) -> io::Result<TcpListener> {
    let Ok(socket) = Socket::new(Domain::IPV6, Type::STREAM, None) else {
        return listen((Ipv4Addr::UNSPECIFIED, port).into());
    };
    socket.set_only_v6(false)?;
    socket.set_reuse_address(true)?;
    socket.bind(&SocketAddr::from((Ipv6Addr::UNSPECIFIED, port)).into())?;
    socket.listen(ACCEPT_BACKLOG)?;
    Ok(socket.into())
}

/// Binds a TCP port. Calls `listen` a second time, because the standard library sets a short
/// backlog.
fn listen(addr: SocketAddr) -> io::Result<TcpListener> {
    let listener = TcpListener::bind(addr)?;
    SockRef::from(&listener).listen(ACCEPT_BACKLOG)?;
    Ok(listener)
}

#[cfg(test)]
mod tests {
    use super::*;
    use std::net::TcpStream as Client;
    use std::time::Duration;

    #[test]
    fn connection_burst_fits_accept_backlog() {
        let sockets = Sockets::loopback().unwrap();
        for addr in [sockets.request_addr(), sockets.message_addr()].map(Result::unwrap) {
            // If the queue is full, TCP repeats the connection request only after one second. The
            // timeout is shorter, so the test fails in that case.
            let connect = |_| Client::connect_timeout(&addr, Duration::from_millis(900)).unwrap();
            let clients: Vec<Client> = (0..300).map(connect).collect();
            assert_eq!(clients.len(), 300);
        }
    }
}
