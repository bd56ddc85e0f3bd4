//! Single decisions of the planner, and what it tells the operator.

use super::machine::waiting_status;
use super::{initial_config, line, lines};
use crate::server_lines::advice::{ServerPaths, describe_differences, describe_lost_quorum};
use crate::server_lines::planner::{Planner, is_planned_role_change, is_planner_active};
use crate::server_lines::readiness::{is_superseded, may_rejoin};
use crate::server_lines::record::{Record, keep_lines};
use crate::server_lines::report::{Lines, Report, ServerLine, ServerList, Stage};
use crate::server_lines::survey::{Answer, Survey};
use std::assert_matches;
use std::collections::BTreeMap;
use std::sync::Arc;
use zabkeeper_core::types::{ChangeId, ClusterId, Epoch, Incarnation, Micros, NodeId, Txid};
use zabkeeper_core::zab::{
    AdminRequest, ChangeRequest, ChangeStep, FollowerStatus, MIN_RECONFIG_LEVEL, Member,
    MemberKind, Membership, RoleStatus, Status, TargetRole,
};

/// Servers whose changes complete at once. The member n1 leads.
pub(super) struct Ensemble {
    members: Membership,
    /// The directory and the report of the server on each host. The directory of nN is N.
    servers: BTreeMap<String, (u64, Report)>,
}

impl Ensemble {
    /// As release 0.4.0 leaves it: nN is on the host `zkN`, and the log has no lines.
    fn upgraded(ids: impl IntoIterator<Item = u32>, file: &Lines) -> Self {
        let member = |(id, line): (u32, ServerLine)| {
            let (addresses, incarnation) = (line.addresses(), Some(Incarnation::new(id.into())));
            (NodeId::new(id), Member { addresses, incarnation, ..Member::initial("", "") })
        };
        let members = lines(ids).into_iter().map(member).collect();
        let members = Membership::new(Txid::first(Epoch::new(1)), ClusterId::new(1), members);
        let mut ensemble =
            Self { members: members.with_level(MIN_RECONFIG_LEVEL), servers: [].into() };
        for node in ensemble.members.clone().voters() {
            ensemble.run(node.get(), node.get().into(), file);
        }
        ensemble
    }

    pub(super) fn settled(count: u32) -> Self {
        let mut ensemble = Self::upgraded(1..=count, &lines(1..=count));
        assert_eq!(ensemble.settle(), [""; 0]);
        ensemble
    }

    /// Starts a server on the host `zkN`.
    fn run(&mut self, id: u32, directory: u64, file: &Lines) -> &mut Report {
        let mut servers = ServerList { own_id: id, lines: file.clone() };
        servers.lines.entry(id).or_insert(line(&format!("zk{id}")));
        let host = format!("zk{id}");
        self.servers.insert(host.clone(), (directory, Report::new(&servers, Stage::Joining)));
        &mut self.servers.get_mut(&host).unwrap().1
    }

    fn edit(&mut self, ids: &[u32], file: &Lines) {
        for id in ids {
            self.run(*id, self.servers[&format!("zk{id}")].0, file);
        }
    }

    fn node_of(&self, directory: u64) -> Option<NodeId> {
        let mut members = self.members.members().iter();
        members.find(|(_, it)| it.incarnation == Some(Incarnation::new(directory))).map(|it| *it.0)
    }

    fn status(&self, directory: u64) -> Status {
        let incarnation = Incarnation::new(directory);
        let Some(node) = self.node_of(directory) else { return waiting_status(incarnation) };
        let last = self.members.version();
        Status { last, ..Status::initial(node, incarnation, Arc::new(self.members.clone())) }
    }

    pub(super) fn leader(&self) -> Status {
        let nodes = self.servers.values().filter_map(|(directory, _)| self.node_of(*directory));
        let followers = nodes.map(|node| FollowerStatus {
            node,
            client_addr: String::new(),
            matched: Txid::ZERO,
            lag: 0,
            heard: Micros::new(0),
            ready: true,
        });
        let role = RoleStatus::Leading { established: true };
        Status { role, followers: followers.collect(), ..self.status(1) }
    }

