//! Opens and closes the client connections of a process, and schedules its loop iterations.

use crate::check::fairness;
use crate::clients::access::credentials::{Credentials, ZOOKEEPER_USER, access_name};
use crate::clients::connections::{ClientConnection, ClientConnections, ClientKind};
use crate::clients::hostile::HostileClient;
use crate::clients::zookeeper::hostile::initial_bytes;
use crate::clients::zookeeper::socket::ZkSocket;
use crate::model::disk::queue::DiskFile;
use crate::model::event::WorldEvent;
use crate::model::host::{Process, host_index};
use crate::model::net::pipe::{Packet, PipeEnd};
use crate::plan::fault::HostileKind;
use crate::violation::{CheckResult, ensure};
use crate::world::World;
use std::collections::VecDeque;
use std::net::{IpAddr, Ipv4Addr};
use zabkeeper_core::types::{ConnId, Instant, Micros, NodeId, Revision, RngExt};
use zabkeeper_tree::api::{Refusal, VerifiedIdentity};
use zabkeeper_tree::service::{ClientFault, NodeBacklog};
use zabkeeper_zookeeper::MAX_PACKET_BYTES;

/// Assumed maximum size in bytes of an answer without its values. To allow for the values, the
/// simulation adds four times the size of the largest value.
const MAX_REPLY_BYTES: usize = 48 << 10;

/// Size in bytes up to which a request or reply needs no reservation in the memory budget.
const MAX_UNRESERVED_MESSAGE_BYTES: usize = 4 << 10;

/// Microseconds between two searches for clients that are too slow.
const SWEEP_INTERVAL_MICROS: u64 = 20_000;

impl World {
    /// Opens a client's connection to a node.
    pub(crate) fn accept_client(
        &mut self,
        node: NodeId,
        net_conn: ConnId,
        client: u32,
        credentials: &Credentials,
    ) {
        let [_, _, high, low] = client.to_be_bytes();
        let addr = IpAddr::V4(Ipv4Addr::new(10, 1, high, low));
        let _ = self.admit_connection(node, ClientKind::Regular(net_conn), addr, credentials);
    }

    /// Opens a ZooKeeper client's connection to a node.
    pub(crate) fn accept_zookeeper_client(&mut self, node: NodeId, net_conn: ConnId, addr: IpAddr) {
        let client = ClientKind::Regular(net_conn);
        if let Some(conn) = self.admit_connection(node, client, addr, &Credentials::default()) {
            self.attach_zookeeper_codec(node, conn, addr, Vec::new());
            self.schedule_iteration(node);
        }
    }

    /// Makes a new connection a ZooKeeper connection, on which the bytes `input` have arrived.
    fn attach_zookeeper_codec(&mut self, node: NodeId, conn: ConnId, addr: IpAddr, input: Vec<u8>) {
        let mut socket = ZkSocket::new(addr, &mut self.host_mut(node).rng);
        socket.unread = input;
        let Some(connections) = self.connections_mut(node) else { return };
        connections.service.mark_zookeeper(conn);
        if let Some(connection) = connections.by_id.get_mut(&conn) {
            connection.zookeeper = Some(socket);
            connection.identity = VerifiedIdentity::UserName(access_name(ZOOKEEPER_USER));
            let opened_at = connection.opened_at;
            self.checks.log.zookeeper.record_opened(addr, opened_at);
        }
    }

    /// Opens the connection of a misbehaving client from this address.
    pub(crate) fn accept_hostile_client(
        &mut self,
        node: NodeId,
        hostile: HostileClient,
        addr: IpAddr,
    ) {
        let requests = hostile.initial_requests();
        let HostileClient { kind, request_count } = hostile;
        let credentials = self.hostile_credentials(node, kind);
        let client = ClientKind::Hostile(hostile);
        let Some(conn) = self.admit_connection(node, client, addr, &credentials) else { return };
        if let HostileKind::ZooKeeper(kind) = kind {
            let input = initial_bytes(kind, request_count, &mut self.host_mut(node).rng);
            self.attach_zookeeper_codec(node, conn, addr, input);
        }
        let now = self.now;
        let host = self.host_mut(node);
        let clock = host.clock(now).at;
        let Some(process) = &mut host.process else { return };
        if let Some(connection) = process.connections.by_id.get_mut(&conn) {
            connection.inbox.extend(requests);
        }
        process.connections.service.on_readable(clock, conn);
        self.schedule_iteration(node);
    }

