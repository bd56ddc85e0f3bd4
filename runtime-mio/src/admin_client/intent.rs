//! Checks of a requested membership change that the command line and the HTTP API share.

use super::error::AdminError;
use super::new_node::identify_with;
use super::transport::NODE_TIMEOUT;
use std::net::SocketAddr;
use std::time::Duration;
use zabkeeper_client::parts::Connector;
use zabkeeper_core::types::{ChangeId, NodeId};
use zabkeeper_core::zab::{
    Addresses, ChangeError, ChangeOutcome, ChangeStep, MAX_MEMBERS, Member, MemberKind, Membership,
    TargetRole,
};

/// One part of a membership change, as an operator describes it.
#[derive(Clone, PartialEq, Eq, Debug)]
#[non_exhaustive]
pub enum ChangeIntent {
    /// Add the node that waits at this client address.
    Add(String, MemberKind),
    /// Remove the member, and add the node at this client address with the member's role.
    Replace(NodeId, String),
    /// Give a member another role, or remove it.
    SetRole(NodeId, TargetRole),
    /// Replace these addresses of a member, and keep its other ones.
    SetAddresses(NodeId, Addresses),
}

/// Translates intents into the steps of a change. Waits up to `timeout` for each new node.
pub fn plan_change(
    current: &Membership,
    intents: &[ChangeIntent],
    timeout: Duration,
) -> Result<Vec<ChangeStep>, AdminError> {
    plan_change_with(&Connector::default(), current, intents, timeout)
}

pub(super) fn plan_change_with(
    connector: &Connector,
    current: &Membership,
    intents: &[ChangeIntent],
    timeout: Duration,
) -> Result<Vec<ChangeStep>, AdminError> {
    let mut steps = Vec::new();
    for intent in intents {
        match intent {
            ChangeIntent::Add(address, kind) => {
                steps.push(plan_add(connector, current, address, *kind, timeout)?)
            }
            ChangeIntent::Replace(node, address) => {
                let kind = current.members().get(node).map_or(MemberKind::Voter, |old| old.kind);
                steps.push(ChangeStep::SetRole { node: *node, role: TargetRole::Removed });
                steps.push(plan_add(connector, current, address, kind, timeout)?);
            }
            ChangeIntent::SetRole(node, role) => {
                steps.push(ChangeStep::SetRole { node: *node, role: *role });
            }
            ChangeIntent::SetAddresses(node, changed) => {
                let old_addresses =
                    current.members().get(node).map(|member| member.addresses.clone());
                let mut addresses = old_addresses.unwrap_or_default();
                for (purpose, address) in changed.iter() {
                    addresses.set(purpose, address);
                }
                steps.push(ChangeStep::SetAddresses { node: *node, addresses });
            }
        }
    }
    Ok(steps)
}

/// Asks a new node for its addresses and the id of its data directory.
fn plan_add(
    connector: &Connector,
    current: &Membership,
    address: &str,
    kind: MemberKind,
    timeout: Duration,
) -> Result<ChangeStep, AdminError> {
    let identity = identify_with(connector, address, timeout).map_err(|error| {
        explain_not_joinable(connector, current, address, timeout).unwrap_or(error)
    })?;
    let member = identity.members().values().next();
    let Some((incarnation, member)) = member.and_then(|it| Some((it.incarnation?, it))) else {
        return Err(AdminError::Refused(format!("{address} is not waiting to be added")));
    };
    if let Some((node, remote)) =
        find_remote_member(current).filter(|_| is_loopback(member.message_addr()))
    {
        return Err(AdminError::Refused(format!(
            "the new node has the loopback address {}, which {node} at {remote} cannot reach: \
             start the new node with its machine's address in that network",
            member.message_addr()
        )));
    }
    Ok(ChangeStep::Add { directory: incarnation, addresses: member.addresses.clone(), kind })
}

fn is_loopback(address: &str) -> bool {
    let socket = address.parse::<SocketAddr>();
    address.starts_with("localhost:") || socket.is_ok_and(|socket| socket.ip().is_loopback())
}

/// A member whose message address is an IP address other than a loopback address.
fn find_remote_member(members: &Membership) -> Option<(NodeId, &str)> {
    let mut addresses =
        members.members().iter().map(|(node, member)| (*node, member.message_addr()));
    addresses.find(|(_, address)| address.parse::<SocketAddr>().is_ok() && !is_loopback(address))
}

