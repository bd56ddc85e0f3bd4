//! The thread of a running node that performs the actions of its [`Reconciler`].

use super::advice::ServerPaths;
use super::old_directory;
use super::poller::{PollResult, Poller};
use super::reconciler::{Action, Reconciler};
use super::record::Record;
use super::reloader::Reloader;
use super::report::ServerList;
use super::trusted_hosts::{EnsembleHosts, trust_lines};
use crate::handle::{Handle, LoopRequest};
use crate::published::Readiness;
use std::sync::Arc;
use std::sync::atomic::{AtomicBool, Ordering};
use std::thread::{self, JoinHandle};
use std::time::{Duration, Instant};
use zabkeeper_core::zab::HaltReason;
use zabkeeper_runtime_mio::admin_client::AdminClient;
use zabkeeper_runtime_mio::config::parts::HostPattern;
use zabkeeper_runtime_mio::embedded::ExitReason;
use zabkeeper_runtime_mio::embedded::StartError;
use zabkeeper_runtime_mio::parts::EngineRequest;
use zabkeeper_runtime_mio::storage::OpenError;
use zabkeeper_runtime_mio::tls::parts::{HostSource, node_connector};

const REQUEST_TIMEOUT: Duration = Duration::from_secs(5);

/// The thread ends with its node.
#[derive(Debug)]
pub struct ReconcilerThread {
    thread: JoinHandle<Driver>,
    has_stepped_back: Arc<AtomicBool>,
}

impl ReconcilerThread {
    /// `servers` is what [`prepare`](crate::server::takeover::prepare) has left.
    pub fn spawn(
        handle: Handle,
        servers: ServerList,
        paths: ServerPaths,
        reloader: Option<Reloader>,
    ) -> Result<Self, StartError> {
        let has_stepped_back = Arc::<AtomicBool>::default();
        let start = handle.published().lock().startup.clone();
        let hosts = EnsembleHosts::new(start.first_members.as_deref(), Instant::now());
        let driver = Driver {
            reconciler: Reconciler::new(servers, paths, start),
            poller: Poller::new(node_connector(handle.tls())),
            handle,
            has_stepped_back: has_stepped_back.clone(),
            started_at: Instant::now(),
        };
        let builder = thread::Builder::new().name("reconciler".to_owned());
        let thread =
            builder.spawn(|| driver.run(hosts, reloader)).map_err(StartError::spawn_failed)?;
        Ok(Self { thread, has_stepped_back })
    }

    /// Call this after the node has ended. Returns true if it must start again: either another
    /// ensemble runs at its lines, or its own has refused its directory, but wants its server.
    pub fn prepare_rejoin(self, reason: &ExitReason) -> Result<bool, StartError> {
        use HaltReason::{NotMember, OldDisk, WrongDisk};
        let has_stepped_back = self.has_stepped_back.load(Ordering::Acquire);
        let is_refused =
            matches!(reason, ExitReason::Halted(NotMember | OldDisk | WrongDisk { .. }));
        if !has_stepped_back && !is_refused {
            return Ok(false);
        }
        let Ok(mut driver) = self.thread.join() else { return Ok(false) };
        driver.poller = Poller::new(node_connector(driver.handle.tls()));
        loop {
            for action in driver.reconciler.step_after_exit(&driver.poller.results) {
                if let Action::Exit { must_restart } = action {
                    return Ok(must_restart);
                }
                driver.perform(action)?;
            }
        }
    }
}

struct Driver {
    reconciler: Reconciler,
    handle: Handle,
    poller: Poller,
    has_stepped_back: Arc<AtomicBool>,
    started_at: Instant,
}

impl Driver {
    fn run(mut self, mut hosts: EnsembleHosts, mut reloader: Option<Reloader>) -> Self {
        while let Ok(node) = self.handle.node_state() {
            let status = &node.status;
            if let Some(reloader) = &mut reloader {
                self.maybe_reload(reloader);
            }
            if let Some(tls) = self.handle.tls() {
                hosts.update(status, &self.poller.results.survey(), Instant::now());
                tls.set_server_hosts(HostSource::Members, hosts.hosts());
                trust_lines(Some(tls), &self.reconciler.servers);
            }
            let pending = Record::read(&status.membership).unwrap_or_default().pending;
            self.handle.published().lock().pending_line_count = pending.len();
            let now = self.started_at.elapsed();
            for action in self.reconciler.step(now, &node, &self.poller.results) {
                // Without the change of a file, the next start comes to the same result.
                if let Err(error) = self.perform(action) {
                    log::warn!("{}: {error}", status.node);
                }
            }
        }
        self.handle.published().set_readiness(Readiness::NotReady);
        self
    }

    /// Every guard that is derived from the lines must follow them.
    fn maybe_reload(&mut self, reloader: &mut Reloader) {
        let Reconciler { paths, servers, .. } = &mut self.reconciler;
        let Some(old) = reloader.maybe_reload(&paths.zoo_cfg, servers) else { return };
        let hosts = |servers: &ServerList| -> Vec<_> {
            let hosts = servers.others().filter_map(|(_, line)| line.host.as_deref());
            hosts.filter_map(HostPattern::parse).collect()
        };
        if let Some(filter) = &self.handle.engine.host_filter() {
            filter.replace(&hosts(&old), &hosts(servers));
        }
        self.reconciler.on_reloaded();
    }

    fn perform(&mut self, action: Action) -> Result<(), OpenError> {
        let (handle, dir) = (&self.handle, &self.reconciler.paths.node_dir);
        // If a request cannot be sent, the next step notices that the node has ended.
        let send = |request| _ = handle.send_request(request);
        let send_to_engine = |request| _ = handle.engine.send_request(request);
        match action {
            Action::Effect(effect) => effect.perform(dir, handle.published())?,
            Action::SaveNativePorts(ports) => ports.write(dir)?,
            Action::SetDataAside => old_directory::begin(dir)?,
            Action::Locate(members) => send_to_engine(EngineRequest::Located(members)),
            Action::Redirect(members) => send_to_engine(EngineRequest::Redirect(members)),
            Action::RequireTxid(txid) => send_to_engine(EngineRequest::RequireTxid(txid)),
            Action::KeepAllSessionsAlive => send(LoopRequest::KeepAllSessionsAlive),
            Action::KeepImportedSessionsAlive => send(LoopRequest::KeepImportedSessionsAlive),
            Action::Submit(change) => {
                let endpoints = vec![handle.local_request_addr().to_string()];
                let mut admin = AdminClient::new(endpoints, REQUEST_TIMEOUT)
                    .with_connector(node_connector(handle.tls()));
                if let Err(error) = admin.execute_at(handle.node(), &change.request) {
                    let now = self.started_at.elapsed();
                    self.reconciler.on_refused(now, change, error.to_string());
                }
            }
            Action::Poll(addresses, timeout) => {
                let max_age = |result: &PollResult| self.reconciler.max_age(result);
                self.poller.update(addresses, max_age, timeout);
            }
            Action::Exit { must_restart } => {
                self.has_stepped_back.store(must_restart, Ordering::Release);
                handle.stop();
            }
        }
        Ok(())
    }
}
