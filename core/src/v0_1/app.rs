//! The application trait of release 0.1.0. Every `App` is an [`Application`].

use crate::replica::application::Application;
use crate::replica::{LoadError, Request};
use crate::types::{
    ConnId, Digest, EntryMeta, Instant, Now, Payload, Revision, SessionId, Version,
};
use crate::zab::{ItemChange, KeepaliveGrace, SnapshotItem};
use alloc::vec::Vec;
use core::fmt;

#[doc(hidden)]
pub trait App: Clone + fmt::Debug {
    type Query: Clone + fmt::Debug + PartialEq;
    type Answer: Clone + fmt::Debug + PartialEq;
    type Effect: Clone + fmt::Debug + PartialEq;
    type Reign: Clone + fmt::Debug + Default;

    type Signs: Clone + fmt::Debug + Default;

    type Name: Ord + Clone + fmt::Debug;

    fn empty() -> Self;

    fn knows(command: &[u8]) -> bool;

    fn enter_level(&mut self, _level: Version) {}

    /// A hint that replicas do not give any more.
    fn prefetch<'a>(&self, _commands: impl Iterator<Item = &'a Payload>) {}

    fn apply(&mut self, meta: EntryMeta, command: &Payload) -> Self::Answer;

    fn effects(&mut self) -> impl Iterator<Item = Self::Effect> {
        core::iter::empty()
    }

    fn name(_command: &[u8]) -> Option<Self::Name> {
        None
    }

    fn recall(
        &self,
        _command: &[u8],
        _is_in_flight: impl Fn(&Self::Name) -> bool,
    ) -> Option<(Revision, Self::Answer)> {
        None
    }

    fn original(&self) -> Option<Revision> {
        None
    }

    fn needs_response(_command: &[u8]) -> bool {
        false
    }

    fn undo(_response: &Self::Answer) -> Option<Payload> {
        None
    }

    fn reign(
        &self,
        _leader_state: &mut Self::Reign,
        _keepalives: &mut Self::Signs,
        _now: Now,
        _grace: KeepaliveGrace,
    ) -> (Vec<Payload>, Option<Instant>) {
        (Vec::new(), None)
    }

    fn delays_reads(&self, _command: &[u8]) -> bool {
        false
    }

    fn notice(&self, _keepalives: &mut Self::Signs, _now: Now, _request: &Request<Self::Query>) {}

    fn keep_alive(&self, _keepalives: &mut Self::Signs, _now: Now, _session: SessionId) {}

    fn update_timers(&self, _keepalives: &mut Self::Signs, _now: Now) {}

    fn report(
        &self,
        _keepalives: &mut Self::Signs,
        _now: Now,
        _include_all: bool,
    ) -> Option<Payload> {
        None
    }

    fn hear(&self, _leader_state: &mut Self::Reign, _now: Now, _report: &[u8]) {}

    fn query(&self, query: &Self::Query) -> Self::Answer;

    fn weight(response: &Self::Answer) -> usize;

    fn effort(&self) -> usize {
        1
    }

    fn is_long(&self, _command: &[u8]) -> bool {
        false
    }

    fn bytes(&self) -> usize {
        0
    }

    fn elements(&self) -> usize {
        0
    }

    fn grows(&self, _command: &[u8]) -> bool {
        true
    }

    fn brings_data(&self, command: &[u8]) -> bool {
        self.grows(command)
    }

    fn digest(&self) -> Digest;

    fn begin_changes(&mut self);

    fn read_changes(&mut self, max: usize) -> (Vec<ItemChange>, bool);

    fn open_snapshot(&mut self, id: ConnId);

    fn read_snapshot(&mut self, id: ConnId, max_bytes: usize) -> (Vec<SnapshotItem>, bool);

    fn close_snapshot(&mut self, id: ConnId);

    fn load(&mut self, key: &[u8], value: &[u8]) -> Result<(), LoadError>;

    fn is_own(_key: &[u8]) -> bool {
        false
    }

    fn finish_load(&mut self, revision: Revision) -> Result<(), LoadError>;
}

impl<A: App> Application for A {
    type Query = <A as App>::Query;
    type Response = <A as App>::Answer;
    type Effect = <A as App>::Effect;
    type LeaderState = <A as App>::Reign;
    type Keepalives = <A as App>::Signs;
    type CommandId = <A as App>::Name;

    fn empty() -> Self {
        <A as App>::empty()
    }

    fn supports(command: &[u8]) -> bool {
        <A as App>::knows(command)
    }

