//! The requests that are measured, and the checks of their replies.

use crate::cluster::{ClientConn, Cluster, NODE_COUNT};
use crate::data::{CLIENT_COUNT, PARENT_KEY, VALUE, key_path};
use crate::node::ClientPort;
use crate::zookeeper::ZooKeeperClients;
use crate::zookeeper_workload::ZooKeeperWorkload;
use zabkeeper_core::types::{Payload, ReadLevel, Rng};
use zabkeeper_proto::client::{self, ClientReply, ClientRequest};
use zabkeeper_tree::api::{
    AccessCommand, AccessMode, AccessName, AccessResponse, Check, Command, ExpectedState, Grant,
    Op, ParentPolicy, Path, Permission, Query, RequestResult, Response, Step, Txn,
    VerifiedIdentity, Watch, WatchScope, WatchStatus,
};

const KEYS_PER_SETUP_TXN: usize = 100;

#[derive(Clone, Copy, PartialEq, Eq, Debug)]
enum Workload {
    Write,
    LinearizableRead,
    /// Checks one key, and sets it and another key.
    Transaction,
    /// A write that is reported to one watch on each node.
    WatchedWrite,
}

impl Workload {
    /// In the order of execution.
    const ALL: [Self; 4] =
        [Self::Write, Self::LinearizableRead, Self::Transaction, Self::WatchedWrite];

    const fn name(self) -> &'static str {
        match self {
            Self::Write => "write",
            Self::LinearizableRead => "linearizable read",
            Self::Transaction => "transaction",
            Self::WatchedWrite => "watched write",
        }
    }

    fn random_op(self, rng: &mut Rng, key_count: u64) -> Op {
        let path = key_path(rng.below(key_count));
        match self {
            Self::Write | Self::WatchedWrite => {
                Op::Write(Command::Set { path, value: VALUE.into() })
            }
            Self::LinearizableRead => {
                Op::Read { query: Query::Get { path }, level: ReadLevel::Linearizable }
            }
            Self::Transaction => Op::Write(Command::Txn(Txn {
                checks: vec![Check { path: path.clone(), expected: ExpectedState::Present }],
                then: vec![set_step(path), set_step(key_path(rng.below(key_count)))],
                otherwise: Vec::new(),
            })),
        }
    }

    fn is_success(self, response: &Response) -> bool {
        match (self, response) {
            (Self::Write | Self::WatchedWrite, Response::Written(result)) => result.is_ok(),
            (Self::LinearizableRead, Response::KeyValue(Some(key))) => {
                key.value.as_deref() == Some(VALUE)
            }
            (Self::Transaction, Response::Txn(txn)) => txn.checks_passed && txn.steps.is_ok(),
            _ => false,
        }
    }
}

/// The workloads that run again with access `on`, with their names.
const ACCESS_WORKLOADS: [(Workload, &str); 2] =
    [(Workload::Write, "write, access on"), (Workload::LinearizableRead, "read, access on")];
/// Number of prefixes that the user of these workloads may read and write.
const GRANTED_PREFIX_COUNT: usize = 16;

/// The names of the workloads, in the order of execution.
pub(crate) fn names() -> impl Iterator<Item = &'static str> {
    let native_names = Workload::ALL.map(Workload::name);
    let zookeeper_names = ZooKeeperWorkload::ALL.map(ZooKeeperWorkload::name);
    native_names.into_iter().chain(zookeeper_names).chain(ACCESS_WORKLOADS.map(|(_, name)| name))
}

/// Creates `key_count` keys, then runs `request_count` requests of each workload on random keys.
/// Calls `measure` once per workload, with a function that does only the work of the nodes.
///
/// Panics unless every request succeeds, and every watch receives every change.
pub(crate) fn run_all(
    key_count: u64,
    request_count: usize,
    mut measure: impl FnMut(&mut dyn FnMut()),
) {
    let mut cluster = Cluster::start();
    let clients = cluster.connect(CLIENT_COUNT, ClientPort::Native);
    create_keys(&mut cluster, clients[0], key_count);
    // All set-up precedes the first measurement, which slows the program down.
    let (mut secure_cluster, users) = start_with_access_on(key_count);
    let mut rng = Rng::new(1);
    for workload in Workload::ALL {
        let watchers =
            if workload == Workload::WatchedWrite { set_watches(&mut cluster) } else { Vec::new() };
        let requests = encode((0..request_count).map(|_| workload.random_op(&mut rng, key_count)));
        measure(&mut || cluster.execute(&clients, &requests));
        check_replies(&mut cluster, &clients, workload, request_count);
        for watcher in watchers {
            assert_eq!(count_changes(&mut cluster, watcher), request_count, "changes reported");
            cluster.disconnect(watcher);
        }
    }
    // These run last in their cluster, so that their sessions do not affect the others.
    let mut clients = ZooKeeperClients::open_sessions(&mut cluster, CLIENT_COUNT);
    for workload in ZooKeeperWorkload::ALL {
        clients.execute(&mut cluster, &workload.setup(key_count), |execute| execute());
        let rounds = workload.rounds(&mut rng, key_count, request_count);
        let received = clients.execute(&mut cluster, &rounds, &mut measure);
        workload.check(&received, request_count);
    }
    // The same random keys as above, so that only access control differs.
    let mut rng = Rng::new(1);
    for (workload, _) in ACCESS_WORKLOADS {
        let requests = encode((0..request_count).map(|_| workload.random_op(&mut rng, key_count)));
        measure(&mut || secure_cluster.execute(&users, &requests));
        check_replies(&mut secure_cluster, &users, workload, request_count);
    }
}

