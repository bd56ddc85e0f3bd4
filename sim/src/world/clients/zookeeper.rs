//! Drives the ZooKeeper clients: carries out their actions in the simulated network.

use crate::clients::zookeeper::client::{ZkAction, ZkClient, ZkInput};
use crate::clients::zookeeper::process::ZkProcess;
use crate::model::event::WorldEvent;
use crate::model::net::pipe::{Packet, PipeEnd, client_of, machine_of};
use crate::rng::{RngStream, stream_rng};
use crate::violation::{CheckResult, ensure};
use crate::world::World;
use std::net::Ipv4Addr;
use zabkeeper_core::types::{ConnId, NodeId, RngExt};
use zabkeeper_core::zab::RoleStatus;
use zabkeeper_tree::api::{ZOOKEEPER_FEATURE_LEVEL, ZkWatchCounts};

/// Id of the first ZooKeeper client.
const FIRST_ZOOKEEPER_CLIENT_ID: u32 = 3_000;

impl World {
    pub(crate) fn start_zookeeper_clients(&mut self) {
        let Some(options) = self.plan.options.zookeeper.clone() else { return };
        self.schedule_undeletes(options.idle_from);
        for index in 0..options.clients {
            let id = FIRST_ZOOKEEPER_CLIENT_ID + index;
            let mut rng = stream_rng(self.plan.seed, RngStream::ZooKeeper).split(u64::from(id));
            if rng.chance(300_000) {
                let site = rng.between(1, u64::from(self.plan.options.nodes));
                self.net.place_client(id, NodeId::new(site as u32));
            }
            let mut client = ZkClient::new(index as u8, options.clone(), rng.split(0));
            client.accepts_read_only = self.plan.has_read_only_mode();
            let attempt_number = rng.below(self.hosts.len() as u64) as usize;
            let process = ZkProcess {
                client,
                attempt_number,
                net_conn: None,
                server_conn: None,
                tick_at: None,
            };
            self.zookeeper_clients.insert(id, process);
            self.set_zookeeper_timer(id);
        }
    }

    /// Lets the clients reach all nodes, and makes them test the ensemble.
    pub(crate) fn end_zookeeper_faults(&mut self) -> CheckResult {
        for id in self.zookeeper_client_ids() {
            self.net.unplace_client(id);
            self.drive_zookeeper_client(id, ZkInput::FaultsEnded)?;
        }
        Ok(())
    }

    /// Breaks the connections of the clients, because a new ensemble replaces the old one.
    pub(crate) fn break_zookeeper_connections(&mut self) -> CheckResult {
        for id in self.zookeeper_client_ids() {
            self.drive_zookeeper_client(id, ZkInput::EnsembleReplaced)?;
        }
        Ok(())
    }

    fn zookeeper_client_ids(&self) -> Vec<u32> {
        self.zookeeper_clients.keys().copied().collect()
    }

    /// Names a client that has not completed its requests since the faults ended, although the
    /// ensemble has the feature level to serve it.
    pub(crate) fn unrecovered_zookeeper_client(&self) -> Option<String> {
        if self.checks.log.membership().level() < ZOOKEEPER_FEATURE_LEVEL {
            return None;
        }
        let (id, _) = self.zookeeper_clients.iter().find(|(_, it)| !it.client.is_finished())?;
        Some(format!("the ZooKeeper client {id} has completed no new write"))
    }

    pub(crate) fn has_zookeeper_watches(&mut self, node: NodeId) -> bool {
        self.connections_mut(node).is_some_and(|it| it.service.zookeeper_watch_counts().paths > 0)
    }

    /// Checks that a node without ZooKeeper connections has no watches and no unsent events.
    pub(crate) fn check_zookeeper_watches_freed(&mut self, node: NodeId) -> CheckResult {
        let backlog = self.node_backlog(node);
        let Some(connections) = self.connections_mut(node) else { return Ok(()) };
        let counts = connections.service.zookeeper_watch_counts();
        ensure!(
            counts == ZkWatchCounts::default()
                || connections.by_id.values().any(|connection| connection.zookeeper.is_some())
                || connections.service.has_work(backlog),
            "bounded queues (L6)",
            "{node} has no ZooKeeper connections, but {counts:?}"
        );
        Ok(())
    }

    /// ZooKeeperReadOnly (85): a node sends nothing on a read-only connection once it has a leader.
    pub(crate) fn check_read_only_reply(
        &mut self,
        node: NodeId,
        server_conn: ConnId,
    ) -> CheckResult {
        if !self.zookeeper_client_at(server_conn).is_some_and(|client| client.is_read_only()) {
            return Ok(());
        }
        let role = self.host(node).process.as_ref().map(|process| process.status.role);
        ensure!(
            role == Some(RoleStatus::Looking),
            "ZooKeeperReadOnly (85)",
            "{node} serves a read-only connection in the role {role:?}"
        );
        Ok(())
    }

