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

#[doc(hidden)]
impl Addresses {
    #[deprecated = "renamed to `contains`"]
    pub fn has(&self, address: &str) -> bool {
        self.contains(address)
    }
}

#[doc(hidden)]
impl BootTokens {
    #[deprecated = "renamed to `MAX_RECENT`"]
    pub const KEPT: usize = Self::MAX_RECENT;

    #[deprecated = "renamed to `current`"]
    pub fn present(&self) -> Option<BootToken> {
        self.current()
    }

    #[deprecated = "renamed to `after_boot`"]
    pub fn begin(
        &self,
        recorded: Option<RecordedToken>,
        has_entered_epoch: bool,
        token: BootToken,
    ) -> Self {
        self.after_boot(recorded, has_entered_epoch, token)
    }

    #[deprecated = "renamed to `is_consistent_with`"]
    pub fn fit(&self, known: RecordedToken) -> bool {
        self.is_consistent_with(known)
    }
}

#[doc(hidden)]
impl<T> ConnTable<T> {
    #[deprecated = "renamed to `id_at_slot`"]
    pub fn at(&self, slot: usize) -> Option<ConnId> {
        self.id_at_slot(slot)
    }
}

#[doc(hidden)]
impl Effect {
    #[deprecated = "renamed to `without_value`"]
    pub fn bare(&self) -> Self {
        self.without_value()
    }

    #[deprecated = "renamed to `with_unshared_value`"]
    pub fn alone(&self) -> Self {
        self.with_unshared_value()
    }
}

#[doc(hidden)]
impl Ensemble {
    #[deprecated = "renamed to `add_advertised`"]
    pub fn advertise(&mut self, membership: Arc<Membership>) -> bool {
        self.add_advertised(membership)
    }

    #[deprecated = "renamed to `append_membership`"]
    pub fn log(&mut self, membership: Arc<Membership>, prev_txid: Txid) {
        self.append_membership(membership, prev_txid)
    }

    #[deprecated = "renamed to `record_boot_tokens`"]
    pub fn record(&mut self, at: Txid, boot_tokens: &[(NodeId, BootToken)]) {
        self.record_boot_tokens(at, boot_tokens)
    }

    #[deprecated = "renamed to `boot_token_of`"]
    pub fn life_of(&self, node: NodeId) -> Option<RecordedToken> {
        self.boot_token_of(node)
    }

    #[deprecated = "renamed to `carry_over_boot_tokens`"]
    pub fn keep_lives(&self, next: Membership) -> Membership {
        self.carry_over_boot_tokens(next)
    }

    #[deprecated = "renamed to `includes_all_voters`"]
    pub fn is_everyone(&self, includes: impl Fn(NodeId) -> bool) -> bool {
        self.includes_all_voters(includes)
    }

    #[deprecated = "renamed to `quorum_txid`"]
    pub fn watermark(&self, durable_txid_of: impl Fn(NodeId) -> Txid) -> Txid {
        self.quorum_txid(durable_txid_of)
    }

    #[deprecated = "renamed to `quorum_value`"]
    pub fn reach(&self, value_of: impl Fn(NodeId) -> u64) -> u64 {
        self.quorum_value(value_of)
    }

    #[deprecated = "renamed to `is_advertised_voter`"]
    pub fn may_vote(&self, node: NodeId) -> bool {
        self.is_advertised_voter(node)
    }

    #[deprecated = "renamed to `newest_version_containing`"]
    pub fn version_with(&self, node: NodeId) -> Option<Txid> {
        self.newest_version_containing(node)
    }

    #[deprecated = "renamed to `is_majority_of_any`"]
    pub fn is_majority_of_one(&self, includes: impl Fn(NodeId) -> bool) -> bool {
        self.is_majority_of_any(includes)
    }

    #[deprecated = "renamed to `incarnation_of`"]
    pub fn disk_of(&self, node: NodeId) -> Option<Incarnation> {
        self.incarnation_of(node)
    }

    #[deprecated = "renamed to `rotate_addresses`"]
    pub fn alternate(&mut self) {
        self.rotate_addresses()
    }
}

