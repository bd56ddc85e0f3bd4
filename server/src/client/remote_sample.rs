//! A sample of the load that another node's admin port has asked for.

use super::audit::describe_actor;
use super::load_sampler::{RemoteSample, SampleRequest};
use super::sockets::ClientSockets;
use crate::context::Context;
use crate::formats::top::{ClientLoad, LoadSample, MAX_DEPTH, MAX_SECONDS};
use log::Level;
use std::cmp::Reverse;
use tokio::sync::oneshot::{self, error::TryRecvError};
use zabkeeper_core::types::{ConnId, Micros};
use zabkeeper_runtime_mio::metrics::Counter;
use zabkeeper_tree::api::{CallerId, LoadRequest, Refusal, RequestResult, Response};
use zabkeeper_tree::service::{AuditActor, AuditEvent, AuditKind};

/// Further clients share one row, so that the sample fits into a reply.
const MAX_CLIENTS: usize = 5_000;

/// Begins the sample, and refuses as busy until it is complete.
pub(super) fn poll(
    cx: &mut Context,
    sockets: &mut ClientSockets,
    conn: ConnId,
    sender: &AuditActor,
    request: &LoadRequest,
) -> RequestResult<Response> {
    // The sample has names that ACLs protect. Without certificates, anybody can pass as a node.
    let requires_node_tls = cx.tls().into_iter().any(|tls| tls.mode().requires_node_tls());
    if requires_node_tls && !matches!(sender.caller, CallerId::Node | CallerId::Admin) {
        let kind = AuditKind::MissingCredentials { operation: "a measurement of the load" };
        let event = AuditEvent::new(kind, sender.clone(), cx.replica.applied_revision());
        sockets.audit_events.push(event);
        return RequestResult::Refused(Refusal::PermissionDenied);
    }
    if request.incarnation != cx.status().incarnation {
        return RequestResult::Invalid("another node answers at its address".to_owned());
    }
    let earlier = sockets.remote_sample.take_if(|sample| sample.id == request.id);
    let mut sample = earlier.unwrap_or_else(|| {
        let text = format!("audit: {} measures the load", describe_actor(sender));
        cx.telemetry.log_rate_limited(Counter::AuditChanges, Level::Info, cx.now, &text);
        let (reply_sender, result) = oneshot::channel();
        let duration = Micros::millis(u64::from(request.seconds.clamp(1, MAX_SECONDS)) * 1000);
        let depth = request.depth.clamp(1, MAX_DEPTH).into();
        sockets.begin_load_sample(cx.now.at, SampleRequest { duration, depth, reply_sender });
        RemoteSample { id: request.id, result }
    });
    match sample.result.try_recv() {
        Err(TryRecvError::Empty | TryRecvError::Closed) => {
            sockets.remote_sample = Some(sample);
            if let Some(sampler) = &mut sockets.load_sampler {
                sampler.ignored_conn = Some(conn);
            }
            RequestResult::Refused(Refusal::Busy)
        }
        Ok(result) => result.into_sample().map_or_else(RequestResult::Invalid, |sample| {
            // Numbers and texts can always be serialised.
            let json = serde_json::to_vec(&keep_busiest(sample)).unwrap_or_default();
            let response = Response::LoadSample(json.into());
            RequestResult::Done { revision: cx.replica.applied_revision(), response }
        }),
    }
}

fn keep_busiest(mut sample: LoadSample) -> LoadSample {
    if sample.clients.len() > MAX_CLIENTS {
        sample
            .clients
            .sort_by_key(|it| Reverse((it.requests.reads + it.requests.writes, it.watches)));
        let mut other = ClientLoad::default();
        for client in sample.clients.drain(MAX_CLIENTS..) {
            let watches = other.watches + client.watches;
            other.merge(ClientLoad {
                address: None,
                port: None,
                protocol: None,
                user: None,
                ..client
            });
            other.watches = watches;
        }
        sample.clients.push(other);
    }
    sample
}
