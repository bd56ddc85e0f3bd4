//! Fuzz target for roles: a user can neither learn nor change anything outside its grants.

use crate::input::FuzzInput;
use zabkeeper_core::replica::application::Application;
use zabkeeper_core::types::{EntryMeta, Payload, Revision, WallTime};
use zabkeeper_tree::api::{
    ACCESS_FEATURE_LEVEL, AccessCommand, AccessMode, AccessName, CallerId, Check, Command,
    CreateMode, Effect, ExpectedState, Grant, ParentPolicy, Path, Permission, Query, Response,
    Step, Txn, UserId, Watch, WatchScope,
};
use zabkeeper_tree::store::Store;

/// Some only look like prefixes of others.
const KEYS: [&str; 9] = ["a", "a/b", "a/b/c", "a/bc", "a/d", "ab", "ab/b", "a-b", "e"];

/// Two stores that differ only in keys that the user may neither read nor write.
struct TwinStores {
    stores: [Store; 2],
    revision: Revision,
    user: CallerId,
    grants: Vec<Grant>,
}

/// The input chooses the user's grants, its requests, and an admin's changes to only one of two
/// stores. The user must get the same responses from both, and change only keys that it may write.
pub fn access_checks(input: &[u8]) {
    let mut input = FuzzInput(input);
    let grants = (0..input.next_below(8)).map(|_| next_grant(&mut input)).collect();
    let mut twins = TwinStores::new(grants);
    while !input.is_empty() {
        match input.next_below(3) {
            0 => twins.apply_hidden_change(&mut input),
            1 => twins.check_command(next_command(&mut input)),
            _ => twins.check_query(next_query(&mut input)),
        }
    }
}

impl TwinStores {
    fn new(grants: Vec<Grant>) -> Self {
        let mut store = Store::empty();
        store.set_feature_level(ACCESS_FEATURE_LEVEL);
        let user = CallerId::User(UserId(Revision::new(2)));
        let stores = [store.clone(), store];
        let mut twins = Self { stores, revision: Revision::ZERO, user, grants: grants.clone() };
        let name = AccessName::parse("user").expect("a DNS label");
        let roles = vec![name.clone()];
        let changes = [
            AccessCommand::AddRole { role: name.clone(), grants: grants.clone() },
            AccessCommand::AddUser {
                user: name,
                roles,
                certificate_names: Vec::new(),
                token: None,
            },
            AccessCommand::SetMode(AccessMode::On),
        ];
        // A user learns whether the parent of its subtree exists, so both stores have it.
        let parents = grants.iter().filter_map(|grant| grant.prefix.parent());
        let parents = parents.map(|path| Command::Add { path, value: Vec::new().into() });
        for command in changes.map(|it| Command::Access(Box::new(it))).into_iter().chain(parents) {
            twins.apply(CallerId::Admin, [command.clone(), command]);
        }
        assert_eq!(twins.stores[0].access().mode(), AccessMode::On);
        assert!(twins.stores[0].access().name_of(user).is_some());
        twins
    }

    fn apply(&mut self, caller: CallerId, commands: [Command; 2]) -> Vec<(Response, Vec<Effect>)> {
        self.revision = self.revision.next();
        let meta = EntryMeta { revision: self.revision, time: WallTime::from_millis(1) };
        let apply = |(store, command): (&mut Store, Command)| {
            let response =
                store.apply(meta, &Command::AsCaller(caller, Box::new(command)).encode());
            (response, store.drain_effects().collect())
        };
        self.stores.iter_mut().zip(commands).map(apply).collect()
    }

    fn allows(&self, permission: Permission, path: &Path) -> bool {
        let covers = |grant: &Grant| format!("{path}/").starts_with(&format!("{}/", grant.prefix));
        self.grants.iter().any(|grant| grant.permission == permission && covers(grant))
    }

    fn apply_hidden_change(&mut self, input: &mut FuzzInput<'_>) {
        let path = next_path(input);
        // A hidden key has only hidden ancestors, because grants cover whole subtrees.
        if self.allows(Permission::Read, &path) || self.allows(Permission::Write, &path) {
            return;
        }
        let is_above_grant =
            self.grants.iter().any(|it| it.prefix != path && it.prefix.starts_with(&path));
        let change = if input.next_bool() || is_above_grant {
            Command::Set { path, value: next_value(input) }
        } else {
            Command::Delete { path, recursive: true }
        };
        self.apply(CallerId::Admin, [change, Command::Txn(Txn::default())]);
    }

