//! Connects the event loop to the handles of an embedded node.

use super::error::{CallError, Refusal, to_call_result};
use super::operator_port::OperatorPort;
use super::queue::{Call, CallQueue, Callback, NodeState};
use crate::engine::frontend::{AppContext, Frontend};
use crate::engine::monitoring::details::{describe_save_error, status_details};
use crate::engine::monitoring::observation::Observation;
use crate::engine::port_handler::PortHandler;
use crate::metrics::{Counter, Gauge};
use rustc_hash::FxHashMap;
use std::mem;
use std::sync::Arc;
use std::time::{Duration, Instant};
use zabkeeper_core::replica::application::Application;
use zabkeeper_core::replica::{ClientOutput, ClientRequest, Replica, Request};
use zabkeeper_core::types::{Micros, RequestId};

const SAVE_ERROR_LOG_INTERVAL: Duration = Duration::from_secs(60);
const EXPIRY_INTERVAL: Duration = Duration::from_millis(20);

struct AcceptedCall<A: Application> {
    is_write: bool,
    deadline: Instant,
    callback: Callback<A>,
}

impl<A: Application> AcceptedCall<A> {
    /// Ends the call without a result from the replica, which may still apply a write.
    fn abandon(self, refusal: Refusal) {
        (self.callback)(Err(if self.is_write { CallError::Unknown } else { refusal.into() }));
    }
}

pub(super) struct EmbeddedFrontend<A: Application> {
    queue: Arc<CallQueue<A>>,
    operators: OperatorPort,
    requests: Vec<ClientRequest<A::Query>>,
    /// The calls that the replica has, or gets next.
    callbacks: FxHashMap<RequestId, AcceptedCall<A>>,
    next_expiry_at: Instant,
    last_ticket: u64,
    published: (NodeState, bool),
    /// `None` while the state can be saved.
    save_error_logged_at: Option<Instant>,
}

impl<A: Application> EmbeddedFrontend<A> {
    pub(super) fn new(queue: Arc<CallQueue<A>>) -> Self {
        Self {
            queue,
            operators: OperatorPort::default(),
            requests: Vec::new(),
            callbacks: FxHashMap::default(),
            next_expiry_at: Instant::now(),
            last_ticket: 0,
            published: Default::default(),
            save_error_logged_at: None,
        }
    }

    /// Ends the calls whose time is up. The replica answers none while a job has its state.
    fn expire_calls(&mut self) {
        let now = Instant::now();
        if now < self.next_expiry_at {
            return;
        }
        self.next_expiry_at = now + EXPIRY_INTERVAL;
        for call in self.queue.take_expired_calls(now) {
            (call.callback)(Err(Refusal::Busy.into()));
        }
        for (_, call) in self.callbacks.extract_if(|_, call| call.deadline <= now) {
            call.abandon(Refusal::Busy);
        }
    }

    fn log_save_error(&mut self, cx: &AppContext<A>) {
        let node = cx.shared.node;
        if cx.replica.save_error().is_none() {
            if self.save_error_logged_at.take().is_some() {
                log::info!("{node}: checkpoints are possible again");
            }
        } else if self.save_error_logged_at.is_none_or(|at| at.elapsed() >= SAVE_ERROR_LOG_INTERVAL)
        {
            self.save_error_logged_at = Some(Instant::now());
            log::error!("{node}: {}", describe_save_error(cx).unwrap_or_default());
        }
    }
}

impl<A: Application + 'static> Frontend<A> for EmbeddedFrontend<A> {
    const RUNS_USER_CODE: bool = true;

    fn ports(&mut self) -> &mut dyn PortHandler<Replica<A>> {
        &mut self.operators
    }

    fn process_inbox(&mut self, cx: &mut AppContext<A>) {
        // Calls wait for the state in the queue, because that limits their number and size.
        let is_lent = cx.replica.app().is_state_lent();
        let calls = if is_lent { Vec::new() } else { self.queue.take_calls() };
        let now = Instant::now();
        cx.telemetry.metrics().add(Counter::ClientRequests, calls.len() as u64);
        for Call { request, deadline, callback } in calls {
            self.last_ticket += 1;
            let ticket = RequestId::new(self.last_ticket);
            let is_write = matches!(request, Request::Write(_));
            self.callbacks.insert(ticket, AcceptedCall { is_write, deadline, callback });
            let timeout = deadline.saturating_duration_since(now).as_micros();
            let deadline = cx.now.at.after(Micros::new(timeout as u64));
            self.requests.push(ClientRequest { ticket, deadline, request });
        }
        for observer in self.queue.take_observers() {
            let _ = observer.try_send(observe(cx));
        }
    }

    fn evict_client(&mut self, _: &mut AppContext<A>) -> bool {
        self.operators.close_oldest()
    }

    fn take_requests(&mut self) -> Vec<ClientRequest<A::Query>> {
        mem::take(&mut self.requests)
    }

    fn on_output(&mut self, replica: &Replica<A>, output: ClientOutput<A>, _: &[A::Effect]) {
        let Some((ticket, result)) = output.into_reply() else { return };
        let Some(AcceptedCall { is_write, callback, .. }) = self.callbacks.remove(&ticket) else {
            return;
        };
        callback(match to_call_result(result) {
            Ok(response) => Ok((replica, response)),
            Err(CallError::Unknown) if !is_write => Err(Refusal::NoLeader.into()),
            Err(error) => Err(error),
        });
    }

    fn publish(&mut self, cx: &mut AppContext<A>) {
        let (replica, node) = (&cx.replica, cx.replica.node());
        let state = NodeState {
            revision: replica.applied_revision(),
            is_leader: node.is_established(),
            leader: node.leader(),
        };
        let current = (state, node.is_serving() && !replica.is_applying());
        if mem::replace(&mut self.published, current) != current {
            self.queue.publish(current.0, current.1);
        }
    }

    fn end_iteration(&mut self, cx: &mut AppContext<A>) {
        self.publish(cx);
        self.log_save_error(cx);
        if cx.replica.app().is_state_lent() {
            self.expire_calls();
        }
    }

    fn begin_shutdown(&mut self) {
        self.queue.close();
    }

    fn is_drained(&self) -> bool {
        self.callbacks.is_empty() && !self.queue.has_calls()
    }
}

/// This also runs if the event loop panics.
impl<A: Application> Drop for EmbeddedFrontend<A> {
    fn drop(&mut self) {
        self.queue.close();
        drop(self.queue.take_calls());
        for request in &self.requests {
            self.callbacks.remove(&request.ticket);
        }
        for (_, call) in self.callbacks.drain() {
            call.abandon(Refusal::Stopped);
        }
    }
}

fn observe<A: Application + 'static>(cx: &AppContext<A>) -> Observation {
    let (status, details) = (cx.status(), status_details(cx));
    let mut gauges = vec![
        (Gauge::RequestWaiting, status.waiting as u64),
        (Gauge::DiskQueue, cx.disk_queue_bytes as u64),
        (Gauge::LogMemory, status.log_bytes as u64),
        (Gauge::CheckpointFailing, u64::from(cx.replica.save_error().is_some())),
    ];
    if let Some(tls) = &details.tls {
        gauges.extend([
            (Gauge::TlsCertificateExpiry, tls.certificate_expires_at),
            (Gauge::TlsCaExpiry, tls.ca_expires_at),
            (Gauge::TlsPlainTextMembers, tls.plain_text_members.len() as u64),
            (Gauge::ReloadRefused, u64::from(!details.refused_reloads.is_empty())),
        ]);
    }
    Observation { gauges, log: Vec::new(), disk: None, is_ready: true, status, details }
}
