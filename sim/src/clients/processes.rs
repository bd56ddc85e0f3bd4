//! State of the simulated processes that use the production client.

use super::access::credentials::APPLICATION_USER;
use crate::check::global_log::GlobalLog;
use crate::check::watches::WatchChecker;
use crate::plan::Plan;
use crate::plan::options::ClientOptions;
use crate::rng::{RngStream, stream_rng};
use crate::violation::CheckResult;
use std::collections::{BTreeMap, BTreeSet};
use std::fmt::Debug;
use zabkeeper_core::types::{ConnId, Instant, Micros, NodeId, RequestId, Rng, SessionId};
use zabkeeper_tree::api::{Attachment, Secret};
use zabkeeper_tree::client::{
    AnyClient, ClientConnection, Session as ClientSession, SessionConfig, Watcher,
};

/// All simulated processes that use the production client, by client number.
#[derive(Debug)]
pub struct ClientProcesses {
    pub(crate) options: Option<ClientOptions>,
    pub(crate) rng: Rng,
    pub(crate) by_client: BTreeMap<u32, ClientProcess>,
    /// For each client that restarts, the session that it resumes.
    pub(crate) sessions_to_resume: BTreeMap<u32, SessionId>,
}

/// Simulated process that uses the production client.
#[derive(Debug)]
pub(crate) struct ClientProcess {
    pub(crate) machine: ClientMachine,
    pub(crate) endpoints: Vec<NodeId>,
    pub(crate) conns: BTreeMap<ConnId, ClientLink>,
    /// Time at which the client's timer fires.
    pub(crate) tick_at: Option<u64>,
    /// Writes that were sent and not refused. A client must not send them again, because they may
    /// have taken effect.
    pub(crate) sent_writes: BTreeSet<RequestId>,
    /// Session that the client had when a new ensemble replaced the old one.
    pub(crate) old_attachment: Option<Attachment>,
}

/// State machine of the production client.
#[derive(Debug)]
pub(crate) enum ClientMachine {
    /// Client that sends requests.
    Requester(AnyClient),
    /// Client that watches keys. Each reported change is checked.
    Watcher(Box<Watcher>, WatchChecker),
}

impl ClientMachine {
    pub(crate) const fn is_sessionless(&self) -> bool {
        matches!(self, Self::Requester(AnyClient::Sessionless(_)))
    }

    pub(crate) const fn session(&self) -> Option<&ClientSession> {
        match self {
            Self::Requester(AnyClient::Session(session)) => Some(session),
            _ => None,
        }
    }

    pub(crate) fn pending_count(&self) -> usize {
        match self {
            Self::Requester(requester) => requester.pending_count(),
            Self::Watcher(..) => 0,
        }
    }

    pub(crate) fn deadline(&self) -> Option<Instant> {
        match self {
            Self::Requester(requester) => requester.deadline(),
            Self::Watcher(watcher, _) => Some(watcher.deadline()),
        }
    }

    pub(crate) fn call_of(&self, sent: RequestId) -> Option<RequestId> {
        match self {
            Self::Requester(requester) => requester.caller_request_id(sent),
            Self::Watcher(..) => None,
        }
    }
}

/// Connection of a client.
#[derive(Debug)]
pub(crate) struct ClientLink {
    pub(crate) node: NodeId,
    /// Id of the connection in the simulated network; `None` until the connection is open.
    pub(crate) net_conn: Option<ConnId>,
    /// State of the client protocol; `None` until the connection is open.
    pub(crate) protocol: Option<ClientConnection>,
    /// True while a watch is set on the connection.
    pub(crate) has_watch: bool,
}

impl ClientProcesses {
    /// Creates an empty set of clients with the options of a plan.
    pub fn new(plan: &Plan) -> Self {
        Self {
            options: plan.options.clients.clone(),
            rng: stream_rng(plan.seed, RngStream::Clients).split(0),
            by_client: BTreeMap::new(),
            sessions_to_resume: BTreeMap::new(),
        }
    }

