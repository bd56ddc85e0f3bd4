//! A single order of entries: Integrity (1), TotalOrder (2), Agreement (3), LocalPrimaryOrder (4),
//! GlobalPrimaryOrder (5), LogMatching (9), NoGap (20), StateDigest (21).
//!
//! The *chain* of an entry is a digest of all entries up to this one. Entries with the same chain
//! therefore have the same history.

use super::access::keys::AttributedCommand;
use super::access::model::AccessModel;
use super::lifetimes::TtlChecker;
use super::members;
use super::sessions::{AppliedEntry, SessionChecker};
use super::zookeeper::model::ZkModel;
use crate::model::host::Host;
use crate::model::machine::{Boxed, ReferenceMachine};
use crate::model::size;
use crate::violation::{CheckResult, ensure, fail};
use std::collections::{BTreeMap, BTreeSet};
use std::fmt::Debug;
use std::sync::Arc;
use zabkeeper_core::replica::application::Application;
use zabkeeper_core::types::{Digest, Epoch, NodeId, Payload, Revision, Txid, Version};
use zabkeeper_core::zab::{
    Entry, EntryBody, Membership, Position, RecordedToken, RequestOrigin, Status,
};
use zabkeeper_tree::api::{
    ACCESS_FEATURE_LEVEL, AccessDenial, CallerId, Command, DERIVED_PASSWORDS_FEATURE_LEVEL, Effect,
    KeyValue, Path, Query, Response, UNDELETE_FEATURE_LEVEL, ZkCommand, ZkOp,
};
use zabkeeper_tree::store::Store;

pub(crate) const DIGEST_CHECK: &str = "StateDigest (21)";

/// All entries that any node ever proposed or committed.
#[derive(Debug)]
pub struct GlobalLog {
    proposed: BTreeMap<Txid, Position>,
    committed: Vec<Entry>,
    index_by_txid: BTreeMap<Txid, usize>,
    committed_origins: BTreeSet<RequestOrigin>,
    txid_by_command: BTreeMap<Payload, Txid>,
    /// The initial membership, followed by all committed ones.
    memberships: Vec<Arc<Membership>>,
    /// Last committed boot token of each member. A disk that lacks it is an old copy.
    boot_tokens: BTreeMap<NodeId, RecordedToken>,
    reference_tree: Store,
    /// Gets the commands instead of the tree, in a run with a user's machine.
    pub(crate) machine: Option<Boxed<dyn ReferenceMachine>>,
    digests: BTreeMap<Txid, Digest>,
    responses: BTreeMap<Revision, Response>,
    effects: BTreeMap<Revision, Arc<[Effect]>>,
    /// Sessions and their commands.
    pub sessions: SessionChecker,
    /// Lifetimes of keys that can expire.
    pub ttls: TtlChecker,
    pub(crate) zookeeper: ZkModel,
    pub(crate) access: AccessModel,
    key_history: BTreeMap<Path, Vec<(Revision, Response)>>,
}

impl GlobalLog {
    /// Creates the history of an ensemble with these initial members.
    pub fn new(initial: Arc<Membership>) -> Self {
        let reference_tree = Store::empty();
        let root = Path::root();
        let empty = reference_tree.query_ignoring_acls(&Query::Get { path: root.clone() });
        Self {
            proposed: BTreeMap::new(),
            committed: Vec::new(),
            index_by_txid: BTreeMap::new(),
            committed_origins: BTreeSet::new(),
            txid_by_command: BTreeMap::new(),
            memberships: vec![initial],
            boot_tokens: BTreeMap::new(),
            digests: BTreeMap::from([(Txid::ZERO, reference_tree.digest())]),
            reference_tree,
            machine: None,
            responses: BTreeMap::new(),
            effects: BTreeMap::new(),
            sessions: SessionChecker::default(),
            ttls: TtlChecker::default(),
            zookeeper: ZkModel::default(),
            access: AccessModel::default(),
            key_history: BTreeMap::from([(root, vec![(Revision::ZERO, empty)])]),
        }
    }

    /// Position of the last committed entry.
    pub fn last_committed(&self) -> Position {
        self.committed.last().map_or(Position::ZERO, Entry::position)
    }

