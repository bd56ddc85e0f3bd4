//! Single decisions about a directory with data.

use super::{initial_config, line, lines};
use crate::server_lines::advice::{describe_obstacle, describe_other_ensembles};
use crate::server_lines::inventory::{Inventory, LastWrite, Standing};
use crate::server_lines::report::{Lines, Report, ServerList, Stage};
use crate::server_lines::standing::StoredMember;
use crate::server_lines::survey::{Answer, Survey};
use crate::server_lines::verdict::{Obstacle, Verdict, judge, must_step_back};
use std::sync::Arc;
use zabkeeper_core::types::{Incarnation, NodeId};
use zabkeeper_core::zab::{Member, Membership, RoleStatus, Status};

fn servers(own_id: u32, lines: Lines) -> ServerList {
    ServerList { own_id, lines }
}

/// The directory of `server.2` of three.
pub(super) fn stored() -> StoredMember {
    let config = initial_config(&servers(2, lines(1..=3)), &[(1, 1), (3, 3)].into());
    StoredMember {
        node: config.node,
        log: None,
        members: config.membership.clone(),
        first_members: config.membership,
        last_addr: Some("zk2:2888".into()),
        is_unconfirmed: false,
    }
}

#[test]
fn only_another_myid_at_another_address_makes_a_copy() {
    let standing = |own_id, hosts: [(u32, &str); 3]| {
        stored().standing(&servers(own_id, hosts.map(|(id, host)| (id, line(host))).into()))
    };
    assert_eq!(standing(2, [(1, "zk1"), (2, "zk2"), (3, "zk3")]), Standing::Recorded);
    assert_eq!(standing(7, [(1, "zk1"), (7, "zk2"), (3, "zk3")]), Standing::NewLines);
    assert_eq!(standing(2, [(1, "zk2"), (2, "zk1"), (3, "zk3")]), Standing::NewLines);
    assert_eq!(standing(3, [(1, "zk1"), (2, "zk2"), (3, "zk3")]), Standing::Copy);
    assert_eq!(standing(4, [(1, "zk1"), (2, "zk2"), (4, "zk4")]), Standing::Copy);
}

#[test]
fn directory_of_release_0_4_0_gets_its_myid_from_the_line_with_its_address() {
    let unnamed = lines(1..=3).into_iter().map(|(id, line)| {
        (NodeId::new(id), Member { addresses: line.addresses(), ..Member::initial("", "") })
    });
    let members = Arc::new(Membership::initial(unnamed.collect()));
    let stored = StoredMember { members: members.clone(), first_members: members, ..stored() };
    assert_eq!(stored.standing(&servers(2, lines(1..=5))), Standing::Recorded);
    assert_eq!(stored.standing(&servers(4, lines(1..=5))), Standing::Copy);
    let renamed = (1..=3).map(|id| (id, line(&format!("test{id}")))).collect();
    assert_eq!(stored.standing(&servers(2, renamed)), Standing::Unnamed);
}

/// The directory of a single server with five keys, which now lists three.
pub(super) const SINGLE: Inventory = Inventory {
    cluster: 1,
    directory: 1,
    standing: Standing::NewLines,
    log_end: [2, 2, 9],
    members_version: [1, 1],
    committed: None,
    voter_count: 1,
    is_voter: true,
    has_pending_lines: false,
    last_write: Some(LastWrite { change: 9, value: 9, value_millis: 900, acl_changes: 0 }),
    has_writes: true,
    keys: Some(5),
};
const COPY: Inventory = Inventory { standing: Standing::Copy, ..SINGLE };
pub(super) const OTHER: Inventory =
    Inventory { cluster: 2, directory: 2, keys: Some(12_345), ..SINGLE };
const UNUSED: Inventory = Inventory { cluster: 3, directory: 3, has_writes: false, ..SINGLE };

#[derive(Clone, Copy)]
pub(super) enum Other {
    Silent,
    Empty,
    Waits(Inventory),
    Elects(Inventory),
    Serves(Inventory),
}
use Other::{Elects, Empty, Serves, Silent, Waits};

/// The answers of the servers 2 and 3.
pub(super) fn survey(others: [Other; 2]) -> Survey {
    let answer = |(id, other)| {
        let (stage, inventory) = match other {
            Silent => return None,
            Empty => (Stage::Joining, None),
            Waits(inventory) => (Stage::Starting, Some(inventory)),
            Elects(inventory) | Serves(inventory) => (
                Stage::Member,
                Some(Inventory { standing: Standing::Recorded, last_write: None, ..inventory }),
            ),
        };
        let members = Arc::new(Membership::initial([].into()));
        let mut status = Status::initial(NodeId::new(id), Incarnation::new(id.into()), members);
        if matches!(other, Serves(_)) {
            status.role = RoleStatus::Leading { established: true };
        }
        let report = Report { inventory, ..Report::new(&servers(id, lines(1..=3)), stage) };
        Some((format!("zk{id}:5003"), Answer { status, report }))
    };
    Survey { answers: (2..).zip(others).filter_map(answer).collect(), is_complete: true }
}