    /// Creates a client that tries these endpoints in order. Does nothing if the client already
    /// exists.
    pub fn open_client(&mut self, client: u32, endpoints: Vec<NodeId>) {
        let Some(options) = &self.options else { return };
        let config = options.config(endpoints.len());
        let seed = self.rng.split(u64::from(client)).next_u64();
        // The clients that probe the ensemble at the end of a run use no session, because it could
        // expire.
        let has_session = options.session_timeout > 0 && client < PROBE_CLIENT_ID;
        let session = has_session.then(|| SessionConfig {
            timeout: Micros::new(options.session_timeout),
            secret: Secret::new([client as u8; 16]),
            resume: self.sessions_to_resume.remove(&client),
        });
        let machine = AnyClient::new(config, session, seed, Instant::default());
        self.by_client.entry(client).or_insert_with(|| {
            ClientProcess::new(ClientMachine::Requester(machine), endpoints, None)
        });
    }

    /// Adds a client whose first timer fires at `at`.
    pub(crate) fn insert(
        &mut self,
        client: u32,
        machine: ClientMachine,
        endpoints: Vec<NodeId>,
        at: u64,
    ) {
        self.by_client.insert(client, ClientProcess::new(machine, endpoints, Some(at)));
    }

    /// Returns the random number generator of a client.
    pub(crate) fn client_rng(&self, client: u32) -> Rng {
        self.rng.split(u64::from(client))
    }

    /// Events that the watching clients have received.
    pub(crate) fn watch_checkers(&self) -> impl Iterator<Item = &WatchChecker> {
        self.by_client.values().filter_map(|process| match &process.machine {
            ClientMachine::Watcher(_, checker) => Some(checker),
            ClientMachine::Requester(_) => None,
        })
    }

    /// Returns a client that waits for an answer, or `None` if no client waits.
    pub fn waiting_client(&self) -> Option<u32> {
        let mut processes = self.by_client.iter();
        processes
            .find(|(_, process)| process.machine.pending_count() > 0)
            .map(|(client, _)| *client)
    }
}

impl ClientProcess {
    pub(crate) fn new(
        machine: ClientMachine,
        endpoints: Vec<NodeId>,
        tick_at: Option<u64>,
    ) -> Self {
        let conns = BTreeMap::new();
        let sent_writes = BTreeSet::new();
        Self { machine, endpoints, conns, tick_at, sent_writes, old_attachment: None }
    }
}

/// Id of the client that tests the whole ensemble after the faults have ended. This client may use
/// any node. The client with the id `PROBE_CLIENT_ID + n` tests only node `n`.
pub(crate) const PROBE_CLIENT_ID: u32 = 1_000;

/// Id of the first watching client.
pub(crate) const FIRST_WATCHER_ID: u32 = 2_000;

/// True if a production client is subject to roles in a run with users. The others are `admin`,
/// including those that test whether the ensemble has recovered.
pub(crate) fn is_application_client(client: u32) -> bool {
    client % 2 == 1 && !(PROBE_CLIENT_ID..FIRST_WATCHER_ID).contains(&client)
}

impl ClientProcesses {
    /// Describes the changes that a watching client has not received yet, if any.
    pub(crate) fn unreported_changes(&self, log: &GlobalLog) -> Option<String> {
        let roles = log.access.latest().roles_of_user(APPLICATION_USER);
        self.by_client.iter().find_map(|(client, process)| {
            let ClientMachine::Watcher(_, checker) = &process.machine else { return None };
            let is_forbidden = is_application_client(*client) && roles.refuse_watch(checker.path());
            if is_forbidden || checker.is_blocked_by_acl(log) {
                return None;
            }
            checker.describe_unreported_changes(log)
        })
    }

    /// Checks that the reported changes lead each watching client to the committed state. Clients
    /// that have not received every change yet are skipped.
    pub(crate) fn check_watches(&self, log: &GlobalLog) -> CheckResult {
        self.watch_checkers().try_for_each(|checker| checker.check_final_state(log))
    }
}
