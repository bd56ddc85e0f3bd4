//! Changes the members or the leader on behalf of a handle. Each call has a thread, which sends the
//! requests of an operator with the node's own certificate.
//!
//! A call compares the ensemble with its goal until they match. So it survives a change of the
//! leader, and may be repeated.

use super::pending::{self, Pending};
use crate::admin_client::{AdminClient, AdminError, ChangeIntent, explain_refusal};
use crate::engine::handle::EngineHandle;
use crate::net::Connector;
use crate::tls::node_connector;
use std::thread;
use std::time::{Duration, Instant};
use zabkeeper_core::types::{ChangeId, Incarnation, NodeId, Txid};
use zabkeeper_core::zab::{
    AdminRequest, ChangeError, ChangeRequest, ChangeStep, MemberKind, Membership, Status,
    TargetRole,
};

const POLL_INTERVAL: Duration = Duration::from_millis(50);

/// What the members still lack of a call's goal.
enum Progress<T> {
    Done(T),
    Needs(ChangeStep),
}

pub(super) struct MemberCall {
    admin: AdminClient,
    connector: Connector,
    deadline: Instant,
    /// True once a leader may have accepted a request. No later error rules out its effect.
    may_have_effect: bool,
}

impl MemberCall {
    pub(super) fn spawn<T: Send + 'static>(
        engine: &EngineHandle,
        timeout: Duration,
        work: impl FnOnce(&mut Self) -> Result<T, AdminError> + Send + 'static,
    ) -> Pending<T, AdminError> {
        if let Some(reason) = engine.exit_reason() {
            let text = format!("{reason}; use the handle of a node that runs");
            return Pending::ready(Err(AdminError::Refused(text)));
        }
        let connector = node_connector(engine.shared.tls.as_ref());
        let endpoints = vec![engine.shared.local_request_addr.to_string()];
        let mut call = Self {
            admin: AdminClient::new(endpoints, timeout).with_connector(connector.clone()),
            connector,
            deadline: Instant::now() + timeout,
            may_have_effect: false,
        };
        let (promise, pending) = pending::channel_with(|| {
            AdminError::Unknown("the call's thread has failed; repeat the call".to_owned())
        });
        let run = move || {
            promise.complete_with(|| work(&mut call).map_err(|error| call.explain(error)));
        };
        match thread::Builder::new().name("members".to_owned()).spawn(run) {
            Ok(_) => pending,
            Err(error) => Pending::ready(Err(AdminError::Refused(format!(
                "cannot start a thread ({error}); try again"
            )))),
        }
    }

    pub(super) fn add_member(&mut self, request_addr: &str) -> Result<NodeId, AdminError> {
        let members = self.leader()?.membership;
        let intent = ChangeIntent::Add(request_addr.to_owned(), MemberKind::Voter);
        let plan = self.admin().plan_change(&members, &[intent]);
        let (directory, addition) = match plan.as_deref() {
            Ok([step @ ChangeStep::Add { directory, .. }]) => (*directory, Ok(step.clone())),
            // A node that runs no longer waits to be added, but an earlier call may have added it.
            _ => {
                let refusal = plan.err().unwrap_or_else(|| {
                    AdminError::Refused(format!("{request_addr} does not wait to be added"))
                });
                match self.running_directory(request_addr) {
                    Some(directory) => (directory, Err(refusal)),
                    None => return Err(refusal),
                }
            }
        };
        self.change_members(|members| match find_member(members, directory) {
            Some(node) if members.is_voter(node) => Ok(Progress::Done(node)),
            Some(node) => {
                Ok(Progress::Needs(ChangeStep::SetRole { node, role: TargetRole::Voter }))
            }
            None => addition.clone().map(Progress::Needs),
        })
    }

    pub(super) fn remove_member(&mut self, node: NodeId) -> Result<(), AdminError> {
        self.change_members(|members| {
            if members.members().contains_key(&node) {
                Ok(Progress::Needs(ChangeStep::SetRole { node, role: TargetRole::Removed }))
            } else if node <= members.changes().last_id {
                Ok(Progress::Done(()))
            } else {
                Err(not_member(node, members))
            }
        })
    }

    pub(super) fn move_leader(&mut self, to: NodeId) -> Result<(), AdminError> {
        loop {
            let leader = self.leader()?;
            if leader.node == to {
                return Ok(());
            }
            if !leader.membership.members().contains_key(&to) {
                return Err(not_member(to, &leader.membership));
            }
            // A voter that has just started may catch up before the deadline.
            let may_pass = |reason: &str| {
                ChangeError::NoEffect.matches(reason)
                    || (ChangeError::NoSuccessor(to).matches(reason)
                        && leader.membership.is_voter(to))
            };
            let obstacle = match self.execute(&AdminRequest::MoveLeader(Some(to))) {
                Ok(()) => format!("{} still leads", leader.node),
                Err(AdminError::Refused(reason)) if may_pass(&reason) => reason,
                Err(error) => return Err(error),
            };
            self.pause(|| obstacle)?;
        }
    }

    fn change_members<T>(
        &mut self,
        progress: impl Fn(&Membership) -> Result<Progress<T>, AdminError>,
    ) -> Result<T, AdminError> {
        // JSON shows the id, and many of its readers keep only 53 bits of a number.
        let id = ChangeId::new(rand::random::<u64>() >> 16);
        loop {
            let members = self.leader()?.membership;
            if let Some(running) = incomplete_change(&members) {
                let running = running.get();
                self.pause(|| {
                    format!(
                        "change {running} is not complete yet, and continues: wait for it, or run \
                         `zabkeeper member cancel-change {running}`"
                    )
                })?;
                continue;
            }
            let steps = match progress(&members)? {
                Progress::Done(result) => return Ok(result),
                Progress::Needs(step) => vec![step],
            };
            if members.changes().recent.iter().any(|change| change.id == id) {
                self.may_have_effect = false;
                let text = format!("an operator has cancelled or undone change {}", id.get());
                return Err(AdminError::Refused(text));
            }
            // A leader ignores a second request with the same id, and a new leader may need it.
            let request = ChangeRequest { id, base: members.version(), steps: steps.clone() };
            let obstacle = match self.execute(&AdminRequest::Change(request)) {
                Ok(()) => format!("change {} is not committed yet", id.get()),
                Err(AdminError::Refused(reason)) if is_overtaken(&reason) => reason,
                Err(AdminError::Refused(reason)) => {
                    return Err(AdminError::Refused(explain_refusal(reason, &members, &steps)));
                }
                Err(error) => return Err(error),
            };
            self.pause(|| obstacle)?;
        }
    }

    /// The id of the data directory with which a node runs at this address.
    fn running_directory(&self, request_addr: &str) -> Option<Incarnation> {
        let timeout = self.remaining_time().max(POLL_INTERVAL);
        let (status, _) = self.connector.request_status(request_addr, timeout).ok()?;
        Some(status.incarnation)
    }

    fn leader(&mut self) -> Result<Status, AdminError> {
        self.admin().leader()
    }

    fn execute(&mut self, request: &AdminRequest) -> Result<(), AdminError> {
        let result = self.admin().execute(request);
        self.may_have_effect |= matches!(result, Ok(()) | Err(AdminError::Unknown(_)));
        result
    }

    fn admin(&mut self) -> &mut AdminClient {
        self.admin.set_timeout(self.remaining_time());
        &mut self.admin
    }

    fn remaining_time(&self) -> Duration {
        self.deadline.saturating_duration_since(Instant::now())
    }

    /// Waits before the next look at the ensemble. Fails with `obstacle` if the time is up.
    fn pause(&self, obstacle: impl FnOnce() -> String) -> Result<(), AdminError> {
        if self.remaining_time() < POLL_INTERVAL {
            return Err(AdminError::Refused(obstacle()));
        }
        thread::sleep(POLL_INTERVAL);
        Ok(())
    }

    fn explain(&self, error: AdminError) -> AdminError {
        let remedy = "Repeat the call, and allow more time with `with_timeout`";
        match error {
            AdminError::Unknown(reason) => AdminError::Unknown(format!("{reason}. {remedy}")),
            error if self.may_have_effect => AdminError::Unknown(format!("{error}. {remedy}")),
            AdminError::NoLeader(reason) => {
                AdminError::NoLeader(format!("{reason}. A majority of the voters must run"))
            }
            error => error,
        }
    }
}

/// True if the leader has refused a change because another one came first.
fn is_overtaken(reason: &str) -> bool {
    let errors = [ChangeError::Running(ChangeId::new(1)), ChangeError::Stale(Txid::ZERO)];
    errors.iter().any(|error| error.matches(reason))
}

fn incomplete_change(members: &Membership) -> Option<ChangeId> {
    let changes = members.changes();
    let reported = changes.status.as_ref().map(|status| status.id);
    reported.or(changes.running().map(|change| change.id))
}

fn find_member(members: &Membership, directory: Incarnation) -> Option<NodeId> {
    let mut members = members.members().iter();
    members.find(|(_, member)| member.incarnation == Some(directory)).map(|(node, _)| *node)
}

fn not_member(node: NodeId, members: &Membership) -> AdminError {
    let ids: Vec<String> = members.members().keys().map(NodeId::to_string).collect();
    AdminError::Refused(format!("{node} is not a member; name one of {}", ids.join(", ")))
}
