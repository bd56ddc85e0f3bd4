//! Prints the members of an ensemble, and the effect of membership changes.

use crate::args::Output;
use crate::output;
use serde_json::json;
use std::io::{self, Write};
use zabkeeper_core::words::{ChangeId, NodeId};
use zabkeeper_core::zab::{
    Addresses, ChangeStage, ChangeStep, FollowerStatus, Member, MemberKind, Membership, Status,
    TargetRole,
};
use zabkeeper_runtime_mio::survey;

fn kind(member: &Member) -> &'static str {
    match member.kind {
        MemberKind::Voter => "voter",
        MemberKind::Learner => "learner",
    }
}

fn target(role: TargetRole) -> &'static str {
    match role {
        TargetRole::Voter => "voter",
        TargetRole::Learner => "learner",
        TargetRole::Removed => "removed",
    }
}

/// Prints the members with their roles, as the leader sees them.
pub(super) fn members(leader: &Status, output: Output, out: &mut impl Write) -> io::Result<()> {
    let membership = &leader.membership;
    if output == Output::Json {
        let fields = json!({
            "version": membership.version().to_string(),
            "feature_level": membership.level().get(),
            "leader": leader.node.to_string(),
            "members": survey::members(membership),
            "running_change": incomplete_change(membership).map(ChangeId::get),
        });
        return writeln!(out, "{fields}");
    }
    let head = ["node", "role", "state", "election", "messages", "requests"];
    let mut rows = vec![head.map(str::to_owned).to_vec()];
    for (node, member) in membership.members() {
        let role = match membership.changes().targets.get(node) {
            Some(role) => format!("{}, will be {}", kind(member), target(*role)),
            None => kind(member).to_owned(),
        };
        let state = match leader.followers.iter().find(|follower| follower.node == *node) {
            _ if *node == leader.node => "leads".to_owned(),
            Some(FollowerStatus { ready: true, lag: 0, .. }) => "up to date".to_owned(),
            Some(FollowerStatus { ready: true, lag: 1, .. }) => "1 entry behind".to_owned(),
            Some(FollowerStatus { ready: true, lag, .. }) => format!("{lag} entries behind"),
            Some(_) => "receives the data".to_owned(),
            None => "absent".to_owned(),
        };
        let addresses = [member.election(), member.message(), member.request()];
        let addresses = addresses.map(|address| match address {
            "" => "-".to_owned(),
            address => address.to_owned(),
        });
        rows.push([node.to_string(), role, state].into_iter().chain(addresses).collect());
    }
    output::table(out, &rows)?;
    running_change(membership, out)
}

/// The id of the change that is not complete yet, according to a leader's membership.
pub(super) fn incomplete_change(members: &Membership) -> Option<ChangeId> {
    let changes = members.changes();
    let progress = changes.status.as_ref().map(|status| status.id);
    changes.running().map(|change| change.id).or(progress)
}

/// Prints one line about the running change, if a leader's membership has one.
pub(crate) fn running_change(members: &Membership, out: &mut impl Write) -> io::Result<()> {
    match incomplete_change(members).map(ChangeId::get) {
        Some(id) => writeln!(out, "change {id} is running: see `zabkeeper member change-status`"),
        None => Ok(()),
    }
}

/// What the operator should do after a change. `before` is the leader's status before the change.
pub(super) fn advice(before: &Status, steps: &[ChangeStep]) -> Option<String> {
    let first = before.node;
    let is_alone = before.membership.members().len() == 1;
    let stays = !steps.iter().any(|step| matches!(step, ChangeStep::SetRole { .. }));
    let mut added = Vec::new();
    for step in steps {
        match step {
            ChangeStep::Add { addresses, .. } => added.push(addresses.get(Addresses::REQUEST)),
            ChangeStep::SetAddresses { node, .. } if before.absent().contains(node) => {
                return Some(format!(
                    "{node} was absent, so its new addresses may be untested: check with \
                     `zabkeeper member list` that it returns"
                ));
            }
            ChangeStep::SetAddresses { .. } | ChangeStep::SetRole { .. } => {}
        }
    }
    (is_alone && stays && !added.is_empty()).then(|| {
        format!(
            "now put \"Join\": {} into the configuration of {first}, in place of Peer. Otherwise \
             {first} would start a second ensemble if it lost its data. No restart is needed",
            json!(added)
        )
    })
}

/// Prints the members before and after a change, and how many voters can fail without a loss of the
/// quorum.
pub(super) fn difference(
    leader: &Status,
    next: &Membership,
    output: Output,
    out: &mut impl Write,
) -> io::Result<()> {
    let now = &*leader.membership;
    let spare = |members: &Membership| members.voters().count() - members.quorum_size();
    let absent = leader.absent();
    let absent_voters = |members: &Membership| -> Vec<String> {
        members.voters().filter(|node| absent.contains(node)).map(|node| node.to_string()).collect()
    };
    if output == Output::Json {
        let one = |members: &Membership| {
            json!({
                "members": survey::members(members),
                "majority": members.quorum_size(),
                "may_fail": spare(members),
                "absent": absent_voters(members),
            })
        };
        return writeln!(out, "{}", json!({"now": one(now), "then": one(next)}));
    }
    for (name, members) in [("now", now), ("then", next)] {
        let all = members.members().iter().map(|(node, it)| {
            let moves = [now, next].iter().any(|members| {
                members.members().get(node).is_some_and(|other| other.addresses != it.addresses)
            });
            let addresses: Vec<_> = it.addresses.iter().map(|(_, address)| address).collect();
            match moves {
                true => format!("{node} {} at {}", kind(it), addresses.join(" ")),
                false => format!("{node} {}", kind(it)),
            }
        });
        let all: Vec<String> = all.collect();
        let (majority, spare) = (members.quorum_size(), spare(members));
        writeln!(out, "{name}: {}", all.join(", "))?;
        let voters_run = if majority == 1 { "voter runs" } else { "voters run" };
        writeln!(out, "      serves while {majority} {voters_run}; {spare} may fail")?;
        let absent = absent_voters(members);
        if !absent.is_empty() {
            let consequence = match spare.checked_sub(absent.len()) {
                None => "no majority is running, so the change would wait".to_owned(),
                Some(0) => "no other voter may fail".to_owned(),
                Some(left) => format!("only {left} more may fail"),
            };
            writeln!(out, "      already down: {}; {consequence}", absent.join(", "))?;
        }
    }
    writeln!(out, "during the change, both majorities must run")
}

/// The stage of a change in words.
pub(super) fn stage(stage: ChangeStage, waiting: &[NodeId], members: &Membership) -> String {
    match stage {
        ChangeStage::CatchingUp if waiting.is_empty() => {
            "the new voters are receiving the data".to_owned()
        }
        ChangeStage::CatchingUp => format!("waiting for {}", members.named(waiting)),
        ChangeStage::Activating => {
            "the voters are recording it; keep removed nodes running".to_owned()
        }
        _ => "it is being committed".to_owned(),
    }
}
