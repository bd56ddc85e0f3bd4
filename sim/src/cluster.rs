//! An ensemble for unit tests, in virtual time.

use crate::model::event::WorldEvent;
use crate::model::queue::FAR_FUTURE_MICROS;
use crate::plan::Plan;
use crate::plan::op::{OpKind, PlannedOp};
use crate::plan::options::SimOptions;
use crate::variants::unknown_variant;
use crate::violation::CheckResult;
use crate::world::World;
use std::collections::BTreeSet;
use std::fmt::{self, Debug};
use std::panic;
use std::time::Duration;
use zabkeeper_core::types::{NodeId, ReadLevel, RefuseReason, Revision};
use zabkeeper_core::zab::{RoleStatus, Status};
use zabkeeper_tree::api::{
    Command, KeyValue, Path, Query, RejectReason, RequestResult, Response, SessionError, Stat, Txn,
    TxnResult,
};

/// An ensemble of nodes in virtual time, with clients. Nodes are numbered from 1.
///
/// Nodes and clients run the production core. Disks, network and clocks are simulated. Time passes
/// only in [`Cluster::advance`] and similar methods, and in calls that wait for their answer. The
/// simulator checks its invariants after every event, and panics if one is violated.
///
/// ```
/// use std::time::Duration;
/// use zabkeeper_sim::{Cluster, Failure};
///
/// let mut cluster = Cluster::new(3, 1);
/// cluster.wait_for_leader(Duration::from_secs(5)).expect("an election");
///
/// // Node 1 cannot reach a quorum and does not accept the write. Nodes 2 and 3 can.
/// cluster.partition(&[1], &[2, 3]);
/// assert!(matches!(cluster.set(1, "a", b"lost"), Err(Failure::Refused(_) | Failure::Unknown)));
/// cluster.set(2, "a", b"kept").expect("two of three are a quorum");
///
/// cluster.heal();
/// cluster.advance(Duration::from_secs(5));
/// assert_eq!(cluster.get(1, "a").expect("it is back"), Some(b"kept".to_vec()));
/// assert_eq!(cluster.status(1).unwrap().digest, cluster.status(2).unwrap().digest);
/// ```
///
/// A call addressed to a node's number reaches only that node. [`Via::Any`] is a client that fails
/// over:
///
/// ```
/// use std::time::Duration;
/// use zabkeeper_sim::{Cluster, Via};
///
/// let mut cluster = Cluster::new(3, 1);
/// cluster.set(Via::Any, "jobs/1", b"sweep").expect("it waits for the election");
/// cluster.set(Via::Any, "jobs/2", b"mop").expect("there is a leader");
///
/// // The leader crashes. The client tries the other nodes until it finds the new leader.
/// let leader = cluster.leader().expect("it has just written");
/// cluster.crash(leader);
/// assert_eq!(cluster.get(Via::Any, "jobs/2").expect("served"), Some(b"mop".to_vec()));
///
/// let jobs = cluster.list(Via::Any, "jobs").expect("served").expect("it was made");
/// assert_eq!(jobs, ["jobs/1", "jobs/2"]);
/// let stat = cluster.stat(Via::Any, "jobs").expect("served").expect("it was made");
/// assert_eq!((stat.children, stat.version), (2, 0));
/// ```
///
/// [`Cluster::write`] and [`Cluster::query`] accept every command and query of the tree:
///
/// ```
/// use zabkeeper_tree::api::{Response, Command, Path, Query};
/// use zabkeeper_core::types::ReadLevel;
/// use zabkeeper_sim::{Cluster, Via};
///
/// let mut cluster = Cluster::new(3, 1);
/// for key in ["a/b", "a/b/c", "a/d"] {
///     cluster.add(Via::Any, key, b"x").expect("new");
/// }
/// let path = Path::parse("a").expect("a key");
/// let query =
///     Query::List { path: path.clone(), recursive: true, after: None, limit: 2, with_values: true };
/// let Ok(Response::List(Some(page))) = cluster.query(Via::Any, query, ReadLevel::Linearizable) else {
///     panic!("the key exists");
/// };
/// assert!(page.nodes.len() == 2 && page.more);
/// cluster.write(Via::Any, Command::Delete { path, recursive: true }).expect("it exists");
/// assert_eq!(cluster.list(Via::Any, "a"), Ok(None));
/// ```
#[derive(Debug)]
pub struct Cluster {
    world: World,
    call_timeout_micros: u64,
    cut_links: BTreeSet<(NodeId, NodeId)>,
}

