use super::*;
use crate::types::{ClusterId, Digest, Digester, Epoch};
use alloc::format;
use core::assert_matches;
use proptest::prelude::*;

fn version(counter: u64) -> Txid {
    Txid::new(Epoch::new(1), counter).unwrap()
}

fn addresses(machine: u64) -> Addresses {
    Member::initial(format!("m{machine}:1"), format!("m{machine}:2")).addresses
}

fn formed_membership(voters: u32) -> Membership {
    let member = |id: u32| {
        let incarnation = Some(Incarnation::new(id.into()));
        let member = Member::initial(format!("m{id}:1"), format!("m{id}:2"));
        (NodeId::new(id), Member { incarnation, ..member })
    };
    let members = (1..=voters).map(member).collect();
    Membership::new(version(1), ClusterId::new(1), members).with_level(MIN_RECONFIG_LEVEL)
}

/// One random operation: add a machine, change a role, or finish or cancel the running change.
#[derive(Clone, Debug)]
enum ChangeOp {
    Add(u64, bool),
    SetRole(u32, u8),
    Finish,
    Cancel,
}

fn change_ops() -> impl Strategy<Value = Vec<ChangeOp>> {
    let op = prop_oneof![
        3 => (1..12_u64, any::<bool>()).prop_map(|(machine, is_voter)| ChangeOp::Add(machine, is_voter)),
        3 => (1..14_u32, 0..3_u8).prop_map(|(node, role)| ChangeOp::SetRole(node, role)),
        3 => Just(ChangeOp::Finish),
        1 => Just(ChangeOp::Cancel),
    ];
    proptest::collection::vec(op, 0..40)
}

proptest! {
    /// Whatever operators request, a directory keeps its node id, no id or address is used twice,
    /// and at least one voter remains.
    #[test]
    fn random_changes_preserve_membership_invariants(ops in change_ops()) {
        let mut current = formed_membership(3);
        let mut owners: BTreeMap<NodeId, Incarnation> = BTreeMap::new();
        for (counter, op) in (2..).zip(ops) {
            let id = ChangeId::new(counter);
            let step = match op {
                ChangeOp::Add(machine, is_voter) => ChangeStep::Add {
                    directory: Incarnation::new(100 * counter),
                    addresses: addresses(machine),
                    kind: if is_voter { MemberKind::Voter } else { MemberKind::Learner },
                },
                ChangeOp::SetRole(node, role) => ChangeStep::SetRole {
                    node: NodeId::new(node),
                    role: [TargetRole::Voter, TargetRole::Learner, TargetRole::Removed]
                        [usize::from(role)],
                },
                ChangeOp::Finish if current.changes().running().is_some() => {
                    current = current.finish_change(version(counter));
                    continue;
                }
                ChangeOp::Finish => continue,
                ChangeOp::Cancel => {
                    let running = current.changes().running().map_or(id, |running| running.id);
                    current = current.cancel_change(version(counter), running).unwrap_or(current);
                    continue;
                }
            };
            let request = ChangeRequest { id, base: current.version(), steps: Vec::from([step]) };
            let Ok(next) = current.begin_change(version(counter), &request) else { continue };
            current = next;
            prop_assert!(current.voters().count() > 0);
            prop_assert!(current.finish_change(current.version()).voters().count() > 0);
            let mut used_addresses = alloc::collections::BTreeSet::new();
            for (node, member) in current.members() {
                let directory = member.incarnation.unwrap();
                prop_assert_eq!(*owners.entry(*node).or_insert(directory), directory);
                let address = member.election_addr();
                prop_assert!(address.is_empty() || used_addresses.insert(address), "{} twice", address);
            }
        }
    }
}

#[test]
fn digest_covers_every_field_of_a_change() {
    let three_voters = formed_membership(3);
    let digest =
        |membership: &Membership| membership.add_to_digest(Digester::after(Digest::ZERO)).finish();
    let remove = ChangeStep::SetRole { node: NodeId::new(3), role: TargetRole::Removed };
    let demote = ChangeStep::SetRole { node: NodeId::new(3), role: TargetRole::Learner };
    let begin = |id, step: &ChangeStep| {
        let id = ChangeId::new(id);
        let request = ChangeRequest { id, base: version(1), steps: Vec::from([step.clone()]) };
        three_voters.begin_change(version(2), &request).unwrap()
    };
    let removing = begin(1, &remove);
    let all = [
        digest(&three_voters),
        digest(&removing),
        digest(&begin(2, &remove)),
        digest(&begin(1, &demote)),
        digest(&removing.finish_change(version(2))),
        digest(&removing.cancel_change(version(2), ChangeId::new(1)).unwrap()),
    ];
    let different: alloc::collections::BTreeSet<u64> = all.iter().map(|it| it.get()).collect();
    assert_eq!(different.len(), all.len());
}

