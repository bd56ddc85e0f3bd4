//! Proves that the property test sends every operation. A new variant does not compile until it is
//! listed here, and then fails this test until `strategies.rs` generates it.

use super::isolation::initial_state;
use super::strategies;
use crate::api::{
    AccessCommand, AccessQuery, Command, Query, SessionCommand, Step, ZkCommand, ZkOp, ZkRead,
};
use alloc::collections::BTreeSet;
use alloc::vec::Vec;
use proptest::strategy::{Strategy, ValueTree};
use proptest::test_runner::TestRunner;

macro_rules! operations {
    ($($kind:ident: $($variant:ident)+;)+) => {
        const ALL_VARIANTS: &[&str] = &[$($(concat!(stringify!($kind), "::", stringify!($variant)),)+)+];

        $(impl Operation for $kind {
            fn variant(&self) -> &'static str {
                match self {
                    $(Self::$variant { .. } => concat!(stringify!($kind), "::", stringify!($variant)),)+
                }
            }
        })+
    };
}

trait Operation {
    fn variant(&self) -> &'static str;
}

operations! {
    Command: Add Set Delete Clear Txn DeleteExpired Session Sequenced ZooKeeper Expiry Access AsCaller
        WithCredential Undelete;
    Step: Check CheckNoAcl Get Add AddSequential Set Delete;
    SessionCommand: Open Attach End Claim;
    ZkCommand: Open Resume Write OpenWithDerivedPassword;
    ZkOp: Create Delete SetData SetAcl Check Fail;
    AccessCommand: AddUser DeleteUser AddToken RevokeToken SetCertificateNames GrantRole RevokeRole
        AddRole DeleteRole AddGrants RemoveGrants SetMode;
    Query: Get List Session Sessions Watch ZooKeeper Access AsCaller WithCredential PartialList
        SessionKeys Acl;
    ZkRead: Nothing Exists GetData GetChildren GetAcl GetAllChildrenNumber GetEphemerals Multi
        SetWatches Fail;
    AccessQuery: Users Roles Explain Identify;
}

/// No client protocol can express these.
const VARIANTS_OF_NODES: [&str; 7] = [
    "Command::Expiry",
    "Command::Undelete",
    "Command::AsCaller",
    "Command::WithCredential",
    "Query::AsCaller",
    "Query::WithCredential",
    "AccessQuery::Identify",
];

fn record_command(command: &Command, seen: &mut BTreeSet<&'static str>) {
    seen.insert(command.variant());
    match command {
        Command::Sequenced(_, command) => record_command(command, seen),
        Command::Txn(txn) => seen.extend(txn.steps().map(Step::variant)),
        Command::Session(command) => seen.extend([command.variant()]),
        Command::Access(command) => seen.extend([command.variant()]),
        Command::ZooKeeper(command) => {
            seen.insert(command.variant());
            if let ZkCommand::Write { ops, .. } = command {
                seen.extend(ops.iter().map(ZkOp::variant));
            }
        }
        _ => {}
    }
}

fn record_query(query: &Query, seen: &mut BTreeSet<&'static str>) {
    seen.insert(query.variant());
    match query {
        Query::ZooKeeper(query) => seen.extend([query.read.variant()]),
        Query::Access(query) => seen.extend([query.variant()]),
        _ => {}
    }
}

#[test]
fn the_property_test_sends_every_operation_of_clients() {
    let sessions = initial_state(Vec::new()).sessions;
    let requests = (strategies::command(&sessions), strategies::query(&sessions));
    let mut runner = TestRunner::deterministic();
    let mut seen = BTreeSet::from(VARIANTS_OF_NODES);
    for _ in 0..2_000 {
        let (command, query) = requests.new_tree(&mut runner).unwrap().current();
        record_command(&command, &mut seen);
        record_query(&query, &mut seen);
    }
    assert_eq!(seen, ALL_VARIANTS.iter().copied().collect());
}
