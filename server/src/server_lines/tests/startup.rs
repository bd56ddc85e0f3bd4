//! What a server publishes and logs before its node runs.

use super::machine::Disk;
use super::machine::waiting_status;
use super::newer_data::{OWN_LOG, restore_point};
use super::verdict::Other::{self, Elects, Empty, Serves, Silent};
use super::verdict::{OTHER, SINGLE, stored, survey};
use super::{initial_config, lines};
use crate::published::Readiness;
use crate::server_lines::advice::ServerPaths;
use crate::server_lines::effect::Effect;
use crate::server_lines::inventory::{Inventory, Standing};
use crate::server_lines::poller::{PollResult, PollResults};
use crate::server_lines::report::{Lines, Report, ServerList, Stage};
use crate::server_lines::standing::StoredMember;
use crate::takeover::startup::{Action, DataDir, Startup};
use std::time::Duration;
use zabkeeper_core::types::{ClusterId, Incarnation};
use zabkeeper_core::zab::ProbeReply;
use zabkeeper_runtime_mio::recovery::parts::RestorePoint;

const NEW_DIRECTORY: Incarnation = Incarnation::new(50);

fn server(lines: Lines, dir: DataDir) -> Startup {
    let mut startup = Startup::new(ServerList { own_id: 1, lines }, ServerPaths::default(), dir);
    startup.inputs.identity = Some(Disk::empty(NEW_DIRECTORY.get()).identity(NEW_DIRECTORY));
    startup
}

fn empty_observer() -> Startup {
    let mut lines = lines(1..=3);
    lines.get_mut(&1).unwrap().is_observer = true;
    server(lines, DataDir::default())
}

/// The only member of its ensemble, which lists three voters.
fn sole_voter(has_writes: bool, restore: Option<RestorePoint>) -> Startup {
    let config = initial_config(&ServerList { own_id: 1, lines: lines(1..=3) }, &[].into());
    let member = StoredMember {
        node: config.node,
        log: Some(OWN_LOG),
        members: config.membership,
        last_addr: None,
        ..stored()
    };
    let dir = DataDir { member: Some(member), restore, ..DataDir::default() };
    let mut startup = server(lines(1..=3), dir);
    let (cluster, standing) = (OWN_LOG.cluster, Standing::Recorded);
    startup.inputs.inventory = Some(Inventory { cluster, standing, has_writes, ..SINGLE });
    startup
}

fn restored_server(source_epoch: u64) -> Startup {
    let (cluster, source_cluster) = (OWN_LOG.cluster, Some(OTHER.cluster));
    sole_voter(
        true,
        Some(RestorePoint { cluster, source_cluster, source_epoch, ..restore_point() }),
    )
}

/// Returns the effects until the server asks the others again.
fn run_until_poll(startup: &mut Startup, now: Duration, others: [Other; 2]) -> Vec<Effect> {
    let mut results = PollResults::default();
    for (addr, answer) in survey(others).answers {
        results.0.insert(addr, Some(PollResult { answer: Some(answer), ..PollResult::default() }));
    }
    let mut effects = Vec::new();
    loop {
        match startup.next_action(now, &results) {
            Action::Effect(effect) => effects.push(effect),
            Action::Poll { .. } => return effects,
            Action::Start | Action::Fail(_) => panic!("the server does not wait"),
            _ => {}
        }
    }
}

fn next_report(startup: &mut Startup, others: [Other; 2]) -> Report {
    let report = |effect| match effect {
        Effect::Publish(report) => Some(*report),
        _ => None,
    };
    run_until_poll(startup, Duration::ZERO, others).into_iter().rev().find_map(report).unwrap()
}

/// Returns the report with which the node starts while no other server answers.
fn report_at_start(startup: &mut Startup) -> Report {
    let mut last_report = None;
    loop {
        match startup.next_action(Duration::ZERO, &PollResults::default()) {
            Action::Effect(Effect::Publish(report)) => last_report = Some(*report),
            Action::Start => return last_report.unwrap(),
            Action::Poll { .. } | Action::Fail(_) => panic!("the node does not start"),
            _ => {}
        }
    }
}

#[test]
fn only_a_voter_that_lists_others_needs_answers_before_it_is_ready() {
    for (mut startup, expected) in [
        (server(lines(1..=3), DataDir::default()), Readiness::Undecided),
        (server(lines([1]), DataDir::default()), Readiness::Ready),
        (empty_observer(), Readiness::Ready),
    ] {
        let effects = run_until_poll(&mut startup, Duration::ZERO, [Silent; 2]);
        assert!(matches!(effects[0], Effect::SetReadiness(readiness) if readiness == expected));
    }
}

