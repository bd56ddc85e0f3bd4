//! The property test of access control. A user with random grants sends random requests to two
//! stores, which differ in everything that the user may not know. The test checks:
//!
//! - Confidentiality: the user's replies and watches are the same in both stores.
//! - Confidentiality also holds for the values that an ACL protects. A watch reports no past change
//!   of a key that an ACL has hidden since.
//! - Integrity: nothing changes that the user may not write, except for child counts.
//! - Precision: a refusal has a reason, and `log-only` reports it, but behaves like `off`.

use super::fixture::{
    name, new_user, open_native, open_zookeeper, sent_by, sequenced, split_audit,
};
use super::strategies::{self, NEXT_SEQUENCE, NUMBERED_NAME, Sessions};
use crate::api::{
    ANY_VERSION, AccessCommand, AccessDenial, AccessMode, Acl, Attachment, CallerId, Command,
    Effect, Grant, KeyValue, Owner, Path, Permission, Permissions, Query, Response, Secret,
    SessionError, Stat, Txn, Watch, WatchScope, WatchStatus, ZkCommand, ZkIds, ZkOp, ZkResponse,
    ZkStat,
};
use crate::store::Keepalives;
use crate::store::snapshot::format::{ElementKind, session_key};
use crate::store::tests::fixture::{SECRET, TreeFixture};
use crate::store::tests::{set, snapshot_items};
use alloc::boxed::Box;
use alloc::format;
use alloc::string::String;
use alloc::sync::Arc;
use alloc::vec::Vec;
use core::ops::RangeInclusive;
use proptest::prelude::*;
use proptest::test_runner::{Config, TestCaseResult, TestRunner};
use zabkeeper_core::replica::Request;
use zabkeeper_core::replica::application::Application;
use zabkeeper_core::types::{Instant, Now, ReadLevel, Revision, WallTime};
use zabkeeper_core::zab::SnapshotItem;

#[derive(Clone, Debug)]
enum Action {
    /// The user sends a command.
    Write(Command),
    /// The user sends a query.
    Read(Query),
    /// An admin applies one command to each store, unless the user may know the difference.
    Change(Command, Command),
    /// An admin sets a key in both stores, and then gives it a private ACL.
    Protect(Path),
    /// Both stores are replaced by their snapshots.
    Reload,
}

pub(super) struct InitialState {
    fixture: TreeFixture,
    user: CallerId,
    pub(super) sessions: Sessions,
}

/// The foreign sessions belong to bob, to a deleted user with the user's name, and to nobody. The
/// user knows the secrets of the native sessions of all but the last kind.
pub(super) fn initial_state(grants: Vec<Grant>) -> InitialState {
    let mut fixture = TreeFixture::at_access_level();
    let bob = fixture.add_user("bob", Vec::new());
    let predecessor = fixture.add_user("alice", grants);
    let mut foreign = Vec::new();
    let unknown_secret = Secret::new([8; 16]);
    for (owner, secret) in
        [(bob, SECRET), (predecessor, SECRET), (CallerId::Anonymous, unknown_secret)]
    {
        let native = fixture.open_as(owner, open_native(secret));
        fixture.apply_as(owner, sequenced(native, 1, Command::Txn(Txn::default())));
        foreign.extend([native, fixture.open_as(owner, open_zookeeper(unknown_secret))]);
    }
    fixture.administer(AccessCommand::DeleteUser { user: name("alice") }).unwrap();
    fixture.administer(new_user("alice", &["alice"])).unwrap();
    fixture.set_mode(AccessMode::On);
    let user = fixture.caller_named("alice");
    let native = fixture.open_as(user, open_native(SECRET));
    let zookeeper = fixture.open_as(user, open_zookeeper(SECRET));
    InitialState { fixture, user, sessions: Sessions { native, zookeeper, foreign } }
}