#[doc(hidden)]
impl Entry {
    #[deprecated = "renamed to `check_follows`"]
    pub fn follows(&self, after: Position) -> Result<(), ContinuityError> {
        self.check_follows(after)
    }
}

#[doc(hidden)]
impl JournalState {
    #[deprecated = "renamed to `boot_record`"]
    pub fn begin(&self, node: NodeId, boot_token: BootToken) -> Record {
        self.boot_record(node, boot_token)
    }

    #[deprecated = "renamed to `into_recovered`"]
    pub fn recover(self, identity: Identity, applied: Position) -> RecoveredState {
        self.into_recovered(identity, applied)
    }
}

#[doc(hidden)]
impl Log {
    #[deprecated = "renamed to `entries_after`"]
    pub fn after(&self, txid: Txid) -> impl DoubleEndedIterator<Item = &Entry> + ExactSizeIterator {
        self.entries_after(txid)
    }

    #[deprecated = "renamed to `copy_batch`"]
    pub fn batch(&self, from: Txid, upto: Txid, max_bytes: usize) -> Vec<Entry> {
        self.copy_batch(from, upto, max_bytes)
    }

    #[deprecated = "renamed to `count_between`"]
    pub fn distance(&self, from: Txid, upto: Txid) -> u64 {
        self.count_between(from, upto)
    }

    #[deprecated = "renamed to `assert_ends_chained`"]
    pub fn check_ends(&self) {
        self.assert_ends_chained()
    }
}

#[doc(hidden)]
impl Member {
    #[deprecated = "renamed to `election_addr`"]
    pub fn election(&self) -> &str {
        self.election_addr()
    }

    #[deprecated = "renamed to `message_addr`"]
    pub fn message(&self) -> &str {
        self.message_addr()
    }

    #[deprecated = "renamed to `client_addr`"]
    pub fn request(&self) -> &str {
        self.client_addr()
    }
}

#[doc(hidden)]
impl Membership {
    #[deprecated = "renamed to `to_initial`"]
    pub fn to_join(&self) -> Self {
        self.to_initial()
    }

    #[deprecated = "renamed to `format_nodes`"]
    pub fn named(&self, nodes: &[NodeId]) -> String {
        self.format_nodes(nodes)
    }

    #[deprecated = "renamed to `with_boot_tokens`"]
    pub fn with_lives<'a>(
        self: Arc<Self>,
        entries: impl IntoIterator<Item = (Txid, &'a [(NodeId, BootToken)])>,
    ) -> Arc<Self> {
        self.with_boot_tokens(entries)
    }

    #[deprecated = "renamed to `without_boot_tokens`"]
    pub fn without_lives(self: Arc<Self>) -> Arc<Self> {
        self.without_boot_tokens()
    }

    #[deprecated = "renamed to `quorum_txid`"]
    pub fn watermark(&self, durable_txid_of: impl Fn(NodeId) -> Txid) -> Txid {
        self.quorum_txid(durable_txid_of)
    }
}

#[doc(hidden)]
impl Node {
    #[deprecated = "renamed to `is_out_of_space`"]
    pub fn is_full(&self) -> bool {
        self.is_out_of_space()
    }

    #[deprecated = "renamed to `pending_write_bytes`"]
    pub fn waiting_bytes(&self) -> usize {
        self.pending_write_bytes()
    }

    #[deprecated = "renamed to `set_state_bytes`"]
    pub fn weigh(&mut self, bytes: usize) {
        self.set_state_bytes(bytes)
    }

    #[deprecated = "renamed to `leader_epoch`"]
    pub fn reigns(&self) -> Option<Epoch> {
        self.leader_epoch()
    }

    #[deprecated = "renamed to `assert_invariants`"]
    pub fn check(&self) {
        self.assert_invariants()
    }
}

#[doc(hidden)]
impl Payload {
    #[deprecated = "renamed to `subslice`"]
    pub fn part(&self, part: &[u8]) -> Option<Self> {
        self.subslice(part)
    }

    #[deprecated = "renamed to `compacted`"]
    pub fn alone(&self) -> Self {
        self.compacted()
    }
}

