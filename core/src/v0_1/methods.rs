//! The former names of public methods.

use crate::api::{Effect, RevisionChanges, Watch};
use crate::replica::Replica;
use crate::replica::application::Application;
use crate::store::{WatchFanout, WatchIndex};
use crate::types::{
    BootToken, ConnId, ConnTable, Digest, EntryMeta, Epoch, Incarnation, NodeId, Payload,
    ReadLevel, ReplicaResult, Revision, Txid,
};
use crate::zab::{
    Addresses, BootTokens, ContinuityError, Ensemble, Entry, Identity, JournalState, Log, Member,
    Membership, Node, Position, Record, RecordedToken, RecoveredState, SnapshotItem, Status,
};
use alloc::collections::BTreeSet;
use alloc::string::String;
use alloc::sync::Arc;
use alloc::vec::Vec;

impl Addresses {
    #[doc(hidden)]
    #[deprecated = "renamed to `contains`"]
    pub fn has(&self, address: &str) -> bool {
        self.contains(address)
    }
}

impl BootTokens {
    #[doc(hidden)]
    #[deprecated = "renamed to `MAX_RECENT`"]
    pub const KEPT: usize = Self::MAX_RECENT;

    #[doc(hidden)]
    #[deprecated = "renamed to `current`"]
    pub fn present(&self) -> Option<BootToken> {
        self.current()
    }

    #[doc(hidden)]
    #[deprecated = "renamed to `after_boot`"]
    pub fn begin(
        &self,
        recorded: Option<RecordedToken>,
        has_entered_epoch: bool,
        token: BootToken,
    ) -> Self {
        self.after_boot(recorded, has_entered_epoch, token)
    }

    #[doc(hidden)]
    #[deprecated = "renamed to `is_consistent_with`"]
    pub fn fit(&self, known: RecordedToken) -> bool {
        self.is_consistent_with(known)
    }
}

impl<T> ConnTable<T> {
    #[doc(hidden)]
    #[deprecated = "renamed to `id_at_slot`"]
    pub fn at(&self, slot: usize) -> Option<ConnId> {
        self.id_at_slot(slot)
    }
}

impl Effect {
    #[doc(hidden)]
    #[deprecated = "renamed to `without_value`"]
    pub fn bare(&self) -> Self {
        self.without_value()
    }

    #[doc(hidden)]
    #[deprecated = "renamed to `with_unshared_value`"]
    pub fn alone(&self) -> Self {
        self.with_unshared_value()
    }
}

impl Ensemble {
    #[doc(hidden)]
    #[deprecated = "renamed to `add_advertised`"]
    pub fn advertise(&mut self, membership: Arc<Membership>) -> bool {
        self.add_advertised(membership)
    }

    #[doc(hidden)]
    #[deprecated = "renamed to `append_membership`"]
    pub fn log(&mut self, membership: Arc<Membership>, prev_txid: Txid) {
        self.append_membership(membership, prev_txid)
    }

    #[doc(hidden)]
    #[deprecated = "renamed to `record_boot_tokens`"]
    pub fn record(&mut self, at: Txid, boot_tokens: &[(NodeId, BootToken)]) {
        self.record_boot_tokens(at, boot_tokens)
    }

    #[doc(hidden)]
    #[deprecated = "renamed to `boot_token_of`"]
    pub fn life_of(&self, node: NodeId) -> Option<RecordedToken> {
        self.boot_token_of(node)
    }

    #[doc(hidden)]
    #[deprecated = "renamed to `carry_over_boot_tokens`"]
    pub fn keep_lives(&self, next: Membership) -> Membership {
        self.carry_over_boot_tokens(next)
    }

    #[doc(hidden)]
    #[deprecated = "renamed to `includes_all_voters`"]
    pub fn is_everyone(&self, includes: impl Fn(NodeId) -> bool) -> bool {
        self.includes_all_voters(includes)
    }

    #[doc(hidden)]
    #[deprecated = "renamed to `quorum_txid`"]
    pub fn watermark(&self, durable_txid_of: impl Fn(NodeId) -> Txid) -> Txid {
        self.quorum_txid(durable_txid_of)
    }

    #[doc(hidden)]
    #[deprecated = "renamed to `quorum_value`"]
    pub fn reach(&self, value_of: impl Fn(NodeId) -> u64) -> u64 {
        self.quorum_value(value_of)
    }

    #[doc(hidden)]
    #[deprecated = "renamed to `is_advertised_voter`"]
    pub fn may_vote(&self, node: NodeId) -> bool {
        self.is_advertised_voter(node)
    }

    #[doc(hidden)]
    #[deprecated = "renamed to `newest_version_containing`"]
    pub fn version_with(&self, node: NodeId) -> Option<Txid> {
        self.newest_version_containing(node)
    }

    #[doc(hidden)]
    #[deprecated = "renamed to `is_majority_of_any`"]
    pub fn is_majority_of_one(&self, includes: impl Fn(NodeId) -> bool) -> bool {
        self.is_majority_of_any(includes)
    }

