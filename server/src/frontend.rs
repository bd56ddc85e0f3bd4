//! Connects the event loop to the clients of the tree, and to the threads that use its `Handle`.

use crate::backup_stream::BackupTracker;
use crate::client::handler::ClientHandler;
use crate::context::Context;
use crate::gauges;
use crate::handle::LoopRequest;
use crate::published::Readiness;
use crate::server_lines::inventory::{NodeState, Usage};
use crate::shared::ServerShared;
use std::sync::Arc;
use std::sync::mpsc::Receiver;
use zabkeeper_core::replica::application::Application;
use zabkeeper_core::replica::{ClientOutput, ClientRequest, Replica};
use zabkeeper_core::types::{RequestId, SessionId};
use zabkeeper_core::zab::Event;
use zabkeeper_runtime_mio::metrics::Counter;
use zabkeeper_runtime_mio::parts::Frontend;
use zabkeeper_runtime_mio::parts::Port;
use zabkeeper_runtime_mio::parts::PortHandler;
use zabkeeper_tree::api::{Effect, Query, Refusal, RequestResult};
use zabkeeper_tree::store::Store;

pub(crate) struct TreeFrontend {
    clients: ClientHandler,
    inbox: Receiver<LoopRequest>,
    backup: BackupTracker,
    shared: Arc<ServerShared>,
}

impl TreeFrontend {
    pub(crate) fn new(
        clients: ClientHandler,
        inbox: Receiver<LoopRequest>,
        shared: Arc<ServerShared>,
        replica: &Replica<Store>,
    ) -> Self {
        let frontend = Self { clients, inbox, backup: BackupTracker::default(), shared };
        frontend.publish_access_mode(replica);
        frontend
    }

    fn publish_access_mode(&self, replica: &Replica<Store>) {
        let is_up_to_date = replica.node().is_serving() && !replica.is_applying();
        self.shared.access_mode.store(replica.app().access().mode(), is_up_to_date);
    }

    fn handle_request(&mut self, cx: &mut Context, request: LoopRequest) {
        match request {
            LoopRequest::Authenticate(identity, reply_sender) => {
                let _ = reply_sender.send(cx.replica.app().access().authenticate(&identity));
            }
            LoopRequest::WritePermissions(identity, path, reply_sender) => {
                let store = cx.replica.app();
                let caller = store.access().authenticate(&identity).unwrap_or_default().caller;
                let _ = reply_sender.send(store.write_permissions(caller, &path));
            }
            LoopRequest::Connect(client, reply_sender) => {
                if self.clients.accept_in_process(cx, client) {
                    let _ = reply_sender.send(());
                }
            }
            LoopRequest::Copy(purpose, request) => {
                // The admin port checks the mode again when it has received the copy.
                self.publish_access_mode(&cx.replica);
                self.backup.handle_request(&mut cx.replica, cx.now.at, purpose, request);
            }
            LoopRequest::StateBytes(reply_sender) => {
                let _ = reply_sender.try_send(cx.replica.app().memory_bytes() as u64);
            }
            LoopRequest::ExtendCheckpointInterval(max_bytes) => {
                cx.replica.extend_checkpoint_interval(max_bytes);
            }
            LoopRequest::BeginCheckpoint => {
                cx.replica.request_checkpoint();
                cx.push_event(Event::Tick);
            }
            LoopRequest::NodeState(reply_sender) => {
                let _ = reply_sender.try_send(NodeState {
                    status: cx.status(),
                    usage: Usage::of(cx.replica.app()),
                    outdated_members: cx.replica.node().outdated_members(),
                    pending_members: cx.replica.node().ensemble().pending().cloned(),
                });
            }
            LoopRequest::KeepAllSessionsAlive => {
                let sessions = cx.replica.app().export_sessions();
                let ids: Vec<_> =
                    sessions.map(|it| SessionId::new(it.id.cast_unsigned())).collect();
                cx.replica.keep_alive(cx.now, ids);
            }
            LoopRequest::HistoryWarning(text) => {
                let text = format!("{}: {text}", cx.node_id());
                cx.telemetry.log_and_count(
                    Counter::HistoryWarnings,
                    log::Level::Warn,
                    cx.now,
                    &text,
                );
            }
            LoopRequest::Observe(reply_sender) => {
                let _ = reply_sender.try_send(gauges::observe(cx, &self.shared, &self.clients));
            }
            LoopRequest::ZooKeeperReport(reply_sender) => {
                let _ = reply_sender.send(self.clients.zookeeper_report(cx));
            }
            LoopRequest::SampleLoad(request) => self.clients.begin_load_sample(cx.now.at, request),
            LoopRequest::KeepImportedSessionsAlive => {
                if let Some((_, expiry)) = cx.replica.app_and_leader_state() {
                    expiry.keep_imported_sessions_alive(cx.now);
                }
            }
            LoopRequest::Execute { op, timeout, reply_sender } => {
                if let Some(reply_sender) = reply_sender.into_sender() {
                    self.clients.submit_local_request(cx, op, timeout, reply_sender);
                }
            }
        }
    }
}

