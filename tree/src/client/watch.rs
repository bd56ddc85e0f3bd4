//! A watch that survives the loss of connections and nodes.
//!
//! After a reconnection, the node reports the missed changes from its history. If the history is
//! too short, the watch reads the current state instead.
//!
//! A watch has the same events and actions as a [`Client`](super::Client). It returns its own
//! events to the caller in a separate list.

use super::backoff::Backoff;
use super::connection::{NodeEnsemble, handshake_denial_result};
use super::position::Position;
use super::types::{Action, Config, Event};
use crate::api::{
    KeyValue, Op, Page, Path, Query, Refusal, RequestResult, Response, RevisionChanges, Watch,
    WatchReport, WatchScope, WatchStatus,
};
use alloc::collections::BTreeMap;
use alloc::vec::Vec;
use zabkeeper_core::types::{
    ClusterId, ConnId, Instant, Micros, ReadLevel, RequestId, Revision, Rng,
};

/// Maximum silence of a node, in units of [`Config::attempt_timeout`]. After a longer silence, the
/// watch moves to another node, since working nodes send heartbeats.
const SILENCE_TIMEOUT_MULTIPLIER: u64 = 6;

/// Maximum number of times that the limit for a node's silence is doubled.
const MAX_TIMEOUT_DOUBLINGS: usize = 6;

/// Maximum number of keys in one page when the watch reads the current state.
const MAX_KEYS_PER_PAGE: u32 = 1000;

/// Maximum length of [`Watcher::protected_keys`].
pub const MAX_PROTECTED_KEYS: usize = 100;

/// What a watch reports to its caller.
#[derive(Clone, PartialEq, Eq, Debug)]
pub enum WatchEvent {
    /// Changes made by one command, or by a whole transaction.
    Changes(RevisionChanges),
    /// All changes up to this revision were reported.
    Upto(Revision),
    /// Some changes up to this revision were missed. The caller must discard all earlier events:
    /// the current state follows.
    Lost(Revision),
    /// A part of the current state. Changes may be reported between the parts. A part omits the
    /// keys for which a newer change was already reported, so the latest report of a key is always
    /// the valid one. It also omits the keys that the caller may not read: see
    /// [`Watcher::protected_keys`].
    State(Vec<KeyValue>),
    /// All parts of the current state were reported.
    Whole,
}

/// Connection on which the watch is set.
#[derive(Clone, Copy, PartialEq, Eq, Debug)]
enum WatchConn {
    None,
    Connecting(ConnId),
    Open(ConnId),
}

/// A part of the current state that is read with a single request.
#[derive(Clone, PartialEq, Eq, Debug)]
enum StateRead {
    /// The watched key itself.
    WatchedKey,
    /// The keys below the watched key. If a path is given, only the keys that follow this path in
    /// the listing order.
    KeysBelow(Option<Path>),
}

/// A watch that reconnects by itself. See the module's documentation.
#[derive(Clone, Debug)]
pub struct Watcher {
    config: Config,
    watch: Watch,
    /// Revision up to which the caller has all events, if there is one.
    last_revision: Option<Revision>,
    /// Ensemble to which `last_revision` belongs, if known.
    ensemble: Option<ClusterId>,
    rng: Rng,
    now: Instant,
    conn: WatchConn,
    endpoint_index: usize,
    last_conn_id: u64,
    last_request_id: u64,
    /// Number of times that the watch has given up on an endpoint since the last success.
    endpoint_failure_count: usize,
    /// Number of times that the watch has given up on a silent node since the last success.
    silence_timeout_count: usize,
    /// Number of attempts to connect that have timed out since the last successful attempt.
    connect_timeout_count: usize,
    backoff: Backoff,
    /// While the watch is connected or connecting to a node: the time at which it gives up on this
    /// node. Otherwise, the time at which it connects to the next node.
    deadline: Instant,
    read_in_flight: Option<StateRead>,
    /// True if the current state must be read from the beginning, once the watch is set again.
    needs_resync: bool,
    /// True from [`Watcher::list_names_first`] until that listing is complete, or changes are lost.
    needs_names: bool,
    /// If set, the response to the read in progress must be ignored, and this part of the current
    /// state is read next.
    superseding_state_read: Option<StateRead>,
    /// Changes that were reported since the read in progress was sent: the keys, and the revisions
    /// of their last changes. The response to the read may be older than these changes.
    keys_changed_during_read: BTreeMap<Path, Revision>,
    protected_keys: Vec<Path>,
    /// The last reason why a node refused the watch. `None` once a node accepts it.
    last_refusal: Option<RequestResult<Response>>,
}

