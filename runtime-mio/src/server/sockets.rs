//! The sockets on which a node listens. They are bound before the node starts.

use super::StartError;
use super::cx::Cx;
use super::ports::{ITSELF, PORTS, Port, Row};
use crate::config::ServerConfig;
use crate::metrics::Counter;
use crate::net::{canonical, resolve_now};
use log::Level;
use mio::net::{TcpListener as Listener, TcpStream};
use mio::{Interest, Registry};
use socket2::SockRef;
use std::io::{self, ErrorKind};
use std::net::{Ipv4Addr, Ipv6Addr, SocketAddr, TcpListener, UdpSocket};
use zabkeeper_core::words::NodeId;
use zabkeeper_core::zab::Member;

/// Maximum number of connections that wait to be accepted. After a fail-over, thousands of clients
/// connect at the same time. If the queue is full, TCP delays further connections by a second or
/// more. The system may set a lower limit (`net.core.somaxconn`).
const BACKLOG: i32 = 4096;

/// The bound sockets of a node that does not run yet.
#[derive(Debug)]
pub struct Sockets {
    election: UdpSocket,
    /// The listeners of the TCP ports, in the order of the port table.
    listeners: Vec<(Port, TcpListener)>,
    /// The configured addresses of a node that has just joined an ensemble. The ensemble may have
    /// recorded older ones.
    pub(super) joined_with: Option<Member>,
}

impl Sockets {
    /// Binds the configured addresses.
    pub fn bind(config: &ServerConfig) -> Result<Self, StartError> {
        let own = config.membership.members().get(&config.node);
        let own = own.ok_or(StartError::NotMember(config.node))?;
        let place = |row: &Row| {
            let (field, name) = (row.key, (row.addr)(config, own));
            // If `ListenIp` is configured, use only the port of the address, because this machine
            // may be unable to resolve the host name.
            let port = || name.rsplit_once(':')?.1.parse().ok();
            if let (Some(ip), Some(port)) = (config.listen_ip, port()) {
                return Ok(canonical(SocketAddr::new(ip, port)));
            }
            let addr = name.to_owned();
            resolve_now(name).map_err(|error| StartError::Resolve { field, addr, error })
        };
        Self::open(place, |row, addr, error| {
            let (field, addr) = (row.key, addr.to_string());
            StartError::Bind { field, addr, error }
        })
    }

    /// Binds free ports of the loopback interface. For an ensemble within one process, bind the
    /// sockets of all nodes first, so that all addresses are known before any node starts.
    pub fn loopback() -> io::Result<Self> {
        Self::open(|_| Ok((Ipv4Addr::LOCALHOST, 0).into()), |_, _, error| error)
    }