    #[doc(hidden)]
    #[deprecated = "renamed to `incarnation_of`"]
    pub fn disk_of(&self, node: NodeId) -> Option<Incarnation> {
        self.incarnation_of(node)
    }

    #[doc(hidden)]
    #[deprecated = "renamed to `rotate_addresses`"]
    pub fn alternate(&mut self) {
        self.rotate_addresses()
    }
}

impl Entry {
    #[doc(hidden)]
    #[deprecated = "renamed to `check_follows`"]
    pub fn follows(&self, after: Position) -> Result<(), ContinuityError> {
        self.check_follows(after)
    }
}

impl JournalState {
    #[doc(hidden)]
    #[deprecated = "renamed to `boot_record`"]
    pub fn begin(&self, node: NodeId, boot_token: BootToken) -> Record {
        self.boot_record(node, boot_token)
    }

    #[doc(hidden)]
    #[deprecated = "renamed to `into_recovered`"]
    pub fn recover(self, identity: Identity, applied: Position) -> RecoveredState {
        self.into_recovered(identity, applied)
    }
}

impl Log {
    #[doc(hidden)]
    #[deprecated = "renamed to `entries_after`"]
    pub fn after(&self, txid: Txid) -> impl DoubleEndedIterator<Item = &Entry> + ExactSizeIterator {
        self.entries_after(txid)
    }

    #[doc(hidden)]
    #[deprecated = "renamed to `copy_batch`"]
    pub fn batch(&self, from: Txid, upto: Txid, max_bytes: usize) -> Vec<Entry> {
        self.copy_batch(from, upto, max_bytes)
    }

    #[doc(hidden)]
    #[deprecated = "renamed to `count_between`"]
    pub fn distance(&self, from: Txid, upto: Txid) -> u64 {
        self.count_between(from, upto)
    }

    #[doc(hidden)]
    #[deprecated = "renamed to `assert_ends_chained`"]
    pub fn check_ends(&self) {
        self.assert_ends_chained()
    }
}

impl Member {
    #[doc(hidden)]
    #[deprecated = "renamed to `election_addr`"]
    pub fn election(&self) -> &str {
        self.election_addr()
    }

    #[doc(hidden)]
    #[deprecated = "renamed to `message_addr`"]
    pub fn message(&self) -> &str {
        self.message_addr()
    }

    #[doc(hidden)]
    #[deprecated = "renamed to `client_addr`"]
    pub fn request(&self) -> &str {
        self.client_addr()
    }
}

impl Membership {
    #[doc(hidden)]
    #[deprecated = "renamed to `to_initial`"]
    pub fn to_join(&self) -> Self {
        self.to_initial()
    }

    #[doc(hidden)]
    #[deprecated = "renamed to `format_nodes`"]
    pub fn named(&self, nodes: &[NodeId]) -> String {
        self.format_nodes(nodes)
    }

    #[doc(hidden)]
    #[deprecated = "renamed to `with_boot_tokens`"]
    pub fn with_lives<'a>(
        self: Arc<Self>,
        entries: impl IntoIterator<Item = (Txid, &'a [(NodeId, BootToken)])>,
    ) -> Arc<Self> {
        self.with_boot_tokens(entries)
    }

    #[doc(hidden)]
    #[deprecated = "renamed to `without_boot_tokens`"]
    pub fn without_lives(self: Arc<Self>) -> Arc<Self> {
        self.without_boot_tokens()
    }

    #[doc(hidden)]
    #[deprecated = "renamed to `quorum_txid`"]
    pub fn watermark(&self, durable_txid_of: impl Fn(NodeId) -> Txid) -> Txid {
        self.quorum_txid(durable_txid_of)
    }
}

impl Node {
    #[doc(hidden)]
    #[deprecated = "renamed to `is_out_of_space`"]
    pub fn is_full(&self) -> bool {
        self.is_out_of_space()
    }

    #[doc(hidden)]
    #[deprecated = "renamed to `pending_write_bytes`"]
    pub fn waiting_bytes(&self) -> usize {
        self.pending_write_bytes()
    }

    #[doc(hidden)]
    #[deprecated = "renamed to `set_state_bytes`"]
    pub fn weigh(&mut self, bytes: usize) {
        self.set_state_bytes(bytes)
    }

    #[doc(hidden)]
    #[deprecated = "renamed to `leader_epoch`"]
    pub fn reigns(&self) -> Option<Epoch> {
        self.leader_epoch()
    }

    #[doc(hidden)]
    #[deprecated = "renamed to `assert_invariants`"]
    pub fn check(&self) {
        self.assert_invariants()
    }
}

impl Payload {
    #[doc(hidden)]
    #[deprecated = "renamed to `subslice`"]
    pub fn part(&self, part: &[u8]) -> Option<Self> {
        self.subslice(part)
    }