    fn survey(&self) -> Survey {
        let answers = self.servers.iter().map(|(host, (directory, report))| {
            let stage = self.node_of(*directory).map_or(Stage::Joining, |_| Stage::Member);
            let report = Report { stage, ..report.clone() };
            (format!("{host}:5003"), Answer { status: self.status(*directory), report })
        });
        Survey { answers: answers.collect(), is_complete: true }
    }

    fn apply(&mut self, request: &ChangeRequest) {
        let version = self.members.version().next().unwrap();
        self.members = self.members.begin_change(version, request).unwrap();
        if self.members.changes().running().is_some() {
            self.members = self.members.finish_change(version.next().unwrap());
        }
    }

    /// A command `member`.
    fn command(&mut self, steps: &[ChangeStep]) {
        let (base, mut steps) = (self.members.version(), steps.to_vec());
        keep_lines(&self.members, &mut steps);
        self.apply(&ChangeRequest { id: ChangeId::new(base.counter()), base, steps });
    }

    /// Makes the most urgent change, and returns its description.
    fn step(&mut self) -> Option<String> {
        let changes = Planner::new(&self.leader(), &self.survey(), false).changes();
        let change = changes.into_iter().next()?;
        let AdminRequest::Change(request) = &change.request else { panic!("{change:?}") };
        self.apply(request);
        Some(change.kind.to_string())
    }

    /// Makes all changes, and returns those that do more than record the lines.
    fn settle(&mut self) -> Vec<String> {
        let mut texts = Vec::new();
        for _ in 0..20 {
            let Some(text) = self.step() else { return texts };
            texts.extend(Some(text).filter(|text| !text.starts_with("recording")));
        }
        panic!("the changes do not end: {texts:?}");
    }

    #[track_caller]
    fn assert_waits(&mut self, expected: &[&str]) {
        assert_eq!(self.settle(), [""; 0]);
        let (leader, survey) = (self.leader(), self.survey());
        let texts = describe_differences(&Planner::new(&leader, &survey, false), &paths());
        let is_expected = texts.iter().zip(expected).all(|(text, part)| text.contains(part));
        assert!(is_expected && texts.len() == expected.len(), "{texts:#?}");
    }
}

fn paths() -> ServerPaths {
    let (zoo_cfg, node_dir) = ("/etc/zoo.cfg".into(), "/my data".into());
    ServerPaths { zoo_cfg, node_dir, fences: vec!["/fence".into()], ..ServerPaths::default() }
}

const fn set_role(node: u32, role: TargetRole) -> ChangeStep {
    ChangeStep::SetRole { node: NodeId::new(node), role }
}

#[test]
fn lines_that_were_outdated_before_the_upgrade_change_nothing() {
    let mut ensemble = Ensemble::upgraded([1, 2, 4], &lines(1..=3));
    ensemble.run(3, 30, &lines(1..=3));
    let expected = [
        "and run `zabkeeper member add zk3:5003 --config /etc/zoo.cfg`",
        "n4 (server.4) has no line server.N. Add one, or run `zabkeeper member remove n4 --config",
        "n4 (server.4) runs with other lines for server.4",
    ];
    ensemble.assert_waits(&expected);
    ensemble.edit(&[1, 2], &lines([1, 2, 3, 5]));
    ensemble.run(5, 50, &lines([1, 2, 3, 5]));
    assert_eq!(ensemble.settle(), ["adding server.5", "promoting n5 (server.5)"]);
    ensemble.run(4, 40, &lines(1..=4));
    assert_eq!(ensemble.settle(), ["replacing n4 (server.4), whose server has no data"]);
}

#[test]
fn commands_stay_until_their_line_changes() {
    let mut ensemble = Ensemble::settled(5);
    ensemble.command(&[set_role(4, TargetRole::Learner)]);
    ensemble.command(&[set_role(5, TargetRole::Removed)]);
    let own_file = ServerList { own_id: 5, lines: lines(1..=5) };
    assert!(!may_rejoin(&ensemble.survey(), &own_file, false));
    ensemble.run(5, 50, &lines(1..=5));
    ensemble.assert_waits(&["only a changed line", "run `zabkeeper member promote n4"]);
    ensemble.edit(&[1, 2], &lines(1..=4));
    assert_eq!(ensemble.settle(), [""; 0]);
    assert!(may_rejoin(&ensemble.survey(), &own_file, false));
    assert!(!may_rejoin(&ensemble.survey(), &own_file, true));
    ensemble.edit(&[1, 2], &lines(1..=5));
    assert_eq!(ensemble.settle(), ["adding server.5", "promoting n6 (server.5)"]);
}