#[test]
fn a_replaced_member_keeps_addresses_that_the_new_one_does_not_use() {
    let current = formed_membership(3);
    let replaced = NodeId::new(3);
    let remove = ChangeStep::SetRole { node: replaced, role: TargetRole::Removed };
    // The new node receives votes at the port where the removed node receives messages. This is no
    // conflict, because votes use UDP and messages use TCP.
    let addresses = Member::initial("m3:2", "m3:3").addresses;
    let directory = Incarnation::new(100);
    let add = ChangeStep::Add { directory, addresses, kind: MemberKind::Voter };
    let id = ChangeId::new(1);
    let base = current.version();
    let request = ChangeRequest { id, base, steps: alloc::vec![remove, add] };
    let started = current.begin_change(version(2), &request).unwrap();
    assert_eq!(started.members()[&replaced].election_addr(), "m3:1");
}

#[test]
fn cancelled_in_place_replacement_restores_member() {
    let three_voters = formed_membership(3);
    let id = ChangeId::new(1);
    let replaced = NodeId::new(3);
    let remove = ChangeStep::SetRole { node: replaced, role: TargetRole::Removed };
    let directory = Incarnation::new(9);
    let add = ChangeStep::Add { directory, addresses: addresses(3), kind: MemberKind::Voter };
    let request = ChangeRequest { id, base: version(1), steps: Vec::from([remove, add]) };
    let started = three_voters.begin_change(version(2), &request).unwrap();
    assert_eq!(started.members()[&replaced].election_addr(), "");
    let cancelled = started.cancel_change(version(3), id).unwrap();
    assert_eq!(cancelled.members(), three_voters.members());
}

#[test]
fn members_that_share_an_address_for_clients_can_be_changed() {
    let mut members = formed_membership(3).members().clone();
    members.values_mut().for_each(|member| member.addresses.set(Addresses::REQUEST, "service:3"));
    let three_voters =
        Membership::new(version(1), ClusterId::new(1), members).with_level(MIN_RECONFIG_LEVEL);
    let replaced = NodeId::new(3);
    let remove = ChangeStep::SetRole { node: replaced, role: TargetRole::Removed };
    let mut addresses = addresses(4);
    addresses.set(Addresses::REQUEST, "service:3");
    let add =
        ChangeStep::Add { directory: Incarnation::new(4), addresses, kind: MemberKind::Voter };
    let steps = Vec::from([remove, add]);
    let request = ChangeRequest { id: ChangeId::new(1), base: version(1), steps };
    let started = three_voters.begin_change(version(2), &request).unwrap();
    assert_eq!(started.members()[&replaced].election_addr(), "m3:1", "it is still reachable");
}

/// Begins a change with the id 1, and returns the membership.
fn begin_test_change(steps: Vec<ChangeStep>) -> Membership {
    let request = ChangeRequest { id: ChangeId::new(1), base: version(1), steps };
    formed_membership(3).begin_change(version(2), &request).unwrap()
}

/// Changes the addresses of `node` to those of `machine`, with the log entry `counter`.
fn relocate(
    current: &Membership,
    counter: u64,
    node: u32,
    machine: u64,
) -> Result<Membership, ChangeError> {
    let step = ChangeStep::SetAddresses { node: NodeId::new(node), addresses: addresses(machine) };
    let id = ChangeId::new(counter);
    let base = current.version();
    current.begin_change(version(counter), &ChangeRequest { id, base, steps: Vec::from([step]) })
}