    /// All committed entries in order.
    pub fn entries(&self) -> &[Entry] {
        &self.committed
    }

    /// Position of the committed entry with this txid. Txid zero stands for the start of the
    /// history.
    pub fn committed_position(&self, txid: Txid) -> Option<Position> {
        if txid.is_zero() {
            return Some(Position::ZERO);
        }
        self.entry(txid).map(Entry::position)
    }

    /// Committed entry with this txid.
    pub fn entry(&self, txid: Txid) -> Option<&Entry> {
        self.committed.get(*self.index_by_txid.get(&txid)?)
    }

    /// Committed entry with this revision.
    pub fn entry_at_revision(&self, revision: Revision) -> Option<&Entry> {
        let index = usize::try_from(revision.get()).ok()?.checked_sub(1)?;
        self.committed.get(index)
    }

    /// Command of the committed entry with this revision.
    pub(crate) fn command_at(&self, revision: Revision) -> Option<Command> {
        match &self.entry_at_revision(revision)?.body {
            EntryBody::Command(bytes) => Command::decode(bytes).ok(),
            _ => None,
        }
    }

    /// Position of the last committed entry that belongs to an epoch before `epoch`.
    pub fn committed_before(&self, epoch: Epoch) -> Position {
        let end = self.committed.partition_point(|entry| entry.txid.epoch() < epoch);
        end.checked_sub(1)
            .and_then(|index| self.committed.get(index))
            .map_or(Position::ZERO, Entry::position)
    }

    /// Position of the proposed entry with this txid. Txid zero stands for the start of the
    /// history.
    pub fn proposed_position(&self, txid: Txid) -> Option<Position> {
        if txid.is_zero() {
            return Some(Position::ZERO);
        }
        self.proposed.get(&txid).copied()
    }

    /// Txid of the first committed membership, which completes the formation of the ensemble.
    pub fn first_membership_txid(&self) -> Option<Txid> {
        self.memberships.get(1).map(|first| first.version())
    }

    /// The initial membership, followed by all committed ones.
    pub fn memberships(&self) -> &[Arc<Membership>] {
        &self.memberships
    }

    /// The last committed membership, or the initial one.
    pub fn membership(&self) -> &Arc<Membership> {
        self.memberships.last().expect("the initial membership stays")
    }

    /// Total size in bytes of the committed entries after `after` and up to `upto`.
    pub fn bytes_between(&self, after: Txid, upto: Txid) -> u64 {
        let index_after = |txid: Txid| self.committed.partition_point(|entry| entry.txid <= txid);
        self.committed.get(index_after(after)..index_after(upto)).map_or(0, size::entries_bytes)
    }

    /// Txid of the committed entry whose command has these bytes. Only meaningful for commands that
    /// are unique.
    pub fn txid_of_command(&self, bytes: &Payload) -> Option<Txid> {
        self.txid_by_command.get(bytes).copied()
    }

    /// Effects of each entry that changed the tree, by the revision of the entry.
    pub const fn effects(&self) -> &BTreeMap<Revision, Arc<[Effect]>> {
        &self.effects
    }

    /// Keys that existed after the entry with revision `at`.
    pub fn keys_at(&self, at: Revision) -> impl Iterator<Item = &KeyValue> {
        self.key_history.keys().filter_map(move |path| self.key_at(path, at))
    }

    /// Answer to the command of an entry.
    pub fn response(&self, at: Revision) -> Option<&Response> {
        self.responses.get(&at)
    }

