//! What a running node decides about its own address, imported sessions, and its exit.

use super::planner::Ensemble;
use super::trusted_hosts::leader;
use super::{line, lines};
use crate::published::StartupResult;
use crate::server_lines::advice::ServerPaths;
use crate::server_lines::effect::Effect;
use crate::server_lines::inventory::{NodeState, Usage};
use crate::server_lines::poller::{PollResult, PollResults};
use crate::server_lines::reconciler::{Action, Reconciler};
use crate::server_lines::report::ServerList;
use crate::server_lines::stored::HOST_FILE;
use std::time::Duration;
use zabkeeper_core::types::{Epoch, Txid};
use zabkeeper_core::zab::Status;

/// A node that has moved to `host`, and whose log has the host `zk1`.
fn moved_node(host: &str, stored_host: Option<&str>) -> Reconciler {
    let mut servers = leader(1, 5, 2).report.servers;
    servers.lines.insert(1, line(host));
    let stored_host = stored_host.map(String::from);
    let start = StartupResult { has_moved: true, stored_host, ..StartupResult::default() };
    Reconciler::new(servers, ServerPaths::default(), start)
}

fn first_server_of(count: u32) -> Reconciler {
    let servers = ServerList { own_id: 1, lines: lines(1..=count) };
    Reconciler::new(servers, ServerPaths::default(), StartupResult::default())
}

fn node_state(status: Status) -> NodeState {
    NodeState { status, usage: Usage::UNKNOWN, outdated_members: Vec::new(), pending_members: None }
}

fn next_effects(reconciler: &mut Reconciler, log_end: u64) -> Vec<Effect> {
    let mut status = leader(1, 5, 2).status;
    status.last = Txid::new(Epoch::new(1), log_end).unwrap();
    status.durable = status.last;
    let node = node_state(status);
    let effect = |action| match action {
        Action::Effect(effect) => Some(effect),
        _ => None,
    };
    let actions = reconciler.step(Duration::ZERO, &node, &PollResults::default());
    actions.into_iter().filter_map(effect).collect()
}

#[test]
fn log_replaces_a_stored_host_but_not_one_from_the_own_line() {
    for (stored_host, expected) in [(Some("old"), true), (None, false)] {
        let stores_host = next_effects(&mut moved_node("old", stored_host), 9)
            .iter()
            .any(|effect| matches!(effect, Effect::WriteFile(HOST_FILE, host) if host == "zk1"));
        assert_eq!(stores_host, expected, "{stored_host:?}");
    }
}

#[test]
fn move_ends_once_the_log_has_the_addresses_of_the_lines() {
    for (host, has_ended) in [("zk1", true), ("new", false)] {
        let mut reconciler = moved_node(host, None);
        let effects = next_effects(&mut reconciler, 9);
        let allows_all =
            effects.iter().any(|effect| matches!(effect, Effect::AllowAddresses(None)));
        assert_eq!(allows_all, has_ended, "{host}");
        let saves = |effect: &Effect| matches!(effect, Effect::SaveAddresses(_));
        assert!(!effects.iter().any(saves), "{host}");
        assert_eq!(next_effects(&mut reconciler, 10).iter().any(saves), has_ended, "{host}");
    }
}

#[test]
fn leader_keeps_imported_sessions_for_half_a_minute_if_a_member_is_absent() {
    for (present_count, expected) in [(2, [true, true, false]), (3, [false; 3])] {
        let mut node = node_state(Ensemble::settled(3).leader());
        node.status.followers.truncate(present_count);
        let mut reconciler = first_server_of(3);
        let keeps_sessions = [0, 29, 30].map(Duration::from_secs).map(|now| {
            let actions = reconciler.step(now, &node, &PollResults::default());
            actions.iter().any(|action| matches!(action, Action::KeepImportedSessionsAlive))
        });
        assert_eq!(keeps_sessions, expected, "{present_count} members are present");
    }
}

#[test]
fn refused_node_asks_the_others_before_it_sets_its_data_aside() {
    let reconciler = first_server_of(2);
    let mut results = PollResults::default();
    assert!(matches!(reconciler.step_after_exit(&results)[..], [Action::Poll(..)]));
    results.0.insert("zk2:5003".to_owned(), None);
    assert!(matches!(reconciler.step_after_exit(&results)[..], [Action::Poll(..)]));
    let refusal = PollResult { is_unlisted: true, ..PollResult::default() };
    results.0.insert("zk2:5003".to_owned(), Some(refusal));
    let actions = reconciler.step_after_exit(&results);
    assert!(matches!(actions[..], [.., Action::SetDataAside, Action::Exit { must_restart: true }]));
}