fn actions() -> impl Strategy<Value = Vec<Action>> {
    let sessions = initial_state(Vec::new()).sessions;
    let in_session = |attachment| move |command| sequenced(attachment, NEXT_SEQUENCE, command);
    let change = prop_oneof![
        3 => strategies::any_path().prop_map(|path| set(path.as_str(), "1")),
        2 => strategies::native_write().prop_map(in_session(sessions.foreign[0])),
        2 => strategies::zookeeper_write().prop_map(in_session(sessions.foreign[1])),
    ]
    .boxed();
    let other_values =
        |path: Path| Action::Change(set(path.as_str(), "1"), set(path.as_str(), "2"));
    let admin_action = prop_oneof![
        change.clone().prop_map(|command| Action::Change(command.clone(), command)),
        change.prop_map(|command| Action::Change(Command::Txn(Txn::default()), command)),
        strategies::any_path().prop_map(other_values),
    ]
    .boxed();
    let action = prop_oneof![
        12 => strategies::command(&sessions).prop_map(Action::Write),
        12 => strategies::query(&sessions).prop_map(Action::Read),
        6 => admin_action.clone(),
        1 => strategies::any_path().prop_map(Action::Protect),
        1 => Just(Action::Reload),
    ];
    (prop::collection::vec(admin_action, 0..8), prop::collection::vec(action, 0..40))
        .prop_map(|(first, rest)| [first, rest].concat())
}

/// Replaces [`NEXT_SEQUENCE`].
fn numbered(fixture: &TreeFixture, mut command: Command) -> Command {
    if let Command::Sequenced(seq, _) = &mut command
        && seq.sequence == NEXT_SEQUENCE
    {
        seq.sequence = match fixture.query_as(CallerId::Admin, Query::Session(seq.attachment)) {
            Response::Session(Ok(info)) => info.last + 1,
            _ => 1,
        };
    }
    command
}

fn apply(
    fixture: &mut TreeFixture,
    caller: CallerId,
    command: Command,
) -> (Response, Arc<[Effect]>) {
    let response = fixture.apply_as(caller, command);
    (response, fixture.tree.drain_effects().collect())
}

fn all_keys(fixture: &TreeFixture) -> Vec<(KeyValue, Acl)> {
    let tree = &fixture.tree;
    let below_root = tree.list(&Path::root(), true, None, u32::MAX, true).unwrap().nodes;
    let keys = tree.get(&Path::root()).into_iter().chain(below_root);
    keys.map(|key| (key.clone(), tree.acl(&key.path).unwrap())).collect()
}

fn hidden_keys(fixture: &TreeFixture) -> impl Iterator<Item = KeyValue> {
    let keys = all_keys(fixture).into_iter();
    keys.filter(|(_, acl)| !acl.permits(&ZkIds::default(), Permissions::READ)).map(|(key, _)| key)
}

/// The user, and what it may do. Shares no code with the checks of the store.
struct Subject {
    caller: CallerId,
    grants: Vec<Grant>,
    foreign_sessions: Vec<Attachment>,
    /// Each key that an ACL has hidden, with the revisions from its creation until then.
    hidden: Vec<(Path, RangeInclusive<Revision>)>,
}

impl Subject {
    fn may(&self, permission: Permission, path: &Path) -> bool {
        let covers = |grant: &Grant| {
            let prefix: Vec<&str> = grant.prefix.segments().collect();
            path.segments().collect::<Vec<_>>().starts_with(&prefix)
        };
        self.grants.iter().any(|grant| grant.permission == permission && covers(grant))
    }

    /// Everything that the user's replies may depend on.
    fn knowledge(&self, fixture: &TreeFixture, effects: &[Effect]) -> Vec<String> {
        let readable = effects.iter().filter(|effect| self.may(Permission::Read, &effect.path()));
        let describe = |effect: &Effect| match Permissions::of_anyone(effect.access) {
            Permissions::NONE => format!("{:?}", effect.without_value()),
            _ => format!("{effect:?}"),
        };
        let mut facts: Vec<String> = readable.map(describe).collect();
        for (KeyValue { path, value, stat }, acl) in all_keys(fixture) {
            let leads_to_grant = |grant: &Grant| {
                grant.permission != Permission::Watch && grant.prefix.starts_with(&path)
            };
            if self.grants.iter().any(leads_to_grant) {
                facts.push(format!("{path} {acl:?}"));
            }
            if self.may(Permission::Read, &path) && acl != strategies::private_acl() {
                facts.push(format!("{path} {stat:?} {acl:?} {value:?}"));
            } else if self.may(Permission::Read, &path) || self.may(Permission::Write, &path) {
                facts.push(format!("{path} {stat:?} {acl:?} {:?}", value.map(|it| it.len())));
            }
            // A user learns whether it can create the topmost key of a grant.
            for grant in self.grants.iter().filter(|it| it.permission == Permission::Write) {
                let is_parent = grant.prefix.parent().as_ref() == Some(&path);
                if is_parent {
                    facts.push(format!(
                        "{path} {} {acl:?}",
                        matches!(stat.owner, Owner::Session(_))
                    ));
                }
                // For a numbered key, that depends on the next number.
                let is_sibling = grant.prefix.parent() == path.parent();
                if grant.prefix.name() == NUMBERED_NAME && (is_parent || is_sibling) {
                    facts.push(format!("{path} {}", stat.children_ever_created()));
                }
            }
        }
        facts
    }

