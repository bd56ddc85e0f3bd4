//! The clock, the network and the processes of an ensemble, all in one thread.

use super::App;
use super::disk::Disk;
use std::collections::{BTreeMap, VecDeque};
use std::sync::Arc;
use zabkeeper_core::replica::application::Application;
use zabkeeper_core::replica::{ClientOutput, ClientRequest, Request};
use zabkeeper_core::types::{ConnId, Micros, NodeId, Now, ReplicaResult, RequestId};
use zabkeeper_core::zab::{Member, Membership};
use zabkeeper_core::{Action, Event, Input, Outputs, Replica};

type Response = <App as Application>::Response;

pub(crate) struct Runtime {
    pub(crate) now: Now,
    pub(crate) disks: BTreeMap<NodeId, Disk>,
    /// The nodes that run.
    pub(crate) replicas: BTreeMap<NodeId, Replica<App>>,
    connections: BTreeMap<ConnId, [NodeId; 2]>,
    pub(crate) inputs: VecDeque<(NodeId, Input<()>)>,
    pub(crate) results: BTreeMap<RequestId, ReplicaResult<Response>>,
    /// The source of seeds, and of the ids of connections and requests.
    last_number: u64,
}

impl Runtime {
    pub(crate) fn new(ids: [NodeId; 3]) -> Self {
        let member = |id| Member::initial(format!("{id}:5001"), format!("{id}:5002"));
        let members = Arc::new(Membership::initial(ids.map(|id| (id, member(id))).into()));
        Self {
            now: Now::default(),
            disks: ids.map(|id| (id, Disk::new(id, Arc::clone(&members)))).into(),
            replicas: BTreeMap::new(),
            connections: BTreeMap::new(),
            inputs: VecDeque::new(),
            results: BTreeMap::new(),
            last_number: 0,
        }
    }

    pub(crate) fn start(&mut self, id: NodeId) {
        let (seed, now) = (self.next_number(), self.now);
        let (replica, outputs) = self.disk(id).start(seed, now);
        self.replicas.insert(id, replica);
        self.perform_all(id, outputs);
    }

    /// Only the node's disk remains.
    pub(crate) fn crash(&mut self, id: NodeId) {
        self.replicas.remove(&id);
        self.inputs.retain(|(to, _)| *to != id);
        let own = self.connections.iter().filter(|(_, ends)| ends.contains(&id));
        for conn in own.map(|(conn, _)| *conn).collect::<Vec<_>>() {
            self.close(id, conn);
        }
    }

    /// Runs until there is a leader, and all nodes that run serve clients.
    pub(crate) fn wait_for_leader(&mut self) -> NodeId {
        self.run_until(|runtime| {
            let mut nodes = runtime.replicas.values().map(Replica::node);
            let all_serve = nodes.clone().all(|node| node.is_serving());
            Some(nodes.find(|node| all_serve && node.is_established())?.id())
        })
    }

    /// Sends a request to a node, and runs until it has a result.
    pub(crate) fn execute(&mut self, id: NodeId, request: Request<()>) -> ReplicaResult<Response> {
        let ticket = RequestId::new(self.next_number());
        let deadline = self.now.at.after(Micros::millis(5_000));
        let request = ClientRequest { ticket, deadline, request };
        self.inputs.push_back((id, Input::Requests(vec![request])));
        self.run_until(|runtime| runtime.results.remove(&ticket))
    }

    /// The event loop. When no input is left, the clock jumps to the next deadline.
    pub(crate) fn run_until<T>(&mut self, mut result: impl FnMut(&mut Self) -> Option<T>) -> T {
        let give_up_at = self.now.at.after(Micros::millis(60_000));
        loop {
            while let Some((id, input)) = self.inputs.pop_front() {
                let Some(replica) = self.replicas.get_mut(&id) else { continue };
                let mut outputs = Outputs::new();
                replica.handle(self.now, input, &mut outputs);
                self.perform_all(id, outputs);
            }
            if let Some(result) = result(self) {
                return result;
            }
            let deadlines = self.replicas.iter().filter_map(|(id, it)| Some((it.deadline()?, *id)));
            let (deadline, id) = deadlines.min().expect("a node has a timer");
            assert!(deadline < give_up_at, "the ensemble makes no progress");
            self.now.at = self.now.at.max(deadline);
            self.deliver(id, Event::Tick);
        }
    }