#[test]
fn commands_that_remove_the_member_with_the_lines_keep_them() {
    let addresses = line("zk1").addresses();
    let add =
        ChangeStep::Add { directory: Incarnation::new(9), addresses, kind: MemberKind::Voter };
    let set = ChangeStep::SetAddresses { node: NodeId::new(2), addresses: line("zk9").addresses() };
    for more_steps in [vec![], vec![add.clone()], vec![add, set]] {
        let mut ensemble = Ensemble::settled(3);
        let record = Record::read(&ensemble.members).unwrap();
        ensemble.command(&[vec![set_role(1, TargetRole::Removed)], more_steps].concat());
        assert_eq!(Record::read(&ensemble.members), Some(record));
    }
}

#[test]
fn former_machine_does_not_replace_the_one_that_a_command_has_chosen() {
    let mut ensemble = Ensemble::settled(3);
    let mut addresses = line("zk9").addresses();
    addresses.set("server", "server.2");
    ensemble.command(&[ChangeStep::SetAddresses { node: NodeId::new(2), addresses }]);
    ensemble.run(2, 20, &lines(1..=3));
    ensemble
        .assert_waits(&["other addresses than its line. Start it, or run `zabkeeper member re"]);
}

#[test]
fn address_of_a_command_gives_way_to_an_unchanged_line_only_after_a_while() {
    let mut ensemble = Ensemble::settled(3);
    let mut addresses = line("zk9").addresses();
    addresses.set("server", "server.2");
    ensemble.command(&[ChangeStep::SetAddresses { node: NodeId::new(2), addresses }]);
    let changes = Planner::new(&ensemble.leader(), &ensemble.survey(), false).changes();
    assert_matches!(&changes[..], [change] if !change.delay.is_zero(), "{changes:?}");
    ensemble.servers.insert("zk9".into(), ensemble.servers["zk2"].clone());
    ensemble.assert_waits(&["has the address zk9:2888, but its line has zk2:2888"]);
}

#[test]
fn removed_observer_returns_only_without_data() {
    let mut file = lines(1..=4);
    file.get_mut(&4).unwrap().is_observer = true;
    let mut ensemble = Ensemble::upgraded(1..=3, &file);
    ensemble.assert_waits(&["added once it answers at zk4:5003, without data"]);
    assert!(!may_rejoin(&ensemble.survey(), &ServerList { own_id: 4, lines: file.clone() }, false));
    ensemble.run(4, 40, &file);
    assert_eq!(ensemble.settle(), ["adding server.4"]);
}

#[test]
fn one_file_changes_nothing_and_does_not_prevent_a_replacement() {
    let mut ensemble = Ensemble::settled(3);
    ensemble.run(4, 40, &lines(1..=4));
    ensemble.edit(&[2], &lines(1..=4));
    ensemble.assert_waits(&["n2 (server.2) runs with other lines for server.4. They count once 2"]);
    ensemble.run(3, 30, &lines(1..=3));
    assert_eq!(ensemble.settle(), ["replacing n3 (server.3), whose server has no data"]);
}

#[test]
fn empty_server_needs_the_myid_of_its_line_and_an_absent_member() {
    let mut ensemble = Ensemble::settled(3);
    ensemble.run(3, 30, &lines(1..=3)).servers.own_id = 2;
    ensemble.assert_waits(&["the server at zk3:5003 has the myid 2; give it 3"]);

    let mut moved = lines(1..=3);
    moved.insert(3, line("zk9"));
    ensemble.run(3, 3, &lines(1..=3));
    ensemble.edit(&[1, 2, 3], &moved);
    ensemble.run(9, 30, &moved).servers = ServerList { own_id: 3, lines: moved.clone() };
    ensemble
        .assert_waits(&["zk9:5003 waits to replace n3 (server.3), but it still runs elsewhere"]);
    ensemble.servers.remove("zk3");
    assert_eq!(ensemble.settle(), ["replacing n3 (server.3), whose server has no data"]);
}