    fn open<E>(
        place: impl Fn(&Row) -> Result<SocketAddr, E>,
        failed: impl Fn(&Row, SocketAddr, io::Error) -> E,
    ) -> Result<Self, E> {
        let [election, others @ ..] = &PORTS;
        let addr = place(election)?;
        let votes = UdpSocket::bind(addr).map_err(|error| failed(election, addr, error))?;
        let listen = |row: &Row| {
            let addr = place(row)?;
            let listener = listen(addr).map_err(|error| failed(row, addr, error))?;
            Ok((row.port, listener))
        };
        let listeners = others.iter().map(listen).collect::<Result<_, E>>()?;
        Ok(Self { election: votes, listeners, joined_with: None })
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
    pub(super) fn local_request_addr(&self) -> io::Result<SocketAddr> {
        let mut addr = self.request_addr()?;
        if addr.ip().is_unspecified() {
            addr.set_ip(match addr {
                SocketAddr::V4(_) => Ipv4Addr::LOCALHOST.into(),
                SocketAddr::V6(_) => Ipv6Addr::LOCALHOST.into(),
            });
        }
        Ok(addr)
    }

    /// A second handle to the election socket.
    pub(super) fn clone_election(&self) -> io::Result<UdpSocket> {
        self.election.try_clone()
    }

    /// The listener for client connections. While a node waits to be added to an ensemble, it uses
    /// this listener to answer operators.
    pub(super) fn requests(&self) -> Option<&TcpListener> {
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
    pub(super) fn tell(&self, node: NodeId) -> io::Result<SocketAddr> {
        let one = |row: &Row| Ok(format!("{} ({})", self.addr(row.port)?, row.purpose));
        let all = PORTS.iter().map(one).collect::<io::Result<Vec<_>>>()?;
        log::info!("{node}: listens on {}", all.join(", "));
        self.election_addr()
    }

    /// Registers the sockets for events. Returns the election socket and the listeners.
    pub(super) fn watch(self, registry: &Registry) -> io::Result<(mio::net::UdpSocket, Listeners)> {
        self.election.set_nonblocking(true)?;
        let mut election = mio::net::UdpSocket::from_std(self.election);
        registry.register(&mut election, Port::Election.token(ITSELF), Interest::READABLE)?;
        let mut all = Vec::new();
        for (port, listener) in self.listeners {
            listener.set_nonblocking(true)?;
            let mut socket = Listener::from_std(listener);
            registry.register(&mut socket, port.token(ITSELF), Interest::READABLE)?;
            all.push(Listening { port, socket, state: State::Dry });
        }
        Ok((election, Listeners { all }))
    }
}

/// Binds a TCP port. Calls `listen` a second time, because the standard library sets a short
/// backlog.
fn listen(addr: SocketAddr) -> io::Result<TcpListener> {
    let listener = TcpListener::bind(addr)?;
    SockRef::from(&listener).listen(BACKLOG)?;
    Ok(listener)
}

pub(super) struct Listeners {
    all: Vec<Listening>,
}

struct Listening {
    port: Port,
    socket: Listener,
    state: State,
}

#[derive(Clone, Copy, PartialEq, Eq, Debug)]
enum State {
    /// No connection waits to be accepted. An event will report the next one.
    Dry,
    /// Connections may be waiting.
    Ready,
    /// A connection could not be accepted. The node tries again at the next regular check of the
    /// connections.
    Paused,
}

pub(super) enum Accepted {
    Conn(TcpStream, SocketAddr),
    /// No connection was accepted, because none is waiting or an error occurred.
    Nobody,
    /// A connection waits, but there is no free descriptor for it.
    NoDescriptor,
}

impl Listeners {
    /// Records that connections may be waiting at a port.
    pub(super) fn wake(&mut self, port: Port) {
        for it in self.all.iter_mut().filter(|it| it.port == port) {
            it.state = State::Ready;
        }
    }

    /// Accepts the next connection of a port.
    pub(super) fn accept(&mut self, cx: &mut Cx, port: Port) -> Accepted {
        let ready = |it: &&mut Listening| it.port == port && it.state == State::Ready;
        let Some(it) = self.all.iter_mut().find(ready) else { return Accepted::Nobody };
        let error = match it.socket.accept() {
            Ok((stream, from)) => return Accepted::Conn(stream, canonical(from)),
            Err(error) => error,
        };
        match error.kind() {
            ErrorKind::WouldBlock => it.state = State::Dry,
            // Keep the state `Ready`, because other connections may be waiting.
            ErrorKind::Interrupted | ErrorKind::ConnectionAborted => {}
            _ => {
                it.state = State::Paused;
                let text = format!("cannot accept connections: {error}");
                cx.report.complain(Counter::AcceptFailed, Level::Error, cx.now, &text);
                let code = error.raw_os_error();
                if [libc::EMFILE, libc::ENFILE].map(Some).contains(&code) {
                    return Accepted::NoDescriptor;
                }
            }
        }
        Accepted::Nobody
    }

    /// True if connections may be waiting.
    pub(super) fn is_busy(&self) -> bool {
        self.all.iter().any(|it| it.state == State::Ready)
    }

    /// True if a port could not accept a connection, and must try again later.
    pub(super) fn is_paused(&self) -> bool {
        self.all.iter().any(|it| it.state == State::Paused)
    }

    /// Lets ports that could not accept a connection try again.
    pub(super) fn resume(&mut self) {
        for it in self.all.iter_mut().filter(|it| it.state == State::Paused) {
            it.state = State::Ready;
        }
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use std::net::TcpStream as Client;
    use std::time::Duration;

    #[test]
    fn a_burst_of_connections_waits_for_no_resend() {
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