    pub(crate) fn on_zookeeper_tick(&mut self, id: u32, at: u64) -> CheckResult {
        match self.zookeeper_clients.get_mut(&id) {
            Some(process) if process.tick_at == Some(at) => process.tick_at = None,
            _ => return Ok(()),
        }
        self.drive_zookeeper_client(id, ZkInput::Tick)
    }

    /// Handles a connection attempt that reaches a node. If the link is cut, the client gets no
    /// reply.
    pub(crate) fn on_zookeeper_connect(
        &mut self,
        id: u32,
        address: Ipv4Addr,
        node: NodeId,
        is_refused: bool,
    ) -> CheckResult {
        let machine = machine_of(id);
        let is_cut = self.net.is_stream_cut(machine, node) || self.net.is_stream_cut(node, machine);
        if is_cut || self.zookeeper_clients[&id].client.address() != Some(address) {
            return Ok(());
        }
        let host = self.host(node);
        let is_closed = host.process.as_ref().is_none_or(|it| it.connections.service.is_stopping());
        if is_refused || is_closed || host.is_twin {
            return self.drive_zookeeper_client(id, ZkInput::Closed);
        }
        let [net_conn, server_conn] =
            self.net.open((machine, 0), (node, host.boot_count), self.now, &mut self.queue);
        self.zookeeper_process(id).net_conn = Some(net_conn);
        self.zookeeper_process(id).server_conn = Some(server_conn);
        self.accept_zookeeper_client(node, server_conn, address.into());
        Ok(())
    }

    pub(crate) fn on_packet_to_zookeeper_client(
        &mut self,
        id: u32,
        end: &PipeEnd,
        packet: Packet,
    ) -> CheckResult {
        let input = match packet {
            _ if self.zookeeper_process(id).net_conn != Some(end.conn) => return Ok(()),
            Packet::Open => ZkInput::Opened,
            Packet::Bytes(bytes) => ZkInput::Received(bytes),
            Packet::Fin => ZkInput::Closed,
            Packet::Message(..) | Packet::Request(_) | Packet::Reply(_) => return Ok(()),
        };
        self.drive_zookeeper_client(id, input)
    }

    /// The client at the other end of a node's connection, unless it has turned to another node.
    pub(crate) fn zookeeper_client_at(&mut self, server_conn: ConnId) -> Option<&mut ZkClient> {
        let id = client_of(self.net.peer(server_conn)?)?;
        let process = self.zookeeper_clients.get_mut(&id)?;
        (process.server_conn == Some(server_conn)).then_some(&mut process.client)
    }

    fn zookeeper_process(&mut self, id: u32) -> &mut ZkProcess {
        self.zookeeper_clients.get_mut(&id).expect("ZooKeeper clients are never removed")
    }

    fn drive_zookeeper_client(&mut self, id: u32, input: ZkInput) -> CheckResult {
        let Some(process) = self.zookeeper_clients.get_mut(&id) else { return Ok(()) };
        if let ZkInput::Received(bytes) = &input {
            self.trace.add_to_hash(&(self.now, bytes));
        }
        process.client.handle(self.now, input, &mut self.checks.log)?;
        for action in process.client.take_actions() {
            self.execute_zookeeper_action(id, action);
        }
        self.set_zookeeper_timer(id);
        Ok(())
    }

    fn execute_zookeeper_action(&mut self, id: u32, action: ZkAction) {
        let now = self.now;
        self.trace_event(0, || match &action {
            ZkAction::Send(bytes) => format!("client {id} sends {} bytes", bytes.len()),
            action => format!("client {id}: {action:?}"),
        });
        match action {
            ZkAction::Connect(address) => {
                let hosts = self.hosts.iter().filter(|host| !host.is_spare);
                let nodes: Vec<NodeId> = hosts.map(|host| host.id).collect();
                let process = self.zookeeper_process(id);
                process.attempt_number += 1;
                let node = nodes[process.attempt_number % nodes.len()];
                let (delay, is_refused) = self.net.connect_client(id, node);
                let event = WorldEvent::ZooKeeperConnect { client: id, address, node, is_refused };
                self.queue.push(now + delay, event);
            }
            ZkAction::Send(bytes) => {
                if let Some(net_conn) = self.zookeeper_process(id).net_conn {
                    self.net.send_packet(net_conn, Packet::Bytes(bytes), now, &mut self.queue);
                }
            }
            ZkAction::Close => {
                if let Some(net_conn) = self.zookeeper_process(id).net_conn.take() {
                    self.net.close(net_conn, now, &mut self.queue);
                }
            }
            ZkAction::Abandon => self.zookeeper_process(id).net_conn = None,
            ZkAction::Count(name) => self.count_event(name),
        }
    }

    fn set_zookeeper_timer(&mut self, id: u32) {
        let now = self.now;
        let process = self.zookeeper_process(id);
        if let Some(at) = process.client.deadline().map(|at| at.max(now))
            && process.tick_at.is_none_or(|scheduled_at| at < scheduled_at)
        {
            process.tick_at = Some(at);
            self.queue.push(at, WorldEvent::ZooKeeperTick { client: id, at });
        }
    }
}