#[test]
fn address_updates_during_reconfig_survive_its_end() {
    let directory = Incarnation::new(4);
    let kind = MemberKind::Voter;
    let add = ChangeStep::Add { directory, addresses: addresses(4), kind };
    let running = ChangeId::new(1);
    let moved = NodeId::new(2);
    let mut current = begin_test_change(Vec::from([add]));
    for counter in 3..30 {
        current = relocate(&current, counter, 2, 100 + counter).unwrap();
        assert_eq!(current.changes().running().map(|change| change.id), Some(running));
    }
    assert_eq!(current.changes().recent.len(), MAX_RECENT_CHANGES);
    let finished = current.finish_change(version(30));
    assert!(finished.is_voter(NodeId::new(4)));
    assert_eq!(finished.members()[&moved].addresses, addresses(129));
    let cancelled = current.cancel_change(version(30), running).unwrap();
    assert_eq!(cancelled.members().len(), 3);
    assert_eq!(cancelled.members()[&moved].addresses, addresses(129));
}

#[test]
fn released_addresses_are_reserved_until_the_change_ends() {
    let remove = ChangeStep::SetRole { node: NodeId::new(3), role: TargetRole::Removed };
    let directory = Incarnation::new(4);
    let kind = MemberKind::Voter;
    let add = ChangeStep::Add { directory, addresses: addresses(3), kind };
    let current = relocate(&begin_test_change(Vec::from([remove, add])), 3, 4, 9).unwrap();
    let result = relocate(&current, 4, 2, 3);
    assert_matches!(result, Err(ChangeError::DuplicateAddress(_)));
    assert_eq!(relocate(&current, 4, 3, 8), Err(ChangeError::Running(ChangeId::new(1))));
}

fn add_learner(addresses: Addresses) -> Result<(), ChangeError> {
    let directory = Incarnation::new(4);
    let steps = Vec::from([ChangeStep::Add { directory, addresses, kind: MemberKind::Learner }]);
    let request = ChangeRequest { id: ChangeId::new(1), base: version(1), steps };
    formed_membership(3).begin_change(version(2), &request).map(|_| ())
}

#[test]
fn new_member_needs_addresses_for_both_votes_and_messages() {
    for purpose in [Addresses::ELECTION, Addresses::MESSAGE] {
        let mut addresses = Addresses::default();
        addresses.set(purpose, "m4:1");
        assert_eq!(add_learner(addresses), Err(ChangeError::Address(String::new())), "{purpose}");
    }
}

#[test]
fn length_of_an_address_is_limited() {
    let longest = "m".repeat(MAX_ADDRESS_BYTES);
    assert_eq!(add_learner(Member::initial(&longest, "m4:2").addresses), Ok(()));
    let too_long = longest + "m";
    let addresses = Member::initial(&too_long, "m4:2").addresses;
    assert_eq!(add_learner(addresses), Err(ChangeError::Address(too_long)));
}

/// Never change these sentences: the programs of earlier releases send and expect them.
#[test]
fn refusals_that_programs_recognise_keep_their_released_wording() {
    let released = [
        (ChangeError::NoEffect, "the members already are as requested"),
        (ChangeError::NotHigher(Version::new(5)), "the ensemble already has feature level 5"),
        (ChangeError::Running(ChangeId::new(7)), "change 7 is running; wait for it, or cancel it"),
        (
            ChangeError::Stale(version(23)),
            "the members have changed meanwhile (version 1.23); try again",
        ),
        (
            ChangeError::DuplicateAddress("m1:2".into()),
            "another member already has the address m1:2",
        ),
        (
            ChangeError::NoSuccessor(NodeId::new(2)),
            "n2 cannot lead now: it must be a voter and up to date",
        ),
    ];
    for (error, sentence) in &released {
        assert_eq!(error.to_string(), *sentence);
        for (other, _) in &released {
            assert_eq!(other.matches(sentence), other == error, "{other:?}: {sentence}");
        }
    }
}

#[test]
fn only_the_numbers_of_a_competing_change_are_ignored_in_a_refusal() {
    let matches = |make: fn(u32) -> ChangeError| make(1).matches(&make(23).to_string());
    assert!(matches(|id| ChangeError::Running(ChangeId::new(id.into()))));
    assert!(matches(|counter| ChangeError::Stale(version(counter.into()))));
    assert!(!matches(|node| ChangeError::NoSuccessor(NodeId::new(node))));
    assert!(!matches(|port| ChangeError::DuplicateAddress(format!("m:{port}"))));
}
