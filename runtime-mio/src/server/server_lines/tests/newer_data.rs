//! Decisions about a listed server on which `recover` has run.

use super::lines;
use crate::backup::RestorePoint;
use crate::server::server_lines::inventory::LogSummary;
use crate::server::server_lines::newer_data::ListedLogs;
use crate::server::server_lines::report::{Report, ServerList, Stage};
use crate::server::server_lines::survey::Survey;

#[test]
fn server_joins_by_itself_only_if_the_recovered_log_was_its_own_and_at_least_as_long() {
    let (servers, survey) = (ServerList { own_id: 1, lines: lines(1..=3) }, Survey::default());
    let own = LogSummary {
        cluster: 7,
        directory: 1,
        is_voter: true,
        epoch: 3,
        revision: 20,
        last: [3, 5],
        committed: [3, 5],
    };
    let logs = ListedLogs::find(own, None, &servers, &survey);
    for (source_cluster, source_epoch, source_revision, is_restore_active, expected) in [
        (Some(7), 3, 20, true, true),
        (Some(7), 4, 21, true, true),
        (Some(7), 4, 19, true, false),
        (Some(7), 2, 21, true, false),
        (Some(8), 3, 20, true, false),
        (Some(7), 3, 20, false, false),
    ] {
        let point = RestorePoint {
            cluster: 9,
            first_revision: 1000,
            source_cluster,
            source_epoch,
            source_revision,
        };
        let report = Report {
            restore: Some(point),
            is_restore_active,
            ..Report::new(&servers, Stage::Member)
        };
        assert_eq!(logs.may_join(&report), expected, "{report:?}");
    }
}
