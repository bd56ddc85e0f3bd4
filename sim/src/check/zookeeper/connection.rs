//! Checks what a ZooKeeper client receives on one connection.
//!
//! - ZooKeeperReply (80): a reply shows exactly the state at its zxid, which lies between the
//!   connection's earlier and later writes. The zxids of a client never go back.
//! - ZooKeeperWatch (81): between two replies come exactly the events of the entries between their
//!   zxids, except for the nodes that the connection may not read.

use super::model::ZkModel;
use super::tree::{LATEST_REVISION, TreeView};
use super::watches::WatchSet;
use crate::check::global_log::GlobalLog;
use crate::clients::access::credentials::ZOOKEEPER_USER;
use crate::variants::unknown_variant;
use crate::violation::{CheckResult, ensure, fail};
use std::collections::VecDeque;
use zabkeeper_core::types::{Revision, SessionId};
use zabkeeper_tree::api::{
    Path, Permissions, ZkError, ZkEvent, ZkIds, ZkOpResult, ZkRead, ZkRequest, ZkResponse, ZkStat,
};

const REPLY_INVARIANT: &str = "ZooKeeperReply (80)";
const WATCH_INVARIANT: &str = "ZooKeeperWatch (81)";

/// A request that waits for its reply.
#[derive(Debug)]
pub(crate) struct PendingRequest {
    pub(crate) xid: i32,
    pub(crate) request: ZkRequest,
    pub(crate) sent_at: u64,
    /// The connection's ids when the request was sent.
    ids: ZkIds,
    earlier_write_count: usize,
    /// Last committed change when the request was sent.
    committed_when_sent: Revision,
    /// A revision that the node had applied when the request was sent.
    applied_when_sent: Revision,
}

/// What a client remembers across its connections.
#[derive(Debug, Default)]
pub(crate) struct ClientMemory {
    pub(crate) last_zxid: Revision,
    /// The watches that the client has set, and for which it has received no event. They include
    /// those whose event the client was not allowed to see.
    pub(crate) watches: WatchSet,
}

#[derive(Debug)]
pub(crate) struct ConnectionChecker {
    ids: ZkIds,
    pub(crate) pending: VecDeque<PendingRequest>,
    write_count: usize,
    /// The watches that the node must have at the zxid of the last reply.
    watches: WatchSet,
    /// Events that have arrived since the last reply.
    events: Vec<(ZkEvent, i64)>,
    /// The zxid of the last reply on this connection.
    last_reply_zxid: Revision,
}

impl ConnectionChecker {
    pub(crate) fn new(ids: ZkIds) -> Self {
        Self {
            ids,
            pending: VecDeque::new(),
            write_count: 0,
            watches: WatchSet::default(),
            events: Vec::new(),
            last_reply_zxid: Revision::ZERO,
        }
    }

    /// True if the next reply belongs to setWatches.
    pub(crate) fn is_restoring_watches(&self) -> bool {
        self.pending.front().is_some_and(|pending| {
            matches!(pending.request, ZkRequest::Read { read: ZkRead::SetWatches { .. }, .. })
        })
    }

    pub(crate) fn on_sent(&mut self, xid: i32, request: ZkRequest, now: u64, model: &mut ZkModel) {
        let earlier_write_count = self.write_count;
        match &request {
            ZkRequest::SetIds(ids) => self.ids = ids.clone(),
            ZkRequest::Write(ops) => {
                model.record_sent_write(&self.ids, ops);
                self.write_count += 1;
            }
            _ => {}
        }
        self.pending.push_back(PendingRequest {
            xid,
            request,
            sent_at: now,
            ids: self.ids.clone(),
            earlier_write_count,
            committed_when_sent: model.tree.last_change_revision(),
            applied_when_sent: self.last_reply_zxid.max(model.opened_at(&self.ids)),
        });
    }

    pub(crate) fn on_event(&mut self, (event, zxid): (ZkEvent, i64), memory: &mut ClientMemory) {
        memory.watches.fire(&event);
        self.events.push((event, zxid));
    }