#[test]
fn wait_is_logged_after_a_second_and_then_twice_a_minute() {
    let mut lines = lines(1..=3);
    lines.get_mut(&1).unwrap().host = None;
    let mut startup = server(lines, DataDir::default());
    let logged_at = (0..70).filter(|second| {
        let effects = run_until_poll(&mut startup, Duration::from_secs(*second), [Silent; 2]);
        effects.iter().any(|effect| matches!(effect, Effect::Log(..)))
    });
    assert_eq!(Vec::from_iter(logged_at), [1, 31, 61]);
}

#[test]
fn server_that_gives_way_probes_with_its_new_directory() {
    let mut startup = sole_voter(false, None);
    assert_eq!(next_report(&mut startup, [Silent; 2]).stage, Stage::Starting);
    assert_eq!(startup.probes()[0].incarnation.get(), SINGLE.directory);
    assert_eq!(next_report(&mut startup, [Serves(OTHER), Empty]).stage, Stage::Joining);
    assert_eq!(startup.probes()[0].incarnation, NEW_DIRECTORY);
}

#[test]
fn restore_is_active_only_after_its_node_has_run() {
    for (source_epoch, expected) in [(OWN_LOG.epoch - 1, false), (OWN_LOG.epoch - 2, true)] {
        let report = next_report(&mut restored_server(source_epoch), [Silent; 2]);
        assert_eq!(report.is_restore_active, expected);
    }
}

#[test]
fn restore_stays_suspended_while_the_ensemble_that_has_served_elects_or_is_silent() {
    let old = Inventory { voter_count: 3, ..OTHER };
    for source_epoch in [OWN_LOG.epoch - 1, OWN_LOG.epoch - 2] {
        let mut startup = restored_server(source_epoch);
        assert!(next_report(&mut startup, [Silent; 2]).restore.is_some());
        for other in [Serves(old), Elects(old), Silent] {
            let report = next_report(&mut startup, [other, Silent]);
            assert_eq!(report.restore, None);
            assert!(report.suspended_restore.is_some());
            assert!(report.warnings.concat().contains("run `mv "), "{report:?}");
        }
    }
}

#[test]
fn observer_does_not_advise_removing_the_fences_of_voters_without_an_ensemble() {
    let mut startup = empty_observer();
    next_report(&mut startup, [Silent; 2]);
    let warning = next_report(&mut startup, [Empty; 2]).warnings.concat();
    assert!(warning.ends_with("no voter runs it yet; see their logs"), "{warning}");
}

#[test]
fn only_the_refusal_of_a_serving_rival_delays_a_start_and_only_for_some_seconds() {
    let (own, other) = (stored().members.cluster(), Some(ClusterId::new(OTHER.cluster)));
    for (cluster, serving, expected) in [(other, true, 6), (other, false, 1), (own, true, 1)] {
        let member = Some(StoredMember { log: Some(OWN_LOG), ..stored() });
        let servers = ServerList { own_id: 2, lines: lines(1..=3) };
        let mut startup =
            Startup::new(servers, ServerPaths::default(), DataDir { member, ..DataDir::default() });
        let reply = startup.probes()[0].reply(&waiting_status(NEW_DIRECTORY));
        let probe_replies = vec![ProbeReply { cluster, serving, ..reply }];
        let result = PollResult { probe_replies, ..PollResult::default() };
        let results = PollResults([("zk1:5003".to_owned(), Some(result))].into());
        let mut seconds = 0;
        while seconds < 10 {
            match startup.next_action(Duration::from_secs(seconds), &results) {
                Action::Poll { .. } => seconds += 1,
                Action::Start => break,
                _ => {}
            }
        }
        assert_eq!(seconds, expected);
    }
}

#[test]
fn server_reports_lost_data_only_until_it_joins() {
    let mut startup = server(lines(1..=3), DataDir { has_fence: true, ..DataDir::default() });
    assert!(next_report(&mut startup, [Silent; 2]).has_lost_data);
    startup.inputs.admitted_to = Some(ClusterId::new(OTHER.cluster));
    assert!(!report_at_start(&mut startup).has_lost_data);
}

#[test]
fn one_voter_of_three_waits_while_a_listed_voter_serves_another_ensemble() {
    let mut startup = sole_voter(true, None);
    let config = initial_config(&startup.servers, &[(2, 20), (3, 30)].into());
    startup.dir.member.as_mut().unwrap().members = config.membership;
    startup.inputs.inventory.as_mut().unwrap().voter_count = 3;
    let others = [Serves(OTHER), Silent];
    // The server first asks the others, and then reads its own data.
    next_report(&mut startup, others);
    next_report(&mut startup, others);
    let warning = next_report(&mut startup, others).warnings.concat();
    assert!(warning.contains("If you do not need this server's data"), "{warning}");
    assert_eq!(report_at_start(&mut startup).stage, Stage::Member);
}