/// Client that makes a call. Different values stand for different clients. Partitions separate
/// nodes from each other, but not from clients.
#[derive(Clone, Copy, PartialEq, Eq, Debug)]
pub enum Via {
    /// A client that connects only to the node with this number. A plain number converts to this
    /// variant.
    Node(u32),
    /// A client that can connect to all nodes, and tries another node after a failure.
    Any,
}

impl From<u32> for Via {
    fn from(node: u32) -> Self {
        Self::Node(node)
    }
}

/// Handle of a call that was started without waiting for its result.
#[derive(Clone, Copy, PartialEq, Eq, Debug)]
pub struct CallId(usize);

/// Reason why a call did not succeed.
#[derive(Clone, Copy, PartialEq, Eq, Debug)]
pub enum Failure {
    /// The request was certainly not carried out.
    Refused(RefuseReason),
    /// The request may or may not have been carried out.
    Unknown,
    /// The tree rejected the command, and nothing has changed.
    Rejected(RejectReason),
    /// The session does not exist or refused the command, and nothing has changed.
    Session(SessionError),
}

impl fmt::Display for Failure {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        match self {
            Self::Refused(error) => write!(f, "refused, certainly not done: {error:?}"),
            Self::Unknown => write!(f, "no answer: perhaps done, perhaps not"),
            Self::Rejected(error) => write!(f, "{error}"),
            Self::Session(error) => write!(f, "{error}"),
        }
    }
}

impl std::error::Error for Failure {}

/// Id of the client [`Via::Any`]. The id of a client that connects only to one node is the number
/// of that node.
const ANY_NODE_CLIENT_ID: u32 = 0;

impl Cluster {
    /// Starts an ensemble of `nodes` voters on a fast network without random faults. The same seed
    /// gives the same run.
    pub fn new(nodes: u32, seed: u64) -> Self {
        Self::with_options(SimOptions::fault_free(nodes), seed)
    }

    /// Starts an ensemble with the given options. If `options.clients` is `None`, the clients use
    /// the default settings of the production client.
    pub fn with_options(mut options: SimOptions, seed: u64) -> Self {
        options.duration = FAR_FUTURE_MICROS;
        options.clients.get_or_insert_default();
        let plan = Plan { seed, mutant: None, options, faults: Vec::new(), ops: Vec::new() };
        let mut world = World::new(plan, false);
        let nodes: Vec<NodeId> = world.hosts.iter().map(|host| host.id).collect();
        for node in &nodes {
            world.clients.open_client(node.get(), vec![*node]);
        }
        world.clients.open_client(ANY_NODE_CLIENT_ID, nodes);
        Self { world, call_timeout_micros: 5_000_000, cut_links: BTreeSet::new() }
    }

    /// Sets how long subsequent calls wait for an answer. The default is 5 s.
    pub fn set_timeout(&mut self, timeout: Duration) {
        self.call_timeout_micros = to_micros(timeout);
    }

    /// Virtual time since the start of the ensemble.
    pub fn now(&self) -> Duration {
        Duration::from_micros(self.world.now)
    }

    /// Advances virtual time by `duration`.
    pub fn advance(&mut self, duration: Duration) {
        let end = self.world.now + to_micros(duration);
        self.run_while(end, |_| true);
        self.world.now = end;
    }

    /// Advances virtual time until `is_done` holds, but at most by `limit`. Returns whether
    /// `is_done` holds at the end.
    pub fn run_until(&mut self, limit: Duration, is_done: impl Fn(&Self) -> bool) -> bool {
        let end = self.world.now + to_micros(limit);
        self.run_while(end, |cluster| !is_done(cluster));
        is_done(self)
    }

    /// Advances virtual time until a majority follows an established leader, but at most by
    /// `limit`. Returns that leader.
    pub fn wait_for_leader(&mut self, limit: Duration) -> Option<u32> {
        self.run_until(limit, |cluster| cluster.leader().is_some());
        self.leader()
    }