    #[doc(hidden)]
    #[deprecated = "renamed to `compacted`"]
    pub fn alone(&self) -> Self {
        self.compacted()
    }
}

impl Position {
    #[doc(hidden)]
    #[deprecated = "renamed to `meta`"]
    pub const fn moment(&self) -> EntryMeta {
        self.meta()
    }
}

impl ReadLevel {
    #[doc(hidden)]
    #[deprecated = "renamed to `not_older_than`"]
    pub fn since(self, revision: Revision) -> Self {
        self.not_older_than(revision)
    }
}

impl<A: Application> Replica<A> {
    #[doc(hidden)]
    #[deprecated = "renamed to `is_next_apply_slow`"]
    pub fn takes_long(&self) -> bool {
        self.is_next_apply_slow()
    }

    #[doc(hidden)]
    #[deprecated = "renamed to `begin_backup`"]
    pub fn begin_copy(&mut self, id: ConnId) -> (Position, Digest) {
        self.begin_backup(id)
    }

    #[doc(hidden)]
    #[deprecated = "renamed to `read_backup`"]
    pub fn read_copy(&mut self, id: ConnId, max_bytes: usize) -> (Vec<SnapshotItem>, bool) {
        self.read_backup(id, max_bytes)
    }

    #[doc(hidden)]
    #[deprecated = "renamed to `end_backup`"]
    pub fn end_copy(&mut self, id: ConnId) {
        self.end_backup(id)
    }

    #[doc(hidden)]
    #[deprecated = "renamed to `deferred_reads`"]
    pub fn put_off(&self) -> usize {
        self.deferred_reads()
    }

    #[doc(hidden)]
    #[deprecated = "renamed to `check_invariants`"]
    pub fn check(&self) {
        self.check_invariants()
    }

    #[doc(hidden)]
    #[deprecated = "renamed to `share_step_limits`"]
    pub fn share_limits(&mut self) {
        self.share_step_limits()
    }
}

impl<T> ReplicaResult<T> {
    #[doc(hidden)]
    #[deprecated = "renamed to `seen_revision`"]
    pub const fn seen(&self) -> Revision {
        self.seen_revision()
    }
}

impl Status {
    #[doc(hidden)]
    #[deprecated = "renamed to `absent_members`"]
    pub fn absent(&self) -> Vec<NodeId> {
        self.absent_members()
    }
}

impl Watch {
    #[doc(hidden)]
    #[deprecated = "renamed to `filter_effects`"]
    pub fn of(&self, effects: &Arc<[Effect]>) -> Arc<[Effect]> {
        self.filter_effects(effects)
    }
}

impl<T: Copy + Ord> WatchFanout<T> {
    #[doc(hidden)]
    #[deprecated = "renamed to `watch_count`"]
    pub const fn watches(&self) -> usize {
        self.watch_count()
    }

    #[doc(hidden)]
    #[deprecated = "renamed to `has_pending`"]
    pub fn is_busy(&self) -> bool {
        self.has_pending()
    }

    #[doc(hidden)]
    #[deprecated = "renamed to `is_reported_through`"]
    pub fn is_reported(&self, revision: Revision) -> bool {
        self.is_reported_through(revision)
    }

    #[doc(hidden)]
    #[deprecated = "renamed to `on_applied`"]
    pub fn changed(&mut self, revision: Revision, effects: &[Effect]) {
        self.on_applied(revision, effects)
    }

    #[doc(hidden)]
    #[deprecated = "renamed to `end_iteration`"]
    pub fn end_turn(&mut self) {
        self.end_iteration()
    }

    #[doc(hidden)]
    #[deprecated = "renamed to `queue_heartbeat`"]
    pub fn heartbeat(&mut self, revision: Revision) {
        self.queue_heartbeat(revision)
    }

    #[doc(hidden)]
    #[deprecated = "renamed to `end_watches`"]
    pub fn missed(&mut self, revision: Revision, is_affected: impl Fn(&Watch) -> bool) {
        self.end_watches(revision, is_affected)
    }

    #[doc(hidden)]
    #[deprecated = "renamed to `take_changes`"]
    pub fn take(
        &mut self,
        id: u64,
        watcher: T,
        max_bytes: usize,
    ) -> Option<(Revision, Vec<RevisionChanges>)> {
        self.take_changes(id, watcher, max_bytes)
    }
}

impl<T: Copy + Ord> WatchIndex<T> {
    #[doc(hidden)]
    #[deprecated = "renamed to `watchers_like`"]
    pub fn at(&self, watch: &Watch) -> impl Iterator<Item = T> {
        self.watchers_like(watch)
    }

    #[doc(hidden)]
    #[deprecated = "renamed to `matching`"]
    pub fn heard_by<'a>(
        &'a self,
        effects: &'a [Effect],
    ) -> impl Iterator<Item = (&'a BTreeSet<T>, Vec<usize>)> {
        self.matching(effects)
    }
}
