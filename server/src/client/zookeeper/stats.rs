//! Counts the connections, requests and events of the ZooKeeper port.

use zabkeeper_core::types::{Micros, WallTime};
use zabkeeper_runtime_mio::metrics::{Counter, Metrics, Timer};
use zabkeeper_tree::api::{Op, ZkRequest};
use zabkeeper_tree::service::InboundRequest;
use zabkeeper_zookeeper::words::Latency;

/// The figures of the whole port that [`Metrics`] does not have.
#[derive(Default)]
pub(crate) struct PortStats {
    pub(crate) connections: usize,
    pub(super) outstanding_requests: u64,
    pub(super) reply_count: u64,
    pub(super) latency: Latency,
}

/// The figures of one connection that its codec does not have.
pub(crate) struct SocketStats {
    pub(super) connected_at: WallTime,
    pub(super) last_reply_at: WallTime,
    pub(super) latency: Latency,
    outstanding_requests: u64,
    pub(crate) has_sent_invalid_packet: bool,
    /// True after a request whose reply ends the connection.
    pub(super) has_sent_last_request: bool,
}

impl SocketStats {
    pub(crate) fn new(now: WallTime) -> Self {
        Self {
            connected_at: now,
            last_reply_at: now,
            latency: Latency::default(),
            outstanding_requests: 0,
            has_sent_invalid_packet: false,
            has_sent_last_request: false,
        }
    }
}

impl PortStats {
    pub(crate) fn on_request(
        &mut self,
        socket: &mut SocketStats,
        request: &InboundRequest,
        metrics: &Metrics,
    ) {
        // Words are not requests, so that monitoring does not change the figures that it reads.
        if matches!(request.op, Ok(Op::ZooKeeper(ZkRequest::FourLetterWord(_)))) {
            metrics.increment(Counter::ZooKeeperWords);
            return;
        }
        match &request.op {
            Ok(Op::ZooKeeper(ZkRequest::Connect(connect))) => {
                metrics.increment(Counter::ZooKeeperHandshakes);
                if connect.session.is_some() {
                    metrics.increment(Counter::ZooKeeperResumes);
                }
            }
            Ok(Op::ZooKeeper(ZkRequest::CloseSession | ZkRequest::Disconnect)) => {
                socket.has_sent_last_request = true;
            }
            _ => {}
        }
        metrics.increment(Counter::ZooKeeperRequests);
        socket.outstanding_requests += 1;
        self.outstanding_requests += 1;
    }

    pub(crate) fn on_reply(
        &mut self,
        socket: &mut SocketStats,
        latency: Micros,
        now: WallTime,
        metrics: &Metrics,
    ) {
        let Some(remaining) = socket.outstanding_requests.checked_sub(1) else { return };
        socket.outstanding_requests = remaining;
        socket.last_reply_at = now;
        socket.latency.record(latency.get());
        self.outstanding_requests -= 1;
        self.reply_count += 1;
        self.latency.record(latency.get());
        metrics.record_duration(Timer::ZooKeeperRequest, latency);
    }

    pub(crate) fn on_closed(&mut self, socket: &SocketStats) {
        self.connections -= 1;
        self.outstanding_requests -= socket.outstanding_requests;
    }
}
