//! Which hosts of its ensemble a running node trusts.

use super::{initial_config, lines};
use crate::server::server_lines::report::{Report, ServerList, Stage};
use crate::server::server_lines::survey::{Answer, Survey};
use crate::server::server_lines::trusted_hosts::EnsembleHosts;
use std::sync::Arc;
use std::time::{Duration, Instant};
use zabkeeper_core::types::{ClusterId, Epoch, Incarnation, NodeId, Txid};
use zabkeeper_core::zab::{Membership, RoleStatus, Status};

const MINUTE: Duration = Duration::from_secs(60);

/// A leader whose log records the lines of `zk1` and of one further host.
fn leader(cluster: u64, version: u64, other_id: u32) -> Answer {
    let servers = ServerList { own_id: 1, lines: lines([1, other_id]) };
    let members = initial_config(&servers, &[].into()).membership.members().clone();
    let version = Txid::new(Epoch::new(1), version).unwrap();
    let members = Arc::new(Membership::new(version, ClusterId::new(cluster), members));
    let mut status = Status::initial(NodeId::new(1), Incarnation::new(1), members);
    status.role = RoleStatus::Leading { established: true };
    Answer { status, report: Report::new(&servers, Stage::Member) }
}

#[test]
fn only_a_newer_log_of_the_same_ensemble_adds_hosts() {
    let trusted_after = |answer| {
        let survey = Survey { answers: [(String::new(), answer)].into(), is_complete: true };
        let mut hosts = EnsembleHosts::new(None, Instant::now());
        hosts.update(&leader(1, 5, 2).status, &survey, Instant::now());
        Vec::from_iter(hosts.hosts()).join(" ")
    };
    assert_eq!(trusted_after(leader(1, 6, 3)), "zk1 zk2 zk3");
    assert_eq!(trusted_after(leader(1, 4, 3)), "zk1 zk2");
    assert_eq!(trusted_after(leader(2, 6, 3)), "zk1 zk2");
}

#[test]
fn former_host_is_dropped_only_after_a_period_of_service() {
    let start = Instant::now();
    let mut hosts = EnsembleHosts::new(Some(&leader(1, 4, 3).status.membership), start);
    let mut trusted_after = |role, elapsed| {
        let mut status = leader(1, 5, 2).status;
        status.role = role;
        hosts.update(&status, &Survey::default(), start + elapsed);
        Vec::from_iter(hosts.hosts()).join(" ")
    };
    let leading = RoleStatus::Leading { established: true };
    assert_eq!(trusted_after(RoleStatus::Looking, MINUTE), "zk1 zk2 zk3");
    assert_eq!(trusted_after(leading, MINUTE + Duration::from_secs(1)), "zk1 zk2 zk3");
    assert_eq!(trusted_after(leading, 2 * MINUTE), "zk1 zk2");
}