    /// True if `response` is the correct answer to a query of the state after the entry `at`. A
    /// listing may be cut short if it reports that more keys follow. Permissions do not count.
    pub fn is_correct_response(&self, query: &Query, at: Revision, response: &Response) -> bool {
        match (query, response) {
            (Query::Get { path }, Response::KeyValue(found)) => {
                self.key_at(path, at) == found.as_ref()
            }
            (Query::List { path, .. } | Query::PartialList { path, .. }, Response::List(None)) => {
                self.key_at(path, at).is_none()
            }
            (
                Query::List { path, recursive, after, limit, with_values }
                | Query::PartialList { path, recursive, after, limit, with_values },
                Response::List(Some(page)),
            ) => {
                let below =
                    self.key_history.range(path..).take_while(|(key, _)| key.starts_with(path));
                let is_listed = |key: &Path| {
                    let in_scope = *recursive || key.parent().as_ref() == Some(path);
                    key != path && in_scope && after.as_ref().is_none_or(|after| key > after)
                };
                let expected = below
                    .filter(|(key, _)| is_listed(key))
                    .filter_map(|(key, _)| self.key_at(key, at).cloned())
                    .map(|found| KeyValue { value: found.value.filter(|_| *with_values), ..found });
                let expected: Vec<KeyValue> = expected.collect();
                expected.starts_with(&page.nodes)
                    && page.more == (page.nodes.len() < expected.len())
                    && page.nodes.len() <= *limit as usize
                    && self.key_at(path, at).is_some()
            }
            // Answers to these queries are not checked.
            (Query::Session(_) | Query::Sessions { .. } | Query::Watch { .. }, _) => true,
            _ => false,
        }
    }

    /// State of a key after the entry `at`.
    fn key_at(&self, path: &Path, at: Revision) -> Option<&KeyValue> {
        let changes = self.key_history.get(path)?;
        let end = changes.partition_point(|(revision, _)| *revision <= at);
        match changes.get(end.checked_sub(1)?)? {
            (_, Response::KeyValue(found)) => found.as_ref(),
            _ => None,
        }
    }

    /// Checks an entry that a node adds to its log. All nodes that log an entry with this txid must
    /// have the same history up to it.
    pub fn on_proposed(&mut self, node: NodeId, entry: &Entry, now: u64) -> CheckResult {
        if matches!(&entry.body, EntryBody::Command(command) if is_session_command(command)) {
            self.sessions.on_proposed(entry.txid, now);
        }
        let first = *self.proposed.entry(entry.txid).or_insert(entry.position());
        ensure!(
            first == entry.position(),
            "LogMatching (9)",
            "{node} logs {} with the history {}, others have it with {}",
            entry.txid,
            entry.chain,
            first.chain
        );
        Ok(())
    }

    /// Checks that the entries that a node considers committed agree with the committed sequence.
    /// Extends the sequence if the node has committed further entries.
    pub fn check_and_extend(&mut self, host: &Host, status: &Status) -> CheckResult {
        let upto = status.committed;
        let end = self.last_committed().txid;
        if upto <= end {
            ensure!(
                upto.is_zero() || self.index_by_txid.contains_key(&upto),
                "TotalOrder (2)",
                "{} holds {upto} to be committed, which is not among the committed entries up to \
                 {end}",
                host.id
            );
            return self.check_agreement(host, upto);
        }
        let log = &host.issued_journal.log;
        ensure!(
            log.base().at.txid <= end,
            "TotalOrder (2)",
            "{}'s log starts at {}, after the last committed entry {end}",
            host.id,
            log.base().at.txid
        );
        ensure!(
            log.position_at(upto).is_some(),
            "TotalOrder (2)",
            "{} holds {upto} to be committed but does not have it",
            host.id
        );
        self.check_agreement(host, end)?;
        let new: Vec<Entry> =
            log.entries_after(end).take_while(|entry| entry.txid <= upto).cloned().collect();
        new.into_iter().try_for_each(|entry| self.commit(host.id, entry))
    }

    /// Checks that a node's history up to the entry `txid` is the committed one, if the node's log
    /// still contains this entry.
    fn check_agreement(&self, host: &Host, txid: Txid) -> CheckResult {
        let Some(position) = host.issued_journal.log.position_at(txid) else { return Ok(()) };
        ensure!(
            self.committed_position(txid) == Some(position),
            "Agreement (3)",
            "{} holds {txid} committed with the history {}, the committed one is {:?}",
            host.id,
            position.chain,
            self.committed_position(txid).map(|committed| committed.chain)
        );
        Ok(())
    }