impl Watcher {
    /// Creates a watch for all changes after the revision `after`, or only for future changes if
    /// `after` is `None`. Panics if there is no endpoint.
    pub fn new(
        config: Config,
        watch: Watch,
        after: Option<Revision>,
        seed: u64,
        now: Instant,
    ) -> Self {
        assert!(config.endpoints > 0, "a watch needs an endpoint");
        Self {
            backoff: Backoff::new(&config),
            config,
            watch,
            last_revision: after,
            ensemble: None,
            rng: Rng::new(seed),
            now,
            conn: WatchConn::None,
            endpoint_index: 0,
            last_conn_id: 0,
            last_request_id: 0,
            endpoint_failure_count: 0,
            silence_timeout_count: 0,
            connect_timeout_count: 0,
            deadline: now,
            read_in_flight: None,
            needs_resync: false,
            needs_names: false,
            superseding_state_read: None,
            keys_changed_during_read: BTreeMap::new(),
            protected_keys: Vec::new(),
            last_refusal: None,
        }
    }

    /// Creates a watch for all changes after the [`Watcher::position`] of an earlier watch. Panics
    /// if there is no endpoint.
    pub fn resume(
        config: Config,
        watch: Watch,
        position: Position,
        seed: u64,
        now: Instant,
    ) -> Self {
        let after = Some(position.revision());
        Self { ensemble: position.ensemble(), ..Self::new(config, watch, after, seed, now) }
    }

    /// Lets a new watch also report the existing keys, without values and without a gap: as
    /// [`WatchEvent::State`] and [`WatchEvent::Whole`], but after no [`WatchEvent::Lost`].
    #[doc(hidden)]
    pub const fn list_names_first(&mut self) {
        self.needs_resync = true;
        self.needs_names = true;
    }

    /// True while a node is connected, and the listing of [`Watcher::list_names_first`] is unfinished.
    #[doc(hidden)]
    pub const fn is_listing_names(&self) -> bool {
        self.needs_names && matches!(self.conn, WatchConn::Open(_))
    }

    /// Position up to which the caller has all events, and from which another process can resume.
    /// `None` while the current state is read. If the watch was created without a revision, also
    /// `None` until it is set.
    pub fn position(&self) -> Option<Position> {
        self.last_revision().map(|after| Position::new(after, self.ensemble))
    }

    /// Ensemble of the watch, if known.
    pub const fn ensemble(&self) -> Option<ClusterId> {
        self.ensemble
    }

    /// Revision of [`Watcher::position`].
    pub const fn last_revision(&self) -> Option<Revision> {
        if self.read_in_flight.is_none() && !self.needs_resync { self.last_revision } else { None }
    }

    /// The last reason why a node refused the watch. `None` once a node accepts it.
    pub const fn last_refusal(&self) -> Option<&RequestResult<Response>> {
        self.last_refusal.as_ref()
    }

    /// The first 100 keys that the latest current state has omitted, with the keys below them,
    /// because an ACL forbids the caller to read them. Complete at [`WatchEvent::Whole`].
    pub fn protected_keys(&self) -> &[Path] {
        &self.protected_keys
    }

    /// Time at which the runtime must pass the next [`Event::Tick`], unless another event comes
    /// first.
    pub const fn deadline(&self) -> Instant {
        self.deadline
    }

    /// Handles one event. Appends the resulting actions to `out`, and events for the caller to
    /// `events`.
    pub fn handle(
        &mut self,
        now: Instant,
        event: Event<Op, Response>,
        out: &mut Vec<Action<Op, Response>>,
        events: &mut Vec<WatchEvent>,
    ) {
        self.now = self.now.max(now);
        match event {
            Event::Connected(conn) if self.conn == WatchConn::Connecting(conn) => {
                self.conn = WatchConn::Open(conn);
                self.connect_timeout_count = 0;
                self.send_watch_request(conn, out);
            }
            Event::Received { conn, result } if self.conn == WatchConn::Open(conn) => {
                self.deadline = self.now.after(self.silence_timeout());
                self.on_reply(conn, result, out, events);
            }
            Event::ConnectFailed(conn) | Event::Closed(conn) if self.is_current_conn(conn) => {
                self.switch_endpoint()
            }
            Event::Tick if self.deadline <= self.now => {
                if let WatchConn::Connecting(conn) | WatchConn::Open(conn) = self.conn {
                    if self.conn == WatchConn::Open(conn) {
                        self.silence_timeout_count += 1;
                    } else {
                        self.connect_timeout_count += 1;
                    }
                    out.push(Action::Close(conn));
                    self.switch_endpoint();
                }
            }
            _ => {}
        }
        if self.conn == WatchConn::None && self.deadline <= self.now {
            self.connect(out);
        }
    }

