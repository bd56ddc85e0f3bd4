//! Counts the requests and bytes of each client for a few seconds, for `GET /v1/top`.

use super::latency::timer_for;
use super::request_prefix::request_prefix;
use crate::formats::escape::shorten;
use crate::formats::top::{ClientLoad, LoadSample, OTHER, RequestCounts};
use std::collections::BTreeMap;
use std::net::{IpAddr, SocketAddr};
use tokio::sync::oneshot;
use zabkeeper_core::types::{ConnId, Instant, Micros};
use zabkeeper_core::zab::Status;
use zabkeeper_runtime_mio::metrics::Timer;
use zabkeeper_tree::api::{Op, Query, ZkRead, ZkRequest};
use zabkeeper_tree::service::Service;
use zabkeeper_zookeeper::login_name;

/// Limits the pairs of client and prefix, and separately the groups of closed connections.
const MAX_ROWS: usize = 10_000;
const MAX_USER_BYTES: usize = 256;

#[derive(Debug)]
pub(crate) struct SampleRequest {
    pub(crate) duration: Micros,
    pub(crate) depth: usize,
    pub(crate) reply_sender: oneshot::Sender<SampleResult>,
}

#[derive(Debug)]
pub(crate) enum SampleResult {
    Done(LoadSample),
    /// Another sample is in progress.
    Busy {
        remaining: Micros,
    },
}

impl SampleResult {
    pub(crate) fn into_sample(self) -> Result<LoadSample, String> {
        match self {
            Self::Done(sample) => Ok(sample),
            Self::Busy { remaining } => {
                let seconds = remaining.get() / 1_000_000 + 1;
                Err(format!("another measurement is running; try again in {seconds} s"))
            }
        }
    }
}

#[derive(Clone, Copy)]
pub(super) struct SampledConn {
    pub(super) id: ConnId,
    pub(super) addr: SocketAddr,
    pub(super) protocol: &'static str,
}

