//! Drives the clients that test access control, and gives all other clients their credentials.

use crate::check::access::connection::ReplyChecker;
use crate::clients::access::client::{REPLY_TIMEOUT_MICROS, UserClient, UserLink};
use crate::clients::access::credentials::{APPLICATION_USER, Credentials, access_name};
use crate::clients::connections::{ClientConnection, INTERNAL_ID_OFFSET};
use crate::clients::processes::is_application_client;
use crate::model::codec;
use crate::model::event::WorldEvent;
use crate::model::net::pipe::{Packet, PipeEnd, machine_of};
use crate::plan::fault::HostileKind;
use crate::rng::{RngStream, stream_rng};
use crate::violation::CheckResult;
use crate::world::World;
use zabkeeper_core::types::{NodeId, RngExt};
use zabkeeper_proto::client::{ClientReply, ClientRequest};
use zabkeeper_tree::api::{
    AccessResponse, CommandError, Op, Refusal, RequestResult, Response, SessionError,
    VerifiedIdentity, WatchStatus,
};

/// Id of the admin's client. The clients of the users follow.
const ADMIN_CLIENT_ID: u32 = 4_000;

/// Chance, in parts per million, that a client leaves its node instead of sending a burst.
const RECONNECT_PPM: u32 = 40_000;

/// The same after a node has refused the client's credentials.
const GIVE_UP_PPM: u32 = 300_000;

impl World {
    /// The credentials of a production client.
    pub(crate) fn credentials_of(&self, client: u32) -> Credentials {
        if self.plan.options.security.is_none() {
            return Credentials::default();
        }
        Credentials::with_certificate(if is_application_client(client) {
            VerifiedIdentity::UserName(access_name(APPLICATION_USER))
        } else {
            VerifiedIdentity::Admin
        })
    }

    /// Misbehaving clients are strangers, or have any of the regular certificates.
    pub(super) fn hostile_credentials(&mut self, node: NodeId, kind: HostileKind) -> Credentials {
        if self.plan.options.security.is_none() || matches!(kind, HostileKind::ZooKeeper(_)) {
            return Credentials::default();
        }
        match self.host_mut(node).rng.below(4) as u32 {
            0 => Credentials::default(),
            1 => Credentials::with_certificate(VerifiedIdentity::Anonymous),
            client => self.credentials_of(client),
        }
    }

    /// True if the client of a connection may have lacked the right to any request at some time.
    pub(super) fn was_locked_out(&self, connection: &ClientConnection) -> bool {
        let identity = &connection.identity;
        // A token may arrive too late.
        if matches!(identity, VerifiedIdentity::TokenDigest(_)) {
            return true;
        }
        let last = self.checks.log.last_committed().revision;
        let mut states = self.checks.log.access.states_in(connection.opened_at..=last);
        states.any(|state| {
            state.admitted_caller(identity, self.plan.options.requires_authentication()).is_none()
        })
    }

    pub(crate) fn start_user_clients(&mut self) {
        let Some(options) = self.plan.options.security.clone() else { return };
        for id in ADMIN_CLIENT_ID..=ADMIN_CLIENT_ID + options.user_clients {
            let mut rng = stream_rng(self.plan.seed, RngStream::Security).split(u64::from(id));
            self.queue.push(rng.between(200_000, 500_000), WorldEvent::UserTick { client: id });
            let is_admin = id == ADMIN_CLIENT_ID;
            let interval_micros =
                if is_admin { options.change_interval } else { options.burst_interval };
            self.user_clients.insert(id, UserClient { rng, is_admin, interval_micros, link: None });
        }
    }

    pub(crate) fn disconnect_user_clients(&mut self) {
        for link in self.user_clients.values_mut().filter_map(|client| client.link.take()) {
            self.net.close(link.net_conn, self.now, &mut self.queue);
        }
    }

    fn user_client(&mut self, id: u32) -> &mut UserClient {
        self.user_clients.get_mut(&id).expect("these clients are never removed")
    }

    fn disconnect_user_client(&mut self, id: u32) {
        if let Some(link) = self.user_client(id).link.take() {
            self.net.close(link.net_conn, self.now, &mut self.queue);
        }
    }

    pub(crate) fn on_user_tick(&mut self, id: u32) -> CheckResult {
        if self.quiet_period.is_some() {
            return Ok(());
        }
        let now = self.now;
        let client = self.user_client(id);
        let next_tick_at = now + client.rng.between(1, 2 * client.interval_micros);
        let must_leave = client.link.as_ref().is_some_and(|link| match link.checker.is_idle() {
            true => client.rng.chance(RECONNECT_PPM),
            false => now > link.last_sent_at + REPLY_TIMEOUT_MICROS,
        });
        self.queue.push(next_tick_at, WorldEvent::UserTick { client: id });
        if must_leave {
            self.disconnect_user_client(id);
        }
        match &self.user_clients[&id].link {
            None => self.connect_user_client(id),
            Some(link) if link.checker.is_idle() => self.send_user_burst(id),
            Some(_) => {}
        }
        Ok(())
    }

