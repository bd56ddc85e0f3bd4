//! A native watch covers exactly the keys that its caller may read and list, now and in the past.

use super::fixture::{
    ZkFixture, create, create_protected, delete, private_acl, set_acl, set_data, super_ids,
};
use crate::api::{
    ANY_VERSION, Acl, CallerId, Path, Query, Response, RevisionChanges, Watch, WatchReport,
    WatchScope, WatchStatus, ZOOKEEPER_FEATURE_LEVEL, ZkOp,
};
use crate::store::tests::path;
use crate::store::{MAX_EVENT_BYTES_PER_ENTRY, Store, WatchFanout};
use alloc::boxed::Box;
use alloc::collections::BTreeMap;
use alloc::vec::Vec;
use alloc::{format, vec};
use proptest::prelude::*;
use zabkeeper_core::replica::application::Application;
use zabkeeper_core::types::Revision;

/// The version of each key.
type Versions = BTreeMap<Path, u64>;

pub(super) fn subtree(text: &str) -> Watch {
    Watch { path: path(text), scope: WatchScope::Subtree, values: true }
}

pub(super) fn resume(
    tree: &Store,
    caller: CallerId,
    watch: &Watch,
    after: Revision,
) -> Option<WatchReport> {
    let query = Query::Watch { watch: watch.clone(), after: Some(after) };
    match tree.query(&Query::AsCaller(caller, Box::new(query))) {
        Response::Changes(report) => Some(report),
        _ => None,
    }
}

pub(super) fn with_history(writes: impl IntoIterator<Item = ZkOp>) -> ZkFixture {
    let mut fixture = ZkFixture::new();
    fixture.ids = super_ids();
    for op in writes {
        fixture.write(op).unwrap();
        fixture.base.tree.drain_effects().for_each(drop);
    }
    fixture
}

/// Loads a first checkpoint, which contains the history.
pub(super) fn restarted(fixture: &ZkFixture) -> Store {
    let mut source = fixture.base.tree.clone();
    let mut tree = Store::empty();
    source.begin_checkpoint();
    let (changes, is_last) = source.read_checkpoint(usize::MAX);
    assert!(is_last);
    for change in changes {
        if let Some(value) = change.value {
            tree.load(&change.key, &value).unwrap();
        }
    }
    tree.finish_load(Revision::new(fixture.base.applied_revision)).unwrap();
    tree.set_feature_level(ZOOKEEPER_FEATURE_LEVEL);
    tree
}

#[test]
fn history_keeps_a_large_value_up_to_the_limit_of_an_event() {
    for (excess, status) in [(0, WatchStatus::Live), (1, WatchStatus::ChangesLost)] {
        let data = Some(vec![7; MAX_EVENT_BYTES_PER_ENTRY + excess].into());
        let set = ZkOp::SetData { path: path("a"), data, version: ANY_VERSION };
        let fixture = with_history([create("/a"), set]);
        for tree in [&fixture.base.tree, &restarted(&fixture)] {
            let report =
                resume(tree, CallerId::Anonymous, &subtree("a"), Revision::new(2)).unwrap();
            assert_eq!((report.status, report.changes.len()), (status, 1 - excess));
        }
    }
}

#[test]
fn history_does_not_show_what_an_acl_has_protected_since() {
    let protect = |text| set_acl(text, private_acl());
    let remove = |text| delete(text, ANY_VERSION);
    let protected = |text| create_protected(text, private_acl());
    for writes in [
        vec![create("/p"), protect("/p")],
        vec![create("/p"), protect("/p"), remove("/p")],
        vec![create("/p"), protect("/p"), remove("/p"), create("/p")],
        vec![create("/p"), remove("/p"), protected("/p")],
        vec![create("/p"), create("/p/name"), protect("/p")],
        vec![protected("/p"), create("/p/name")],
        vec![protected("/p"), create("/p/name"), remove("/p/name"), remove("/p")],
    ] {
        let fixture = with_history(writes.clone());
        for tree in [&fixture.base.tree, &restarted(&fixture)] {
            let report = |caller| resume(tree, caller, &subtree(""), Revision::ZERO).unwrap();
            assert_eq!(report(CallerId::Anonymous).changes, [], "{writes:?}");
            assert_ne!(report(CallerId::Admin).changes, [], "{writes:?}");
        }
    }
}

#[test]
fn acls_elsewhere_cause_no_gap_until_there_are_too_many_changes_to_remember() {
    let mut fixture = with_history([
        create("/app"),
        create_protected("/app/secret", private_acl()),
        create("/app/secret/name"),
        create("/other"),
        set_acl("/other", private_acl()),
    ]);
    let report = |fixture: &ZkFixture, text| {
        let report =
            resume(&fixture.base.tree, CallerId::Anonymous, &subtree(text), Revision::ZERO);
        report.map(|report| (report.status, report.changes.len())).unwrap()
    };
    assert_eq!(report(&fixture, "app"), (WatchStatus::Live, 1));
    assert_eq!(report(&fixture, "app/secret/name"), (WatchStatus::Live, 1));
    fixture
        .multi(vec![set_acl("/app/secret/name", private_acl()), delete("/app/secret/name", 0)])
        .unwrap();
    fixture.base.tree.drain_effects().for_each(drop);
    for number in 0..300 {
        let text = format!("/other/{number}");
        fixture.multi(vec![create(&text), set_acl(&text, private_acl())]).unwrap();
        fixture.base.tree.drain_effects().for_each(drop);
    }
    assert_eq!(report(&fixture, "app/secret/name"), (WatchStatus::ChangesLost, 0));
}

