//! Proxies for connections between nodes and from clients. They delay data, block data while a
//! network path is closed, and break connections. As with TCP, data arrives unchanged and in order
//! until the connection breaks.

use crate::link_conditions::{CLIENT_ENDPOINT_INDEX, NODE_COUNT, NetworkConditions};
use std::io::{ErrorKind, Read, Write};
use std::net::{Shutdown, SocketAddr, TcpListener, TcpStream};
use std::sync::Arc;
use std::sync::atomic::{AtomicBool, Ordering};
use std::thread;
use std::time::{Duration, Instant};
use zabkeeper_core::types::{Rng, RngExt};
use zabkeeper_core::zab::{Message, SUPPORTED_VERSIONS};
use zabkeeper_proto::frame::{self, Kind};
use zabkeeper_proto::peer;

/// Interval at which a waiting thread checks whether it must end.
const POLL_INTERVAL: Duration = Duration::from_millis(20);
/// Timeout for each of two steps: opening a connection, and receiving its first message.
const HANDSHAKE_TIMEOUT: Duration = Duration::from_secs(3);

/// Proxy in front of one port of a node.
pub(crate) struct TcpProxy {
    /// Socket to which nodes or clients connect.
    pub(crate) listener: TcpListener,
    /// Node behind the proxy.
    pub(crate) node: usize,
    /// Address at which the node listens.
    pub(crate) node_addr: SocketAddr,
    /// True if nodes connect to the port, and false if clients do.
    pub(crate) is_peer_port: bool,
}

impl TcpProxy {
    /// Starts a thread that accepts and forwards connections.
    pub(crate) fn start(self, network: &Arc<NetworkConditions>, rng: Rng) -> std::io::Result<()> {
        self.listener.set_nonblocking(true)?;
        let network = Arc::clone(network);
        thread::spawn(move || self.accept_loop(&network, rng));
        Ok(())
    }

    fn accept_loop(&self, network: &Arc<NetworkConditions>, rng: Rng) {
        let to = self.node;
        let node_addr = self.node_addr;
        let is_peer_port = self.is_peer_port;
        let mut count = 0;
        while !network.is_stopped() {
            let Ok((stream, _)) = self.listener.accept() else {
                thread::sleep(Duration::from_millis(2));
                continue;
            };
            count += 1;
            let network = Arc::clone(network);
            let rng = rng.split(count);
            // If `proxy_connection` fails, it drops both connections, so that the caller and the
            // node notice the failure.
            thread::spawn(move || {
                _ = proxy_connection(stream, to, node_addr, is_peer_port, &network, &rng)
            });
        }
    }
}

/// One direction of a connection.
struct StreamDirection {
    from: usize,
    to: usize,
    disconnect_count_at_open: u64,
    network: Arc<NetworkConditions>,
    /// True after either direction of the connection has ended.
    has_ended: Arc<AtomicBool>,
}

fn proxy_connection(
    mut stream: TcpStream,
    to: usize,
    node_addr: SocketAddr,
    is_peer_port: bool,
    network: &Arc<NetworkConditions>,
    rng: &Rng,
) -> std::io::Result<()> {
    stream.set_nonblocking(false)?;
    stream.set_nodelay(true)?;
    let mut handshake = Vec::new();
    let from = if is_peer_port {
        read_peer_handshake(&mut stream, &mut handshake)?
    } else {
        CLIENT_ENDPOINT_INDEX
    };
    let has_ended = Arc::new(AtomicBool::new(false));
    let direction = |from: usize, to: usize| StreamDirection {
        from,
        to,
        disconnect_count_at_open: network.link(from, to).disconnect_count,
        network: Arc::clone(network),
        has_ended: Arc::clone(&has_ended),
    };
    let forward = direction(from, to);
    let backward = direction(to, from);
    if !forward.wait_for_link(0) {
        return Ok(());
    }
    let mut node = TcpStream::connect_timeout(&node_addr, HANDSHAKE_TIMEOUT)?;
    node.set_nodelay(true)?;
    node.write_all(&handshake)?;
    let from_node = node.try_clone()?;
    let to_initiator = stream.try_clone()?;
    let rng_back = rng.split(1);
    thread::spawn(move || backward.run(from_node, to_initiator, rng_back));
    forward.run(stream, node, rng.split(0));
    Ok(())
}