/// Explains why the running node at `address` cannot be added, if its status shows the reason.
fn explain_not_joinable(
    connector: &Connector,
    current: &Membership,
    address: &str,
    timeout: Duration,
) -> Option<AdminError> {
    let (status, _) = connector.request_status(address, timeout.min(NODE_TIMEOUT)).ok()?;
    if status.membership.cluster().is_some() {
        return None;
    }
    let mut members = current.members().iter();
    let matching_member =
        members.find(|(_, member)| member.incarnation == Some(status.incarnation));
    Some(AdminError::Refused(match matching_member {
        Some((node, _)) => format!(
            "{address} is {node}, which was added but finds no leader: check that the other nodes \
             can reach its addresses in `zabkeeper member list`"
        ),
        None => format!(
            "{address} was started with Peer, so it waits to form a new ensemble: start it with \
             Join instead"
        ),
    }))
}

/// Adds the remedy to the leader's reason for refusing `steps`: if a new node has the address of a
/// member, names the member and the command that replaces it. If the ensemble is full, names the
/// command that makes room.
pub fn explain_refusal(reason: String, current: &Membership, steps: &[ChangeStep]) -> String {
    if ChangeError::TooMany.matches(&reason) && current.members().len() >= MAX_MEMBERS {
        return format!(
            "{reason}; learners that have gone still count, so remove them with `zabkeeper member \
             remove`"
        );
    }
    for step in steps {
        let ChangeStep::Add { addresses, .. } = step else { continue };
        for (purpose, address) in addresses.iter() {
            let mut members = current.members().iter();
            let owner = members.find(|(_, member)| member.addresses.get(purpose) == address);
            if let Some((node, _)) = owner
                && ChangeError::DuplicateAddress(address.to_owned()).matches(&reason)
            {
                let new_address = addresses.get(Addresses::REQUEST);
                return format!(
                    "{node} already has the address {address}; to replace {node}, run `zabkeeper \
                     member replace {node} {new_address}`"
                );
            }
        }
    }
    reason
}

/// Checks a request whose id the ensemble already knows. The log does not record the steps of a
/// change, so the request counts as a repetition if the members are, or will be, as it demands.
pub fn check_retry(
    current: &Membership,
    id: ChangeId,
    intents: &[ChangeIntent],
) -> Result<(), AdminError> {
    check_retry_with(&Connector::default(), current, id, intents)
}

pub(super) fn check_retry_with(
    connector: &Connector,
    current: &Membership,
    id: ChangeId,
    intents: &[ChangeIntent],
) -> Result<(), AdminError> {
    let record = current.changes().recent.iter().find(|record| record.id == id);
    let Some(record) = record.filter(|record| record.outcome != ChangeOutcome::Cancelled) else {
        return Ok(());
    };
    let final_members = match record.outcome {
        ChangeOutcome::Running => &current.finish_change(current.version()),
        _ => current,
    };
    let find_added = |address: &str| {
        let first_new_id = record.added?;
        let members = final_members.members().range(first_new_id..).map(|(_, member)| member);
        find_member_at(connector, members, address)
    };
    let is_fulfilled = |intent: &ChangeIntent| match intent {
        ChangeIntent::Add(address, kind) => {
            find_added(address).is_some_and(|member| member.kind == *kind)
        }
        ChangeIntent::Replace(node, address) => {
            !final_members.members().contains_key(node) && find_added(address).is_some()
        }
        ChangeIntent::SetRole(node, role) => {
            match final_members.members().get(node).map(|it| it.kind) {
                Some(MemberKind::Voter) => *role == TargetRole::Voter,
                Some(MemberKind::Learner) => *role == TargetRole::Learner,
                None => *role == TargetRole::Removed && *node <= final_members.changes().last_id,
            }
        }
        ChangeIntent::SetAddresses(node, changed) => {
            final_members.members().get(node).is_some_and(|member| {
                changed.iter().all(|(purpose, address)| member.addresses.get(purpose) == address)
            })
        }
    };
    if intents.iter().all(is_fulfilled) {
        return Ok(());
    }
    Err(AdminError::Refused(format!(
        "the id {} belongs to an earlier change, and the members do not match this request: \
         choose a new id for each change",
        id.get()
    )))
}