    fn commit(&mut self, node: NodeId, entry: Entry) -> CheckResult {
        if let Err(gap) = entry.check_follows(self.last_committed()) {
            fail!(
                "TotalOrder (2), GlobalPrimaryOrder (5), NoGap (20)",
                "{node} commits {} but {gap}",
                entry.txid
            );
        }
        ensure!(
            self.proposed.get(&entry.txid) == Some(&entry.position()),
            "Integrity (1)",
            "{node} commits {}, which nobody proposed so",
            entry.txid
        );
        if let Some(origin) = entry.origin {
            let is_first = self.committed_origins.insert(origin);
            ensure!(
                is_first,
                "Integrity (1)",
                "request {origin:?} is committed twice, the second time as {}",
                entry.txid
            );
        }
        match &entry.body {
            EntryBody::Command(command) => match &mut self.machine {
                Some(machine) => machine.apply(entry.position().meta(), command)?,
                None => self.apply(&entry, command)?,
            },
            EntryBody::Lives(boot_tokens) => {
                let recorded = boot_tokens
                    .iter()
                    .map(|(id, token)| (*id, RecordedToken { at: entry.txid, life: *token }));
                self.boot_tokens.extend(recorded);
            }
            EntryBody::Membership(membership) => {
                ensure!(
                    membership.version() == entry.txid,
                    "ConfigMonotone (27)",
                    "the membership in {} has the version {}",
                    entry.txid,
                    membership.version()
                );
                members::check_successor(&self.memberships, &self.boot_tokens, membership)?;
                self.boot_tokens = members::boot_tokens(membership);
                self.memberships.push(membership.clone());
                self.reference_tree.set_feature_level(membership.level());
            }
        }
        let digest = self.machine.as_ref().map(|machine| machine.digest());
        self.digests.insert(entry.txid, digest.unwrap_or_else(|| self.reference_tree.digest()));
        self.index_by_txid.insert(entry.txid, self.committed.len());
        self.committed.push(entry);
        Ok(())
    }

    fn apply(&mut self, entry: &Entry, bytes: &Payload) -> CheckResult {
        let command = Command::decode(bytes).ok();
        self.ttls.on_committed(entry);
        // Only commands of clients have an origin. A command without an origin comes from the
        // leader itself.
        let leader_command = command.as_ref().filter(|_| entry.origin.is_none());
        let expired = leader_command.map(TtlChecker::expired_paths).unwrap_or_default();
        let before = |path: &Path| {
            self.reference_tree.query_ignoring_acls(&Query::Get { path: path.clone() })
        };
        let expired: Vec<Response> = expired.into_iter().map(before).collect();
        let response = self.reference_tree.apply_command(entry.position().meta(), bytes);
        let (denial, response) = split_denial(&response);
        let effects: Arc<[Effect]> = self.reference_tree.drain_effects().collect();
        for effect in &*effects {
            // The state of the parent key may change as well, because it includes the number of
            // children.
            let path = effect.path();
            let parent = path.parent();
            self.record_key(entry.revision, path);
            if let Some(parent) = parent {
                self.record_key(entry.revision, parent);
            }
        }
        if !effects.is_empty() {
            self.effects.insert(entry.revision, effects.clone());
        }
        let Some(command) = command else { return Ok(()) };
        for key in expired {
            if let Response::KeyValue(Some(key)) = key
                && !effects.is_empty()
            {
                self.ttls.check_expired(entry, &key)?;
            }
        }
        let credential = command.credential();
        let (caller, command) = command.split_caller();
        ensure!(
            required_level(command).is_none_or(|level| self.membership().level() >= level),
            "commands respect the feature level",
            "{command:?} is committed at level {}",
            self.membership().level()
        );
        let has_users = self.membership().level() >= ACCESS_FEATURE_LEVEL;
        let caller = if has_users { caller } else { CallerId::Anonymous };
        let sent = AttributedCommand { caller, credential, command, denial };
        let tree = &self.reference_tree;
        let applied = AppliedEntry { entry, response, effects: &effects, tree };
        if self.access.apply(&sent, &applied, &self.sessions, &self.zookeeper)? {
            self.sessions.apply(command, &applied)?;
            self.zookeeper.apply(command, &applied, self.access.latest().roles_of(caller))?;
        }
        // A new ACL or sequence counter is not an effect, but changes the key's stat.
        for path in paths_with_new_metadata(command) {
            self.record_key(entry.revision, path);
        }
        // If the session or a role refuses a command, it may be sent again. Only the entry that
        // executes the command is recorded.
        if !matches!(response, Response::Session(Err(_))) && denial.is_none_or(|it| !it.is_enforced)
        {
            self.txid_by_command.entry(without_session_seq(command).encode()).or_insert(entry.txid);
        }
        self.responses.insert(entry.revision, response.clone());
        Ok(())
    }