    /// Records the progress of a transfer. See
    /// [`Client::on_transfer_progress`](super::Client::on_transfer_progress).
    pub fn on_transfer_progress(&mut self, now: Instant, conn: ConnId) {
        self.now = self.now.max(now);
        if self.conn == WatchConn::Open(conn) {
            self.deadline = self.now.after(self.silence_timeout());
        }
    }

    /// Handles [`Event::Connected`]. `ensemble` is the result of
    /// [`ClientConnection::ensemble`](super::ClientConnection::ensemble). If the node does not
    /// belong to an ensemble yet, the watch disconnects, since such a node cannot report changes.
    pub fn on_connected(
        &mut self,
        now: Instant,
        conn: ConnId,
        ensemble: NodeEnsemble,
        out: &mut Vec<Action<Op, Response>>,
        events: &mut Vec<WatchEvent>,
    ) {
        if self.conn != WatchConn::Connecting(conn) {
            return;
        }
        match ensemble.for_client_of(self.ensemble) {
            NodeEnsemble::Unknown | NodeEnsemble::Idle(_) => {}
            NodeEnsemble::Unformed => {
                self.last_refusal = Some(RequestResult::Refused(Refusal::NoLeader));
                out.push(Action::Close(conn));
                return self.handle(now, Event::ConnectFailed(conn), out, events);
            }
            NodeEnsemble::Serving(ensemble) => {
                let previous = self.ensemble.replace(ensemble);
                let is_replaced = previous.is_some_and(|previous| previous != ensemble);
                mutant!(ResumeAnywhere: is_replaced = false);
                if is_replaced && self.last_revision.is_some() {
                    // Another ensemble has replaced the known one. The last reported revision has
                    // no meaning there, so the watch must read the current state.
                    self.last_revision = None;
                    self.needs_resync = true;
                    self.needs_names = false;
                }
            }
        }
        self.handle(now, Event::Connected(conn), out, events);
    }

    /// Handles [`ReplyAction::Refused`](super::ReplyAction::Refused). A refusal of the client's
    /// credentials becomes the [`Watcher::last_refusal`].
    pub fn on_handshake_refused(
        &mut self,
        now: Instant,
        conn: ConnId,
        reason: Refusal,
        out: &mut Vec<Action<Op, Response>>,
        events: &mut Vec<WatchEvent>,
    ) {
        if self.is_current_conn(conn)
            && let Some(result) = handshake_denial_result(reason)
        {
            self.last_refusal = Some(result);
        }
        self.handle(now, Event::ConnectFailed(conn), out, events);
    }

    fn is_current_conn(&self, conn: ConnId) -> bool {
        self.conn == WatchConn::Connecting(conn) || self.conn == WatchConn::Open(conn)
    }

    /// Maximum silence of a node. It doubles each time that all endpoints were silent for too long.
    fn silence_timeout(&self) -> Micros {
        let doublings =
            (self.silence_timeout_count / self.config.endpoints).min(MAX_TIMEOUT_DOUBLINGS);
        Micros::new((self.config.attempt_timeout.get() * SILENCE_TIMEOUT_MULTIPLIER) << doublings)
    }

    fn connect(&mut self, out: &mut Vec<Action<Op, Response>>) {
        self.last_conn_id += 1;
        let conn = ConnId::new(self.last_conn_id);
        self.conn = WatchConn::Connecting(conn);
        self.deadline =
            self.now.after(self.config.scaled_connect_timeout(self.connect_timeout_count));
        out.push(Action::Connect { conn, endpoint: self.endpoint_index });
    }