    /// Returns the established leader, if a majority of the nodes (including itself) follows it.
    /// Returns `None` until the ensemble has formed.
    pub fn leader(&self) -> Option<u32> {
        let has_majority = |leader: u32| {
            let follows_leader = |node: &u32| {
                // Until the first membership is committed, a majority is not a quorum: every node
                // is needed.
                let formed = |status: &&Status| !status.membership.version().is_zero();
                match self.status(*node).filter(formed).map(|status| status.role) {
                    Some(RoleStatus::Leading { established: true }) => *node == leader,
                    Some(RoleStatus::Following { leader: followed, serving: true }) => {
                        followed.get() == leader
                    }
                    _ => false,
                }
            };
            follows_leader(&leader)
                && self.nodes().filter(follows_leader).count() > self.world.hosts.len() / 2
        };
        self.nodes().find(|node| has_majority(*node))
    }

    /// Status of a node; `None` if it is not running.
    pub fn status(&self, node: u32) -> Option<&Status> {
        self.world.host(NodeId::new(node)).process.as_ref().map(|process| &process.status)
    }

    /// Creates a key and waits for the result.
    pub fn add(
        &mut self,
        via: impl Into<Via>,
        key: &str,
        value: &[u8],
    ) -> Result<Revision, Failure> {
        let call = self.begin_add(via, key, value);
        self.wait_for_outcome(call)
    }

    /// Sets a key and waits for the result.
    pub fn set(
        &mut self,
        via: impl Into<Via>,
        key: &str,
        value: &[u8],
    ) -> Result<Revision, Failure> {
        let call = self.begin_set(via, key, value);
        self.wait_for_outcome(call)
    }

    /// Deletes a key without children and waits for the result.
    pub fn delete(&mut self, via: impl Into<Via>, key: &str) -> Result<Revision, Failure> {
        let call = self.begin_delete(via, key);
        self.wait_for_outcome(call)
    }

    /// Executes any command and waits for the result.
    pub fn write(
        &mut self,
        via: impl Into<Via>,
        command: impl Into<Command>,
    ) -> Result<Revision, Failure> {
        let call = self.begin_write(via, command);
        self.wait_for_outcome(call)
    }

    /// Executes all steps of a transaction at one revision, or none of them, and waits for the
    /// result.
    ///
    /// ```
    /// use zabkeeper_tree::api::{Check, ExpectedState, Path, Txn};
    /// use zabkeeper_sim::{Cluster, Via};
    ///
    /// let mut cluster = Cluster::new(3, 1);
    /// let check = Check { path: Path::parse("lock").expect("a key"), expected: ExpectedState::Absent };
    /// let txn = || Txn { checks: vec![check.clone()], ..Txn::default() };
    /// assert!(cluster.run_txn(Via::Any, txn()).expect("a quorum is up").checks_passed);
    /// cluster.add(Via::Any, "lock", b"mine").expect("it is free");
    /// assert!(!cluster.run_txn(Via::Any, txn()).expect("a quorum is up").checks_passed);
    /// ```
    pub fn run_txn(&mut self, via: impl Into<Via>, txn: Txn) -> Result<TxnResult, Failure> {
        let call = self.begin_write(via, Command::Txn(txn));
        match self.wait_for_response(call)? {
            Response::Txn(txn_result) => Ok(txn_result),
            _ => Err(Failure::Unknown),
        }
    }

    /// Reads a key linearizably.
    pub fn get(&mut self, via: impl Into<Via>, key: &str) -> Result<Option<Vec<u8>>, Failure> {
        self.read_value(via.into(), key, ReadLevel::Linearizable)
    }

    /// Reads a key from the local state of a node. The result may be stale, but is never older than
    /// what this client has already seen.
    pub fn get_local(
        &mut self,
        via: impl Into<Via>,
        key: &str,
    ) -> Result<Option<Vec<u8>>, Failure> {
        self.read_value(via.into(), key, ReadLevel::Local(Revision::ZERO))
    }

    /// Reads the metadata of a key linearizably.
    pub fn stat(&mut self, via: impl Into<Via>, key: &str) -> Result<Option<Stat>, Failure> {
        Ok(self.read_key(via.into(), key, ReadLevel::Linearizable)?.map(|entry| entry.stat))
    }