impl Frontend<Store> for TreeFrontend {
    fn ports(&mut self) -> &mut dyn PortHandler<Replica<Store>> {
        &mut self.clients
    }

    fn process_inbox(&mut self, cx: &mut Context) {
        while let Ok(request) = self.inbox.try_recv() {
            self.handle_request(cx, request);
        }
        self.clients.resume_kerberos_logins(cx);
    }

    fn has_unread_requests(&self) -> bool {
        self.clients.connections_with_unread_requests() > 0
    }

    fn has_large_read_backlog(&self) -> bool {
        self.clients.has_large_read_backlog()
    }

    fn is_accepting(&self, port: Port) -> bool {
        !port.is_frontend() || self.shared.published.readiness() != Readiness::Loading
    }

    fn evict_client(&mut self, cx: &mut Context) -> bool {
        self.clients.evict_stalest_client(cx)
    }

    fn take_cancelled_requests(&mut self) -> Vec<RequestId> {
        self.clients.take_cancelled_requests()
    }

    fn take_requests(&mut self) -> Vec<ClientRequest<Query>> {
        let mut requests = self.clients.take_requests();
        if self.shared.published.awaits_majority() {
            for request in requests.drain(..) {
                self.clients.on_result(request.ticket, RequestResult::Refused(Refusal::NoLeader));
            }
        }
        requests
    }

    fn report_keepalives(&mut self, cx: &mut Context) {
        cx.replica.keep_alive(cx.now, self.clients.take_keepalives());
    }

    #[inline]
    fn on_output(&mut self, _: &Replica<Store>, output: ClientOutput<Store>, effects: &[Effect]) {
        match output {
            ClientOutput::Reply(request_id, result) => {
                self.clients.on_result(request_id, result.into());
            }
            ClientOutput::Applied(revision, effect_range) => {
                self.clients.on_applied(revision, &effects[effect_range]);
                self.shared.change_waiter.wake();
            }
            ClientOutput::Installed(revision) => {
                self.clients.on_snapshot_installed(revision);
                self.backup.on_snapshot_installed();
            }
        }
    }

    fn publish(&mut self, cx: &mut Context) {
        self.publish_access_mode(&cx.replica);
        self.clients.complete_local_requests();
    }

    fn end_iteration(&mut self, cx: &mut Context) {
        while let Some((store, expiry)) = cx.replica.app_and_leader_state()
            && let Some(session) = expiry.take_expired_session(store)
        {
            cx.telemetry.on_session_expired(cx.now, &session);
        }
        self.clients.complete_local_requests();
        self.backup.end_unread_copy(&mut cx.replica, cx.now.at);
    }

    fn begin_shutdown(&mut self) {
        self.clients.begin_shutdown();
    }

    fn is_drained(&self) -> bool {
        self.clients.is_drained()
    }

    fn has_connections(&self) -> bool {
        !self.clients.is_empty()
    }
}