    /// Everything that the user must not change.
    fn protected_state(
        &self,
        fixture: &mut TreeFixture,
    ) -> (Vec<(KeyValue, Acl)>, Vec<SnapshotItem>) {
        let mut keys = all_keys(fixture);
        keys.retain(|(key, _)| !self.may(Permission::Write, &key.path));
        for (KeyValue { stat, .. }, _) in &mut keys {
            *stat = Stat {
                children: 0,
                children_version: 0,
                children_changed: Revision::ZERO,
                ..*stat
            };
            if let Owner::Container { used } = &mut stat.owner {
                *used = false;
            }
        }
        let is_foreign = |name: &[u8]| {
            let has_id =
                |it: &Attachment| name.starts_with(&session_key(it.session).as_bytes()[2..]);
            self.foreign_sessions.iter().any(has_id)
        };
        let mut items = snapshot_items(&mut fixture.tree);
        items.retain(|item| match ElementKind::split_name(&item.key).unwrap() {
            (ElementKind::Node | ElementKind::Acl, _) => false,
            (ElementKind::Session | ElementKind::StoredResult, name) => is_foreign(name),
            _ => true,
        });
        (keys, items)
    }

    /// Returns everything that the sender of a command can observe.
    fn write(&self, fixture: &mut TreeFixture, command: &Command) -> Result<String, TestCaseError> {
        let bytes = sent_by(self.caller, command.clone()).encode();
        let known = fixture.tree.known_response(&bytes, |_| false);
        let admission = (fixture.tree.may_grow(&bytes), fixture.tree.writes_data(&bytes));
        self.check_keepalive(fixture, &Request::Write(bytes))?;
        let before = self.protected_state(fixture);
        let (_, response) = split_audit(apply(fixture, self.caller, command.clone()).0);
        prop_assert_eq!(before, self.protected_state(fixture), "integrity");
        if let Command::Sequenced(seq, _) = command
            && self.foreign_sessions.contains(&seq.attachment)
        {
            prop_assert!(
                known.is_none() && is_session_refusal(&response),
                "{known:?} {response:?}"
            );
        }
        Ok(format!("{known:?} {admission:?} {response:?}"))
    }

    fn read(&self, fixture: &TreeFixture, query: &Query) -> Result<Response, TestCaseError> {
        let sent = Query::AsCaller(self.caller, Box::new(query.clone()));
        self.check_keepalive(
            fixture,
            &Request::Read { query: sent, level: ReadLevel::Linearizable },
        )?;
        let (_, response) = split_audit(fixture.query_as(self.caller, query.clone()));
        if self.foreign_sessions.iter().any(|it| query.session() == Some(it.session)) {
            prop_assert!(is_session_refusal(&response), "{response:?}");
        }
        match (query, &response) {
            (_, Response::Sessions { sessions, .. }) => {
                prop_assert!(
                    sessions.iter().all(|it| !self.foreign_sessions.contains(&it.attachment))
                );
            }
            (Query::Watch { watch, .. }, Response::Changes(report)) => {
                prop_assert!(self.may(Permission::Watch, &watch.path));
                for changes in &report.changes {
                    for path in changes.effects.iter().map(Effect::path) {
                        let is_on_path =
                            |key: &Path| path.starts_with(key) && key.starts_with(&watch.path);
                        let was_hidden_since =
                            |(key, during): &(Path, RangeInclusive<Revision>)| {
                                is_on_path(key) && during.contains(&changes.revision)
                            };
                        prop_assert!(
                            !self.hidden.iter().any(was_hidden_since),
                            "{path} was hidden"
                        );
                        prop_assert!(
                            !hidden_keys(fixture).any(|it| is_on_path(&it.path)),
                            "{path} is hidden"
                        );
                    }
                }
            }
            (_, Response::Access(response)) => {
                prop_assert!(!format!("{response:?}").contains("bob"), "another user is shown")
            }
            _ => {}
        }
        Ok(response)
    }