#[test]
fn own_host_counts_for_the_address_at_which_the_server_answers() {
    let mut ensemble = Ensemble::settled(2);
    let mut renamed = lines([1]);
    renamed.insert(2, line("typo"));
    ensemble.edit(&[1], &renamed);
    ensemble.assert_waits(&["n1 (server.1) runs with other lines for server.2"]);
    let server = ensemble.servers.remove("zk2").unwrap();
    ensemble.servers.insert("typo".into(), server);
    assert_eq!(ensemble.settle(), ["setting the addresses of n2 (server.2)"]);
}

#[test]
fn voters_change_only_with_a_running_majority_of_the_listed_ones() {
    let mut ensemble = Ensemble::settled(1);
    ensemble.edit(&[1], &lines(1..=5));
    ensemble.run(2, 20, &lines(1..=5));
    assert_eq!(ensemble.settle(), ["adding server.2"]);
    ensemble.run(3, 30, &lines(1..=5));
    assert_eq!(ensemble.settle(), ["adding server.3", "promoting n2 (server.2) and n3 (server.3)"]);
    ensemble.assert_waits(&["added once it answers at zk4:5003", "at zk5:5003"]);
}

#[test]
fn majority_with_files_of_zookeeper_is_not_added() {
    let mut ensemble = Ensemble::settled(1);
    ensemble.edit(&[1], &lines(1..=3));
    ensemble.run(2, 20, &lines(1..=3)).has_zookeeper_data = true;
    ensemble.assert_waits(&["may be newer", "added once it answers"]);
    ensemble.run(3, 30, &lines(1..=3)).has_zookeeper_data = true;
    ensemble.assert_waits(&["may be newer", "may be newer"]);
    ensemble.run(3, 30, &lines(1..=3));
    assert_eq!(ensemble.settle()[0], "adding server.2 and server.3");
}

#[test]
fn lost_quorum_is_explained_with_a_command_on_the_newest_node() {
    let explain = |ensemble: &Ensemble, file: Lines| {
        let servers = ServerList { own_id: 1, lines: file };
        let (own, survey) = (ensemble.status(1), ensemble.survey());
        describe_lost_quorum(&own, &ensemble.members, &survey, &servers, &paths())
    };
    let mut ensemble = Ensemble::settled(3);
    ensemble.servers.retain(|host, _| host == "zk1");
    ensemble.run(2, 20, &lines(1..=3));
    assert_eq!(explain(&ensemble, lines(1..=3)), None);
    let text = explain(&ensemble, lines(1..=2)).unwrap();
    for part in [
        "n2 (server.2, zk2:3888), whose servers have no data",
        "n3 (server.3, zk3:3888), which the lines server.N no longer list; correct the lines",
    ] {
        assert!(text.contains(part) && !text.contains("zabkeeper recover"), "{text}");
    }
    ensemble.run(3, 30, &lines(1..=3));
    let text = explain(&ensemble, lines(1..=3)).unwrap();
    let command = "`zabkeeper recover --data-dir '/my data' --yes --config /etc/zoo.cfg`";
    assert!(text.contains(command), "{text}");
}

#[test]
fn line_that_a_renumbered_member_leaves_gets_a_new_member() {
    let mut ensemble = Ensemble::settled(1);
    ensemble.run(3, 1, &lines(1..=3));
    ensemble.run(1, 10, &lines(1..=3));
    ensemble.run(2, 20, &lines(1..=3));
    let expected = ["setting the addresses of n1 (server.3)", "adding server.1 and server.2"];
    assert_eq!(ensemble.settle()[..2], expected);
}