    fn perform_all(&mut self, id: NodeId, outputs: Outputs<App>) {
        self.results.extend(outputs.news.into_iter().filter_map(ClientOutput::into_reply));
        outputs.actions.into_iter().for_each(|action| self.perform(id, action));
    }

    pub(crate) fn perform(&mut self, id: NodeId, action: Action) {
        match action {
            Action::Notify { to, vote } => self.deliver(to, Event::Notified(vote)),
            Action::Connect(to) if self.replicas.contains_key(&to) => {
                let conn = ConnId::new(self.next_number());
                self.connections.insert(conn, [id, to]);
                self.deliver(to, Event::Accepted(conn));
                self.deliver(id, Event::Connected { conn, to });
            }
            Action::Connect(to) => self.deliver(id, Event::ConnectRefused(to)),
            Action::Send { to, msg } => {
                for conn in to {
                    if let Some(peer) = self.peer(id, conn) {
                        self.deliver(peer, Event::Received { conn, msg: msg.clone() });
                    }
                }
            }
            Action::Close { conn, .. } => self.close(id, conn),
            // Rejections are optional, and only encoded messages have a version.
            Action::NotifyRejected { .. } | Action::Speak { .. } => {}

            // A real disk sends each of these events only after it has flushed the data.
            Action::Persist { id: write, record } => {
                self.disk(id).append(record);
                self.deliver(id, Event::Persisted(write));
            }
            Action::CheckpointPart { changes, .. } => {
                self.disk(id).checkpoint_parts.extend(changes)
            }
            Action::Checkpoint(checkpoint) => {
                let txid = checkpoint.at.txid;
                self.disk(id).complete_checkpoint(checkpoint);
                self.deliver(id, Event::Checkpointed(txid));
            }
            Action::StageOpen(_) | Action::StageDrop(_) => self.disk(id).drop_staged_snapshot(),
            Action::Stage { stage, items } => {
                self.disk(id).staged_parts.push(items);
                let parts = self.disk(id).staged_parts.len() as u64;
                self.deliver(id, Event::Staged { stage, parts });
            }
            Action::Seal { stage, at, .. } => {
                self.disk(id).sealed = Some((stage, at));
                self.deliver(id, Event::Sealed(stage));
            }
            // This disk offers no old entries, so a follower that needs some gets a snapshot.
            Action::KeepLog(_) => {}
            Action::ReadLog { conn, .. } => {
                self.deliver(id, Event::LogRead { conn, from: None, entries: Vec::new() });
            }

            // A real runtime writes notes to its log.
            Action::Note(_) => {}
            Action::Halt(reason) => panic!("{id} has halted: {reason:?}"),
        }
    }

    fn close(&mut self, id: NodeId, conn: ConnId) {
        if let Some(peer) = self.peer(id, conn) {
            self.connections.remove(&conn);
            self.deliver(peer, Event::Closed(conn));
        }
    }

    fn peer(&self, id: NodeId, conn: ConnId) -> Option<NodeId> {
        self.connections.get(&conn)?.iter().copied().find(|end| *end != id)
    }

    pub(crate) fn deliver(&mut self, to: NodeId, event: Event) {
        if self.replicas.contains_key(&to) {
            self.inputs.push_back((to, Input::Event(event)));
        }
    }

    fn disk(&mut self, id: NodeId) -> &mut Disk {
        self.disks.get_mut(&id).expect("every node has a disk")
    }

    pub(crate) const fn next_number(&mut self) -> u64 {
        self.last_number += 1;
        self.last_number
    }
}