    /// Checks a reply, and the events before it. The caller has removed its request from `pending`.
    pub(crate) fn check_reply(
        &mut self,
        pending: &PendingRequest,
        (zxid, response): (Revision, &ZkResponse),
        session: SessionId,
        memory: &mut ClientMemory,
        log: &GlobalLog,
    ) -> CheckResult {
        let request = &pending.request;
        if matches!(request, ZkRequest::SetIds(_)) {
            ensure!(*response == ZkResponse::Empty, REPLY_INVARIANT, "auth gets {response:?}");
            return Ok(());
        }
        check_zxid(pending, zxid, memory.last_zxid, log)?;
        let model = &log.zookeeper;
        let mut expected_events = self.fire_watches(memory.last_zxid, zxid, log);
        let roles = log.access.state_at(zxid).roles_of_user(ZOOKEEPER_USER);
        let view = TreeView { history: &model.tree, at: zxid, session, ids: &pending.ids, roles };
        let mut expected = self.execute(pending, &view, model);
        if model
            .client_memory_bytes
            .is_some_and(|bytes| limited_bytes(&expected) > bytes - bytes / 4)
        {
            expected = ZkResponse::Error(ZkError::Marshalling);
        }
        ensure!(
            *response == expected,
            REPLY_INVARIANT,
            "{request:?} of {session} gets {response:?} at {zxid}, not {expected:?}"
        );
        if let ZkRequest::Read { read: ZkRead::SetWatches { since, watches }, .. } = request {
            let missed = self.watches.restore(watches, *since, &view);
            expected_events.extend(missed.into_iter().map(|event| (event, -1)));
        }
        let events = std::mem::take(&mut self.events);
        ensure!(
            events == expected_events,
            WATCH_INVARIANT,
            "after {} and before the reply to {request:?} at {zxid}, {session} gets {events:?}, \
             not {expected_events:?}",
            memory.last_zxid
        );
        for watches in [&mut self.watches, &mut memory.watches] {
            update_watches(watches, request, response);
        }
        memory.last_zxid = zxid;
        self.last_reply_zxid = zxid;
        Ok(())
    }

    /// Checks the events after the last reply, when the connection ends.
    pub(crate) fn check_last_events(mut self, last_zxid: Revision, log: &GlobalLog) -> CheckResult {
        // The events that setWatches causes depend on the zxid of its reply.
        if self.events.is_empty() || self.is_restoring_watches() {
            return Ok(());
        }
        let expected = self.fire_watches(last_zxid, LATEST_REVISION, log);
        ensure!(
            expected.starts_with(&self.events),
            WATCH_INVARIANT,
            "after {last_zxid}, a connection gets {:?}, not the first of {expected:?}",
            self.events
        );
        Ok(())
    }

    /// The events that the entries after `after` and up to `upto` cause for this connection.
    fn fire_watches(
        &mut self,
        after: Revision,
        upto: Revision,
        log: &GlobalLog,
    ) -> Vec<(ZkEvent, i64)> {
        if self.watches.is_empty() {
            return Vec::new();
        }
        let mut events = Vec::new();
        for (at, change) in log.zookeeper.tree.changes_between(after, upto) {
            // A node need not notice that a grant was lost, if it has got the grant back.
            let mut roles =
                log.access.states_in(at..=upto).map(|it| it.roles_of_user(ZOOKEEPER_USER));
            if self.watches.fire(&change.event)
                && change.acl.permits(&self.ids, Permissions::READ)
                && roles.any(|roles| !roles.refuse_watch(&change.event.path))
            {
                events.push((change.event.clone(), at.get().cast_signed()));
            }
        }
        events
    }

    /// The correct response to a request.
    fn execute(
        &self,
        pending: &PendingRequest,
        view: &TreeView<'_>,
        model: &ZkModel,
    ) -> ZkResponse {
        if watched_path(&pending.request).is_some_and(|path| view.roles.refuse_watch(path)) {
            return ZkResponse::Error(ZkError::NoAuth);
        }
        match &pending.request {
            ZkRequest::Write(ops) => {
                let executed = &model.executed_writes(&pending.ids)[pending.earlier_write_count];
                let mut result = executed.result.clone();
                for op_result in result.iter_mut().flatten() {
                    // In a multi, the result of most creations has no Stat.
                    if let (2.., ZkOpResult::Created(_, stat)) = (ops.len(), op_result) {
                        *stat = ZkStat::default();
                    }
                }
                ZkResponse::Written(result)
            }
            ZkRequest::Read { read, .. } => view.read(read),
            ZkRequest::CheckWatches(path, filter) | ZkRequest::RemoveWatches(path, filter) => {
                if self.watches.clone().remove(path, *filter) {
                    ZkResponse::Empty
                } else {
                    ZkResponse::Error(ZkError::NoWatcher)
                }
            }
            ZkRequest::Sync | ZkRequest::AddWatch(_) | ZkRequest::CloseSession => ZkResponse::Empty,
            _ => unknown_variant(),
        }
    }
}

