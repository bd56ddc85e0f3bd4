//! Prints the members of an ensemble, and the effect of membership changes.

use crate::output::{self, OutputFormat};
use serde_json::json;
use std::io::{self, Write};
use zabkeeper_core::types::{ChangeId, NodeId};
use zabkeeper_core::zab::{
    Addresses, ChangeStage, ChangeStep, FollowerStatus, Member, MemberKind, Membership, Status,
    TargetRole,
};
use zabkeeper_server::cluster_status;

fn kind_name(member: &Member) -> &'static str {
    match member.kind {
        MemberKind::Voter => "voter",
        MemberKind::Learner => "learner",
    }
}

fn target_role_name(role: TargetRole) -> &'static str {
    match role {
        TargetRole::Voter => "voter",
        TargetRole::Learner => "learner",
        TargetRole::Removed => "removed",
    }
}

/// Prints the members with their roles, as the leader sees them.
pub(super) fn print_members(
    leader: &Status,
    output: OutputFormat,
    out: &mut impl Write,
) -> io::Result<()> {
    let membership = &leader.membership;
    if output == OutputFormat::Json {
        let fields = json!({
            "version": membership.version().to_string(),
            "feature_level": membership.level().get(),
            "leader": leader.node.to_string(),
            "members": cluster_status::members_json(membership),
            "running_change": incomplete_change(membership).map(ChangeId::get),
        });
        return output::print_json(out, fields);
    }
    let header = ["node", "role", "state", "election", "messages", "requests"];
    let has_names = membership.members().values().any(|member| member.server_name().is_some());
    let header = header.into_iter().chain(has_names.then_some("server"));
    let mut rows: Vec<Vec<String>> = vec![header.map(str::to_owned).collect()];
    for (node, member) in membership.members() {
        let role = match membership.changes().targets.get(node) {
            Some(role) => format!("{}, will be {}", kind_name(member), target_role_name(*role)),
            None => kind_name(member).to_owned(),
        };
        let state = match leader.followers.iter().find(|follower| follower.node == *node) {
            _ if *node == leader.node => "leads".to_owned(),
            Some(FollowerStatus { ready: true, lag: 0, .. }) => "up to date".to_owned(),
            Some(FollowerStatus { ready: true, lag: 1, .. }) => "1 entry behind".to_owned(),
            Some(FollowerStatus { ready: true, lag, .. }) => format!("{lag} entries behind"),
            Some(_) => "receives the data".to_owned(),
            None => "absent".to_owned(),
        };
        let addresses = [member.election_addr(), member.message_addr(), member.client_addr()];
        let name = has_names.then(|| member.server_name().unwrap_or_default());
        let addresses = addresses.into_iter().chain(name).map(|address| match address {
            "" => "-".to_owned(),
            address => address.to_owned(),
        });
        rows.push([node.to_string(), role, state].into_iter().chain(addresses).collect());
    }
    output::print_table(out, &rows)?;
    print_running_change(membership, out)
}

/// The id of the change that is not complete yet, according to a leader's membership.
pub(super) fn incomplete_change(members: &Membership) -> Option<ChangeId> {
    let changes = members.changes();
    let progress = changes.status.as_ref().map(|status| status.id);
    changes.running().map(|change| change.id).or(progress)
}

/// Prints one line about the running change, if a leader's membership has one.
pub(crate) fn print_running_change(members: &Membership, out: &mut impl Write) -> io::Result<()> {
    match incomplete_change(members).map(ChangeId::get) {
        Some(id) => writeln!(out, "change {id} is running: see `zabkeeper member change-status`"),
        None => Ok(()),
    }
}

