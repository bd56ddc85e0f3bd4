//! The event loop. It alone owns the replica, gives it one input at a time, and passes the
//! resulting actions on to the network and the disk.

use crate::clients::{self, Call, Operation};
use crate::disk::Disk;
use crate::machine::{App, Command, Response};
use crate::members;
use crate::network::Network;
use anyhow::{Context, Error, Result, bail};
use std::collections::HashMap;
use std::net::SocketAddr;
use std::path::Path;
use std::sync::Arc;
use std::time::{Duration, UNIX_EPOCH};
use tokio::net::TcpListener;
use tokio::sync::{Notify, mpsc};
use zabkeeper_core::replica::application::Application;
use zabkeeper_core::replica::{ClientOutput, ClientRequest, Request};
use zabkeeper_core::types::{
    Incarnation, Instant, Micros, Now, ReadLevel, ReplicaResult, RequestId, WallTime,
};
use zabkeeper_core::zab::Rejection;
use zabkeeper_core::{Action, Config, Event, Input, Outputs, Replica};
use zabkeeper_machine::adapter::encode_command;
use zabkeeper_proto::Datagram;

const REQUEST_TIMEOUT: Micros = Micros::millis(5000);
const DISK_QUEUE_CAPACITY: usize = 4096;
/// The log is far shorter than by default, so that checkpoints and snapshots are easy to watch.
const LOG_ENTRIES: usize = 20;

/// Runs the node until `stop` is notified, or the core halts.
pub async fn run(
    directory: &Path,
    network: Network,
    listener: TcpListener,
    stop: &Notify,
) -> Result<()> {
    let (disk, recovery) = Disk::open(directory, listener.local_addr()?)?;
    let mut config = Config::new(recovery.state.identity.node);
    config.joined = recovery.joined;
    config.limits.checkpoint_entries = LOG_ENTRIES;
    config.limits.retain_entries = LOG_ENTRIES;
    let clock = Clock { start: tokio::time::Instant::now() };
    let seed = fastrand::u64(..);
    let (replica, outputs) =
        Replica::restore(config, recovery.state, recovery.app, seed, clock.now())?;

    // If both queues had a limit, the loop and the disk could wait for each other. The events need
    // none, because each of them answers an action.
    let (disk_queue, disk_actions) = mpsc::channel(DISK_QUEUE_CAPACITY);
    let (event_sender, disk_events) = mpsc::unbounded_channel();
    let disk_thread = tokio::task::spawn_blocking(move || disk.run(disk_actions, event_sender));
    let (call_sender, calls) = mpsc::channel(1);
    let server = tokio::spawn(clients::serve(listener, call_sender));

    let node = Node {
        replica,
        outputs,
        clock,
        network,
        disk_queue,
        pending: HashMap::new(),
        last_ticket: 0,
    };
    let result = node.event_loop(disk_events, calls, stop).await;
    // This frees the port for clients before another process can take over the directory.
    server.abort();
    let _ = server.await;
    // The end of the loop has closed the queue, so the thread ends after its last write.
    disk_thread.await??;
    result
}

struct Node {
    replica: Replica<App>,
    /// The actions and results that the loop has not passed on yet.
    outputs: Outputs<App>,
    clock: Clock,
    network: Network,
    disk_queue: mpsc::Sender<Action>,
    /// The core gives each request exactly one result, so no call stays here forever.
    pending: HashMap<RequestId, Call>,
    last_ticket: u64,
}

impl Node {
    async fn event_loop(
        mut self,
        mut disk_events: mpsc::UnboundedReceiver<Event>,
        mut calls: mpsc::Receiver<Call>,
        stop: &Notify,
    ) -> Result<()> {
        loop {
            self.perform_outputs().await?;
            let deadline = self.replica.deadline();
            tokio::select! {
                event = self.network.next_event() => self.handle(Input::Event(event)),
                event = disk_events.recv() => {
                    self.handle(Input::Event(event.unwrap_or(Event::StorageFailed)));
                }
                Some(call) = calls.recv() => self.handle_call(call),
                () = self.clock.sleep_until(deadline) => self.handle(Input::Event(Event::Tick)),
                () = stop.notified() => break,
            }
        }
        // The state can contain committed entries that this node's journal still lacks. So the
        // checkpoint queues behind their records, and is never written if one of them fails.
        for action in self.replica.final_checkpoint(self.clock.now()) {
            self.perform(action).await?;
        }
        if let Some(error) = self.replica.save_error() {
            bail!("cannot save the state: {error}");
        }
        Ok(())
    }

    fn handle(&mut self, input: Input<()>) {
        self.replica.handle(self.clock.now(), input, &mut self.outputs);
    }

    async fn perform_outputs(&mut self) -> Result<()> {
        let outputs = std::mem::replace(&mut self.outputs, Outputs::new());
        for (ticket, result) in outputs.news.into_iter().filter_map(ClientOutput::into_reply) {
            if let Some(call) = self.pending.remove(&ticket) {
                // Sending fails only if the client no longer waits.
                let _ = call.reply.send(self.reply(&call.operation, result));
            }
        }
        for action in outputs.actions {
            self.perform(action).await?;
        }
        Ok(())
    }