fn verdict(own: Inventory, others: [Other; 2]) -> Verdict {
    judge(&own, &servers(1, lines(1..=3)), &survey(others))
}

fn waits_for(ids: &[u32]) -> Verdict {
    Verdict::Wait(Obstacle::Absent(ids.to_vec()))
}

#[test]
fn single_server_with_new_lines_needs_a_majority_and_all_voters_once_it_sees_a_copy() {
    assert_eq!(verdict(SINGLE, [Silent, Silent]), waits_for(&[2, 3]));
    assert_eq!(verdict(SINGLE, [Empty, Silent]), Verdict::Run);
    assert_eq!(verdict(SINGLE, [Waits(COPY), Silent]), waits_for(&[3]));
    assert_eq!(verdict(SINGLE, [Waits(COPY), Waits(COPY)]), Verdict::Run);
}

fn with_last_write(inventory: Inventory, [change, value, value_millis]: [i64; 3]) -> Inventory {
    let last_write = Some(LastWrite { change, value, value_millis, acl_changes: 0 });
    Inventory { last_write, ..inventory }
}

#[test]
fn clone_gains_nothing_by_booting() {
    let booted = Inventory { log_end: [5, 5, 1], members_version: [5, 1], ..COPY };
    assert_eq!(verdict(SINGLE, [Waits(booted), Empty]), Verdict::Run);
    assert_eq!(verdict(booted, [Waits(SINGLE), Empty]), Verdict::Join);
    // The clone has ended a session with an ephemeral key, and a client has written to the original.
    let (booted, original) =
        (with_last_write(booted, [14, 9, 900]), with_last_write(SINGLE, [10, 10, 1000]));
    for (own, other) in [(booted, original), (original, booted)] {
        assert_eq!(verdict(own, [Waits(other), Empty]), Verdict::Wait(Obstacle::OtherEnsemble));
    }
}

#[test]
fn moved_directory_without_a_name_waits_for_all_voters_if_their_number_has_changed() {
    let unnamed = Inventory { standing: Standing::Unnamed, voter_count: 3, ..SINGLE };
    let peer = Inventory { directory: 2, ..unnamed };
    let of = |voter_count| Inventory { voter_count, ..unnamed };
    assert_eq!(verdict(of(3), [Silent, Silent]), waits_for(&[2, 3]));
    assert_eq!(verdict(of(3), [Waits(peer), Silent]), Verdict::Run);
    assert_eq!(verdict(of(2), [Waits(peer), Silent]), waits_for(&[3]));
    assert_eq!(verdict(of(2), [Waits(peer), Elects(of(2))]), Verdict::Join);
}

#[test]
fn newest_copy_wins_whatever_its_myid() {
    let newer = with_last_write(COPY, [10, 10, 1000]);
    assert_eq!(verdict(SINGLE, [Waits(newer), Empty]), Verdict::Join);
    assert_eq!(verdict(newer, [Waits(SINGLE), Empty]), Verdict::Run);
    assert_eq!(verdict(newer, [Waits(SINGLE), Silent]), waits_for(&[3]));
    assert_eq!(verdict(COPY, [Waits(SINGLE), Empty]), Verdict::Join);
    assert_eq!(verdict(newer, [Elects(SINGLE), Empty]), Verdict::Join);
}

#[test]
fn copy_of_one_of_several_voters_runs_only_if_all_their_directories_are_listed() {
    let copy = |directory| Inventory { directory, voter_count: 3, ..COPY };
    assert_eq!(verdict(copy(1), [Waits(copy(2)), Waits(copy(3))]), Verdict::Run);
    assert_eq!(verdict(copy(1), [Elects(copy(2)), Empty]), Verdict::Wait(Obstacle::MissingVoters));
}

#[test]
fn copy_joins_if_its_ensemble_serves_at_other_addresses() {
    let copy = |directory| Inventory { directory, voter_count: 3, ..COPY };
    assert_eq!(verdict(copy(1), [Serves(copy(2)), Empty]), Verdict::Join);
}

#[test]
fn copies_do_not_run_with_a_voter_that_has_kept_its_myid() {
    let copy = |directory| Inventory { directory, voter_count: 3, ..COPY };
    let moved = Inventory { standing: Standing::NewLines, ..copy(2) };
    let others = [Waits(moved), Waits(copy(3))];
    assert_eq!(verdict(copy(1), others), Verdict::Wait(Obstacle::MissingVoters));
}

