//! Which hosts of its ensemble a running node trusts.

use super::{initial_config, line, lines};
use crate::server_lines::report::{Report, ServerList, Stage};
use crate::server_lines::survey::{Answer, Survey};
use crate::server_lines::trusted_hosts::{EnsembleHosts, trust_lines, trust_members};
use crate::tls::quorum_tls_config;
use rcgen::{CertificateParams, KeyPair};
use std::path::Path;
use std::sync::Arc;
use std::time::{Duration, Instant};
use zabkeeper_core::types::{ClusterId, Epoch, Incarnation, NodeId, Txid};
use zabkeeper_core::zab::{Membership, RoleStatus, Status};
use zabkeeper_runtime_mio::tls::NodeTls;
use zabkeeper_zookeeper::zoo_cfg::{Properties, ZooConfig};

const MINUTE: Duration = Duration::from_secs(60);

/// A leader whose log records the lines of `zk1` and of one further host.
pub(super) fn leader(cluster: u64, version: u64, other_id: u32) -> Answer {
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

fn quorum_tls(dir: &Path) -> NodeTls {
    let key = KeyPair::generate().unwrap();
    let params = CertificateParams::new(["zk1".to_owned()]).unwrap();
    let store = dir.join("store.pem");
    std::fs::write(&store, key.serialize_pem() + &params.self_signed(&key).unwrap().pem()).unwrap();
    let text = format!(
        "dataDir=/d\nclientPort=1\nsslQuorum=true\nserver.1=zk1:2888:3888\nserver.2=zk2:2888:3888\n\
         ssl.quorum.keyStore.location={0}\nssl.quorum.trustStore.location={0}",
        store.display()
    );
    let properties = Properties::parse("zoo.cfg", text.as_bytes()).unwrap();
    let config = ZooConfig::with_unsupported_keys(properties, None).unwrap();
    quorum_tls_config(&config, 1).unwrap().open().unwrap()
}

#[test]
fn lines_and_members_are_trusted_except_for_the_loopback_of_a_single_server() {
    let dir = tempfile::tempdir().unwrap();
    let tls = quorum_tls(dir.path());
    let trusted_with = |hosts: &[&str]| {
        let lines = (1..).zip(hosts.iter().copied().map(line)).collect();
        trust_lines(Some(&tls), &ServerList { own_id: 1, lines });
        tls.trusted_hosts().join(" ")
    };
    assert_eq!(trusted_with(&["zk1"]), "zk1");
    assert_eq!(trusted_with(&["127.0.0.1"]), "");
    assert_eq!(trusted_with(&["127.0.0.1"; 2]), "127.0.0.1");
    trust_members(Some(&tls), [leader(1, 5, 3).status.membership.as_ref()]);
    assert_eq!(trusted_with(&["zk1", "zk2"]), "zk1 zk2 zk3");
}