    /// Switches to the next endpoint. Pauses first if all endpoints have failed.
    fn switch_endpoint(&mut self) {
        self.conn = WatchConn::None;
        if self.read_in_flight.is_some() {
            self.read_in_flight = None;
            self.needs_resync = true;
        }
        self.superseding_state_read = None;
        self.endpoint_index = (self.endpoint_index + 1) % self.config.endpoints;
        self.endpoint_failure_count += 1;
        self.deadline = self.now;
        if self.endpoint_failure_count.is_multiple_of(self.config.endpoints) {
            self.deadline = self.now.after(self.backoff.next_pause(&self.config, &mut self.rng));
        }
    }

    fn send_query(
        &mut self,
        conn: ConnId,
        query: Query,
        level: ReadLevel,
        out: &mut Vec<Action<Op, Response>>,
    ) {
        self.last_request_id += 1;
        self.deadline = self.now.after(self.silence_timeout());
        out.push(Action::Send {
            conn,
            id: RequestId::new(self.last_request_id),
            op: Op::Read { query, level },
            timeout: Micros::new(self.silence_timeout().get() / 2),
        });
    }

    /// Sets the watch at the node. The watch begins after the last change that was reported to the
    /// caller.
    fn send_watch_request(&mut self, conn: ConnId, out: &mut Vec<Action<Op, Response>>) {
        // A node without a leader accepts a local watch, and then sends no heartbeats. So after a
        // silence, the read is linearizable. Such a node refuses it, which tells the caller why.
        let level = match self.last_revision {
            Some(revision) if self.silence_timeout_count == 0 => ReadLevel::Local(revision),
            _ => ReadLevel::Linearizable,
        };
        let query = Query::Watch { watch: self.watch.clone(), after: self.last_revision };
        self.send_query(conn, query, level, out);
    }

    fn on_reply(
        &mut self,
        conn: ConnId,
        result: RequestResult<Response>,
        out: &mut Vec<Action<Op, Response>>,
        events: &mut Vec<WatchEvent>,
    ) {
        let (revision, response) = match result {
            RequestResult::Done { revision, response }
                if !matches!(response, Response::PermissionDenied) =>
            {
                (revision, response)
            }
            refusal => {
                self.last_refusal = Some(refusal);
                out.push(Action::Close(conn));
                return self.switch_endpoint();
            }
        };
        let is_behind =
            matches!(response, Response::Changes(_)) && Some(revision) < self.last_revision;
        if is_behind && self.silence_timeout_count > 0 {
            // The ensemble has not reached the watch's position. Only a local read waits for that.
            self.silence_timeout_count = 0;
            out.push(Action::Close(conn));
            return self.switch_endpoint();
        }
        self.last_refusal = None;
        if matches!(response, Response::KeyValue(_) | Response::List(_))
            && let Some(replacement) = self.superseding_state_read.take()
        {
            return self.read_next_state_part(Some(replacement), conn, out, events);
        }
        match response {
            Response::Changes(changes) => self.on_changes(conn, revision, changes, out, events),
            Response::KeyValue(key_value) => {
                let key_value = key_value
                    .map(|it| KeyValue { value: it.value.filter(|_| self.watch.values), ..it });
                events.push(WatchEvent::State(
                    self.without_outdated_keys(revision, key_value.into_iter().collect()),
                ));
                match self.watch.scope {
                    WatchScope::Node => self.read_next_state_part(None, conn, out, events),
                    _ => self.read_next_state_part(
                        Some(StateRead::KeysBelow(None)),
                        conn,
                        out,
                        events,
                    ),
                }
            }
            Response::List(page) => {
                let Page { nodes, more } = page.unwrap_or(Page { nodes: Vec::new(), more: false });
                let last = nodes.last().map(|key_value| key_value.path.clone()).filter(|_| more);
                let (protected, nodes): (Vec<_>, _) =
                    nodes.into_iter().partition(KeyValue::is_protected);
                self.protected_keys.extend(protected.into_iter().map(|it| it.path));
                self.protected_keys.truncate(MAX_PROTECTED_KEYS);
                events.push(WatchEvent::State(self.without_outdated_keys(revision, nodes)));
                self.read_next_state_part(
                    last.map(|last| StateRead::KeysBelow(Some(last))),
                    conn,
                    out,
                    events,
                );
            }
            _ => {}
        }
        // The backoff is reset only after the whole current state was read. Otherwise, a watch that
        // fails halfway each time would start again without a pause.
        if self.read_in_flight.is_none() && !self.needs_resync {
            self.endpoint_failure_count = 0;
            self.silence_timeout_count = 0;
            self.backoff = Backoff::new(&self.config);
        }
    }