    fn admit_connection(
        &mut self,
        node: NodeId,
        client: ClientKind,
        addr: IpAddr,
        credentials: &Credentials,
    ) -> Option<ConnId> {
        let now = self.now;
        let stall_timeout = self.plan.options.service.as_ref().map(|it| it.stall);
        let max_reply_bytes = MAX_REPLY_BYTES as u64 + 4 * self.max_value_bytes;
        let host = self.host_mut(node);
        let clock = host.clock(now).at;
        let read_rate = match &client {
            ClientKind::Hostile(hostile) => hostile.read_bytes_per_second(),
            // Some clients are slow, but read every answer quickly enough that the service does not
            // drop them.
            ClientKind::Regular(_) => match stall_timeout {
                Some(stall) if host.rng.chance(300_000) => {
                    Some(host.rng.log_uniform(1, 50) * max_reply_bytes * 2_000_000 / stall)
                }
                _ => None,
            },
        };
        let Process { connections, status, .. } = host.process.as_mut()?;
        let (conn, has_slot) = connections.service.on_opened(clock, addr);
        if let Some(identity) = &credentials.certificate {
            connections.service.set_identity(conn, identity.clone());
        }
        if let ClientKind::Regular(net_conn) = client {
            connections.by_net_conn.insert(net_conn, conn);
        }
        let connection = ClientConnection {
            client,
            identity: credentials.identity().unwrap_or_default(),
            opened_at: status.revision,
            zookeeper: None,
            inbox: VecDeque::new(),
            partial_bytes: 0,
            decoded_requests: VecDeque::new(),
            input_closed: false,
            shown_revision: Revision::ZERO,
            outbox: VecDeque::new(),
            read_bytes_per_second: read_rate,
            outbox_bytes: 0,
            drained_bytes: 0,
        };
        connections.by_id.insert(conn, connection);
        self.count_event(if has_slot {
            "client: has a place"
        } else {
            "client: all places are taken"
        });
        Some(conn)
    }

    /// Handles a packet that reaches a node on a client's connection.
    pub(crate) fn on_client_packet(&mut self, end: &PipeEnd, packet: Packet) -> CheckResult {
        let now = self.now;
        let host = self.host_mut(end.node);
        let clock = host.clock(now).at;
        let is_reset = host.rng.chance(500_000);
        let Some(process) = &mut host.process else { return Ok(()) };
        let Some(conn) = process.connections.by_net_conn.get(&end.conn).copied() else {
            return Ok(());
        };
        let Some(connection) = process.connections.by_id.get_mut(&conn) else { return Ok(()) };
        match packet {
            Packet::Request(request) => {
                let call = request.id as usize;
                connection.inbox.push_back(*request);
                self.trace.record_diagram(|diagram| diagram.on_request_arrived(now, call));
            }
            Packet::Bytes(bytes) => {
                if let Some(socket) = &mut connection.zookeeper {
                    socket.unread.extend(bytes);
                }
            }
            // At random, the process learns immediately that the connection is broken, or sees only
            // that the client has stopped sending.
            Packet::Fin if is_reset => {
                self.close_client(end.node, conn);
                self.schedule_iteration(end.node);
                return Ok(());
            }
            Packet::Fin => connection.input_closed = true,
            Packet::Open | Packet::Message(..) | Packet::Reply(_) => return Ok(()),
        }
        if let Some(process) = &mut self.host_mut(end.node).process {
            process.connections.service.on_readable(clock, conn);
        }
        self.schedule_iteration(end.node);
        Ok(())
    }

    /// Adds calls that go directly to a process, without a client connection.
    pub(crate) fn queue_local_calls(&mut self, node: NodeId, calls: Vec<usize>) {
        if let Some(process) = &mut self.host_mut(node).process {
            process.connections.local_calls.extend(calls);
        }
        self.schedule_iteration(node);
    }

    /// Abandons a call that was made without a client connection, because its caller no longer
    /// waits for the result.
    pub(crate) fn abandon_local_call(&mut self, node: NodeId, call: usize) {
        let Some(process) = &mut self.host_mut(node).process else { return };
        process.connections.local_calls.retain(|other| *other != call);
        let request_id = process
            .pending_requests
            .iter()
            .find(|(_, pending)| **pending == Some(call))
            .map(|(id, _)| *id);
        if let Some(request_id) = request_id {
            process.connections.service.cancel_local(request_id);
        }
        self.schedule_iteration(node);
    }

