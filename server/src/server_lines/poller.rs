//! Asks the other servers for their reports, and tests their ports. Each address has its own
//! thread and connection, so that a dead server delays no other.

use super::report::{Peer, Peers, Report, ServerLine, ServerList, Stage};
use super::survey::{Answer, Survey};
use std::collections::{BTreeMap, BTreeSet};
use std::io::{self, ErrorKind};
use std::net::{IpAddr, Ipv4Addr, Ipv6Addr, SocketAddr, UdpSocket};
use std::sync::mpsc::{Receiver, Sender, channel};
use std::thread;
use std::time::{Duration, Instant};
use zabkeeper_client::parts::{BlockingConn, is_misconfiguration};
use zabkeeper_client::parts::{Connector, resolve_with_timeout};
use zabkeeper_core::zab::{Probe, ProbeReply};
use zabkeeper_proto::client::{ClientRequest, decode_reply, encode_request};
use zabkeeper_proto::frame::{Frame, Kind};
use zabkeeper_proto::{decode_status_details, probe};
use zabkeeper_runtime_mio::build_info::describe_outdated_release;
use zabkeeper_runtime_mio::parts::exchange_with_peer;
use zabkeeper_runtime_mio::parts::{PING, PONG};
use zabkeeper_runtime_mio::tls::parts::is_refused_as_unlisted;
use zabkeeper_tree::api::{Op, OperatorRequest, RequestResult, Response};

/// Clients wait during a takeover, which needs several rounds.
pub(crate) const MIN_POLL_INTERVAL: Duration = Duration::from_millis(50);
const TCP_TIMEOUT: Duration = Duration::from_secs(2);
const PROBE_TIMEOUT: Duration = Duration::from_secs(1);
/// A server that is starting answers no probe, but may accept the next request for its report.
const SHORT_PROBE_TIMEOUT: Duration = Duration::from_millis(150);
const UDP_TIMEOUT: Duration = Duration::from_millis(500);
/// A host name can move to another machine while the former one still answers.
const MAX_CONNECTION_AGE: Duration = Duration::from_secs(30);
/// Limits the threads that the lines of other servers can cause.
const MAX_ADDRESSES: usize = 256;

/// The result of asking at one address.
#[derive(Clone, Debug, Default)]
pub(crate) struct PollResult {
    pub(crate) answer: Option<Answer>,
    /// The ports that do not answer, each with the reason.
    pub(crate) failures: Vec<String>,
    /// True if a node runs there, but disagrees with this one about TLS.
    pub(crate) is_refused: bool,
    /// True if a member runs there, and neither its lines nor its log have this server's host.
    pub(crate) is_unlisted: bool,
    /// From the quorum port of a node that does not accept this machine at its native port.
    pub(crate) probe_replies: Vec<ProbeReply>,
    pub(super) has_udp: bool,
    pub(super) has_quorum_port: bool,
}

/// The last result at each address that is being asked, if there is one yet.
#[derive(Clone, Debug, Default)]
pub(crate) struct PollResults(pub(crate) BTreeMap<String, Option<PollResult>>);

struct PollState {
    /// `None` while a request is running.
    finished_at: Option<Instant>,
    /// Has the probes for each request. The thread ends when this is dropped.
    requests: Sender<Vec<Probe>>,
}

pub(crate) struct Poller {
    connector: Connector,
    sender: Sender<(String, PollResult)>,
    receiver: Receiver<(String, PollResult)>,
    pub(crate) results: PollResults,
    states: BTreeMap<String, PollState>,
    /// The lines whose further ports are tested, by their native addresses.
    tested_lines: BTreeMap<String, ServerLine>,
    /// If false, the tested lines only get probes, with a short timeout.
    pub(crate) tests_ports: bool,
    /// What to ask at the quorum port of a tested line if the native port is closed to this node.
    pub(crate) probes: Vec<Probe>,
}

impl Poller {
    pub(crate) fn new(connector: Connector) -> Self {
        let (sender, receiver) = channel();
        let (results, states, tested_lines, probes) = Default::default();
        Self {
            connector,
            sender,
            receiver,
            results,
            states,
            tested_lines,
            tests_ports: true,
            probes,
        }
    }

    /// For a node that does not run yet, and asks the servers in its lines.
    pub(crate) fn for_lines(connector: Connector, servers: &ServerList) -> Self {
        let lines = servers.others().map(|(_, line)| (line.request_addr(), line.clone()));
        Self { tested_lines: lines.collect(), ..Self::new(connector) }
    }