#[doc(hidden)]
impl Position {
    #[deprecated = "renamed to `meta`"]
    pub const fn moment(&self) -> EntryMeta {
        self.meta()
    }
}

#[doc(hidden)]
impl ReadLevel {
    #[deprecated = "renamed to `not_older_than`"]
    pub fn since(self, revision: Revision) -> Self {
        self.not_older_than(revision)
    }
}

#[doc(hidden)]
impl<A: Application> Replica<A> {
    #[deprecated = "renamed to `is_next_apply_slow`"]
    pub fn takes_long(&self) -> bool {
        self.is_next_apply_slow()
    }

    #[deprecated = "renamed to `begin_backup`"]
    pub fn begin_copy(&mut self, id: ConnId) -> (Position, Digest) {
        self.begin_backup(id)
    }

    #[deprecated = "renamed to `read_backup`"]
    pub fn read_copy(&mut self, id: ConnId, max_bytes: usize) -> (Vec<SnapshotItem>, bool) {
        self.read_backup(id, max_bytes)
    }

    #[deprecated = "renamed to `end_backup`"]
    pub fn end_copy(&mut self, id: ConnId) {
        self.end_backup(id)
    }

    #[deprecated = "renamed to `deferred_reads`"]
    pub fn put_off(&self) -> usize {
        self.deferred_reads()
    }

    #[deprecated = "renamed to `check_invariants`"]
    pub fn check(&self) {
        self.check_invariants()
    }

    #[deprecated = "renamed to `share_step_limits`"]
    pub fn share_limits(&mut self) {
        self.share_step_limits()
    }
}

#[doc(hidden)]
impl<T> ReplicaResult<T> {
    #[deprecated = "renamed to `seen_revision`"]
    pub const fn seen(&self) -> Revision {
        self.seen_revision()
    }
}

#[doc(hidden)]
impl Status {
    #[deprecated = "renamed to `absent_members`"]
    pub fn absent(&self) -> Vec<NodeId> {
        self.absent_members()
    }
}

#[doc(hidden)]
impl Watch {
    #[deprecated = "renamed to `filter_effects`"]
    pub fn of(&self, effects: &Arc<[Effect]>) -> Arc<[Effect]> {
        self.filter_effects(effects)
    }
}

#[doc(hidden)]
impl<T: Copy + Ord> WatchFanout<T> {
    #[deprecated = "renamed to `watch_count`"]
    pub const fn watches(&self) -> usize {
        self.watch_count()
    }

    #[deprecated = "renamed to `has_pending`"]
    pub fn is_busy(&self) -> bool {
        self.has_pending()
    }

    #[deprecated = "renamed to `is_reported_through`"]
    pub fn is_reported(&self, revision: Revision) -> bool {
        self.is_reported_through(revision)
    }

    #[deprecated = "renamed to `on_applied`"]
    pub fn changed(&mut self, revision: Revision, effects: &[Effect]) {
        self.on_applied(revision, effects)
    }

    #[deprecated = "renamed to `end_iteration`"]
    pub fn end_turn(&mut self) {
        self.end_iteration()
    }

    #[deprecated = "renamed to `queue_heartbeat`"]
    pub fn heartbeat(&mut self, revision: Revision) {
        self.queue_heartbeat(revision)
    }

    #[deprecated = "renamed to `end_watches`"]
    pub fn missed(&mut self, revision: Revision, is_affected: impl Fn(&Watch) -> bool) {
        self.end_watches(revision, is_affected)
    }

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

#[doc(hidden)]
impl<T: Copy + Ord> WatchIndex<T> {
    #[deprecated = "renamed to `watchers_like`"]
    pub fn at(&self, watch: &Watch) -> impl Iterator<Item = T> {
        self.watchers_like(watch)
    }

    #[deprecated = "renamed to `matching`"]
    pub fn heard_by<'a>(
        &'a self,
        effects: &'a [Effect],
    ) -> impl Iterator<Item = (&'a BTreeSet<T>, Vec<usize>)> {
        self.matching(effects)
    }
}