    /// Removes outdated keys from a part of the state that was read at `revision`: the caller
    /// already has newer changes of these keys.
    fn without_outdated_keys(&self, revision: Revision, mut nodes: Vec<KeyValue>) -> Vec<KeyValue> {
        nodes.retain(|key_value| {
            self.keys_changed_during_read
                .get(&key_value.path)
                .is_none_or(|changed_at| *changed_at <= revision)
        });
        nodes
    }

    /// The part of the current state that the watch reads first.
    const fn first_state_read(&self) -> StateRead {
        match self.watch.scope {
            WatchScope::Node | WatchScope::Subtree => StateRead::WatchedKey,
            WatchScope::Children => StateRead::KeysBelow(None),
        }
    }

    fn on_changes(
        &mut self,
        conn: ConnId,
        revision: Revision,
        WatchReport { changes: revisions, status }: WatchReport,
        out: &mut Vec<Action<Op, Response>>,
        events: &mut Vec<WatchEvent>,
    ) {
        for changes in revisions {
            self.last_revision = self.last_revision.max(Some(changes.revision));
            if !changes.effects.is_empty() {
                if self.read_in_flight.is_some() {
                    let changed =
                        changes.effects.iter().map(|effect| (effect.path(), changes.revision));
                    self.keys_changed_during_read.extend(changed);
                }
                events.push(WatchEvent::Changes(changes));
            }
        }
        match status {
            WatchStatus::MustResume => {
                // The watch has ended, and is set again. The response to a read in progress may
                // already contain changes that the new watch reports later. The caller could then
                // get an old value of a key after a newer one. So the client ignores the response,
                // and repeats the read.
                self.superseding_state_read =
                    self.superseding_state_read.take().or_else(|| self.read_in_flight.clone());
                self.send_watch_request(conn, out);
            }
            WatchStatus::Live if !self.needs_resync => {
                if self.last_revision < Some(revision) {
                    self.last_revision = Some(revision);
                    events.push(WatchEvent::Upto(revision));
                }
            }
            WatchStatus::Live | WatchStatus::ChangesLost => {
                self.needs_names &= status == WatchStatus::Live;
                self.last_revision = self.last_revision.max(Some(revision));
                self.start_resync(conn, out, events);
            }
        }
    }

    /// Tells the caller whether changes were missed, and begins to read the current state.
    fn start_resync(
        &mut self,
        conn: ConnId,
        out: &mut Vec<Action<Op, Response>>,
        events: &mut Vec<WatchEvent>,
    ) {
        self.needs_resync = false;
        self.protected_keys.clear();
        let event = if self.needs_names { WatchEvent::Upto } else { WatchEvent::Lost };
        events.push(event(self.last_revision.unwrap_or_default()));
        // If a read is in progress, the watch waits for its response before it sends the next read.
        self.superseding_state_read =
            self.read_in_flight.is_some().then(|| self.first_state_read());
        if self.superseding_state_read.is_none() {
            self.read_next_state_part(Some(self.first_state_read()), conn, out, events);
        }
    }

    /// Requests the part `next` of the current state. If `next` is `None`, reports that the state
    /// is complete.
    fn read_next_state_part(
        &mut self,
        next: Option<StateRead>,
        conn: ConnId,
        out: &mut Vec<Action<Op, Response>>,
        events: &mut Vec<WatchEvent>,
    ) {
        let path = self.watch.path.clone();
        let query = match next.clone() {
            None => {
                self.needs_names = false;
                events.push(WatchEvent::Whole);
                None
            }
            Some(StateRead::WatchedKey) => Some(Query::Get { path }),
            Some(StateRead::KeysBelow(after)) => Some(Query::PartialList {
                path,
                recursive: self.watch.scope == WatchScope::Subtree,
                after,
                limit: MAX_KEYS_PER_PAGE,
                with_values: self.watch.values && !self.needs_names,
            }),
        };
        self.read_in_flight = next;
        self.keys_changed_during_read.clear();
        if let Some(query) = query {
            self.send_query(
                conn,
                query,
                ReadLevel::Local(self.last_revision.unwrap_or_default()),
                out,
            );
        }
    }
}