impl PendingRequest {
    /// True if the request sets a watch, and the permission for it has changed on the request's way
    /// through the node. The node may then have set the watch or not.
    pub(crate) fn has_raced_with_roles(&self, zxid: Revision, log: &GlobalLog) -> bool {
        let has_changed = |path: &Path| {
            let states = log.access.states_in(self.applied_when_sent..=zxid);
            let mut refusals = states.map(|it| it.roles_of_user(ZOOKEEPER_USER).refuse_watch(path));
            let first = refusals.next();
            refusals.any(|refusal| Some(refusal) != first)
        };
        match &self.request {
            ZkRequest::Read { read: ZkRead::SetWatches { watches, .. }, .. } => {
                watches.iter().any(|watch| has_changed(&watch.path))
            }
            request => watched_path(request).is_some_and(has_changed),
        }
    }
}

/// The path on which a request other than setWatches sets a watch.
fn watched_path(request: &ZkRequest) -> Option<&Path> {
    match request {
        ZkRequest::Read {
            read: ZkRead::Exists(path) | ZkRead::GetData(path) | ZkRead::GetChildren(path),
            watch: true,
        } => Some(path),
        ZkRequest::AddWatch(watch) => Some(&watch.path),
        _ => None,
    }
}

fn update_watches(watches: &mut WatchSet, request: &ZkRequest, response: &ZkResponse) {
    match request {
        ZkRequest::Read { read, watch: true } => watches.add_for_read(read, response),
        ZkRequest::AddWatch(watch) if *response == ZkResponse::Empty => watches.add(watch),
        ZkRequest::RemoveWatches(path, filter) => {
            watches.remove(path, *filter);
        }
        _ => {}
    }
}

/// Checks the place of a reply in the committed history.
fn check_zxid(
    pending: &PendingRequest,
    zxid: Revision,
    last_zxid: Revision,
    log: &GlobalLog,
) -> CheckResult {
    let request = &pending.request;
    ensure!(
        (last_zxid..=log.last_committed().revision).contains(&zxid),
        REPLY_INVARIANT,
        "{request:?} is answered at {zxid}, which is before {last_zxid} or not committed"
    );
    let next_write = log.zookeeper.executed_writes(&pending.ids).get(pending.earlier_write_count);
    let next_write_at = next_write.map(|write| write.revision);
    match request {
        ZkRequest::Write(_) if next_write_at != Some(zxid) => fail!(
            REPLY_INVARIANT,
            "{request:?} is answered at {zxid}, but is committed at {next_write_at:?}"
        ),
        ZkRequest::Write(_) => {}
        ZkRequest::Sync if zxid < pending.committed_when_sent => fail!(
            REPLY_INVARIANT,
            "sync is answered at {zxid}, but {} was committed before it was sent",
            pending.committed_when_sent
        ),
        _ => ensure!(
            next_write_at.is_none_or(|at| zxid < at),
            REPLY_INVARIANT,
            "{request:?} is answered at {zxid}, and sees the later write at {next_write_at:?}"
        ),
    }
    Ok(())
}

/// The size with which a reply counts towards the limit on lists and multiReads.
fn limited_bytes(response: &ZkResponse) -> usize {
    const RESULT_BYTES: usize = 81;
    const MIN_NAME_BYTES: usize = 64;
    let content_bytes = |result: &ZkResponse| match result {
        ZkResponse::Data(Some(data), _) => data.len(),
        ZkResponse::Children(names, _) => names.encoded_bytes().max(names.len() * MIN_NAME_BYTES),
        _ => 0,
    };
    match response {
        ZkResponse::Children(names, _) | ZkResponse::Paths(names) => names.encoded_bytes(),
        ZkResponse::Multi(results) => {
            results.iter().map(|it| RESULT_BYTES + content_bytes(it)).sum()
        }
        _ => 0,
    }
}