    fn connect_user_client(&mut self, id: u32) {
        let hosts = self.hosts.iter().filter(|host| !host.is_spare);
        let nodes: Vec<NodeId> = hosts.map(|host| host.id).collect();
        let Some(client) = self.user_clients.get_mut(&id) else { return };
        let node = *client.rng.pick(&nodes);
        let credentials = client.random_credentials(self.checks.log.access.latest());
        let host = self.host(node);
        let is_closed = host.process.as_ref().is_none_or(|it| it.connections.service.is_stopping());
        if is_closed || host.is_twin {
            return;
        }
        let server = (node, host.boot_count);
        let [net_conn, server_conn] =
            self.net.open((machine_of(id), 0), server, self.now, &mut self.queue);
        self.trace_event(0, || format!("client {id} calls {node} with {credentials:?}"));
        self.accept_client(node, server_conn, id, &credentials);
        let token = credentials.token;
        let requires_authentication = self.plan.options.requires_authentication();
        let checker =
            ReplyChecker::new(server, credentials, requires_authentication, &self.checks.log);
        // These requests belong to no planned call.
        let last_request_id = INTERNAL_ID_OFFSET;
        let link = UserLink { node, net_conn, checker, last_request_id, last_sent_at: self.now };
        self.user_client(id).link = Some(link);
        if token.is_some() {
            self.send_user_request(id, Op::Authenticate(token));
        }
        self.send_user_burst(id);
    }

    fn send_user_burst(&mut self, id: u32) {
        let Some(client) = self.user_clients.get_mut(&id) else { return };
        for op in client.next_burst(&self.checks.log) {
            self.send_user_request(id, op);
        }
    }

    fn send_user_request(&mut self, id: u32, op: Op) {
        self.trace_event(0, || format!("client {id} sends {op:?}"));
        let Some(node) = self.user_clients[&id].link.as_ref().map(|link| link.node) else { return };
        let process = self.host(node).process.as_ref();
        let node_revision = process.map(|process| process.status.revision).unwrap_or_default();
        let client = self.user_clients.get_mut(&id);
        let Some(link) = client.and_then(|client| client.link.as_mut()) else { return };
        link.last_request_id += 1;
        link.last_sent_at = self.now;
        link.checker.on_sent(link.last_request_id, op.clone(), node_revision, &self.checks.log);
        let timeout_ms = (REPLY_TIMEOUT_MICROS / 1_000) as u32;
        let request = ClientRequest { id: link.last_request_id, timeout_ms, op };
        let request =
            if self.plan.options.codec { codec::round_trip_request(request) } else { request };
        let packet = Packet::Request(Box::new(request));
        self.net.send_packet(link.net_conn, packet, self.now, &mut self.queue);
    }

    pub(crate) fn on_packet_to_user_client(
        &mut self,
        id: u32,
        end: &PipeEnd,
        packet: Packet,
    ) -> CheckResult {
        let client = self.user_client(id);
        if client.link.as_ref().is_none_or(|link| link.net_conn != end.conn) {
            return Ok(());
        }
        match packet {
            Packet::Reply(reply) => return self.on_reply_to_user(id, &reply),
            Packet::Fin => client.link = None,
            Packet::Open | Packet::Message(..) | Packet::Request(_) | Packet::Bytes(_) => {}
        }
        Ok(())
    }

    fn on_reply_to_user(&mut self, id: u32, reply: &ClientReply) -> CheckResult {
        self.trace_event(0, || format!("client {id} receives {reply:?}"));
        self.trace.add_to_hash(&(self.now, id, reply.id));
        self.count_event(reply_label(&reply.result));
        let client = self.user_clients.get_mut(&id);
        let Some(link) = client.and_then(|client| client.link.as_mut()) else { return Ok(()) };
        let is_about_token = link.checker.is_authentication(reply.id);
        link.checker.on_reply(reply, &self.checks.log)?;
        let is_idle = link.checker.is_idle();
        match &reply.result {
            RequestResult::Done { revision, response: Response::Access(response) }
                if **response == AccessResponse::Changed =>
            {
                let access = &mut self.checks.log.access;
                access.last_acknowledged = access.last_acknowledged.max(*revision);
            }
            // It is unknown whether the node has accepted the token.
            RequestResult::Refused(refusal)
                if is_about_token
                    && !matches!(
                        refusal,
                        Refusal::AuthenticationRequired | Refusal::TlsRequired
                    ) =>
            {
                self.disconnect_user_client(id);
            }
            RequestResult::Refused(_)
                if is_idle && self.user_client(id).rng.chance(GIVE_UP_PPM) =>
            {
                self.disconnect_user_client(id);
            }
            _ => {}
        }
        Ok(())
    }
}

/// Name under which the summary of a run counts a reply.
fn reply_label(result: &RequestResult<Response>) -> &'static str {
    let response = match result {
        RequestResult::Done { response, .. } => response,
        RequestResult::Refused(Refusal::TlsRequired) => return "user: TLS required",
        RequestResult::Refused(Refusal::AuthenticationRequired) => return "user: not authenticated",
        _ => return "user: no response",
    };
    match response {
        Response::PermissionDenied => "user: request not permitted",
        Response::Session(Err(SessionError::Denied)) => "user: session of another user",
        Response::Access(response) => match **response {
            AccessResponse::Changed => "user: permissions changed",
            AccessResponse::Authenticated(_) => "user: token accepted",
            _ => "user: other response",
        },
        Response::Changes(report) if report.status == WatchStatus::MustResume => {
            "user: watch ended"
        }
        Response::Changes(report) if !report.changes.is_empty() => "user: watch event",
        Response::Written(_) | Response::Txn(_) => match response.command_error() {
            Some(CommandError::PermissionDenied) => "user: write not permitted",
            _ => "user: written",
        },
        _ => "user: other response",
    }
}
