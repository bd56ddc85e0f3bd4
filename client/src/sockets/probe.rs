//! Asks several nodes for their status at the same time. Each address gets a short-lived thread, so
//! that a slow name or node delays no other.

use crate::member_cache::NodeReport;
use crate::net::connector::Connector;
use crate::net::resolver::LookupFn;
use crate::net::wake_guard::WakeGuard;
use mio::Waker;
use std::net::SocketAddr;
use std::sync::Arc;
use std::sync::mpsc::{Receiver, Sender, TryRecvError, channel};
use std::thread;
use std::time::{Duration, Instant};

/// Limits the number of threads if a name has very many addresses.
const MAX_ADDRESSES_PER_NAME: usize = 32;

/// The nodes to ask.
#[derive(Debug, Default)]
pub(super) struct ProbeTargets {
    pub(super) endpoints: Vec<ProbeEndpoint>,
    /// Addresses that are not asked, even if a name resolves to them.
    pub(super) excluded_addrs: Vec<SocketAddr>,
}

#[derive(Debug)]
pub(super) struct ProbeEndpoint {
    pub(super) name: String,
    /// `None` if the name must be looked up.
    pub(super) addrs: Option<Vec<SocketAddr>>,
}

impl ProbeEndpoint {
    pub(super) const fn unresolved(name: String) -> Self {
        Self { name, addrs: None }
    }
}

/// Status requests in progress.
#[derive(Debug)]
pub(super) struct StatusProbe {
    receiver: Receiver<NodeReport>,
    reports: Vec<NodeReport>,
    deadline: Instant,
}

/// The data of one thread.
#[derive(Clone)]
struct ProbeWorker {
    connector: Connector,
    deadline: Instant,
    sender: Sender<NodeReport>,
    /// Dropped after `sender`, so that the woken client finds the channel closed.
    _guard: Arc<WakeGuard>,
}

impl StatusProbe {
    /// Starts the requests. `waker` is called once all of them have ended.
    pub(super) fn start(
        targets: ProbeTargets,
        timeout: Duration,
        connector: Connector,
        resolve: LookupFn,
        waker: Arc<Waker>,
    ) -> Self {
        let (sender, receiver) = channel();
        let deadline = Instant::now() + timeout;
        let worker =
            ProbeWorker { connector, deadline, sender, _guard: Arc::new(WakeGuard(waker)) };
        for ProbeEndpoint { name, addrs } in targets.endpoints {
            let excluded = targets.excluded_addrs.clone();
            worker.spawn(move |worker| {
                let mut addrs = addrs.unwrap_or_else(|| resolve(&name).unwrap_or_default().into());
                addrs.retain(|addr| !excluded.contains(addr));
                for addr in addrs.into_iter().take(MAX_ADDRESSES_PER_NAME) {
                    let name = name.clone();
                    worker.spawn(move |worker| worker.probe_and_report(&name, addr));
                }
            });
        }
        Self { receiver, reports: Vec::new(), deadline }
    }

    pub(super) fn remaining_time(&self) -> Duration {
        self.deadline.saturating_duration_since(Instant::now())
    }

    /// Returns the reports once all requests have ended, or the time is up.
    pub(super) fn poll(&mut self) -> Option<Vec<NodeReport>> {
        let is_overdue = self.remaining_time().is_zero();
        loop {
            match self.receiver.try_recv() {
                Ok(report) => self.reports.push(report),
                Err(TryRecvError::Empty) if !is_overdue => return None,
                Err(_) => return Some(std::mem::take(&mut self.reports)),
            }
        }
    }
}

/// Names a node by its endpoint, and by its address if the endpoint is a host name.
pub(super) fn node_label(endpoint: &str, addr: SocketAddr) -> String {
    match endpoint.parse::<SocketAddr>() {
        Ok(_) => endpoint.to_owned(),
        Err(_) => format!("{endpoint} at {addr}"),
    }
}

impl ProbeWorker {
    fn spawn(&self, work: impl FnOnce(&Self) + Send + 'static) {
        let worker = self.clone();
        // Without a thread, the node counts as one that does not answer.
        let _ = thread::Builder::new().name("probe".to_owned()).spawn(move || work(&worker));
    }

    fn probe_and_report(&self, endpoint: &str, addr: SocketAddr) {
        if let Some(status) = self.connector.probe(endpoint, addr, self.deadline)
            && let Some(report) = NodeReport::new(node_label(endpoint, addr), &status)
        {
            // The client may have stopped waiting.
            let _ = self.sender.send(report);
        }
    }
}
