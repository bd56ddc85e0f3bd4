//! The sockets on which a node listens. They are bound before the node starts.

use super::listeners::Listeners;
use super::ports::{LISTENER_CONN_ID, PORT_SPECS, Port, PortSpec};
use super::published::Published;
use super::start_error::StartError;
use crate::config::{AnonymousAccess, ServerConfig, ServerOptions, ZooKeeperConfig};
use crate::host_filter::HostFilter;
use crate::net::{canonical_addr, resolve_blocking};
use crate::tls::NodeTls;
use mio::{Interest, Registry};
use socket2::{Domain, SockRef, Socket, Type};
use std::net::{Ipv4Addr, Ipv6Addr, SocketAddr, TcpListener, UdpSocket};
use std::{io, iter};
use zabkeeper_core::types::NodeId;
use zabkeeper_core::zab::Member;

/// Maximum number of connections that wait to be accepted. After a fail-over, thousands of clients
/// connect at the same time. If the queue is full, TCP delays further connections by a second or
/// more. The system may set a lower limit (`net.core.somaxconn`).
pub(crate) const ACCEPT_BACKLOG: i32 = 4096;

/// The bound sockets of a node that does not run yet.
#[derive(Debug)]
pub struct Sockets {
    election: UdpSocket,
    /// The listeners of the TCP ports, in the order of the port table.
    listeners: Vec<(Port, TcpListener)>,
    /// See [`ServerOptions::serves_requests_everywhere`].
    serves_requests_everywhere: bool,
    /// The configured addresses of a node that has just joined an ensemble. The ensemble may have
    /// recorded older ones.
    pub(crate) configured_member: Option<Member>,
    /// The configuration of the ZooKeeper port, if that is bound.
    pub(crate) zookeeper: Option<ZooKeeperConfig>,
    pub(crate) tls: Option<NodeTls>,
    pub(crate) host_filter: Option<HostFilter>,
    pub(crate) anonymous_access: AnonymousAccess,
    pub(crate) published: Published,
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
            .map_err(|error| bind_error(Port::Requests.spec(), addr, error))?;
        sockets.listeners.push((Port::Requests, listener));
        sockets.serves_requests_everywhere = true;
        Ok(sockets)
    }

    /// Binds only the ports that a running ZooKeeper server leaves free.
    pub(crate) fn bind_beside_zookeeper(options: &ServerOptions) -> Result<Self, StartError> {
        Self::bind_with_native_port(options, &[])?.with_security(options)
    }

    /// Adds the ZooKeeper port and the security settings of `options`.
    #[doc(hidden)]
    pub fn with_options(mut self, options: &ServerOptions) -> Result<Self, StartError> {
        if let Some(config) = options.zookeeper().filter(|_| self.zookeeper.is_none()) {
            config.codec_config().map_err(StartError::ZooKeeperConfig)?;
            self = self.with_zookeeper(config.clone())?;
        }
        self.with_security(options)
    }

    fn with_security(mut self, options: &ServerOptions) -> Result<Self, StartError> {
        if let Some(tls) = options.tls() {
            self.tls = Some(tls.open()?);
        }
        if self.host_filter.is_none() {
            self.host_filter = options.request_hosts.as_deref().map(HostFilter::new);
        }
        self.anonymous_access = self.anonymous_access.min(options.anonymous_access);
        Ok(self)
    }

    fn bind_ports(config: &ServerConfig, tcp_ports: &[Port]) -> Result<Self, StartError> {
        let own = config.membership.members().get(&config.node);
        let own = own.ok_or(StartError::NotMember(config.node))?;
        let addr_of = |spec: &PortSpec| {
            let name = spec.configured_addr.map_or("", |configured| configured(config, own));
            // If `ListenIp` is configured, use only the port of the address, because this machine
            // may be unable to resolve the host name.
            if let (Some(ip), Some(port)) = (config.listen_ip, port_number(name)) {
                return Ok(canonical_addr(SocketAddr::new(ip, port)));
            }
            resolve(spec, name)
        };
        Self::bind_all(tcp_ports, addr_of, bind_error)
    }

    /// Also binds the ZooKeeper port. [`Server::start_bound`](crate::server::Server::start_bound) does this
    /// itself if its options have such a port, and its sockets do not.
    pub fn with_zookeeper(mut self, config: ZooKeeperConfig) -> Result<Self, StartError> {
        self.listeners.retain(|(port, _)| !port.is_zookeeper());
        self.listeners.extend(listen_for_zookeeper(&config)?);
        self.zookeeper = Some(config);
        Ok(self)
    }

    /// Checks that a node could open this ZooKeeper port now, and leaves it closed.
    pub fn check_zookeeper(config: &ZooKeeperConfig) -> Result<(), StartError> {
        config.codec_config().map_err(StartError::ZooKeeperConfig)?;
        listen_for_zookeeper(config).map(drop)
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
        to_error: impl Fn(&PortSpec, SocketAddr, io::Error) -> E,
    ) -> Result<Self, E> {
        let [election, others @ ..] = &PORT_SPECS;
        let addr = addr_of(election)?;
        let election_socket =
            UdpSocket::bind(addr).map_err(|error| to_error(election, addr, error))?;
        let listen = |spec: &PortSpec| {
            let addr = addr_of(spec)?;
            let listener = listen(addr).map_err(|error| to_error(spec, addr, error))?;
            Ok((spec.port, listener))
        };
        let required = others.iter().filter(|spec| tcp_ports.contains(&spec.port));
        let listeners = required.map(listen).collect::<Result<_, E>>()?;
        Ok(Self {
            election: election_socket,
            listeners,
            serves_requests_everywhere: false,
            configured_member: None,
            zookeeper: None,
            tls: None,
            host_filter: None,
            anonymous_access: AnonymousAccess::Open,
            published: Published::default(),
        })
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

    /// The address to which ZooKeeper's clients connect in plain text, if that port is bound.
    pub fn zookeeper_addr(&self) -> io::Result<Option<SocketAddr>> {
        self.optional_addr(Port::ZooKeeper)
    }

    /// The address to which ZooKeeper's clients connect with TLS, if that port is bound.
    pub fn zookeeper_tls_addr(&self) -> io::Result<Option<SocketAddr>> {
        self.optional_addr(Port::ZooKeeperTls)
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

    pub(crate) fn zookeeper_listeners(&self) -> impl Iterator<Item = &TcpListener> {
        self.listeners.iter().filter(|(port, _)| port.is_zookeeper()).map(|(_, listener)| listener)
    }

    fn addr(&self, port: Port) -> io::Result<SocketAddr> {
        self.optional_addr(port)?.map_or_else(|| self.election.local_addr(), Ok)
    }

    fn optional_addr(&self, port: Port) -> io::Result<Option<SocketAddr>> {
        let found = self.listeners.iter().find(|(other, _)| *other == port);
        found.map(|(_, listener)| listener.local_addr()).transpose()
    }

    /// Logs the IP addresses on which the node listens, because the configuration may contain host
    /// names instead. Returns the election address.
    pub(crate) fn log_addresses(&self, node: NodeId) -> io::Result<SocketAddr> {
        let describe = |port: Port| Ok(format!("{} ({})", self.addr(port)?, port.spec().purpose));
        let ports = iter::once(Port::Election).chain(self.listeners.iter().map(|(port, _)| *port));
        let descriptions = ports.map(describe).collect::<io::Result<Vec<_>>>()?;
        log::info!("{node}: listens on {}", descriptions.join(", "));
        self.election_addr()
    }

    /// Registers the sockets for events. Returns the election socket and the listeners.
    pub(crate) fn register(
        self,
        registry: &Registry,
    ) -> io::Result<(mio::net::UdpSocket, Listeners)> {
        self.election.set_nonblocking(true)?;
        let mut election = mio::net::UdpSocket::from_std(self.election);
        registry.register(
            &mut election,
            Port::Election.token(LISTENER_CONN_ID),
            Interest::READABLE,
        )?;
        Ok((election, Listeners::register(self.listeners, self.host_filter, registry)?))
    }
}

fn port_number(addr: &str) -> Option<u16> {
    addr.rsplit_once(':')?.1.parse().ok()
}

fn resolve(spec: &PortSpec, name: &str) -> Result<SocketAddr, StartError> {
    resolve_blocking(name).map_err(|error| StartError::Resolve {
        field: spec.config_key,
        addr: name.to_owned(),
        error,
    })
}

fn bind_error(spec: &PortSpec, addr: SocketAddr, error: io::Error) -> StartError {
    StartError::Bind { field: spec.config_key, addr: addr.to_string(), error }
}

fn listen_for_zookeeper(config: &ZooKeeperConfig) -> Result<Vec<(Port, TcpListener)>, StartError> {
    let tls_name = config.separate_tls_addr();
    let mut listeners = Vec::new();
    for (port, name) in [(Port::ZooKeeper, config.addr.as_ref()), (Port::ZooKeeperTls, tls_name)] {
        let Some(name) = name else { continue };
        let addr = resolve(port.spec(), name)?;
        let listener = listen_like_zookeeper(addr);
        listeners.push((port, listener.map_err(|error| bind_error(port.spec(), addr, error))?));
    }
    Ok(listeners)
}

pub(crate) fn listen_like_zookeeper(addr: SocketAddr) -> io::Result<TcpListener> {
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
