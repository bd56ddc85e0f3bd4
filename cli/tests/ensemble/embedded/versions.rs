//! The guide's procedures for a changed `apply` and for a rollback.

use super::support::{forgetful, handle, options, start};
use crate::cli_support::wait_until;
use crate::support::{TestEnsemble, TestNode};
use serde::de::DeserializeOwned;
use serde::{Deserialize, Serialize};
use serde_json::json;
use std::fmt::Debug;
use zabkeeper_machine::{EntryMeta, Machine};
use zabkeeper_runtime_mio::Node;

/// Grants this number of calls.
#[derive(Clone, Default, Debug, Serialize, Deserialize)]
struct Quota<const LIMIT: u64> {
    calls: u64,
}

impl<const LIMIT: u64> Machine for Quota<LIMIT> {
    const NAME: &'static str = "quota";
    type Command = ();
    type Response = bool;

    fn apply(&mut self, _: EntryMeta, (): ()) -> bool {
        let is_granted = self.calls < LIMIT;
        self.calls += u64::from(is_granted);
        is_granted
    }
}

/// The next version of an unlimited [`Quota`], with a new field and a new command.
#[derive(Clone, Default, Debug, Serialize, Deserialize)]
struct WithBans {
    calls: u64,
    #[serde(default, skip_serializing_if = "Vec::is_empty")]
    banned: Vec<String>,
}

impl Machine for WithBans {
    const NAME: &'static str = "quota";
    /// `None` has the encoding of the old command.
    type Command = Option<String>;
    type Response = bool;

    fn apply(&mut self, _: EntryMeta, ban: Option<String>) -> bool {
        match ban {
            Some(user) => self.banned.push(user),
            None => self.calls += 1,
        }
        true
    }
}

/// Keeps its last command, so a new field of `T` is one of both the command and the state.
#[derive(Clone, Default, Debug, Serialize, Deserialize)]
struct Last<T>(T);

impl<T: Clone + Default + Debug + Serialize + DeserializeOwned + Send + 'static> Machine
    for Last<T>
{
    const NAME: &'static str = "last";
    type Command = T;
    type Response = ();

    fn apply(&mut self, _: EntryMeta, command: T) {
        self.0 = command;
    }
}

#[derive(Clone, Default, Debug, Serialize, Deserialize)]
struct Booking {
    seat: u32,
}

#[derive(Clone, Default, Debug, Serialize, Deserialize)]
struct PaidBooking {
    seat: u32,
    #[serde(default, skip_serializing_if = "Option::is_none")]
    price: Option<u32>,
}

fn call<M: Machine<Command: Default>>(node: &Node<M>, count: usize) {
    for _ in 0..count {
        handle(node).propose(M::Command::default()).wait().unwrap();
    }
}

fn state<M: Machine>(node: &Node<M>) -> M {
    handle(node).read(M::clone).wait().unwrap()
}

fn has_warning(node: &TestNode) -> bool {
    let status = node.run(&["status"]).stdout;
    assert!(status.contains("revision"), "{status}");
    status.contains("its responses differ from those of n")
}

#[test]
fn changed_apply_leaves_the_past_alone_also_on_a_node_that_joins_later() {
    let ensemble = TestEnsemble::builder().nodes(3).build();
    let old = [0, 1, 2].map(|index| start::<Quota<5>>(&ensemble[index]));
    call(&old[0], 5);
    assert!(old.iter().all(|node| state(node).calls == 5));
    let mut new = Vec::new();
    for (index, node) in old.into_iter().enumerate() {
        drop(node);
        new.push(start::<Quota<3>>(&ensemble[index]));
        assert_eq!(state(&new[index]).calls, 5);
    }
    let joining = TestNode::new().with(json!({"Join": [ensemble[0].endpoint]}));
    new.push(Node::start(options(&joining).with_learner(true)).unwrap());
    for _ in 0..2 {
        assert!(new.iter().all(|node| state(node).calls == 5));
        assert!(!has_warning(&ensemble[0]));
        call(&new[0], 1);
    }
}