#[test]
fn member_does_not_move_to_a_copy_while_it_runs_at_its_address() {
    let mut ensemble = Ensemble::settled(3);
    let mut moved = lines(1..=3);
    moved.insert(3, line("zk9"));
    ensemble.edit(&[1, 2], &moved);
    ensemble.run(9, 3, &moved).servers = ServerList { own_id: 3, lines: moved.clone() };
    let own_file = ServerList { own_id: 1, lines: moved };
    assert!(ensemble.survey().locate(&ensemble.leader(), &own_file).is_empty());
    assert_eq!(ensemble.settle(), [""; 0]);
    ensemble.servers.remove("zk3");
    assert_eq!(ensemble.survey().locate(&ensemble.leader(), &own_file).len(), 1);
    assert_eq!(ensemble.settle(), ["setting the addresses of n3 (server.3)"]);
}

#[test]
fn first_members_have_their_numbers_and_record_the_lines() {
    let mut file = lines([0, 4, 7]);
    file.insert(9, ServerLine { is_observer: true, ..line("[::1]") });
    let servers = ServerList { own_id: 4, lines: file.clone() };
    let config = initial_config(&servers, &[(0, 10), (7, 17)].into());
    let members = config.membership.members().iter();
    let names: Vec<_> = members.map(|(node, it)| (node.get(), it.server_id().unwrap())).collect();
    assert_eq!((config.node.get(), names), (5, vec![(1, 0), (5, 4), (8, 7)]));
    assert_eq!(Record::read(&config.membership), Some(Record { lines: file, pending: [9].into() }));
}

#[test]
fn planner_is_active_until_it_has_promoted_its_learners() {
    let has_changed_roles = |members: &Membership| {
        members.changes().recent.iter().any(|change| is_planned_role_change(change.id))
    };
    let mut ensemble = Ensemble::settled(1);
    ensemble.edit(&[1], &lines(1..=5));
    ensemble.run(2, 20, &lines(1..=5));
    assert_eq!(ensemble.settle(), ["adding server.2"]);
    assert!(is_planner_active(&ensemble.members) && !has_changed_roles(&ensemble.members));
    ensemble.run(3, 30, &lines(1..=5));
    ensemble.settle();
    assert!(!is_planner_active(&ensemble.members) && has_changed_roles(&ensemble.members));
}

#[test]
fn voters_are_removed_only_while_a_majority_of_the_remaining_ones_runs() {
    let mut ensemble = Ensemble::settled(5);
    ensemble.edit(&[1, 2, 3], &lines(1..=3));
    assert_eq!(ensemble.step().unwrap(), "recording the majority's new lines server.N");
    ensemble.servers.remove("zk2");
    ensemble.servers.remove("zk3");
    assert_eq!(ensemble.settle(), [""; 0]);
    ensemble.run(2, 2, &lines(1..=3));
    assert_eq!(ensemble.settle(), ["removing n4 (server.4) and n5 (server.5)"]);
}

#[test]
fn displaced_member_does_not_move_to_a_silent_line_unless_it_is_in_the_way() {
    let mut ensemble = Ensemble::settled(3);
    let mut moved = lines(1..=3);
    moved.insert(3, line("zk9"));
    ensemble.edit(&[1, 2], &moved);
    ensemble.run(3, 30, &moved);
    assert_eq!(ensemble.settle(), [""; 0]);
}

#[test]
fn joining_server_with_the_directory_of_a_member_is_not_added() {
    let mut ensemble = Ensemble::settled(3);
    ensemble.edit(&[1, 2, 3], &lines(1..=4));
    ensemble.settle();
    ensemble.run(4, 3, &lines(1..=4));
    let mut survey = ensemble.survey();
    survey.answers.get_mut("zk4:5003").unwrap().report.stage = Stage::Joining;
    assert_eq!(Planner::new(&ensemble.leader(), &survey, false).changes(), []);
}

#[test]
fn lagging_node_is_superseded_only_once_the_newer_members_lack_it() {
    let mut ensemble = Ensemble::settled(5);
    let lagging = ensemble.status(5);
    ensemble.command(&[set_role(4, TargetRole::Learner)]);
    assert!(!is_superseded(&lagging, &ensemble.survey()));
    ensemble.command(&[set_role(5, TargetRole::Removed)]);
    assert!(is_superseded(&lagging, &ensemble.survey()));
}
