//! Decisions about a listed server on which `recover` or `restore` has run.

use super::verdict::Other::{Elects, Empty, Serves, Silent};
use super::verdict::{OTHER, survey};
use super::{initial_config, line, lines};
use crate::server_lines::inventory::{Inventory, LogSummary, to_txid};
use crate::server_lines::newer_data::{ListedLogs, must_suspend};
use crate::server_lines::poller::{PollResult, PollResults};
use crate::server_lines::report::{Report, ServerList, Stage};
use crate::server_lines::survey::{Answer, Survey};
use crate::server_lines::verdict::must_step_back;
use std::sync::Arc;
use zabkeeper_core::types::{Epoch, Txid, WallTime};
use zabkeeper_core::zab::{Entry, EntryBody, Log, LogBase, Membership, Position, RoleStatus};
use zabkeeper_runtime_mio::recovery::parts::{EpochSummary, RestorePoint};

pub(super) const OWN_LOG: LogSummary = LogSummary {
    cluster: 7,
    directory: 1,
    is_voter: true,
    epoch: 3,
    revision: 20,
    last: [3, 5],
    committed: [3, 5],
    epoch_digest: None,
};

/// Comes from a backup at the end of [`OWN_LOG`].
pub(super) fn restore_point() -> RestorePoint {
    RestorePoint {
        cluster: 9,
        first_revision: 1000,
        source_cluster: Some(OWN_LOG.cluster),
        source_epoch: OWN_LOG.epoch,
        source_revision: OWN_LOG.revision,
        source_log: Vec::new(),
    }
}

fn may_join(own: LogSummary, point: RestorePoint, is_restore_active: bool) -> bool {
    let (servers, survey) = (
        ServerList { own_id: 1, lines: lines(1..=3) },
        Survey { is_complete: true, ..Survey::default() },
    );
    let report =
        Report { restore: Some(point), is_restore_active, ..Report::new(&servers, Stage::Member) };
    ListedLogs::find(own, Report::new(&servers, Stage::Starting), &survey).may_join(&report)
}

/// Builds a log with `counts[0]` entries in epoch 1, `counts[1]` in epoch 2, and so on.
fn log(counts: &[u64]) -> Log {
    let membership = Arc::new(Membership::initial([].into()));
    let mut log = Log::new(LogBase { at: Position::ZERO, membership });
    for (epoch, count) in (1..).zip(counts) {
        for counter in 1..=*count {
            let txid = Txid::new(Epoch::new(epoch), counter).unwrap();
            let body = EntryBody::Command(b"x".as_slice().into());
            log.append(Entry::new(log.last(), txid, WallTime::default(), None, body)).unwrap();
        }
    }
    log
}

fn pruned(mut log: Log, count: usize) -> Log {
    let base = log.iter().nth(count - 1).unwrap().position();
    log.prune(base);
    log
}

#[test]
fn server_joins_by_itself_only_if_the_recovered_log_was_its_own_and_at_least_as_long() {
    for (source_cluster, source_epoch, source_revision, is_restore_active, expected) in [
        (Some(7), 3, 20, true, true),
        (Some(7), 4, 21, true, true),
        (Some(7), 4, 19, true, false),
        (Some(7), 2, 21, true, false),
        (Some(8), 3, 20, true, false),
        (Some(7), 3, 20, false, false),
    ] {
        let point =
            RestorePoint { source_cluster, source_epoch, source_revision, ..restore_point() };
        assert_eq!(may_join(OWN_LOG, point.clone(), is_restore_active), expected, "{point:?}");
    }
}

#[test]
fn server_waits_if_the_recovered_log_has_other_entries() {
    let own_log = log(&[10, 5, 5]);
    let epoch_digest = EpochSummary::of(&own_log, own_log.last().txid).first_digest;
    for (case, source, expected) in [
        ("equal", log(&[10, 5, 5]), true),
        ("longer", log(&[10, 5, 6, 9]), true),
        ("epoch ends earlier", log(&[10, 5, 4, 9]), false),
        ("epoch is missing", log(&[10, 5, 0, 9]), false),
        ("epoch was used twice", log(&[10, 4, 9]), false),
        ("begins within the epoch", pruned(log(&[10, 5, 5, 9]), 17), true),
        ("begins at an earlier end of the epoch", pruned(log(&[10, 5, 4, 9]), 19), false),
        ("begins after the epoch", pruned(log(&[10, 5, 5, 9]), 22), true),
    ] {
        let point = RestorePoint { source_log: EpochSummary::list(&source), ..restore_point() };
        assert_eq!(
            may_join(LogSummary { epoch_digest, ..OWN_LOG }, point, true),
            expected,
            "{case}"
        );
    }
}

const SOURCE: Inventory = Inventory { cluster: OWN_LOG.cluster, voter_count: 3, ..OTHER };

fn recovery_point() -> RestorePoint {
    RestorePoint { source_log: EpochSummary::list(&log(&[10, 5, 5])), ..restore_point() }
}

#[test]
fn new_backup_yields_to_any_running_ensemble_and_an_active_recovery_to_none() {
    let servers = ServerList { own_id: 1, lines: lines(1..=3) };
    let result_of = |other| {
        let answer = survey([other, Silent]).answers.into_values().next();
        PollResult { answer, ..PollResult::default() }
    };
    // The columns are a new backup, one that has run, a new recovery, and one that has run.
    for (result, expected) in [
        (result_of(Serves(SOURCE)), [true, true, true, false]),
        (result_of(Elects(SOURCE)), [true, false, false, false]),
        (result_of(Serves(OTHER)), [true, false, false, false]),
        (PollResult { is_unlisted: true, ..PollResult::default() }, [true, false, false, false]),
        (result_of(Serves(Inventory { has_writes: false, ..OTHER })), [false; 4]),
        (result_of(Empty), [false; 4]),
        (result_of(Silent), [false; 4]),
    ] {
        let results = PollResults([("zk2:5003".to_owned(), Some(result))].into());
        let actual = [restore_point(), recovery_point()].map(|point| {
            [false, true].map(|has_run| must_suspend(&point, has_run, &servers, &results))
        });
        assert_eq!(actual.concat(), expected, "{results:?}");
    }
}