/// The member that serves clients at `address`, which may be another name for its recorded address.
fn find_member_at<'a>(
    connector: &Connector,
    mut members: impl Iterator<Item = &'a Member> + Clone,
    address: &str,
) -> Option<&'a Member> {
    if let Some(member) = members.clone().find(|member| member.client_addr() == address) {
        return Some(member);
    }
    let incarnation = match connector.request_status(address, NODE_TIMEOUT) {
        Ok((status, _)) => status.incarnation,
        Err(_) => {
            identify_with(connector, address, NODE_TIMEOUT)
                .ok()?
                .members()
                .values()
                .next()?
                .incarnation?
        }
    };
    members.find(|member| member.incarnation == Some(incarnation))
}

#[cfg(test)]
mod tests {
    use super::*;
    use std::collections::BTreeMap;
    use zabkeeper_core::types::{ClusterId, Epoch, Incarnation, Txid};
    use zabkeeper_core::zab::{ChangeRequest, MIN_RECONFIG_LEVEL};

    fn add_member_step(election: &str, message: &str, request: &str) -> ChangeStep {
        let mut addresses = Member::initial(election, message).addresses;
        addresses.set(Addresses::REQUEST, request);
        ChangeStep::Add { directory: Incarnation::new(7), addresses, kind: MemberKind::Voter }
    }

    fn single_member_ensemble(election: &str, message: &str) -> Membership {
        let members = BTreeMap::from([(NodeId::new(2), Member::initial(election, message))]);
        let version = Txid::first(Epoch::new(1));
        Membership::new(version, ClusterId::new(1), members).with_level(MIN_RECONFIG_LEVEL)
    }

    #[test]
    fn a_refusal_names_the_member_that_has_the_address() {
        let current = single_member_ensemble("h:1", "h:2");
        let steps = [add_member_step("h:1", "h:2", "h:3")];
        let reason = ChangeError::DuplicateAddress("h:1".to_owned()).to_string();
        let text = explain_refusal(reason, &current, &steps);
        assert!(text.ends_with("run `zabkeeper member replace n2 h:3`"), "{text}");
        assert_eq!(explain_refusal("another".to_owned(), &current, &steps), "another");
    }

    #[test]
    fn only_a_full_ensemble_advises_to_remove_learners() {
        let reason = ChangeError::TooMany.to_string();
        let members = (1..).map(|id| (NodeId::new(id), Member::initial("h:1", "h:2")));
        let full = Membership::initial(members.take(MAX_MEMBERS).collect());
        let text = explain_refusal(reason.clone(), &full, &[]);
        assert!(text.ends_with("`zabkeeper member remove`"), "{text}");
        let small = single_member_ensemble("h:1", "h:2");
        assert_eq!(explain_refusal(reason.clone(), &small, &[]), reason);
    }

    #[test]
    fn known_change_id_is_accepted_only_for_same_change() {
        let before = single_member_ensemble("h:1", "h:2");
        let id = ChangeId::new(1);
        let steps = vec![add_member_step("i:1", "i:2", "i:3")];
        let request = ChangeRequest { id, base: before.version(), steps };
        let running = before.begin_change(Txid::first(Epoch::new(2)), &request).unwrap();
        let done = running.finish_change(Txid::first(Epoch::new(3)));
        for members in [running, done] {
            let is_retry = |intent| check_retry(&members, id, &[intent]).is_ok();
            assert!(is_retry(ChangeIntent::Add("i:3".to_owned(), MemberKind::Voter)));
            assert!(!is_retry(ChangeIntent::Add("i:3".to_owned(), MemberKind::Learner)));
            assert!(!is_retry(ChangeIntent::Replace(NodeId::new(2), "i:3".to_owned())));
            assert!(!is_retry(ChangeIntent::SetRole(NodeId::new(3), TargetRole::Removed)));
            assert!(!is_retry(ChangeIntent::SetRole(NodeId::new(9), TargetRole::Removed)));
            let addresses = Member::initial("j:1", "j:2").addresses;
            assert!(!is_retry(ChangeIntent::SetAddresses(NodeId::new(2), addresses)));
        }
    }

    #[test]
    fn only_non_loopback_ip_counts_as_remote_member() {
        assert!(
            is_loopback("127.0.0.4:5002") && is_loopback("[::1]:2") && is_loopback("localhost:2")
        );
        assert!(find_remote_member(&single_member_ensemble("10.0.0.1:1", "10.0.0.1:2")).is_some());
        assert_eq!(find_remote_member(&single_member_ensemble("127.0.0.1:1", "127.0.0.1:2")), None);
        assert_eq!(find_remote_member(&single_member_ensemble("db:1", "db:2")), None);
    }
}