    async fn perform(&mut self, action: Action) -> Result<()> {
        let id = self.replica.node().id();
        // The addresses change with the members, so they are looked up for each action.
        let ensemble = self.replica.node().ensemble();
        match action {
            Action::Notify { to, vote } => {
                let bytes = Datagram::Vote(vote).encode_for(to);
                self.network.send_datagram(&ensemble.election_addresses(to), &bytes);
            }
            Action::NotifyRejected { to, why } => {
                let is_redirect = matches!(why, Rejection::Redirect { .. });
                let datagram = Datagram::Rejected { from: id, reason: why, omitted_members: 0 };
                let bytes = datagram.encode_for(to);
                if is_redirect {
                    self.network.send_datagram(&ensemble.election_addresses(to), &bytes);
                } else {
                    // The vote may come from a node whose address is not among the members.
                    self.network.answer_datagram(&bytes);
                }
            }
            Action::Connect(to) => {
                let address =
                    ensemble.member(to).and_then(|member| member.message_addr().parse().ok());
                self.network.connect(to, address);
            }
            Action::Send { to, msg } => {
                for conn in to {
                    self.network.send(conn, &msg);
                }
            }
            Action::Speak { conn, version } => self.network.set_version(conn, version),
            Action::Close { conn, .. } => self.network.close(conn),
            Action::Persist { .. }
            | Action::CheckpointPart { .. }
            | Action::Checkpoint(_)
            | Action::StageOpen(_)
            | Action::Stage { .. }
            | Action::Seal { .. }
            | Action::StageDrop(_)
            | Action::KeepLog(_)
            | Action::ReadLog { .. } => self.disk_queue.send(action).await?,
            Action::Note(note) => crate::log(&format!("{id}: {note:?}")),
            Action::Halt(reason) => bail!("{id} has halted: {reason}"),
        }
        Ok(())
    }

    fn handle_call(&mut self, call: Call) {
        let reply = match &call.operation {
            Operation::Set { key, value } => {
                let command = Command::Set { key: key.clone(), value: value.clone() };
                match encode_command(None, &command) {
                    Ok(bytes) => return self.submit(Request::Write(bytes), call),
                    Err(reason) => Err(Error::msg(reason)),
                }
            }
            Operation::Get { .. } => {
                let read = Request::Read { query: (), level: ReadLevel::Linearizable };
                return self.submit(read, call);
            }
            Operation::Status => Ok(self.status()),
            Operation::Join { incarnation, address } => self.admit(*incarnation, *address),
        };
        let _ = call.reply.send(reply);
    }

    fn submit(&mut self, request: Request<()>, call: Call) {
        self.last_ticket += 1;
        let ticket = RequestId::new(self.last_ticket);
        let deadline = self.clock.now().at.after(REQUEST_TIMEOUT);
        self.pending.insert(ticket, call);
        self.handle(Input::Requests(vec![ClientRequest { ticket, deadline, request }]));
    }

    fn reply(
        &self,
        operation: &Operation,
        result: ReplicaResult<<App as Application>::Response>,
    ) -> Result<String> {
        let answer = match result {
            ReplicaResult::Done { answer, .. } => answer,
            ReplicaResult::Refused(reason) => bail!("not executed: {reason:?}"),
            ReplicaResult::Invalid(reason) => bail!("not executed: {reason}"),
            ReplicaResult::Unknown => bail!("the outcome is unknown"),
        };
        if let Operation::Get { key } = operation {
            // The answer to a read has no content. It means that the machine is now recent enough.
            let dictionary = self.replica.app().machine().get();
            return dictionary.values.get(key).cloned().context("no such key");
        }
        match answer {
            Ok(Response::Stored) => Ok("stored".to_owned()),
            Ok(Response::Full) => bail!("the dictionary is full"),
            Err(reason) => bail!("the machine gave no response: {reason:?}"),
        }
    }

    fn status(&self) -> String {
        let node = self.replica.node();
        let role = if node.is_established() {
            "leading"
        } else if node.is_serving() {
            "following"
        } else {
            "looking"
        };
        let voters = node.ensemble().committed().voters().count();
        format!("{} is {role}, with {voters} voters", node.id())
    }

    /// `Event::Administer` has no result, so the new node asks until it is a committed member.
    fn admit(&mut self, incarnation: Incarnation, address: SocketAddr) -> Result<String> {
        let membership = self.replica.node().ensemble().committed();
        if members::find(membership, incarnation).is_some() {
            return Ok(hex::encode(members::encode(Arc::clone(membership))));
        }
        let request = members::add_voter(membership, incarnation, address)?;
        self.replica.node().check_admin(&request)?;
        self.handle(Input::Event(Event::Administer(request)));
        bail!("the change is proposed, but not committed yet")
    }
}

/// The core's timers use monotonic time, which may begin at zero with each start.
struct Clock {
    start: tokio::time::Instant,
}

impl Clock {
    fn now(&self) -> Now {
        let since_epoch = UNIX_EPOCH.elapsed().unwrap_or_default();
        Now {
            at: Instant::from_micros(self.start.elapsed().as_micros() as u64),
            wall: WallTime::from_millis(since_epoch.as_millis() as u64),
        }
    }

    async fn sleep_until(&self, deadline: Option<Instant>) {
        let Some(deadline) = deadline else { return std::future::pending().await };
        tokio::time::sleep_until(self.start + Duration::from_micros(deadline.as_micros())).await;
    }
}
