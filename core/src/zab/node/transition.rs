//! Transitions between the roles of a node.

use super::Node;
use super::role::Role;
use crate::types::{ConnId, Instant, Now};
use crate::zab::context::{Context, Transition};
use crate::zab::event::{Action, Actions};
use crate::zab::note::{LeaveReason, Note};
use crate::zab::roles::following::Following;
use crate::zab::roles::leading::{Discovering, Leading};
use crate::zab::roles::looking::Looking;
use crate::zab::state::IdentifiedPeer;
use alloc::collections::BTreeMap;

impl Node {
    /// Changes the role of the node. If the new role ends at once, changes the role again.
    pub(super) fn apply_transition(&mut self, next: Transition, now: Now, out: &mut Actions) {
        if !matches!(next, Transition::Stay) {
            self.change_role(next, now, out);
        }
    }

    #[cold]
    fn change_role(&mut self, mut next: Transition, now: Now, out: &mut Actions) {
        while next != Transition::Stay {
            let cx = &mut Context { state: &mut self.state, out, now };
            let old = core::mem::replace(&mut self.role, Role::Halted);
            (self.role, next) = match (old, next) {
                (Role::Discovering(discovering), Transition::StartLeading(epoch)) => {
                    let (leading, next) = Leading::begin(cx, discovering, epoch);
                    (Role::Leading(leading), next)
                }
                (old, next) => switch_role(cx, old, next),
            };
        }
    }

    /// Completes an election that needs no other node: a single voter elects itself at once.
    pub(super) fn elect_if_sole_voter(&mut self, now: Now, out: &mut Actions) {
        let cx = &mut Context { state: &mut self.state, out, now };
        let next = match &mut self.role {
            Role::Looking(looking) => looking.on_persisted(cx),
            Role::Following(_) | Role::Discovering(_) | Role::Leading(_) | Role::Halted => {
                Transition::Stay
            }
        };
        self.apply_transition(next, now, out);
    }
}

/// Leaves the old role, and begins the role that `next` names.
fn switch_role(cx: &mut Context<'_>, old: Role, next: Transition) -> (Role, Transition) {
    let was_attempt = !matches!(old, Role::Looking(_) | Role::Halted);
    let early_peers = leave_role(cx, old, &next);
    if next == Transition::StartElection(LeaveReason::Fault) {
        cx.state.backoff.mark_attempt_failed();
    }
    if was_attempt {
        cx.state.backoff.end_attempt(cx.now.at, &cx.state.cfg.timeouts);
    }
    cx.state.backoff.begin_attempt();
    cx.state.is_serving = false;
    cx.state.is_catching_up = false;
    mutant!(KeepDuties, cx.state.io.clear_after_flush_tasks() => ());
    cx.state.requests.requeue_reads(cx.state.commit.index);
    // The next leader would receive the waiting reports late, and mistake old client keepalives for
    // recent ones. So drop the reports: the application reports all keepalives to each new leader.
    cx.state.keepalive_reports.clear();
    if next == Transition::StartElection(LeaveReason::SlowDisk) {
        // The node's disk hangs, and the node joins no leader until the disk works again. So it
        // refuses the waiting requests, and the clients can try other nodes.
        cx.state.requests.refuse_queued_requests(cx.out);
    }
    mutant!(FailOnStepDown => cx.refuse_sent_writes());
    match next {
        Transition::StartElection(_) => {
            let mut looking = Looking::start(cx);
            let next = looking.on_persisted(cx);
            (Role::Looking(looking), next)
        }
        Transition::Follow(vote) => {
            (Role::Following(Following::start(cx, &vote)), Transition::Stay)
        }
        Transition::FollowSuccessor(leader) => {
            (Role::Following(Following::start_with_successor(cx, leader)), Transition::Stay)
        }
        Transition::StartDiscovery => {
            let (discovering, next) = Discovering::start(cx, early_peers);
            (Role::Discovering(discovering), next)
        }
        Transition::Halt(why) => {
            cx.state.requests.fail_all(cx.out);
            cx.out.push(Action::Halt(why));
            (Role::Halted, Transition::Stay)
        }
        Transition::Stay | Transition::StartLeading(_) => unreachable!("{next:?} is no other role"),
    }
}

/// Leaves a role. If this node has won an election, returns the connections that followers opened
/// during the election.
fn leave_role(
    cx: &mut Context<'_>,
    role: Role,
    next: &Transition,
) -> BTreeMap<ConnId, (IdentifiedPeer, Instant)> {
    let mut early_peers = BTreeMap::new();
    let why = match next {
        Transition::StartElection(why) => Some(*why),
        Transition::Halt(_) => Some(LeaveReason::Halting),
        // Do not report a reason here: elections and leadership transfers are reported separately.
        Transition::StartDiscovery | Transition::Follow(_) | Transition::FollowSuccessor(_) => None,
        Transition::Stay | Transition::StartLeading(_) => unreachable!("{next:?} ends no role"),
    };
    match role {
        Role::Looking(mut looking) => {
            if *next == Transition::StartDiscovery {
                early_peers = core::mem::take(&mut looking.early_peers);
            }
            looking.leave_role(cx);
        }
        Role::Following(following) => {
            let leader = following.leader;
            if let Some(why) = why {
                cx.note(Note::LeftLeader { leader, why });
            }
            following.leave_role(cx);
        }
        Role::Discovering(discovering) => {
            let epoch = discovering.epoch();
            if let Some(why) = why {
                cx.note(Note::SteppedDown { epoch, why });
            }
            discovering.leave_role(cx);
        }
        Role::Leading(leading) => {
            let epoch = Some(leading.epoch());
            if let Some(why) = why {
                cx.note(Note::SteppedDown { epoch, why });
            }
            leading.leave_role(cx);
        }
        Role::Halted => {}
    }
    early_peers
}
