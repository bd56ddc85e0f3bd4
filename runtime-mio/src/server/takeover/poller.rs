//! Asks the other servers for their reports, and tests their ports. Each has its own thread, so
//! that a dead one delays no other.

use super::report::{Peer, Peers, Report, ServerLine, ServerList, Stage};
use crate::net::{Connector, resolve_with_timeout};
use crate::server::join::listener::{PING, PONG};
use crate::server::start_error::StartError;
use std::io::{self, ErrorKind};
use std::net::{IpAddr, Ipv4Addr, Ipv6Addr, SocketAddr, UdpSocket};
use std::sync::mpsc::{Receiver, channel};
use std::thread;
use std::time::Duration;
use zabkeeper_core::api::{Op, OperatorRequest, RequestResult};
use zabkeeper_proto::client::{ClientRequest, decode_reply, encode_request};
use zabkeeper_proto::decode_status_details;
use zabkeeper_proto::frame::{Frame, Kind};

/// Clients wait during a takeover, which needs several rounds.
const POLL_INTERVAL: Duration = Duration::from_millis(50);
const TCP_TIMEOUT: Duration = Duration::from_secs(2);
const UDP_TIMEOUT: Duration = Duration::from_millis(500);

/// The threads end after this value has been dropped.
pub(super) struct Poller {
    updates: Receiver<(u32, Peer)>,
    pub(super) peers: Peers,
}

impl Poller {
    pub(super) fn start(servers: &ServerList, connector: &Connector) -> Result<Self, StartError> {
        let (sender, updates) = channel();
        for (id, line) in servers.others() {
            let (sender, line, connector) = (sender.clone(), line.clone(), connector.clone());
            let mut target =
                PollTarget { id, line, connector, has_udp: false, has_quorum_port: false };
            let poll = move || {
                while sender.send((id, target.poll())).is_ok() {
                    thread::sleep(POLL_INTERVAL);
                }
            };
            let builder = thread::Builder::new().name("takeover".to_owned());
            builder.spawn(poll).map_err(StartError::spawn_failed)?;
        }
        Ok(Self { updates, peers: Peers::new() })
    }

    /// Waits briefly for news.
    pub(super) fn update(&mut self) {
        self.peers.extend(self.updates.recv_timeout(POLL_INTERVAL));
        self.peers.extend(self.updates.try_iter());
    }
}

struct PollTarget {
    id: u32,
    line: ServerLine,
    connector: Connector,
    has_udp: bool,
    has_quorum_port: bool,
}

impl PollTarget {
    fn poll(&mut self) -> Peer {
        let ServerLine { request_port, election_port, quorum_port, .. } = self.line;
        let [request, election, quorum] =
            [request_port, election_port, quorum_port].map(|port| self.line.addr(port));
        let mut peer = Peer::default();
        match self.request_report(&request) {
            Ok(report) => peer.report = Some(report),
            Err(error)
                if matches!(
                    error.kind(),
                    ErrorKind::UnexpectedEof | ErrorKind::ConnectionReset
                ) =>
            {
                peer.failures.push(format!(
                    "TCP {request}: it closes the connection; its log may name an address for RequestHosts"
                ));
            }
            Err(error) => peer.failures.push(format!("TCP {request}: {error}")),
        }
        let stage = peer.report.as_ref().map(|report| report.stage);
        if !self.has_udp && stage != Some(Stage::Member) {
            match ping(&election) {
                Ok(()) => self.has_udp = true,
                Err(error) => peer.failures.push(format!("UDP {election}: {error}")),
            }
        }
        if !self.has_quorum_port && matches!(stage, Some(Stage::Offering(_))) {
            match Connector::default().connect(&quorum, TCP_TIMEOUT) {
                Ok(_) => self.has_quorum_port = true,
                Err(error) => peer.failures.push(format!("TCP {quorum}: {error}")),
            }
        }
        peer
    }

    fn request_report(&self, addr: &str) -> io::Result<Report> {
        let request = |op| {
            let mut bytes = Vec::new();
            let timeout_ms = TCP_TIMEOUT.as_millis() as u32;
            encode_request(&ClientRequest { id: 1, timeout_ms, op }, &mut bytes);
            let decode = |frame: &Frame<'_>| {
                let details = decode_status_details(frame).unwrap_or_default().1;
                let report = serde_json::from_str::<Report>(&details.takeover_report);
                Some((decode_reply(frame).ok()?.result, report.ok()))
            };
            let mut conn = self.connector.connect(addr, TCP_TIMEOUT)?;
            conn.exchange(&bytes, Kind::Reply, TCP_TIMEOUT, decode)
        };
        let stage = match request(Op::Operator(Box::new(OperatorRequest::Identify)))? {
            (_, Some(report)) => return Ok(report),
            (RequestResult::Done { .. }, _) => {
                return Err(io::Error::other("its node does not run from zoo.cfg"));
            }
            _ => match request(Op::Status)? {
                (_, Some(report)) => return Ok(report),
                (RequestResult::Done { .. }, _) => Stage::Member,
                _ => return Err(io::Error::other("it refuses this node; compare Tls on both")),
            },
        };
        Ok(Report { servers: ServerList { own_id: self.id, lines: [].into() }, stage })
    }
}

fn ping(name: &str) -> io::Result<()> {
    let mut result = Err(ErrorKind::NotFound.into());
    for addr in resolve_with_timeout(name, TCP_TIMEOUT)? {
        result = result.or_else(|_| ping_addr(addr));
    }
    result
}

fn ping_addr(addr: SocketAddr) -> io::Result<()> {
    let any: IpAddr =
        if addr.is_ipv4() { Ipv4Addr::UNSPECIFIED.into() } else { Ipv6Addr::UNSPECIFIED.into() };
    // Not connected, because a machine with several addresses may answer from another one.
    let socket = UdpSocket::bind((any, 0))?;
    socket.set_read_timeout(Some(UDP_TIMEOUT))?;
    socket.send_to(PING, addr)?;
    let mut reply = [0; PONG.len()];
    match socket.recv_from(&mut reply) {
        Ok(_) if reply == PONG => Ok(()),
        _ => Err(io::Error::other("no answer")),
    }
}