/// Returns a second cluster, and the connections of a user.
fn start_with_access_on(key_count: u64) -> (Cluster, Vec<ClientConn>) {
    let mut cluster = Cluster::start();
    let admin = cluster.connect_as(1, &VerifiedIdentity::Admin)[0];
    create_keys(&mut cluster, admin, key_count);
    let user = turn_access_on(&mut cluster, admin);
    let clients = cluster.connect_as(CLIENT_COUNT, &VerifiedIdentity::UserName(user));
    (cluster, clients)
}

/// Returns the name of a user that may read and write all keys of the workloads.
fn turn_access_on(cluster: &mut Cluster, admin: ClientConn) -> AccessName {
    let name = AccessName::parse("bench").expect("a valid name");
    let other_prefixes = (1..GRANTED_PREFIX_COUNT).map(|number| format!("app{number}"));
    let mut grants = Vec::new();
    for prefix in other_prefixes.chain([PARENT_KEY.to_owned()]) {
        let prefix = Path::parse(&prefix).expect("a valid path");
        grants.push(Grant { prefix: prefix.clone(), permission: Permission::Read });
        grants.push(Grant { prefix, permission: Permission::Write });
    }
    let commands = [
        AccessCommand::AddRole { role: name.clone(), grants },
        AccessCommand::AddUser {
            user: name.clone(),
            roles: vec![name.clone()],
            certificate_names: Vec::new(),
            token: None,
        },
        AccessCommand::SetMode(AccessMode::On),
    ];
    let ops = commands.map(|command| Op::Write(Command::Access(Box::new(command))));
    let requests = encode(ops.into_iter());
    cluster.execute(&[admin], &requests);
    let changed = Response::Access(Box::new(AccessResponse::Changed));
    let replies = cluster.take_replies(admin);
    let is_changed = |reply: &&ClientReply| matches!(&reply.result, RequestResult::Done { response, .. } if *response == changed);
    assert_eq!(replies.iter().filter(is_changed).count(), requests.len(), "{replies:?}");
    name
}

fn set_step(path: Path) -> Step {
    Step::Set { path, value: Payload::from(VALUE), parents: ParentPolicy::Make }
}

fn encode(ops: impl Iterator<Item = Op>) -> Vec<Vec<u8>> {
    let encode_request = |(id, op)| {
        let mut bytes = Vec::new();
        client::encode_request(&ClientRequest { id, timeout_ms: 5_000, op }, &mut bytes);
        bytes
    };
    (1..).zip(ops).map(encode_request).collect()
}

fn create_keys(cluster: &mut Cluster, client: ClientConn, key_count: u64) {
    for first in (0..key_count).step_by(KEYS_PER_SETUP_TXN) {
        let paths = (first..key_count).take(KEYS_PER_SETUP_TXN).map(key_path);
        let txn = Txn { then: paths.map(set_step).collect(), ..Txn::default() };
        cluster.execute(&[client], &encode([Op::Write(Command::Txn(txn))].into_iter()));
        check_replies(cluster, &[client], Workload::Transaction, 1);
    }
}

/// Sets a watch for all keys on each node.
fn set_watches(cluster: &mut Cluster) -> Vec<ClientConn> {
    let watchers = cluster.connect(NODE_COUNT, ClientPort::Native);
    let path = Path::parse(PARENT_KEY).expect("a valid path");
    let watch = Watch { path, scope: WatchScope::Subtree, values: true };
    let op =
        Op::Read { query: Query::Watch { watch, after: None }, level: ReadLevel::Linearizable };
    cluster.execute(&watchers, &encode(watchers.iter().map(|_| op.clone())));
    watchers
}

fn check_replies(cluster: &mut Cluster, clients: &[ClientConn], workload: Workload, count: usize) {
    let mut reply_count = 0;
    for reply in clients.iter().flat_map(|client| cluster.take_replies(*client)) {
        match &reply.result {
            RequestResult::Done { response, .. } if workload.is_success(response) => {}
            result => panic!("a {} failed: {result:?}", workload.name()),
        }
        reply_count += 1;
    }
    assert_eq!(reply_count, count, "replies to {workload:?}");
}

fn count_changes(cluster: &mut Cluster, watcher: ClientConn) -> usize {
    let mut count = 0;
    for reply in cluster.take_replies(watcher) {
        let RequestResult::Done { response: Response::Changes(report), .. } = reply.result else {
            panic!("a watch failed: {:?}", reply.result);
        };
        assert_eq!(report.status, WatchStatus::Live);
        count += report.changes.iter().map(|changes| changes.effects.len()).sum::<usize>();
    }
    count
}