/// Reads the first message on a connection from a node. Returns the index of that node.
fn read_peer_handshake(stream: &mut TcpStream, handshake: &mut Vec<u8>) -> std::io::Result<usize> {
    let invalid_data = || std::io::Error::from(ErrorKind::InvalidData);
    stream.set_read_timeout(Some(HANDSHAKE_TIMEOUT))?;
    let mut buffer = [0; 4096];
    loop {
        let len = stream.read(&mut buffer)?;
        if len == 0 {
            return Err(ErrorKind::UnexpectedEof.into());
        }
        handshake.extend_from_slice(&buffer[..len]);
        let parsed = frame::parse(handshake, Kind::Peer, frame::MAX_PEER_BODY);
        if let Some(frame) = parsed.map_err(|_| invalid_data())? {
            let message = peer::decode(&frame, SUPPORTED_VERSIONS).map_err(|_| invalid_data())?;
            let Message::FollowerInfo(info) = message else { return Err(invalid_data()) };
            let node = info.node.get() as usize;
            return (1..=NODE_COUNT).contains(&node).then(|| node - 1).ok_or_else(invalid_data);
        }
    }
}

impl StreamDirection {
    fn should_stop(&self) -> bool {
        self.has_ended.load(Ordering::Relaxed)
            || self.network.is_stopped()
            || self.network.link(self.from, self.to).disconnect_count
                != self.disconnect_count_at_open
    }

    /// Waits for `delay_micros` microseconds, and then until the network path is open. Returns
    /// false if the connection ends first.
    fn wait_for_link(&self, delay_micros: u64) -> bool {
        let deliver_at = Instant::now() + Duration::from_micros(delay_micros);
        loop {
            if self.should_stop() {
                return false;
            }
            let is_open = self.network.link(self.from, self.to).is_open;
            let remaining = deliver_at.saturating_duration_since(Instant::now());
            if is_open && remaining.is_zero() {
                return true;
            }
            thread::sleep(if remaining.is_zero() {
                POLL_INTERVAL / 10
            } else {
                remaining.min(POLL_INTERVAL)
            });
        }
    }

    fn run(&self, mut from: TcpStream, mut to: TcpStream, mut rng: Rng) {
        if from.set_read_timeout(Some(POLL_INTERVAL)).is_ok()
            && to.set_write_timeout(Some(POLL_INTERVAL)).is_ok()
        {
            let mut buffer = vec![0; 64 << 10];
            loop {
                // If the bandwidth is limited, forward the data in small pieces that take at most
                // 50 ms each.
                let rate = self.network.link(self.from, self.to).bytes_per_second;
                let max_len = if rate == 0 { buffer.len() as u64 } else { (rate / 20).max(1) };
                let max_len = (buffer.len()).min(max_len as usize);
                let Some(len) = self.read(&mut from, &mut buffer[..max_len]) else { break };
                let link = self.network.link(self.from, self.to);
                let transfer_micros =
                    (len as u64 * 1_000_000).checked_div(link.bytes_per_second).unwrap_or(0);
                let delay_micros = rng.between(0, link.max_delay_micros) + transfer_micros;
                // The delay of the network path also applies to the end of the stream.
                if !self.wait_for_link(delay_micros)
                    || len == 0
                    || !self.write(&mut to, &buffer[..len])
                {
                    break;
                }
            }
        }
        self.has_ended.store(true, Ordering::Relaxed);
        let _ = from.shutdown(Shutdown::Both);
        let _ = to.shutdown(Shutdown::Both);
    }

    /// Reads available bytes. Returns 0 at the end of the stream, and `None` if the proxy must end
    /// the connection.
    fn read(&self, from: &mut TcpStream, buffer: &mut [u8]) -> Option<usize> {
        while !self.should_stop() {
            match from.read(buffer) {
                Ok(len) => return Some(len),
                Err(error) if is_transient(error.kind()) => {}
                // A broken connection is treated like the end of the stream, so that the other side
                // notices the break only after the delay of the network path.
                Err(_) => return Some(0),
            }
        }
        None
    }

    fn write(&self, to: &mut TcpStream, mut bytes: &[u8]) -> bool {
        while !bytes.is_empty() {
            match to.write(bytes) {
                Ok(len) => bytes = &bytes[len..],
                Err(error) if is_transient(error.kind()) && !self.should_stop() => {}
                Err(_) => return false,
            }
        }
        true
    }
}

fn is_transient(kind: ErrorKind) -> bool {
    matches!(kind, ErrorKind::WouldBlock | ErrorKind::TimedOut | ErrorKind::Interrupted)
}