#[test]
fn copy_waits_unless_the_answers_rule_out_its_original() {
    let missing_voters = Verdict::Wait(Obstacle::MissingVoters);
    assert_eq!(verdict(COPY, [Empty, Empty]), Verdict::Run);
    let growing = Inventory { has_pending_lines: true, ..COPY };
    assert_eq!(verdict(growing, [Empty, Empty]), missing_voters);

    let copy = |directory| Inventory { directory, voter_count: 3, members_version: [4, 1], ..COPY };
    let replaced = Inventory { members_version: [1, 1], ..copy(3) };
    assert_eq!(verdict(copy(1), [Waits(copy(2)), Waits(replaced)]), missing_voters);

    let mut swapped = survey([Empty, Empty]);
    swapped.answers.get_mut("zk2:5003").unwrap().report.servers.own_id = 5;
    assert_eq!(judge(&COPY, &servers(1, lines(1..=3)), &swapped), waits_for(&[2]));

    let mut with_observer = servers(1, lines(1..=3));
    with_observer.lines.get_mut(&2).unwrap().is_observer = true;
    assert_eq!(judge(&COPY, &with_observer, &survey([Silent, Empty])), waits_for(&[2]));
    assert_eq!(judge(&COPY, &with_observer, &survey([Waits(SINGLE), Empty])), Verdict::Join);
}

#[test]
fn ensemble_without_writes_counts_as_empty() {
    assert_eq!(verdict(UNUSED, [Empty, Silent]), waits_for(&[3]));
    assert_eq!(verdict(UNUSED, [Waits(SINGLE), Silent]), Verdict::Join);
    assert_eq!(verdict(SINGLE, [Waits(UNUSED), Silent]), Verdict::Run);
    let second = Inventory { cluster: 4, directory: 4, ..UNUSED };
    assert_eq!(verdict(UNUSED, [Waits(second), Empty]), Verdict::Join);
    assert_eq!(verdict(UNUSED, [Empty, Empty]), Verdict::Run);
}

#[test]
fn two_ensembles_with_writes_wait_and_are_named() {
    for own in [SINGLE, COPY] {
        assert_eq!(verdict(own, [Waits(OTHER), Empty]), Verdict::Wait(Obstacle::OtherEnsemble));
    }
    let (servers, survey) = (servers(1, lines(1..=3)), survey([Waits(OTHER), Empty]));
    let text = describe_obstacle(&Obstacle::OtherEnsemble, &SINGLE, &servers, &survey);
    assert!(text.contains("(5 keys), and server.2 has ensemble"), "{text}");
    assert!(text.contains("(about 12000 keys)"), "{text}");
}

#[test]
fn ensemble_that_does_not_list_this_server_is_no_rival() {
    let mut survey = survey([Serves(OTHER), Empty]);
    survey.answers.get_mut("zk2:5003").unwrap().report.servers.lines.remove(&1);
    let servers = servers(1, lines(1..=3));
    assert!(!must_step_back(&UNUSED, &servers, &survey));
    assert_eq!(describe_other_ensembles(&SINGLE, &servers, &survey), None);
    assert_eq!(judge(&UNUSED, &servers, &survey), Verdict::Wait(Obstacle::EarlierData(2)));
}

#[test]
fn restored_server_runs_alone_unless_another_ensemble_can_serve() {
    let restored = Inventory { standing: Standing::Recorded, ..SINGLE };
    let left_over = Inventory { voter_count: 3, ..OTHER };
    assert_eq!(verdict(restored, [Silent, Silent]), Verdict::Run);
    assert_eq!(verdict(restored, [Elects(left_over), Waits(COPY)]), Verdict::Run);
    for rival in [Serves(left_over), Waits(OTHER), Serves(SINGLE)] {
        assert_eq!(verdict(restored, [rival, Empty]), Verdict::Wait(Obstacle::OtherEnsemble));
    }
}

#[test]
fn only_a_sole_voter_or_an_ensemble_without_writes_steps_back() {
    let steps_back = |own: Inventory, other| {
        let own = Inventory { standing: Standing::Recorded, ..own };
        must_step_back(&own, &servers(1, lines(1..=3)), &survey([other, Silent]))
    };
    let [member, unused_member] = [SINGLE, UNUSED].map(|it| Inventory { voter_count: 3, ..it });
    assert!(steps_back(SINGLE, Serves(OTHER)) && steps_back(unused_member, Elects(OTHER)));
    assert!(!steps_back(SINGLE, Waits(OTHER)) && !steps_back(SINGLE, Serves(UNUSED)));
    let second = Inventory { cluster: 4, directory: 4, ..UNUSED };
    assert!(!steps_back(member, Serves(OTHER)) && !steps_back(unused_member, Serves(second)));
}

#[test]
fn sole_voter_gives_way_to_newer_members_only_if_they_are_committed() {
    for (committed, expected) in
        [([2, 9], Verdict::Run), ([2, 10], Verdict::Join), ([0, 0], Verdict::Join)]
    {
        let committed = Some(committed);
        let learner = Inventory { directory: 2, members_version: [2, 10], committed, ..COPY };
        assert_eq!(verdict(SINGLE, [Waits(learner), Empty]), expected);
    }
}