    /// Asks at the tested lines and at `addresses`, unless the last result is younger than its
    /// `max_age`. Forgets all other addresses. Then waits up to `timeout` for news.
    pub(crate) fn update(
        &mut self,
        addresses: impl IntoIterator<Item = String>,
        max_age: impl Fn(&PollResult) -> Duration,
        timeout: Duration,
    ) {
        let addresses = self.tested_lines.keys().cloned().chain(addresses);
        let addresses: BTreeSet<_> = addresses.take(MAX_ADDRESSES).collect();
        self.states.retain(|addr, _| addresses.contains(addr));
        self.results.0.retain(|addr, _| addresses.contains(addr));
        for addr in addresses {
            let is_due = |state: &PollState| {
                let last = state.finished_at.zip(self.results.get(&addr));
                last.is_some_and(|(at, result)| at.elapsed() >= max_age(result))
            };
            if self.states.get(&addr).is_none_or(is_due) {
                self.begin_request(addr);
            }
        }
        let first = self.receiver.recv_timeout(timeout);
        for (addr, result) in first.into_iter().chain(self.receiver.try_iter()) {
            if let Some(state) = self.states.get_mut(&addr) {
                state.finished_at = Some(Instant::now());
                self.results.0.insert(addr, Some(result));
            }
        }
    }

    fn begin_request(&mut self, addr: String) {
        // If the thread cannot start, the next update tries again.
        if !self.states.contains_key(&addr)
            && let Ok(requests) = self.spawn_thread(&addr)
        {
            self.states.insert(addr.clone(), PollState { finished_at: None, requests });
            self.results.0.insert(addr.clone(), None);
        }
        if let Some(state) = self.states.get_mut(&addr) {
            state.finished_at = None;
            // The thread runs as long as this sender exists.
            let _ = state.requests.send(self.probes.clone());
        }
    }

    fn spawn_thread(&self, addr: &str) -> io::Result<Sender<Vec<Probe>>> {
        let (request_sender, requests) = channel::<Vec<Probe>>();
        let (line, sender) = (self.tested_lines.get(addr).cloned(), self.sender.clone());
        let mut client =
            ReportClient { connector: self.connector.clone(), addr: addr.to_owned(), conn: None };
        let tests_ports = self.tests_ports;
        let timeout = if tests_ports { PROBE_TIMEOUT } else { SHORT_PROBE_TIMEOUT };
        let serve = move || {
            let (mut has_udp, mut has_quorum_port) = (false, false);
            for probes in requests {
                let mut result = PollResult { has_udp, has_quorum_port, ..PollResult::default() };
                let is_closed = result.request_report(&mut client);
                if let Some(line) = &line {
                    if tests_ports {
                        result.test_ports(line);
                    }
                    if is_closed {
                        result.send_probes(&client.connector, line, &probes, timeout);
                    }
                }
                (has_udp, has_quorum_port) = (result.has_udp, result.has_quorum_port);
                // The poller may have been dropped.
                let _ = sender.send((client.addr.clone(), result));
            }
        };
        thread::Builder::new().name("poller".to_owned()).spawn(serve)?;
        Ok(request_sender)
    }
}

impl PollResults {
    pub(crate) fn iter(&self) -> impl Iterator<Item = &PollResult> {
        self.0.values().flatten()
    }

    pub(crate) fn get(&self, addr: &str) -> Option<&PollResult> {
        self.0.get(addr)?.as_ref()
    }

    pub(crate) fn survey(&self) -> Survey {
        let answer = |addr: &String| Some((addr.clone(), self.get(addr)?.answer.clone()?));
        let is_complete = self.0.values().all(Option::is_some);
        Survey { answers: self.0.keys().filter_map(answer).collect(), is_complete }
    }

    /// The other servers that have been asked.
    pub(crate) fn peers(&self, servers: &ServerList) -> Peers {
        let peer = |(id, line): (u32, &ServerLine)| {
            let result = self.get(&line.request_addr())?;
            let mut report = result.answer.as_ref().map(|answer| answer.report.clone());
            if let Some(report) = report.as_mut().filter(|it| it.servers.lines.is_empty()) {
                report.servers.own_id = id;
            }
            Some((id, Peer { report, failures: result.failures.clone() }))
        };
        servers.others().filter_map(peer).collect()
    }
}