    /// Lists the children of a key linearizably. Returns their complete paths in sorted order, or
    /// `None` if the key does not exist. For pages, values or whole subtrees, see
    /// [`Cluster::query`].
    pub fn list(&mut self, via: impl Into<Via>, key: &str) -> Result<Option<Vec<String>>, Failure> {
        let via = via.into();
        let mut names = Vec::new();
        let mut after = None;
        loop {
            let limit = u32::MAX;
            let path = parse_path(key);
            let query = Query::List { path, recursive: false, after, limit, with_values: false };
            let Response::List(Some(page)) = self.query(via, query, ReadLevel::Linearizable)?
            else {
                return Ok(None);
            };
            names.extend(page.nodes.iter().map(|entry| entry.path.as_str().to_string()));
            after = page.nodes.last().map(|entry| entry.path.clone());
            if !page.more || after.is_none() {
                return Ok(Some(names));
            }
        }
    }

    /// Executes any query and waits for the answer.
    pub fn query(
        &mut self,
        via: impl Into<Via>,
        query: Query,
        level: ReadLevel,
    ) -> Result<Response, Failure> {
        let call = self.begin_read(via, query, level);
        self.wait_for_response(call)
    }

    /// Starts creating a key. Does not wait for the result.
    pub fn begin_add(&mut self, via: impl Into<Via>, key: &str, value: &[u8]) -> CallId {
        self.begin_write(via, Command::Add { path: parse_path(key), value: value.into() })
    }

    /// Starts setting a key. Does not wait for the result.
    pub fn begin_set(&mut self, via: impl Into<Via>, key: &str, value: &[u8]) -> CallId {
        self.begin_write(via, Command::Set { path: parse_path(key), value: value.into() })
    }

    /// Starts deleting a key. Does not wait for the result.
    pub fn begin_delete(&mut self, via: impl Into<Via>, key: &str) -> CallId {
        self.begin_write(via, Command::Delete { path: parse_path(key), recursive: false })
    }

    /// Submits any command. Does not wait for the result.
    pub fn begin_write(&mut self, via: impl Into<Via>, command: impl Into<Command>) -> CallId {
        let command = command.into();
        let kind = match &command {
            Command::Add { .. } => OpKind::Add,
            Command::Set { .. } => OpKind::Set,
            Command::Delete { .. } | Command::Clear { .. } => OpKind::Delete,
            Command::Txn(_)
            | Command::DeleteExpired { .. }
            | Command::Session(_)
            | Command::Sequenced(..) => OpKind::Transact,
            _ => unknown_variant(),
        };
        let path = command.paths().first().map_or_else(Path::root, |path| (*path).clone());
        let query = Query::Get { path };
        self.begin_call(via.into(), query, kind, Some(command))
    }

    /// Submits any query. Does not wait for the answer.
    pub fn begin_read(
        &mut self,
        via: impl Into<Via>,
        query: impl Into<Query>,
        level: ReadLevel,
    ) -> CallId {
        let kind = match level {
            ReadLevel::Linearizable => OpKind::Get,
            ReadLevel::Local(_) | ReadLevel::Recent { .. } => OpKind::LocalGet,
        };
        let call = self.begin_call(via.into(), query.into(), kind, None);
        self.world.history.calls[call.0].level = level;
        call
    }

    /// Result of a call; `None` until the call ends.
    pub fn outcome(&self, call: CallId) -> Option<Result<Revision, Failure>> {
        let (_, result) = self.world.history.calls[call.0].outcome.as_ref()?;
        Some(match result {
            RequestResult::Done { response: Response::Session(Err(error)), .. } => {
                Err(Failure::Session(*error))
            }
            RequestResult::Done { revision, response } => match response.command_error() {
                Some(error) => Err(Failure::Rejected(error.into())),
                None => Ok(*revision),
            },
            RequestResult::Refused(error) => Err(Failure::Refused((*error).into())),
            RequestResult::Invalid(error) => panic!("the request makes no sense: {error}"),
            RequestResult::Unknown => Err(Failure::Unknown),
        })
    }

    /// Cuts the power of a machine. All data that its disk had not flushed is lost.
    pub fn crash(&mut self, node: u32) {
        let host = self.world.host_mut(NodeId::new(node));
        if host.process.is_none() {
            // Cancel the planned start of the machine, if there is one.
            host.boot_count += 1;
        }
        self.run_checked(|world| world.kill_process(NodeId::new(node)));
    }

    /// Starts a machine that is down.
    pub fn start(&mut self, node: u32) {
        let node = NodeId::new(node);
        let boot = self.world.host(node).boot_count;
        self.world.queue.push(self.world.now, WorldEvent::StartProcess { node, boot });
    }