    fn check_keepalive(&self, fixture: &TreeFixture, request: &Request<Query>) -> TestCaseResult {
        let mut keepalives = Keepalives::default();
        let now = Now { at: Instant::from_micros(1), wall: WallTime::from_millis(1) };
        fixture.tree.on_request(&mut keepalives, now, request);
        let is_kept_alive = |it: &Attachment| keepalives.last_received.contains_key(&it.session);
        prop_assert!(!self.foreign_sessions.iter().any(is_kept_alive), "keepalive");
        Ok(())
    }

    /// Sends a request in each mode, and compares the results.
    fn check_precision(
        &self,
        fixture: &TreeFixture,
        send: impl Fn(&mut TreeFixture) -> (Response, Arc<[Effect]>),
    ) -> TestCaseResult {
        let [off, log_only, on] =
            [AccessMode::Off, AccessMode::LogOnly, AccessMode::On].map(|mode| {
                let mut fixture = fixture.clone();
                fixture.set_mode(mode);
                let (response, effects) = send(&mut fixture);
                let (denial, response) = split_audit(response);
                (denial, (response, effects))
            });
        // These responses show the mode, or only the user's own sessions.
        if matches!(on.1.0, Response::Access(_) | Response::Sessions { .. }) {
            return Ok(());
        }
        prop_assert_eq!(&log_only.1, &off.1, "log-only changes nothing");
        // Neither is audited: a session that must be claimed first, and a watch that cannot prove
        // from an unreadable ancestor that it has missed nothing.
        let has_lost_changes =
            matches!(&on.1.0, Response::Changes(it) if it.status == WatchStatus::ChangesLost);
        if on.0.is_none() && (is_session_refusal(&on.1.0) || has_lost_changes) {
            return Ok(());
        }
        let reason = |denial: Option<AccessDenial>| denial.map(|it| (it.permission, it.path));
        prop_assert_eq!(reason(log_only.0), reason(on.0.clone()), "log-only predicts refusals");
        let Some(AccessDenial { permission, path, .. }) = on.0 else {
            let only_exists = on.1.0 == Response::ZooKeeper(ZkResponse::Stat(ZkStat::default()));
            if only_exists {
                prop_assert!(matches!(off.1.0, Response::ZooKeeper(ZkResponse::Stat(_))));
            } else {
                prop_assert_eq!(on.1, off.1, "a permitted request is executed as with off");
            }
            return Ok(());
        };
        prop_assert!(!self.may(permission, &path), "{permission} on {path} is granted");
        let (response, effects) = off.1;
        if permission == Permission::Write
            && matches!(response, Response::Txn(_))
            && !effects.is_empty()
        {
            prop_assert!(effects.iter().any(|it| it.path() == path), "{path} is not written");
        }
        Ok(())
    }
}

fn is_session_refusal(response: &Response) -> bool {
    matches!(response, Response::Session(Err(SessionError::Denied | SessionError::Moved)))
}