    /// Schedules a loop iteration of a process, if its service has work to do.
    pub(crate) fn schedule_iteration(&mut self, node: NodeId) {
        let now = self.now;
        let backlog = self.node_backlog(node);
        let host = &mut self.hosts[host_index(node)];
        let boot = host.boot_count;
        let Some(process) = &mut host.process else { return };
        let connections = &mut process.connections;
        let has_work = connections.service.has_work(backlog)
            || !connections.local_calls.is_empty()
            || !connections.admin_commands.is_empty()
            || connections.sweep_due;
        if has_work && process.paused_inputs.is_none() && !connections.iteration_scheduled {
            connections.iteration_scheduled = true;
            let at = process.busy_until.max(now).max(connections.next_iteration_at);
            self.queue.push(at, WorldEvent::LoopIteration { node, boot });
        }
        self.schedule_sweep(node);
    }

    /// Schedules a loop iteration in which the process searches for clients that are too slow.
    pub(crate) fn on_sweep_timer(&mut self, node: NodeId, boot: u64) -> CheckResult {
        if self.is_running(node, boot)
            && let Some(connections) = self.connections_mut(node)
        {
            connections.sweep_at = None;
            connections.sweep_due = true;
            self.schedule_iteration(node);
        }
        Ok(())
    }

    /// Closes the connections of clients that are too slow, if a search is due. The caller must
    /// first write all pending answers, as the production event loop does.
    pub(crate) fn sweep_slow_clients_if_due(&mut self, node: NodeId) -> CheckResult {
        let sweep_due = self
            .connections_mut(node)
            .is_some_and(|connections| std::mem::take(&mut connections.sweep_due));
        if sweep_due {
            self.with_service(node, |service, now, transport| service.sweep(now, transport))?;
        }
        Ok(())
    }

    /// Checks that the service had a reason to close a connection, and closes it in the network.
    pub(crate) fn on_client_closed(
        &mut self,
        node: NodeId,
        connection: &ClientConnection,
        fault: Option<ClientFault>,
    ) -> CheckResult {
        if let Some(fault) = fault {
            self.count_event(&format!("client: dropped, {fault:?}"));
        }
        let ClientKind::Regular(net_conn) = connection.client else { return Ok(()) };
        if let Some(fault) = fault {
            let unread_sizes: Vec<usize> =
                connection.outbox.iter().map(|(_, bytes)| *bytes).collect();
            ensure!(
                may_affect_regular_client(fault, connection.zookeeper.is_some())
                    || matches!(fault, ClientFault::Refused(_)) && self.was_locked_out(connection),
                "no client is dropped without cause",
                "{node} drops a client as {fault:?}, which does all it should: it takes {:?} bytes a second, and \
                 answers of {unread_sizes:?} bytes wait",
                connection.read_bytes_per_second
            );
            let is_only_slow = self.plan.options.wide.as_ref().is_some_and(|wide| wide.fair);
            ensure!(
                !is_only_slow || fault != ClientFault::Refused(Refusal::Busy),
                "overload only makes clients wait",
                "nothing is worse than slow, but {node} refuses a client and closes its connection"
            );
        }
        if let Some(connections) = self.connections_mut(node) {
            connections.by_net_conn.remove(&net_conn);
        }
        let now = self.now;
        if let Some(client) = self.zookeeper_client_at(net_conn) {
            client.on_node_closed(now);
        }
        self.net.close(net_conn, self.now, &mut self.queue);
        Ok(())
    }

    /// Closes the connections of all misbehaving clients.
    pub(crate) fn close_hostile_clients(&mut self, node: NodeId) {
        let Some(connections) = self.connections_mut(node) else { return };
        let hostile = connections.by_id.iter().filter(|(_, connection)| connection.is_hostile());
        let hostile: Vec<ConnId> = hostile.map(|(conn, _)| *conn).collect();
        for conn in hostile {
            self.close_client(node, conn);
        }
        self.schedule_iteration(node);
    }

    /// Removes a client's connection from the process, and closes it in the network.
    pub(crate) fn close_client(&mut self, node: NodeId, conn: ConnId) {
        let Some(connections) = self.connections_mut(node) else { return };
        connections.service.on_closed(conn);
        if let Some(ClientConnection { client: ClientKind::Regular(net_conn), .. }) =
            connections.by_id.remove(&conn)
        {
            connections.by_net_conn.remove(&net_conn);
            self.net.close(net_conn, self.now, &mut self.queue);
        }
    }