    /// Cuts the power of all machines at the same time.
    pub fn power_cut(&mut self) {
        for node in self.nodes().collect::<Vec<_>>() {
            self.crash(node);
        }
    }

    /// Pauses a node's process for `duration`. Its timers and messages are delayed until it
    /// resumes.
    pub fn pause(&mut self, node: u32, duration: Duration) {
        self.world.pause_process(NodeId::new(node), to_micros(duration));
    }

    /// Blocks all traffic between two groups of nodes, in both directions.
    pub fn partition(&mut self, left: &[u32], right: &[u32]) {
        for (a, b) in left.iter().flat_map(|a| right.iter().map(move |b| (*a, *b))) {
            self.cut(a, b);
            self.cut(b, a);
        }
    }

    /// Blocks all traffic from one node to another, in this direction only.
    pub fn cut(&mut self, from: u32, to: u32) {
        let link = (NodeId::new(from), NodeId::new(to));
        if self.cut_links.insert(link) {
            self.world.net.cut(link.0, link.1);
        }
    }

    /// Restores all links.
    pub fn heal(&mut self) {
        for (from, to) in std::mem::take(&mut self.cut_links) {
            self.world.net.heal(from, to, self.world.now, &mut self.world.queue);
        }
    }

    fn nodes(&self) -> impl Iterator<Item = u32> + use<> {
        1..=self.world.plan.options.nodes
    }

    fn begin_call(
        &mut self,
        via: Via,
        query: Query,
        kind: OpKind,
        command: Option<Command>,
    ) -> CallId {
        let (client, node) = match via {
            Via::Node(node) if self.nodes().any(|known| known == node) => (node, node),
            Via::Node(node) => panic!("there is no node {node}"),
            Via::Any => (ANY_NODE_CLIENT_ID, 1),
        };
        let at = self.world.now;
        let timeout = self.call_timeout_micros;
        let op =
            PlannedOp { at, client, node, kind, key: 0, value_bytes: 0, timeout_micros: timeout };
        let call = self.world.history.add_custom(op, query, command);
        self.world.queue.push(at, WorldEvent::StartCalls(vec![call]));
        CallId(call)
    }

    fn wait_for_outcome(&mut self, call: CallId) -> Result<Revision, Failure> {
        self.run_while(FAR_FUTURE_MICROS, |cluster| cluster.outcome(call).is_none());
        self.outcome(call).unwrap_or(Err(Failure::Unknown))
    }

    fn wait_for_response(&mut self, call: CallId) -> Result<Response, Failure> {
        self.wait_for_outcome(call)?;
        match &self.world.history.calls[call.0].outcome {
            Some((_, RequestResult::Done { response, .. })) => Ok(response.clone()),
            _ => Err(Failure::Unknown),
        }
    }

    fn read_key(
        &mut self,
        via: Via,
        key: &str,
        level: ReadLevel,
    ) -> Result<Option<KeyValue>, Failure> {
        match self.query(via, Query::Get { path: parse_path(key) }, level)? {
            Response::KeyValue(entry) => Ok(entry),
            _ => Err(Failure::Unknown),
        }
    }

    fn read_value(
        &mut self,
        via: Via,
        key: &str,
        level: ReadLevel,
    ) -> Result<Option<Vec<u8>>, Failure> {
        let entry = self.read_key(via, key, level)?;
        Ok(entry.and_then(|entry| entry.value).map(|value| value.to_vec()))
    }

    fn run_while(&mut self, end: u64, should_continue: impl Fn(&Self) -> bool) {
        while should_continue(self) && self.world.next_event_at().is_some_and(|at| at <= end) {
            self.run_checked(|world| world.advance().map(|_| ()));
        }
    }

    fn run_checked(&mut self, action: impl FnOnce(&mut World) -> CheckResult) {
        if let Err(violation) = action(&mut self.world) {
            panic!("an invariant is broken at {:?}: {violation}", self.now());
        }
    }
}

fn to_micros(duration: Duration) -> u64 {
    u64::try_from(duration.as_micros()).unwrap_or(FAR_FUTURE_MICROS).min(FAR_FUTURE_MICROS)
}

fn parse_path(key: &str) -> Path {
    match Path::parse(key) {
        Ok(path) => path,
        Err(error) => panic!("{key:?} is not a key: {error}"),
    }
}