fn check_isolation((grants, actions): (Vec<Grant>, Vec<Action>)) -> TestCaseResult {
    let InitialState { fixture, user, sessions } = initial_state(grants.clone());
    let admin_session = sessions.foreign[1];
    let mut subject =
        Subject { caller: user, grants, foreign_sessions: sessions.foreign, hidden: Vec::new() };
    let mut stores = [fixture.clone(), fixture];
    let mut watches: Vec<Watch> = Vec::new();
    for action in actions {
        let now = Revision::new(stores[0].applied_revision);
        subject.hidden.extend(hidden_keys(&stores[0]).map(|it| (it.path, it.stat.created..=now)));
        match action {
            Action::Write(command) => {
                let command = numbered(&stores[0], command);
                subject.check_precision(&stores[1], |store| apply(store, user, command.clone()))?;
                let [a, b] = stores.each_mut().map(|store| subject.write(store, &command));
                prop_assert_eq!(a?, b?, "confidentiality of {:?}", command);
            }
            Action::Read(query) => {
                let send =
                    |store: &mut TreeFixture| (store.query_as(user, query.clone()), Arc::default());
                // Roles shorten this listing, instead of refusing it.
                if !matches!(query, Query::SessionKeys { .. }) {
                    subject.check_precision(&stores[1], send)?;
                }
                let response = subject.read(&stores[0], &query)?;
                prop_assert_eq!(
                    &response,
                    &subject.read(&stores[1], &query)?,
                    "confidentiality of {:?}",
                    query
                );
                if let (Query::Watch { watch, .. }, Response::Changes(_)) = (query, response) {
                    watches.push(watch);
                }
            }
            Action::Change(first, second) => {
                let [mut a, mut b] = stores.clone();
                let (_, effects_a) = apply(&mut a, CallerId::Admin, numbered(&stores[0], first));
                let (_, effects_b) = apply(&mut b, CallerId::Admin, numbered(&stores[1], second));
                if subject.knowledge(&a, &effects_a) == subject.knowledge(&b, &effects_b) {
                    stores = [a, b];
                    for watch in &watches {
                        prop_assert_eq!(
                            watch.filter_effects(&effects_a),
                            watch.filter_effects(&effects_b)
                        );
                    }
                }
            }
            Action::Protect(path) => {
                let acl = strategies::private_acl();
                let ops =
                    Vec::from([ZkOp::SetAcl { path: path.clone(), acl, version: ANY_VERSION }]);
                let set_acl = Command::ZooKeeper(ZkCommand::Write { ids: ZkIds::default(), ops });
                let set_acl = sequenced(admin_session, NEXT_SEQUENCE, set_acl);
                let mut known = Vec::new();
                let mut changed = stores.clone();
                for store in &mut changed {
                    let (_, effects) = apply(store, CallerId::Admin, set(path.as_str(), "1"));
                    let set_acl = numbered(store, set_acl.clone());
                    apply(store, CallerId::Admin, set_acl);
                    known.push(subject.knowledge(store, &effects));
                }
                if known[0] == known[1] {
                    stores = changed;
                }
                for top in core::iter::successors(path.parent(), Path::parent) {
                    let watch = Watch { path: top, scope: WatchScope::Subtree, values: true };
                    subject.read(&stores[0], &Query::Watch { watch, after: Some(now) })?;
                }
            }
            Action::Reload => {
                for store in &mut stores {
                    store.reload(|_| {}).unwrap();
                }
            }
        }
    }
    Ok(())
}

#[test]
#[ignore = "needs time"]
fn a_user_neither_learns_nor_changes_anything_outside_its_grants() {
    let mut runner = TestRunner::new(Config { source_file: Some(file!()), ..Config::default() });
    if let Err(failure) = runner.run(&(strategies::grants(), actions()), check_isolation) {
        panic!("{failure}");
    }
}

#[cfg(feature = "mutants")]
#[test]
#[ignore = "needs time"]
fn the_property_test_finds_each_planted_bug() {
    use proptest::strategy::ValueTree;
    use zabkeeper_core::mutants::{self, Mutant};
    let cases = (strategies::grants(), actions());
    for mutant in [
        Mutant::UncheckedCondition,
        Mutant::UncheckedParent,
        Mutant::SequentialKeyCheckedByParent,
        Mutant::BytewisePrefixMatch,
        Mutant::UncheckedWatchHistory,
        Mutant::UncheckedSessionOwner,
        Mutant::StoredReplyToOtherUser,
        Mutant::FullDiskSkipsAccessCheck,
        Mutant::RecreatedUserInheritsSessions,
        Mutant::SnapshotOmitsPermissions,
        Mutant::LogOnlyModeRefuses,
        Mutant::HistoryIgnoresLaterAcl,
    ] {
        let mut runner = TestRunner::deterministic();
        let failing_case = (0..256)
            .map(|_| cases.new_tree(&mut runner).unwrap().current())
            .find(|case| mutants::with(Some(mutant), || check_isolation(case.clone())).is_err());
        let case = failing_case.unwrap_or_else(|| panic!("{mutant:?} was not found"));
        assert!(check_isolation(case).is_ok(), "the case for {mutant:?} also fails without it");
    }
}