impl PollResult {
    /// Returns true if the port has treated this server like an unknown host.
    fn request_report(&mut self, client: &mut ReportClient) -> bool {
        let addr = client.addr.clone();
        let error = match client.request_answer() {
            Ok(answer) => {
                self.answer = Some(answer);
                return false;
            }
            Err(error) => error,
        };
        self.is_refused =
            is_misconfiguration(&error) || error.kind() == ErrorKind::PermissionDenied;
        let is_closed =
            [ErrorKind::UnexpectedEof, ErrorKind::ConnectionReset, ErrorKind::BrokenPipe]
                .contains(&error.kind());
        self.failures.push(if is_closed {
            format!(
                "TCP {addr}: it closes the connection; if its log names a refused address, add the \
                 servers' network to RequestHosts"
            )
        } else {
            format!("TCP {addr}: {error}")
        });
        is_closed || is_refused_as_unlisted(&error)
    }

    fn test_ports(&mut self, line: &ServerLine) {
        let [election, quorum] = [line.election_port, line.quorum_port].map(|port| line.addr(port));
        let stage = self.answer.as_ref().map(|answer| answer.report.stage);
        if !self.has_udp && stage != Some(Stage::Member) {
            match ping(&election) {
                Ok(()) => self.has_udp = true,
                Err(error) => self.failures.push(format!("UDP {election}: {error}")),
            }
        }
        if !self.has_quorum_port && matches!(stage, Some(Stage::Offering(_))) {
            match Connector::default().connect(&quorum, TCP_TIMEOUT) {
                Ok(_) => self.has_quorum_port = true,
                Err(error) => self.failures.push(format!("TCP {quorum}: {error}")),
            }
        }
    }

    fn send_probes(
        &mut self,
        connector: &Connector,
        line: &ServerLine,
        probes: &[Probe],
        timeout: Duration,
    ) {
        let addr = line.addr(line.quorum_port);
        for probe in probes {
            let mut request = Vec::new();
            probe::encode(probe, &mut request);
            match exchange_with_peer(connector, &addr, &request, timeout, probe::decode_reply) {
                Ok(reply) => self.probe_replies.push(reply),
                Err(error) => {
                    self.is_refused |= is_misconfiguration(&error);
                    self.is_unlisted = is_refused_as_unlisted(&error);
                    return;
                }
            }
        }
    }
}

/// Keeps its connection, so that an idle ensemble needs no lookups and no handshakes.
struct ReportClient {
    connector: Connector,
    addr: String,
    /// With the time at which it was opened.
    conn: Option<(BlockingConn, Instant)>,
}

impl ReportClient {
    fn request_answer(&mut self) -> io::Result<Answer> {
        if let Some((conn, opened_at)) = self.conn.take()
            && opened_at.elapsed() < MAX_CONNECTION_AGE
        {
            match self.request_on(conn, opened_at) {
                // The server may have restarted, so only a new connection tells whether it runs.
                Err(error) if error.kind() != ErrorKind::TimedOut => {}
                result => return result,
            }
        }
        self.request_on(self.connector.connect(&self.addr, TCP_TIMEOUT)?, Instant::now())
    }

    fn request_on(&mut self, mut conn: BlockingConn, opened_at: Instant) -> io::Result<Answer> {
        let answer = request_answer(&mut conn)?;
        self.conn = Some((conn, opened_at));
        Ok(answer)
    }
}

fn request_answer(conn: &mut BlockingConn) -> io::Result<Answer> {
    let mut request = |op| {
        let mut bytes = Vec::new();
        let timeout_ms = TCP_TIMEOUT.as_millis() as u32;
        encode_request(&ClientRequest { id: 1, timeout_ms, op }, &mut bytes);
        let decode = |frame: &Frame<'_>| {
            let RequestResult::Done { response: Response::Status(status), .. } =
                decode_reply(frame).ok()?.result
            else {
                return Some(None);
            };
            Some(Some((*status, decode_status_details(frame).unwrap_or_default().1)))
        };
        conn.exchange(&bytes, Kind::Reply, TCP_TIMEOUT, decode)
    };
    // A member answers only the first request, and a node that waits only the second. The third is
    // for a node that has become a member in between.
    let identify = Op::Operator(Box::new(OperatorRequest::Identify));
    for op in [Op::Status, identify, Op::Status] {
        let is_member = op == Op::Status;
        let Some((status, details)) = request(op)? else { continue };
        // The rules for lines and restores differ between releases, so such a report is no evidence.
        if let Some(problem) = describe_outdated_release(&details.release) {
            return Err(io::Error::other(problem));
        }
        let report = match serde_json::from_str(&details.takeover_report) {
            Ok(report) => report,
            Err(_) if is_member => Report { stage: Stage::Member, ..Report::default() },
            Err(_) => return Err(io::Error::other("its node does not run from zoo.cfg")),
        };
        return Ok(Answer { status, report });
    }
    Err(io::Error::new(ErrorKind::PermissionDenied, "it refuses this node; compare Tls on both"))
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