    /// Records the state of a key after an entry, if it differs from the last recorded state.
    fn record_key(&mut self, at: Revision, path: Path) {
        let response = self.reference_tree.query_ignoring_acls(&Query::Get { path: path.clone() });
        let changes = self.key_history.entry(path).or_default();
        if changes.last().is_none_or(|(_, last)| *last != response) {
            changes.push((at, response));
        }
    }

    /// Checks that nodes with the same last applied entry have the same state.
    pub fn check_digest(&self, node: NodeId, status: &Status) -> CheckResult {
        let Some(expected) = self.digests.get(&status.applied) else {
            fail!(
                "Integrity (1)",
                "{node} has applied up to {}, which is not committed",
                status.applied
            );
        };
        ensure!(
            status.digest == *expected,
            DIGEST_CHECK,
            "{node}'s state at {} has the digest {}, it should be {expected}",
            status.applied,
            status.digest
        );
        Ok(())
    }
}

/// The feature level of a command that the store would also apply at a lower one.
const fn required_level(command: &Command) -> Option<Version> {
    match command {
        Command::ZooKeeper(ZkCommand::OpenWithDerivedPassword { .. }) => {
            Some(DERIVED_PASSWORDS_FEATURE_LEVEL)
        }
        Command::Undelete(_) => Some(UNDELETE_FEATURE_LEVEL),
        _ => None,
    }
}

fn paths_with_new_metadata(command: &Command) -> Vec<Path> {
    let path = |op: &ZkOp| match op {
        ZkOp::SetAcl { path, .. } => Some(path.clone()),
        _ => None,
    };
    match command {
        Command::Sequenced(_, command) => paths_with_new_metadata(command),
        Command::ZooKeeper(ZkCommand::Write { ops, .. }) => ops.iter().filter_map(path).collect(),
        Command::Undelete(keys) => keys.iter().map(|key| key.path.clone()).collect(),
        _ => Vec::new(),
    }
}

/// Separates what is meant for the audit log from what a client receives.
pub(crate) fn split_denial(response: &Response) -> (Option<&AccessDenial>, &Response) {
    match response {
        Response::Audited(audited) => (Some(&audited.0), &audited.1),
        response => (None, response),
    }
}

/// Removes the caller and the session's sequence number from a command, if it has them.
pub(crate) fn without_session_seq(command: &Command) -> &Command {
    match command.split_caller().1 {
        Command::Sequenced(_, command) => command,
        command => command,
    }
}

/// True if the command opens, attaches or ends a session. Looks only at the tag, because decoding
/// every entry at every node would slow down the simulation.
fn is_session_command(encoded: &[u8]) -> bool {
    const SESSION_COMMAND_TAG: u8 = 8;
    // ZooKeeper's writes are sequenced, and therefore begin with another tag.
    const ZOOKEEPER_COMMAND_TAG: u8 = 11;
    const CALLER_TAG: u8 = 10;
    match encoded.get(1) {
        Some(&CALLER_TAG) => Command::decode(encoded).is_ok_and(|it| {
            matches!(it.split_caller().1, Command::Session(_) | Command::ZooKeeper(_))
        }),
        tag => matches!(tag, Some(&(SESSION_COMMAND_TAG | ZOOKEEPER_COMMAND_TAG))),
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use zabkeeper_core::types::ClusterId;
    use zabkeeper_tree::api::{Secret, SessionCommand};

    #[test]
    fn session_commands_are_recognised_by_their_tag() {
        let secret = Secret::new([0; Secret::BYTES]);
        let open = SessionCommand::Open { secret, timeout: 1_000, stores_results: true };
        assert!(is_session_command(&Command::Session(open).encode()));
        let as_admin = Command::AsCaller(CallerId::Admin, Box::new(Command::Session(open)));
        assert!(is_session_command(&as_admin.encode()));
        let open = ZkCommand::Open { secret, timeout_millis: 1_000, cluster: ClusterId::new(1) };
        assert!(is_session_command(&Command::ZooKeeper(open).encode()));
        assert!(!is_session_command(&Command::Clear { path: Path::root() }.encode()));
    }
}