#[test]
fn only_recover_replaces_a_source_that_has_served_and_nothing_replaces_another_ensemble() {
    let (servers, survey) = (ServerList { own_id: 1, lines: lines(1..=3) }, Survey::default());
    let unrelated =
        RestorePoint { source_cluster: Some(8), first_revision: u64::MAX, ..recovery_point() };
    let points = [restore_point(), recovery_point(), unrelated];
    for (has_served, expected) in [(false, [true, true, false]), (true, [false, true, false])] {
        let report = Report { has_served, ..Report::new(&servers, Stage::Member) };
        let logs = ListedLogs::find(OWN_LOG, report, &survey);
        assert_eq!(points.each_ref().map(|point| logs.gives_way_to(point, false)), expected);
    }
}

#[test]
fn member_without_writes_yet_does_not_yield_to_a_suspended_backup_of_its_ensemble() {
    let servers = ServerList { own_id: 1, lines: lines(1..=3) };
    let own = Inventory { directory: 1, has_writes: false, ..SOURCE };
    for (source, expected) in [(own.cluster, false), (8, true)] {
        let mut survey = survey([Elects(OTHER), Silent]);
        let point = RestorePoint { source_cluster: Some(source), ..restore_point() };
        survey.answers.get_mut("zk2:5003").unwrap().report.suspended_restore = Some(point);
        assert_eq!(must_step_back(&own, &servers, &survey), expected);
    }
}

/// Whether `server.1`, which has served, gives way to its backup on `server.2`. There, the servers
/// `joined` of `line_count` have become voters, and `change` alters the answer.
fn gives_way(line_count: u32, joined: &[u32], change: impl Fn(&mut Answer)) -> bool {
    let mut survey = survey([Serves(OTHER), Silent]);
    let answer = survey.answers.get_mut("zk2:5003").unwrap();
    answer.report.servers.lines = lines(1..=line_count);
    let directories = joined.iter().map(|id| (*id, u64::from(*id))).collect();
    answer.status.membership = initial_config(&answer.report.servers, &directories).membership;
    answer.report.restore = Some(restore_point());
    answer.report.is_restore_active = true;
    change(answer);
    let servers = ServerList { own_id: 1, lines: lines(1..=line_count) };
    let report = Report { has_served: true, ..Report::new(&servers, Stage::Member) };
    ListedLogs::find(OWN_LOG, report, &survey).is_replaced()
}

#[test]
fn running_source_gives_way_to_a_backup_that_a_majority_serves() {
    assert!(gives_way(3, &[3], |_| {}));
    assert!(gives_way(5, &[3, 4], |_| {}));
}

#[test]
fn running_source_ignores_every_other_backup() {
    assert!(!gives_way(3, &[], |_| {}), "a sole voter");
    assert!(!gives_way(5, &[3], |_| {}), "a minority");
    assert!(!gives_way(3, &[1, 3], |_| {}), "a complete ensemble with the same names");
    assert!(!gives_way(3, &[3], |answer| answer.status.role = RoleStatus::Looking));
    assert!(!gives_way(3, &[3], |answer| answer.report.is_restore_active = false));
    assert!(!gives_way(3, &[3], |answer| {
        answer.report.servers.lines.insert(1, line("test1"));
    }));
    assert!(!gives_way(3, &[3], |answer| {
        answer.report.inventory.as_mut().unwrap().has_writes = false;
    }));
    assert!(!gives_way(3, &[3], |answer| {
        answer.report.restore.as_mut().unwrap().source_cluster = Some(8);
    }));
}

#[test]
fn entry_is_missing_only_beyond_the_longest_log_of_the_ensemble() {
    let servers = ServerList { own_id: 1, lines: lines(1..=3) };
    for (inventory, expected) in [(SOURCE, [false, false, true]), (OTHER, [false, true, true])] {
        let mut survey = survey([Elects(inventory), Silent]);
        survey.answers.get_mut("zk2:5003").unwrap().status.last = to_txid([3, 6]);
        let logs = ListedLogs::find(OWN_LOG, Report::new(&servers, Stage::Member), &survey);
        let actual = [OWN_LOG.last, [3, 6], [3, 7]].map(|entry| logs.lack(to_txid(entry)));
        assert_eq!(actual, expected, "{inventory:?}");
    }
}

#[test]
fn unrestored_ensemble_is_a_rival_only_of_a_minority_and_only_if_it_serves_with_writes() {
    let servers = ServerList { own_id: 1, lines: lines(1..=3) };
    let rival_id = |others| {
        let survey = survey(others);
        let logs = ListedLogs::find(OWN_LOG, Report::new(&servers, Stage::Starting), &survey);
        logs.serving_rival(&servers).map(|rival| rival.id)
    };
    assert_eq!(rival_id([Serves(OTHER), Silent]), Some(2));
    assert_eq!(rival_id([Serves(OTHER), Elects(SOURCE)]), None);
    assert_eq!(rival_id([Elects(OTHER), Silent]), None);
    assert_eq!(rival_id([Serves(Inventory { has_writes: false, ..OTHER }), Silent]), None);
}
