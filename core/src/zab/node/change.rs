//! Transitions between the roles of a node.

use super::Node;
use super::role::Role;
use crate::words::{ConnId, Instant, Now};
use crate::zab::cx::{Cx, Next};
use crate::zab::event::{Action, Actions};
use crate::zab::note::{LeaveReason, Note};
use crate::zab::roles::following::Following;
use crate::zab::roles::leading::{Claiming, Reigning};
use crate::zab::roles::looking::Looking;
use crate::zab::state::Newcomer;
use alloc::collections::BTreeMap;

impl Node {
    /// Changes the role of the node. If the new role ends at once, changes the role again.
    pub(super) fn change(&mut self, next: Next, now: Now, out: &mut Actions) {
        if !matches!(next, Next::Stay) {
            self.change_role(next, now, out);
        }
    }

    #[cold]
    fn change_role(&mut self, mut next: Next, now: Now, out: &mut Actions) {
        while next != Next::Stay {
            let cx = &mut Cx { s: &mut self.state, out, now };
            let old = core::mem::replace(&mut self.role, Role::Halted);
            (self.role, next) = match (old, next) {
                (Role::Claiming(claiming), Next::Reign(epoch)) => {
                    let (reigning, next) = Reigning::begin(cx, claiming, epoch);
                    (Role::Reigning(reigning), next)
                }
                (old, next) => become_another(cx, old, next),
            };
        }
    }

    /// Completes an election that needs no other node: a single voter elects itself at once.
    pub(super) fn settle(&mut self, now: Now, out: &mut Actions) {
        let cx = &mut Cx { s: &mut self.state, out, now };
        let next = match &mut self.role {
            Role::Looking(looking) => looking.on_persisted(cx),
            Role::Following(_) | Role::Claiming(_) | Role::Reigning(_) | Role::Halted => Next::Stay,
        };
        self.change(next, now, out);
    }
}

/// Leaves the old role, and begins the role that `next` names.
fn become_another(cx: &mut Cx<'_>, old: Role, next: Next) -> (Role, Next) {
    let attempt = !matches!(old, Role::Looking(_) | Role::Halted);
    let early = leave(cx, old, &next);
    if next == Next::Look(LeaveReason::Fault) {
        cx.s.standing.was_in_vain();
    }
    if attempt {
        cx.s.standing.end(cx.now.at, &cx.s.cfg.timeouts);
    }
    cx.s.standing.begin();
    (cx.s.serving, cx.s.catching_up) = (false, false);
    planted!(KeepDuties, cx.s.ledger.drop_duties() => ());
    cx.s.requests.hold_reads(cx.s.commit);
    // The next leader would receive the waiting reports late, and mistake old client keepalives for
    // recent ones. So drop the reports: the application reports all keepalives to each new leader.
    cx.s.reports.clear();
    if next == Next::Look(LeaveReason::SlowDisk) {
        // The node's disk hangs, and the node joins no leader until the disk works again. So it
        // refuses the waiting requests, and the clients can try other nodes.
        cx.s.requests.refuse_held(cx.out);
    }
    planted!(FailOnStepDown => cx.fail_sent());
    match next {
        Next::Look(_) => {
            let mut looking = Looking::start(cx);
            let next = looking.on_persisted(cx);
            (Role::Looking(looking), next)
        }
        Next::Follow(vote) => (Role::Following(Following::start(cx, &vote)), Next::Stay),
        Next::FollowSuccessor(leader) => {
            (Role::Following(Following::start_with_successor(cx, leader)), Next::Stay)
        }
        Next::Lead => {
            let (claiming, next) = Claiming::start(cx, early);
            (Role::Claiming(claiming), next)
        }
        Next::Halt(why) => {
            cx.s.requests.stop(cx.out);
            cx.out.push(Action::Halt(why));
            (Role::Halted, Next::Stay)
        }
        Next::Stay | Next::Reign(_) => unreachable!("{next:?} is no other role"),
    }
}

/// Leaves a role. If this node has won an election, returns the connections that followers opened
/// during the election.
fn leave(cx: &mut Cx<'_>, role: Role, next: &Next) -> BTreeMap<ConnId, (Newcomer, Instant)> {
    let mut early = BTreeMap::new();
    let why = match next {
        Next::Look(why) => Some(*why),
        Next::Halt(_) => Some(LeaveReason::Halting),
        // Do not report a reason here: elections and leadership transfers are reported separately.
        Next::Lead | Next::Follow(_) | Next::FollowSuccessor(_) => None,
        Next::Stay | Next::Reign(_) => unreachable!("{next:?} ends no role"),
    };
    match role {
        Role::Looking(mut looking) => {
            if *next == Next::Lead {
                early = core::mem::take(&mut looking.early);
            }
            looking.leave(cx);
        }
        Role::Following(following) => {
            let leader = following.leader;
            why.into_iter().for_each(|why| cx.note(Note::LeftLeader { leader, why }));
            following.leave(cx);
        }
        Role::Claiming(claiming) => {
            let epoch = claiming.epoch();
            why.into_iter().for_each(|why| cx.note(Note::SteppedDown { epoch, why }));
            claiming.leave(cx);
        }
        Role::Reigning(reigning) => {
            let epoch = Some(reigning.epoch());
            why.into_iter().for_each(|why| cx.note(Note::SteppedDown { epoch, why }));
            reigning.leave(cx);
        }
        Role::Halted => {}
    }
    early
}
