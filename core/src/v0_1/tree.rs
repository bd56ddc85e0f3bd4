//! The store with the requests and responses of release 0.1.0.

use super::app::App;
use super::requests::Query;
use super::responses::Answer;
use crate::api::{Attachment, Effect};
use crate::replica::application::Application;
use crate::replica::{LoadError, Request};
use crate::store::{ExpiryState, Keepalives, Store};
use crate::types::{
    ConnId, Digest, EntryMeta, Instant, Now, Payload, Revision, SessionId, Version,
};
use crate::zab::{ItemChange, KeepaliveGrace, SnapshotItem};
use alloc::vec::Vec;

#[derive(Clone, PartialEq, Eq, Debug, Default)]
#[doc(hidden)]
pub struct Tree(Store);

impl Tree {
    pub fn len(&self) -> usize {
        self.0.len()
    }

    pub fn is_empty(&self) -> bool {
        self.0.is_empty()
    }

    pub const fn level(&self) -> Version {
        self.0.feature_level()
    }

    pub fn sessions(&self) -> usize {
        self.0.session_count()
    }

    pub fn change(&mut self, meta: EntryMeta, command: &[u8]) -> Answer {
        self.0.apply_command(meta, command).into()
    }

    pub fn page_bytes(&self, query: &Query) -> usize {
        self.0.page_bytes(&query.clone().into())
    }
}

impl App for Tree {
    type Query = Query;
    type Answer = Answer;
    type Effect = Effect;
    type Reign = ExpiryState;
    type Signs = Keepalives;
    type Name = (Attachment, u64);

    fn empty() -> Self {
        Self(Store::empty())
    }

    fn knows(command: &[u8]) -> bool {
        Store::supports(command)
    }

    fn enter_level(&mut self, level: Version) {
        self.0.set_feature_level(level)
    }

    fn apply(&mut self, meta: EntryMeta, command: &Payload) -> Self::Answer {
        self.0.apply(meta, command).into()
    }

    fn effects(&mut self) -> impl Iterator<Item = Self::Effect> {
        self.0.drain_effects()
    }

    fn name(command: &[u8]) -> Option<Self::Name> {
        Store::command_id(command).map(|(_, attachment, sequence)| (attachment, sequence))
    }

    fn recall(
        &self,
        command: &[u8],
        is_in_flight: impl Fn(&Self::Name) -> bool,
    ) -> Option<(Revision, Self::Answer)> {
        let is_in_flight = |&(_, attachment, sequence): &_| is_in_flight(&(attachment, sequence));
        let (revision, response) = self.0.known_response(command, is_in_flight)?;
        Some((revision, response.into()))
    }

    fn original(&self) -> Option<Revision> {
        self.0.original_revision()
    }

    fn needs_response(command: &[u8]) -> bool {
        Store::needs_undo_if_unanswered(command)
    }

    fn undo(response: &Self::Answer) -> Option<Payload> {
        Store::undo_command(&[], &response.clone().into())
    }

    fn reign(
        &self,
        leader_state: &mut Self::Reign,
        keepalives: &mut Self::Signs,
        now: Now,
        grace: KeepaliveGrace,
    ) -> (Vec<Payload>, Option<Instant>) {
        self.0.on_leader_step(leader_state, keepalives, now, grace)
    }

    fn delays_reads(&self, command: &[u8]) -> bool {
        self.0.delays_reads(command)
    }

    fn notice(&self, keepalives: &mut Self::Signs, now: Now, request: &Request<Self::Query>) {
        let request = match request.clone() {
            Request::Write(command) => Request::Write(command),
            Request::Read { query, level } => Request::Read { query: query.into(), level },
        };
        self.0.on_request(keepalives, now, &request);
    }

    fn keep_alive(&self, keepalives: &mut Self::Signs, now: Now, session: SessionId) {
        self.0.keep_alive(keepalives, now, session)
    }

    fn update_timers(&self, keepalives: &mut Self::Signs, now: Now) {
        self.0.update_timers(keepalives, now)
    }

    fn report(&self, keepalives: &mut Self::Signs, now: Now, include_all: bool) -> Option<Payload> {
        self.0.build_keepalive_report(keepalives, now, include_all)
    }

    fn hear(&self, leader_state: &mut Self::Reign, now: Now, report: &[u8]) {
        self.0.on_keepalive_report(leader_state, now, report)
    }

    fn query(&self, query: &Self::Query) -> Self::Answer {
        self.0.query(&query.clone().into()).into()
    }

    fn weight(response: &Self::Answer) -> usize {
        Store::response_cost(&response.clone().into())
    }

    fn effort(&self) -> usize {
        self.0.last_apply_cost()
    }

    fn is_long(&self, command: &[u8]) -> bool {
        self.0.is_slow_to_apply(command)
    }

    fn bytes(&self) -> usize {
        self.0.memory_bytes()
    }

    fn elements(&self) -> usize {
        self.0.element_count()
    }

    fn grows(&self, command: &[u8]) -> bool {
        self.0.may_grow(command)
    }

    fn brings_data(&self, command: &[u8]) -> bool {
        self.0.writes_data(command)
    }

    fn digest(&self) -> Digest {
        self.0.digest()
    }

    fn begin_changes(&mut self) {
        self.0.begin_checkpoint()
    }

    fn read_changes(&mut self, max: usize) -> (Vec<ItemChange>, bool) {
        self.0.read_checkpoint(max)
    }

    fn open_snapshot(&mut self, id: ConnId) {
        self.0.open_snapshot(id)
    }

    fn read_snapshot(&mut self, id: ConnId, max_bytes: usize) -> (Vec<SnapshotItem>, bool) {
        self.0.read_snapshot(id, max_bytes)
    }

    fn close_snapshot(&mut self, id: ConnId) {
        self.0.close_snapshot(id)
    }

    fn load(&mut self, key: &[u8], value: &[u8]) -> Result<(), LoadError> {
        self.0.load(key, value)
    }

    fn is_own(key: &[u8]) -> bool {
        Store::is_node_local(key)
    }

    fn finish_load(&mut self, revision: Revision) -> Result<(), LoadError> {
        self.0.finish_load(revision)
    }
}