    fn check_command(&mut self, command: Command) {
        let results = self.apply(self.user, [command.clone(), command.clone()]);
        assert_eq!(sent_part(&results[0].0), sent_part(&results[1].0), "{command:?}");
        for effect in results.iter().flat_map(|(_, effects)| effects) {
            assert!(self.allows(Permission::Write, &effect.path()), "{command:?}: {effect:?}");
        }
    }

    fn check_query(&self, query: Query) {
        let is_allowed = match &query {
            Query::Get { path } | Query::List { path, .. } => self.allows(Permission::Read, path),
            Query::Watch { watch: Watch { path, .. }, .. } => {
                self.allows(Permission::Read, path) && self.allows(Permission::Watch, path)
            }
            _ => unreachable!("no other query is generated"),
        };
        let query = Query::AsCaller(self.user, Box::new(query));
        let [first, second] = self.stores.each_ref().map(|store| store.query(&query));
        assert_eq!(sent_part(&first), sent_part(&second), "{query:?}");
        assert_eq!(*sent_part(&first) != Response::PermissionDenied, is_allowed, "{query:?}");
    }
}

/// A response without what only the audit log gets.
fn sent_part(response: &Response) -> &Response {
    match response {
        Response::Audited(audited) => &audited.1,
        response => response,
    }
}

fn next_path(input: &mut FuzzInput<'_>) -> Path {
    Path::parse(KEYS[input.next_below(KEYS.len())]).expect("plain segments")
}

fn next_value(input: &mut FuzzInput<'_>) -> Payload {
    vec![b'v'; input.next_below(3)].into()
}

fn next_grant(input: &mut FuzzInput<'_>) -> Grant {
    let permission = [Permission::Read, Permission::Write, Permission::Watch][input.next_below(3)];
    Grant { prefix: next_path(input), permission }
}

fn next_query(input: &mut FuzzInput<'_>) -> Query {
    let path = if input.next_below(8) == 7 { Path::root() } else { next_path(input) };
    match input.next_below(3) {
        0 => Query::Get { path },
        1 => {
            let after = input.next_bool().then(|| next_path(input));
            Query::List { path, recursive: input.next_bool(), after, limit: 9, with_values: true }
        }
        _ => {
            let scopes = [WatchScope::Node, WatchScope::Children, WatchScope::Subtree];
            let watch = Watch { path, scope: scopes[input.next_below(3)], values: true };
            Query::Watch { watch, after: input.next_bool().then_some(Revision::ZERO) }
        }
    }
}

fn next_command(input: &mut FuzzInput<'_>) -> Command {
    let path = next_path(input);
    match input.next_below(8) {
        0 => Command::Set { path, value: next_value(input) },
        1 => Command::Add { path, value: next_value(input) },
        2 => Command::Delete { path, recursive: input.next_bool() },
        3 => Command::Clear { path },
        4 => Command::Access(Box::new(AccessCommand::SetMode(AccessMode::Off))),
        _ => Command::Txn(Txn {
            checks: (0..input.next_below(3)).map(|_| next_check(input)).collect(),
            then: (0..input.next_below(4)).map(|_| next_step(input)).collect(),
            otherwise: (0..input.next_below(2)).map(|_| next_step(input)).collect(),
        }),
    }
}

fn next_check(input: &mut FuzzInput<'_>) -> Check {
    let expected = match input.next_below(5) {
        0 => ExpectedState::Absent,
        1 => ExpectedState::Present,
        2 => ExpectedState::Version(input.next_below(2) as u64),
        3 => ExpectedState::Children(input.next_below(2) as u64),
        _ => ExpectedState::Value(next_value(input)),
    };
    Check { path: next_path(input), expected }
}

fn next_step(input: &mut FuzzInput<'_>) -> Step {
    let path = next_path(input);
    let value = next_value(input);
    let parents = if input.next_bool() { ParentPolicy::Need } else { ParentPolicy::Make };
    let mode = CreateMode::Persistent;
    match input.next_below(6) {
        0 => Step::Check(next_check(input)),
        1 => Step::Get(path),
        2 => Step::Set { path, value, parents },
        3 => Step::Add { path, value, parents, mode },
        4 => Step::AddSequential { parent: path, prefix: "n".to_owned(), value, parents, mode },
        _ => Step::Delete { path, recursive: input.next_bool() },
    }
}