fn arb_op() -> impl Strategy<Value = ZkOp> {
    let keys = prop::sample::select(&["/a", "/a", "/a/b", "/a/b", "/a/b/c", "/a/d", "/e"][..]);
    (keys, 0..9).prop_map(|(text, kind)| match kind {
        0..=2 => create(text),
        3 => create_protected(text, private_acl()),
        4 => set_data(text, ANY_VERSION),
        5 => set_acl(text, private_acl()),
        6 => set_acl(text, Acl::OPEN),
        _ => delete(text, ANY_VERSION),
    })
}

fn arb_watch() -> impl Strategy<Value = Watch> {
    let scopes = [WatchScope::Node, WatchScope::Children, WatchScope::Subtree, WatchScope::Subtree];
    (prop::sample::select(&["", "a", "a/b"][..]), prop::sample::select(scopes.to_vec()))
        .prop_map(|(text, scope)| Watch { scope, ..subtree(text) })
}

/// What a caller finds by getting and listing from the watched key downwards. `None` if it may not
/// read that key.
fn readable_state(tree: &Store, is_admin: bool, watch: &Watch) -> Option<Versions> {
    let is_hidden = |key: &Path| !is_admin && tree.acl(key) == Some(private_acl());
    let is_reachable = |key: &Path| {
        let above = core::iter::successors(Some(key.clone()), Path::parent);
        !above.take_while(|it| it.starts_with(&watch.path)).any(|it| is_hidden(&it))
    };
    let is_watched = |key: &Path| watch.scope.covers(&watch.path.to_key(), &key.to_key());
    let keys = tree.list(&Path::root(), true, None, u32::MAX, false).unwrap().nodes.into_iter();
    let keys = keys.filter(|it| is_watched(&it.path) && is_reachable(&it.path));
    (!is_hidden(&watch.path)).then(|| keys.map(|it| (it.path, it.stat.version)).collect())
}

/// Fails unless each change follows from the state before it. A restarted node cannot know that a
/// key which it has deleted was unreadable for a while, so it may report that key's last changes.
fn replay(state: &mut Versions, changes: &[RevisionChanges], has_restarted: bool) {
    let effects: Vec<_> = changes.iter().flat_map(|entry| entry.effects.iter()).collect();
    for (index, effect) in effects.iter().enumerate() {
        let before = match effect.after {
            Some(version) => state.insert(effect.path(), version),
            None => state.remove(&effect.path()),
        };
        let is_deleted =
            effects[index..].iter().any(|it| it.key == effect.key && it.after.is_none());
        if !(has_restarted && is_deleted && before.is_none()) {
            assert_eq!(before, effect.before, "{effect:?}");
        }
    }
}

proptest! {
    #[test]
    fn changes_lead_from_each_readable_state_to_the_current_one(
        writes in prop::collection::vec(prop::collection::vec(arb_op(), 1..3), 0..60),
        watch in arb_watch(),
        is_admin in prop::bool::weighted(0.2),
    ) {
        let caller = if is_admin { CallerId::Admin } else { CallerId::Anonymous };
        let mut fixture = with_history([]);
        let mut states = vec![(Revision::ZERO, Versions::new())];
        let mut previous = Some(Versions::new());
        for ops in writes {
            let before = Revision::new(fixture.base.applied_revision);
            let mut fanout = WatchFanout::default();
            let topic = fanout.subscribe(&watch, is_admin, 0);
            if fixture.multi(ops).is_err() {
                continue;
            }
            let revision = Revision::new(fixture.base.applied_revision);
            let tree = &mut fixture.base.tree;
            fanout.on_applied(revision, &tree.drain_effects().collect::<Vec<_>>());
            if let Some(top) = tree.acl_changes().subtree_set_after(before) {
                fanout.end_public_watches_below(&top, revision);
            }
            let current = readable_state(tree, is_admin, &watch);
            match (previous, fanout.take_changes(topic, 0, usize::MAX)) {
                (Some(mut state), Some((_, changes))) => {
                    replay(&mut state, &changes, false);
                    prop_assert_eq!(&Some(state), &current, "a live watch");
                }
                (_, changes) => prop_assert!(!is_admin, "{changes:?}"),
            }
            states.extend(current.clone().map(|state| (revision, state)));
            previous = current;
        }
        for (tree, has_restarted) in [(&fixture.base.tree, false), (&restarted(&fixture), true)] {
            for (after, state) in &states {
                let report = resume(tree, caller, &watch, *after);
                prop_assert_eq!(report.is_some(), previous.is_some());
                let Some(report) = report else { continue };
                if report.status == WatchStatus::ChangesLost {
                    prop_assert!(!is_admin);
                    continue;
                }
                let mut state = state.clone();
                replay(&mut state, &report.changes, has_restarted);
                prop_assert_eq!(&Some(state), &previous, "a watch after {}", after);
            }
        }
    }
}
