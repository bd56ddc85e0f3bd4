//! The handle of a node that replicates a [`Machine`].

use super::application_handle::ApplicationHandle;
use super::error::{Refusal, to_refusal};
use super::pending::Pending;
use super::queue::NodeState;
use crate::admin_client::AdminError;
use crate::engine::exit_reason::ExitReason;
use crate::engine::handle::NotRunningError;
use std::time::Duration;
use zabkeeper_core::replica::Request;
use zabkeeper_core::types::{NodeId, ReadLevel, Revision};
use zabkeeper_core::zab::Status;
use zabkeeper_machine::adapter::{MachineApp, encode_command, new_proposal_id};
use zabkeeper_machine::{Machine, ProposalId};

/// Proposes commands to a [`Node`](super::Node) and reads its state, from any thread. It works on
/// every node, not only on the leader.
///
/// A call is sent at once and never blocks, so many can be in flight. It waits up to 10 s for a
/// leader and a majority; see [`NodeHandle::with_timeout`].
#[derive(Clone, Debug)]
pub struct NodeHandle<M: Machine>(pub(super) ApplicationHandle<MachineApp<M>>);

impl<M: Machine> NodeHandle<M> {
    /// Replicates a command. Returns its response once a majority has it on disk, and this node has
    /// applied it. It is applied at most once, even if the leader changes meanwhile.
    pub fn propose(&self, command: M::Command) -> Pending<M::Response> {
        self.send(None, &command)
    }

    /// Like [`Self::propose`], but you can repeat the call after [`Unknown`], with the
    /// same id and on any node. The command is applied once, and each call gets that response.
    /// [`Refused`] concerns only this attempt: an earlier one may have been applied.
    ///
    /// The ensemble remembers the last 10,000 of these commands. A call whose id is older than all
    /// of them is not applied, and always fails with [`Refusal::IdExpired`]. If the command was
    /// applied but its response is gone, the call fails with [`Refusal::ResponseLost`]. Stop
    /// retrying after either. So keep fewer than about 5,000 of these calls in flight in the whole
    /// ensemble, or even first attempts can expire.
    ///
    /// Only the newest 8 MiB of responses are kept. Create each id just before its first attempt. A
    /// retry learns the outcome only if fewer than 10,000 other ids were applied meanwhile. If you
    /// retry after a timeout of 10 s, the ensemble must therefore apply fewer than 1,000 ids per
    /// second. At higher rates, use a shorter timeout.
    ///
    /// [`Unknown`]: super::CallError::Unknown
    /// [`Refused`]: super::CallError::Refused
    pub fn propose_once(&self, id: ProposalId, command: M::Command) -> Pending<M::Response> {
        self.send(Some(id), &command)
    }

    /// A new id for [`Self::propose_once`]. It is ready at once if the node is up to date.
    pub fn new_proposal_id(&self) -> Pending<ProposalId> {
        let random = rand::random();
        if let Some(revision) = self.0.queue.recent_revision() {
            return Pending::ready(Ok(new_proposal_id(random, revision)));
        }
        let request = Request::Read { query: (), level: ReadLevel::Linearizable };
        self.0.call(request, move |replica, _| {
            Ok(new_proposal_id(random, replica.applied_revision()))
        })
    }

    fn send(&self, id: Option<ProposalId>, command: &M::Command) -> Pending<M::Response> {
        match encode_command(id, command) {
            Ok(bytes) => self.0.call(Request::Write(bytes), |_, response| {
                response.map_err(|reason| to_refusal(reason).into())
            }),
            Err(reason) => Pending::ready(Err(Refusal::Unencodable(reason).into())),
        }
    }

    /// Runs `read` on a state that contains every command that any node had acknowledged before
    /// this call. The node does nothing else meanwhile, so return within 5 ms. A panic in it reaches
    /// the caller, and does not harm the node.
    pub fn read<T: Send + 'static>(
        &self,
        read: impl FnOnce(&M) -> T + Send + 'static,
    ) -> Pending<T> {
        self.read_at(ReadLevel::Linearizable, read)
    }

    /// Like [`Self::read`], but needs no other node. The state may be outdated, especially right
    /// after a start. It contains the commands that this node has acknowledged since then.
    pub fn read_local<T: Send + 'static>(
        &self,
        read: impl FnOnce(&M) -> T + Send + 'static,
    ) -> Pending<T> {
        self.read_at(ReadLevel::Local(Revision::ZERO), read)
    }

    fn read_at<T: Send + 'static>(
        &self,
        level: ReadLevel,
        read: impl FnOnce(&M) -> T + Send + 'static,
    ) -> Pending<T> {
        let request = Request::Read { query: (), level };
        self.0.call(request, |replica, _| Ok(read(replica.app().machine().get())))
    }

    /// A handle whose calls wait this long, but at most a day.
    #[must_use]
    pub fn with_timeout(&self, timeout: Duration) -> Self {
        Self(self.0.with_timeout(timeout))
    }

    /// Returns the node's state as soon as it differs from `last`, without a time limit. Begin with
    /// [`NodeState::default`], and then pass each result to the next call.
    ///
    /// States between two calls are skipped, so the node may have lost the leadership and regained it.
    /// To detect that, compare the epoch in the field `current` of [`Self::status`].
    pub fn changed(&self, last: NodeState) -> Pending<NodeState> {
        self.0.changed(last)
    }

    /// The role, log positions and members of the node. Blocks until the node answers.
    pub fn status(&self) -> Result<Status, NotRunningError> {
        self.0.status()
    }

    /// The node's metrics, in the text format of Prometheus. Blocks for up to half a second.
    pub fn metrics_text(&self) -> String {
        self.0.metrics_text()
    }

    /// The id of this node among the members.
    pub fn id(&self) -> NodeId {
        self.0.id()
    }

    /// Adds the node that was started with `Join` and has this `RequestAddr`. Returns its id once it
    /// has caught up and votes. A learner at that address becomes a voter.
    ///
    /// This call, [`Self::remove_member`] and [`Self::move_leader`] succeed if the ensemble already
    /// is as they ask, so you can repeat them. After [`AdminError::Unknown`], the change may go on.
    /// They use the native ports of the other nodes, and one that hangs can delay the result by a
    /// few seconds beyond the timeout.
    pub fn add_member(&self, request_addr: &str) -> Pending<NodeId, AdminError> {
        self.0.add_member(request_addr)
    }

    /// Removes a member, which then stops. It may be this node, or the leader.
    pub fn remove_member(&self, node: NodeId) -> Pending<(), AdminError> {
        self.0.remove_member(node)
    }

    /// Makes this voter the leader, without an election. Returns once it leads.
    pub fn move_leader(&self, to: NodeId) -> Pending<(), AdminError> {
        self.0.move_leader(to)
    }

    /// Returns the reason once the node has ended, like [`Node::wait`](super::Node::wait). It does
    /// not ask the node to stop, and has no time limit.
    pub fn stopped(&self) -> impl Future<Output = ExitReason> + Send + use<M> {
        self.0.stopped()
    }

    /// Asks the node to stop. A leader first hands over its role, and the node then waits up to a
    /// second for the results of its calls. Finally, it writes a checkpoint.
    pub fn stop(&self) {
        self.0.stop();
    }
}