    /// Checks the invariants of the service between two loop iterations.
    pub(crate) fn check_service(&mut self, node: NodeId) -> CheckResult {
        let max_value = self.max_value_bytes as usize;
        let Some(connections) = self.connections_mut(node) else { return Ok(()) };
        connections.service.check_invariants();
        fairness::check_small_requests_get_memory(&connections.service)?;
        for (conn, connection) in &connections.by_id {
            ensure!(
                connection.is_drained()
                    || connection.never_finishes_request()
                    || connections.service.is_waiting(*conn)
                    || connections.service.is_closing(*conn),
                "nobody is forgotten",
                "{node} has not read all of {conn}, and will not"
            );
        }
        let used = connections.service.used_bytes();
        let limits = connections.service.limits().clone();
        // Small requests and replies need no reservation, so each connection may use some memory
        // beyond the budget.
        let per_client = 5 * MAX_UNRESERVED_MESSAGE_BYTES + 2 * max_value;
        let mut limit =
            limits.memory_bytes + (limits.max_clients + limits.status_only) * per_client;
        // A single request may be larger than the small budget of a simulated node.
        if connections.by_id.values().any(ClientConnection::sends_garbage) {
            limit += MAX_PACKET_BYTES;
        }
        ensure!(
            used <= limit,
            "bounded queues (L6)",
            "clients of {node} use {used} bytes, not {limit}: {}",
            connections.service.describe_memory()
        );
        if connections.service.waits_for_disk() {
            self.count_event("client: waits for the disk");
        }
        Ok(())
    }

    fn schedule_sweep(&mut self, node: NodeId) {
        let now = self.now;
        let host = &mut self.hosts[host_index(node)];
        let clock = host.clock(now).at;
        let boot = host.boot_count;
        let next_interval = clock.after(Micros::new(SWEEP_INTERVAL_MICROS));
        let next_sweep = host
            .process
            .as_ref()
            .and_then(|it| it.connections.service.next_sweep_at(next_interval));
        let Some(at) = next_sweep.map(|at: Instant| host.to_sim_time(at).max(now + 1)) else {
            return;
        };
        let Some(process) = &mut host.process else { return };
        let scheduled_at = process.connections.sweep_at;
        // Schedule no event if the next loop iteration searches for slow clients anyway.
        let needs_timer = process.paused_inputs.is_none() && !process.connections.sweep_due;
        if needs_timer && scheduled_at.is_none_or(|scheduled_at| at < scheduled_at) {
            process.connections.sweep_at = Some(at);
            self.queue.push(at, WorldEvent::SweepClients { node, boot });
        }
    }

    /// Current load of a process. If the load is too high, the service accepts no more client
    /// requests.
    pub(crate) fn node_backlog(&self, node: NodeId) -> NodeBacklog {
        let host = self.host(node);
        let Some(process) = &host.process else { return NodeBacklog::default() };
        let disk_bytes = host.disk.queue(DiskFile::Journal).bytes();
        NodeBacklog::of(&process.replica, usize::try_from(disk_bytes).unwrap_or(usize::MAX))
    }

    pub(crate) fn connections_mut(&mut self, node: NodeId) -> Option<&mut ClientConnections> {
        self.hosts[host_index(node)].process.as_mut().map(|process| &mut process.connections)
    }
}

/// True if a node may close the connection of a well-behaved client for this reason.
fn may_affect_regular_client(fault: ClientFault, is_zookeeper: bool) -> bool {
    match fault {
        ClientFault::Idle | ClientFault::MemoryPressure | ClientFault::TooManyStatusOnly => true,
        ClientFault::SlowReader => false,
        // The network can delay a part of a ZooKeeper client's request.
        ClientFault::IncompleteRequest
        | ClientFault::ZxidAhead
        | ClientFault::Unavailable
        | ClientFault::Refused(_)
        | ClientFault::UnknownResult
        | ClientFault::SessionLost
        | ClientFault::WatchMemory
        | ClientFault::ListMemory
        | ClientFault::ReplyTooLarge => is_zookeeper,
    }
}

impl World {
    /// Connects `count` misbehaving clients to a node, each from its own address if
    /// `distinct_addresses` is true.
    pub(crate) fn connect_hostile_clients(
        &mut self,
        node: NodeId,
        kind: HostileKind,
        count: u32,
        requests: u32,
        distinct_addresses: bool,
    ) -> CheckResult {
        if self.quiet_period.is_some()
            || self.host(node).process.is_none()
            || self.host(node).is_twin
        {
            return Ok(());
        }
        self.count_event(&format!("guests: {kind:?}"));
        for n in 0..count {
            let [_, _, high, low] = if distinct_addresses { n.to_be_bytes() } else { [0; 4] };
            let addr = IpAddr::V4(Ipv4Addr::new(10, 9, high, low));
            self.accept_hostile_client(node, HostileClient { kind, request_count: requests }, addr);
        }
        Ok(())
    }
}