/// The address, protocol and user.
type ClientGroup = (Option<IpAddr>, &'static str, Option<String>);

/// A sample that another node has asked for, and will fetch.
pub(super) struct RemoteSample {
    pub(super) id: u64,
    pub(super) result: oneshot::Receiver<SampleResult>,
}

pub(super) struct LoadSampler {
    request: SampleRequest,
    started_at: Instant,
    open: BTreeMap<ConnId, ClientLoad>,
    /// Closed connections are merged. Otherwise, a client that keeps reconnecting would fill the
    /// sample with rows, none of which stands out.
    closed: BTreeMap<ClientGroup, ClientLoad>,
    prefix_count: usize,
    /// The connections with requests since the last [`Self::identify_senders`].
    senders: Vec<ConnId>,
    /// The connection of the node that has asked for this sample.
    pub(super) ignored_conn: Option<ConnId>,
}

impl LoadSampler {
    pub(super) const fn new(request: SampleRequest, now: Instant) -> Self {
        Self {
            request,
            started_at: now,
            open: BTreeMap::new(),
            closed: BTreeMap::new(),
            prefix_count: 0,
            senders: Vec::new(),
            ignored_conn: None,
        }
    }

    pub(super) fn ends_at(&self) -> Instant {
        self.started_at.after(self.request.duration)
    }

    pub(super) fn is_abandoned(&self) -> bool {
        self.request.reply_sender.is_closed()
    }

    #[cold]
    pub(super) fn on_received(&mut self, id: ConnId, bytes: u64) {
        self.open.entry(id).or_default().bytes_in += bytes;
    }

    #[cold]
    pub(super) fn on_sent(&mut self, id: ConnId, bytes: u64) {
        self.open.entry(id).or_default().bytes_out += bytes;
    }

    #[cold]
    pub(super) fn on_request(&mut self, id: ConnId, op: &Op) {
        if self.senders.last() != Some(&id) {
            self.senders.push(id);
        }
        let client = self.open.entry(id).or_default();
        let requests = counts_of(op);
        client.requests.add(requests);
        let Some(mut prefix) = request_prefix(op, self.request.depth) else { return };
        if self.prefix_count >= MAX_ROWS && !client.prefixes.contains_key(&prefix) {
            prefix = OTHER.to_owned();
        }
        let count_before = client.prefixes.len();
        client.prefixes.entry(prefix).or_default().add(requests);
        self.prefix_count += client.prefixes.len() - count_before;
    }

    /// Notes sessions and users now, because the service forgets them when a connection closes.
    #[cold]
    pub(super) fn identify_senders(&mut self, service: &Service) {
        for id in self.senders.drain(..) {
            if let Some(client) = self.open.get_mut(&id) {
                identify(client, id, service);
            }
        }
    }

    #[cold]
    pub(super) fn on_closed(&mut self, conn: SampledConn) {
        let mut client = ClientLoad { watches: 0, ..self.take_client(conn) };
        if self.ignored_conn == Some(conn.id) {
            return;
        }
        let mut key = (client.address, conn.protocol, client.user.clone());
        if self.closed.len() >= MAX_ROWS && !self.closed.contains_key(&key) {
            key = ClientGroup::default();
            client = ClientLoad { address: None, port: None, protocol: None, user: None, ..client };
        }
        let group = self.closed.entry(key).or_default();
        self.prefix_count -= group.prefixes.len() + client.prefixes.len();
        group.merge(client);
        self.prefix_count += group.prefixes.len();
    }

    fn take_client(&mut self, conn: SampledConn) -> ClientLoad {
        ClientLoad {
            address: Some(conn.addr.ip().to_canonical()),
            port: Some(conn.addr.port()),
            protocol: Some(conn.protocol.to_owned()),
            connections: 1,
            ..self.open.remove(&conn.id).unwrap_or_default()
        }
    }

    /// Sends the result, which also lists idle connections.
    pub(super) fn finish(
        mut self,
        now: Instant,
        status: &Status,
        open_conns: impl Iterator<Item = SampledConn>,
        service: &Service,
    ) {
        let mut clients = Vec::new();
        for conn in open_conns {
            let mut client = self.take_client(conn);
            identify(&mut client, conn.id, service);
            clients.push(client);
        }
        clients.extend(self.closed.into_values());
        let _ = self.request.reply_sender.send(SampleResult::Done(LoadSample {
            node: status.node.to_string(),
            members: status.membership.members().keys().map(ToString::to_string).collect(),
            duration_ms: now.since(self.started_at).get() / 1000,
            clients,
        }));
    }
}

/// Keepalives do not count, so that idle clients are ranked by their watches.
fn counts_of(op: &Op) -> RequestCounts {
    let is_keepalive = matches!(
        op,
        Op::Read { query: Query::Session(_), .. }
            | Op::ZooKeeper(ZkRequest::Read { read: ZkRead::Nothing, .. })
    );
    let timer = timer_for(op);
    RequestCounts {
        reads: u64::from(timer == Timer::ClientRead && !is_keepalive),
        writes: u64::from(timer == Timer::ClientWrite),
    }
}

fn identify(client: &mut ClientLoad, id: ConnId, service: &Service) {
    let Some(summary) = service.conn_summary(id) else { return };
    client.session = summary.session.map(|session| session.get()).or(client.session);
    client.watches = summary.watch_count as u64;
    client.user = summary.user.map(ToString::to_string).or_else(|| {
        let login = summary.zookeeper_ids.iter().find_map(login_name)?;
        Some(shorten(&login, MAX_USER_BYTES).to_string())
    });
}

#[cfg(test)]
mod tests {
    use super::*;
    use zabkeeper_tree::api::{Command, Path};

    /// Each pair of a host and a key is a connection with one write.
    fn sample(writes: impl Iterator<Item = (u32, String)>) -> Vec<ClientLoad> {
        let (reply_sender, _) = oneshot::channel();
        let request = SampleRequest { duration: Micros::millis(1), depth: 2, reply_sender };
        let mut sampler = LoadSampler::new(request, Instant::default());
        for (port, (host, key)) in (1..).zip(writes) {
            let id = ConnId::new(u64::from(port));
            sampler.on_request(id, &Op::Write(Command::Clear { path: Path::parse(&key).unwrap() }));
            let addr = SocketAddr::from((host.to_be_bytes(), port));
            sampler.on_closed(SampledConn { id, addr, protocol: "native" });
        }
        sampler.closed.into_values().collect()
    }

    #[test]
    fn a_client_that_keeps_reconnecting_needs_one_row() {
        let clients = sample((0..12_000).map(|number| (1, format!("app/jobs/{number}"))));
        let [client] = clients.as_slice() else { panic!("{} rows", clients.len()) };
        assert_eq!((client.connections, client.port), (12_000, None));
        assert_eq!(client.prefixes["/app/jobs"].writes, 12_000);
    }

    #[test]
    fn clients_and_prefixes_beyond_the_limit_count_as_other() {
        let clients = sample((0..12_000).map(|number| (number, format!("app/{number}"))));
        assert_eq!(clients.len(), MAX_ROWS + 1);
        let other = clients.iter().find(|client| client.address.is_none()).unwrap();
        assert_eq!((other.requests.writes, other.prefixes[OTHER].writes), (2_000, 2_000));
    }

    #[test]
    fn a_long_prefix_is_cut_between_characters() {
        let clients = sample([(1, "ä".repeat(2000))].into_iter());
        assert!(clients[0].prefixes.contains_key(&format!("/{}", "ä".repeat(127))));
    }
}