    fn set_feature_level(&mut self, level: Version) {
        <A as App>::enter_level(self, level)
    }

    fn apply(&mut self, meta: EntryMeta, command: &Payload) -> Self::Response {
        <A as App>::apply(self, meta, command)
    }

    fn drain_effects(&mut self) -> impl Iterator<Item = Self::Effect> {
        <A as App>::effects(self)
    }

    fn command_id(command: &[u8]) -> Option<Self::CommandId> {
        <A as App>::name(command)
    }

    fn known_response(
        &self,
        command: &[u8],
        is_in_flight: impl Fn(&Self::CommandId) -> bool,
    ) -> Option<(Revision, Self::Response)> {
        <A as App>::recall(self, command, is_in_flight)
    }

    fn original_revision(&self) -> Option<Revision> {
        <A as App>::original(self)
    }

    fn needs_undo_if_unanswered(command: &[u8]) -> bool {
        <A as App>::needs_response(command)
    }

    fn undo_command(_command: &[u8], response: &Self::Response) -> Option<Payload> {
        <A as App>::undo(response)
    }

    fn on_leader_step(
        &self,
        leader_state: &mut Self::LeaderState,
        keepalives: &mut Self::Keepalives,
        now: Now,
        grace: KeepaliveGrace,
    ) -> (Vec<Payload>, Option<Instant>) {
        <A as App>::reign(self, leader_state, keepalives, now, grace)
    }

    fn delays_reads(&self, command: &[u8]) -> bool {
        <A as App>::delays_reads(self, command)
    }

    fn on_request(
        &self,
        keepalives: &mut Self::Keepalives,
        now: Now,
        request: &Request<Self::Query>,
    ) {
        <A as App>::notice(self, keepalives, now, request)
    }

    fn keep_alive(&self, keepalives: &mut Self::Keepalives, now: Now, session: SessionId) {
        <A as App>::keep_alive(self, keepalives, now, session)
    }

    fn update_timers(&self, keepalives: &mut Self::Keepalives, now: Now) {
        <A as App>::update_timers(self, keepalives, now)
    }

    fn build_keepalive_report(
        &self,
        keepalives: &mut Self::Keepalives,
        now: Now,
        include_all: bool,
    ) -> Option<Payload> {
        <A as App>::report(self, keepalives, now, include_all)
    }

    fn on_keepalive_report(&self, leader_state: &mut Self::LeaderState, now: Now, report: &[u8]) {
        <A as App>::hear(self, leader_state, now, report)
    }

    fn query(&self, query: &Self::Query) -> Self::Response {
        <A as App>::query(self, query)
    }

    fn response_cost(response: &Self::Response) -> usize {
        <A as App>::weight(response)
    }

    fn last_apply_cost(&self) -> usize {
        <A as App>::effort(self)
    }

    fn is_slow_to_apply(&self, command: &[u8]) -> bool {
        <A as App>::is_long(self, command)
    }

    fn memory_bytes(&self) -> usize {
        <A as App>::bytes(self)
    }

    fn element_count(&self) -> usize {
        <A as App>::elements(self)
    }

    fn may_grow(&self, command: &[u8]) -> bool {
        <A as App>::grows(self, command)
    }

    fn writes_data(&self, command: &[u8]) -> bool {
        <A as App>::brings_data(self, command)
    }

    fn digest(&self) -> Digest {
        <A as App>::digest(self)
    }

    fn begin_checkpoint(&mut self) {
        <A as App>::begin_changes(self)
    }

    fn read_checkpoint(&mut self, max: usize) -> (Vec<ItemChange>, bool) {
        <A as App>::read_changes(self, max)
    }

    fn open_snapshot(&mut self, id: ConnId) {
        <A as App>::open_snapshot(self, id)
    }

    fn read_snapshot(&mut self, id: ConnId, max_bytes: usize) -> (Vec<SnapshotItem>, bool) {
        <A as App>::read_snapshot(self, id, max_bytes)
    }

    fn close_snapshot(&mut self, id: ConnId) {
        <A as App>::close_snapshot(self, id)
    }

    fn load(&mut self, key: &[u8], value: &[u8]) -> Result<(), LoadError> {
        <A as App>::load(self, key, value)
    }

    fn is_node_local(key: &[u8]) -> bool {
        <A as App>::is_own(key)
    }

    fn finish_load(&mut self, revision: Revision) -> Result<(), LoadError> {
        <A as App>::finish_load(self, revision)
    }
}