/// What the operator should do after a change. `before` is the leader's status before the change.
pub(super) fn follow_up_advice(before: &Status, steps: &[ChangeStep]) -> Option<String> {
    let first = before.node;
    // A node with a name runs from zoo.cfg, which has no Peer.
    let mut members = before.membership.members().values();
    let is_alone = members.len() == 1 && members.all(|member| member.server_name().is_none());
    let keeps_roles = !steps.iter().any(|step| matches!(step, ChangeStep::SetRole { .. }));
    let mut added = Vec::new();
    for step in steps {
        match step {
            ChangeStep::Add { addresses, .. } => added.push(addresses.get(Addresses::REQUEST)),
            ChangeStep::SetAddresses { node, .. } if before.absent_members().contains(node) => {
                return Some(format!(
                    "{node} was absent, so its new addresses may be untested: check with \
                     `zabkeeper member list` that it returns"
                ));
            }
            ChangeStep::SetAddresses { .. } | ChangeStep::SetRole { .. } => {}
        }
    }
    (is_alone && keeps_roles && !added.is_empty()).then(|| {
        format!(
            "if the configuration of {first} has Peer, now put \"Join\": {} in its place. Otherwise \
             {first} would start a second ensemble if it lost its data. No restart is needed",
            json!(added)
        )
    })
}

/// Prints the members before and after a change, and how many voters can fail without a loss of the
/// quorum.
pub(super) fn print_change_preview(
    leader: &Status,
    next: &Membership,
    output: OutputFormat,
    out: &mut impl Write,
) -> io::Result<()> {
    let current = &*leader.membership;
    let fault_tolerance = |members: &Membership| members.voters().count() - members.quorum_size();
    let absent = leader.absent_members();
    let absent_voters = |members: &Membership| -> Vec<String> {
        members.voters().filter(|node| absent.contains(node)).map(|node| node.to_string()).collect()
    };
    if output == OutputFormat::Json {
        let to_json = |members: &Membership| {
            json!({
                "members": cluster_status::members_json(members),
                "majority": members.quorum_size(),
                "may_fail": fault_tolerance(members),
                "absent": absent_voters(members),
            })
        };
        return output::print_json(out, json!({"now": to_json(current), "then": to_json(next)}));
    }
    for (name, members) in [("now", current), ("then", next)] {
        let descriptions = members.members().iter().map(|(node, member)| {
            let address_changes = [current, next].iter().any(|members| {
                members.members().get(node).is_some_and(|other| other.addresses != member.addresses)
            });
            let addresses = [member.election_addr(), member.message_addr(), member.client_addr()];
            let mut text = format!("{node} {}", kind_name(member));
            if address_changes && !member.election_addr().is_empty() {
                text += &format!(" at {}", addresses.join(" ").trim_end());
            }
            text + &member.server_name().map_or(String::new(), |name| format!(" ({name})"))
        });
        let descriptions: Vec<String> = descriptions.collect();
        let majority = members.quorum_size();
        let tolerated = fault_tolerance(members);
        writeln!(out, "{name}: {}", descriptions.join(", "))?;
        let voters_run = if majority == 1 { "voter runs" } else { "voters run" };
        writeln!(out, "      serves while {majority} {voters_run}; {tolerated} may fail")?;
        let absent = absent_voters(members);
        if !absent.is_empty() {
            let consequence = match tolerated.checked_sub(absent.len()) {
                None => "no majority is running, so the change would wait".to_owned(),
                Some(0) => "no other voter may fail".to_owned(),
                Some(remaining) => format!("only {remaining} more may fail"),
            };
            writeln!(out, "      already down: {}; {consequence}", absent.join(", "))?;
        }
    }
    writeln!(out, "during the change, both majorities must run")
}

/// The stage of a change in words.
pub(super) fn describe_stage(
    stage: ChangeStage,
    waiting: &[NodeId],
    members: &Membership,
) -> String {
    match stage {
        ChangeStage::CatchingUp if waiting.is_empty() => {
            "the new voters are receiving the data".to_owned()
        }
        ChangeStage::CatchingUp => format!("waiting for {}", members.format_nodes(waiting)),
        ChangeStage::Activating => {
            "the voters are recording it; keep removed nodes running".to_owned()
        }
        _ => "it is being committed".to_owned(),
    }
}