#[test]
fn status_warns_of_different_responses_until_the_node_is_replaced() {
    let ensemble = TestEnsemble::builder().nodes(2).build();
    let old = start::<Quota<5>>(&ensemble[0]);
    let new = start::<Quota<3>>(&ensemble[1]);
    call(&old, 5);
    assert_eq!(state(&new).calls, 3);
    wait_until("status warns", || has_warning(&ensemble[0]));
    drop((old, new));
    let [right, wrong] = [0, 1].map(|index| start::<Quota<3>>(&ensemble[index]));
    call(&right, 1);
    assert_eq!(state(&wrong).calls, 3);
    assert!(has_warning(&ensemble[0]), "the warning outlasts the epoch");

    let wrong_id = wrong.handle().status().unwrap().node;
    handle(&right).remove_member(wrong_id).wait().unwrap();
    let joining = TestNode::new().with(json!({"Join": [ensemble[0].endpoint]}));
    let replacement = Node::<Quota<3>>::start(options(&joining).with_learner(true)).unwrap();
    assert_eq!(state(&replacement).calls, 5);
    assert!(!has_warning(&ensemble[0]));
}

/// Returns a leader whose checkpoint has a field of the new version, and a node that will join it.
fn leader_with_a_ban(ensemble: &TestEnsemble) -> (Node<WithBans>, TestNode) {
    handle(&start::<WithBans>(&ensemble[0])).propose(Some("eve".into())).wait().unwrap();
    (start(&ensemble[0]), TestNode::new().with(json!({"Join": [ensemble[0].endpoint]})))
}

#[test]
fn old_version_stops_at_a_command_with_a_new_field_and_catches_up_after_its_upgrade() {
    let ensemble = TestEnsemble::builder().nodes(1).build();
    let leader = start::<Last<PaidBooking>>(&ensemble[0]);
    let joining = TestNode::new().with(json!({"Join": [ensemble[0].endpoint]}));
    let old = Node::<Last<Booking>>::start(options(&joining).with_learner(true)).unwrap();
    handle(&leader).propose(PaidBooking { seat: 1, price: None }).wait().unwrap();
    assert_eq!(state(&old).0.seat, 1);
    handle(&leader).propose(PaidBooking { seat: 2, price: Some(9) }).wait().unwrap();
    assert!(handle(&old).read(|_| ()).wait().is_err());
    let reason = old.wait().to_string();
    assert!(reason.contains("a command that only a newer version"), "{reason}");
    assert_eq!(state(&start::<Last<PaidBooking>>(&joining)).0.price, Some(9));
}

#[test]
fn old_version_does_not_start_with_a_new_field_in_its_log() {
    let test_node = TestNode::new();
    let node = start::<Last<PaidBooking>>(&test_node);
    for price in [Some(9), None] {
        handle(&node).propose(PaidBooking { seat: 1, price }).wait().unwrap();
    }
    drop(node);
    let error = Node::<Last<Booking>>::start(options(&test_node)).unwrap_err();
    assert!(error.to_string().contains("a newer version of this program"), "{error}");
    assert_eq!(state(&start::<Last<PaidBooking>>(&test_node)).0.seat, 1);
}

#[test]
fn node_halts_if_it_cannot_decode_the_leaders_state_and_catches_up_after_its_upgrade() {
    let ensemble = TestEnsemble::builder().nodes(1).build();
    let (_leader, joining) = leader_with_a_ban(&ensemble);
    let old = Node::<Quota<5>>::start(options(&joining).with_learner(true)).unwrap();
    let reason = old.wait().to_string();
    assert!(reason.contains("unknown field `banned`"), "{reason}");
    let upgraded = start::<WithBans>(&joining);
    assert_eq!(state(&upgraded).banned, ["eve"]);
}

#[test]
fn rollback_works_until_a_new_field_is_used_and_then_loses_nothing() {
    type Old = Quota<{ u64::MAX }>;
    let ensemble = forgetful(1).build();
    call(&start::<WithBans>(&ensemble[0]), 2);
    assert_eq!(state(&start::<Old>(&ensemble[0])).calls, 2);

    let node = start::<WithBans>(&ensemble[0]);
    handle(&node).propose(Some("eve".into())).wait().unwrap();
    call(&node, 30);
    drop(node);
    let error = Node::<Old>::start(options(&ensemble[0])).unwrap_err();
    assert!(error.to_string().contains("unknown field `banned`"), "{error}");
    assert_eq!(state(&start::<WithBans>(&ensemble[0])).banned, ["eve"]);
}
