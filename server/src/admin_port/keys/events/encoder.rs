//! Turns the events of a watch into server-sent events.
//!
//! A stream can break after any event. So each event has an id from which the client gets exactly
//! the events that it has missed.

use super::event_id::EventId;
use crate::admin_port::response::HttpError;
use crate::formats::escape::escape_json;
use crate::formats::watch::{ChangeRecord, lost_json, upto_json, whole_json};
use serde_json::{Value, json};
use std::fmt::Write;
use std::mem;
use zabkeeper_core::types::{ClusterId, Revision};
use zabkeeper_tree::api::{Path, RevisionChanges};
use zabkeeper_tree::client::{Position, WatchEvent};

pub(super) const KEEPALIVE_COMMENT: &str = ": keep-alive\n\n";
/// Browsers would wait 3 s or more before they reconnect.
const RECONNECT_DELAY_MS: u32 = 1000;

/// Where a stream begins.
#[derive(Clone, Copy, PartialEq, Eq, Debug)]
pub(super) enum StreamStart {
    NextChange,
    CurrentState,
    After(EventId),
}

#[derive(Clone, Copy, Debug)]
pub(super) struct EventEncoder {
    ensemble: ClusterId,
    /// The id from which the client has resumed.
    resumed_at: Option<EventId>,
    /// True until the `Lost` with which a watch announces the requested current state.
    expects_initial_state: bool,
    /// While the current state is sent: the revision up to which the client will then be complete.
    state_revision: Option<Revision>,
}

impl EventEncoder {
    pub(super) fn new(ensemble: ClusterId, start: StreamStart) -> Self {
        let resumed_at = match start {
            StreamStart::After(id) => Some(id),
            StreamStart::NextChange | StreamStart::CurrentState => None,
        };
        let expects_initial_state = start == StreamStart::CurrentState;
        Self { ensemble, resumed_at, expects_initial_state, state_revision: None }
    }

    /// Repeats the client's id, because some parsers begin each connection with an empty one.
    pub(super) fn preamble(&self) -> String {
        match self.resumed_at {
            Some(id) => format!("retry: {RECONNECT_DELAY_MS}\nid: {id}\n\n"),
            None => format!("retry: {RECONNECT_DELAY_MS}\n\n"),
        }
    }

    /// `protected_keys` are those that the current state has omitted.
    pub(super) fn encode(&mut self, event: WatchEvent, protected_keys: &[Path], out: &mut String) {
        let origin = self.position(Revision::ZERO);
        match event {
            WatchEvent::Changes(changes) => self.encode_changes(&changes, out),
            WatchEvent::Upto(_) if self.state_revision.is_some() => {}
            WatchEvent::Upto(revision) => {
                let position = self.position(revision);
                append_event(out, EventId::at(position), &upto_json(revision, position));
            }
            WatchEvent::Lost(revision) => {
                self.resumed_at = None;
                self.state_revision = Some(revision);
                // The client now discards its copy. Its old id must not survive that: another node
                // may still have the history, and would then send only the changes.
                if !mem::take(&mut self.expects_initial_state) {
                    append_event(out, EventId::CURRENT_STATE, &lost_json());
                }
            }
            WatchEvent::State(entries) => {
                for entry in entries {
                    let record = ChangeRecord::from_state(entry, origin);
                    append_event(out, EventId::CURRENT_STATE, &record.to_json());
                }
            }
            WatchEvent::Whole => {
                let position = self.state_revision.take().map_or(origin, |it| self.position(it));
                append_event(out, EventId::at(position), &whole_json(position, protected_keys));
            }
        }
    }

    fn encode_changes(&mut self, changes: &RevisionChanges, out: &mut String) {
        let after = self.position(changes.revision);
        let before = after.before(changes.revision);
        let skipped_changes = match self.resumed_at {
            Some(id) if id.position.revision() == before.revision() => id.delivered_changes,
            _ => 0,
        };
        if let Some(revision) = &mut self.state_revision {
            *revision = changes.revision;
        }
        for (delivered_changes, effect) in (1..).zip(changes.effects.iter()).skip(skipped_changes) {
            let (id, resume_at) = if self.state_revision.is_some() {
                (EventId::CURRENT_STATE, self.position(Revision::ZERO))
            } else if delivered_changes == changes.effects.len() {
                (EventId::at(after), after)
            } else {
                (EventId { position: before, delivered_changes }, before)
            };
            let record = ChangeRecord::from_effect(changes.revision, effect, resume_at);
            append_event(out, id, &record.to_json());
        }
    }

    const fn position(&self, revision: Revision) -> Position {
        Position::new(revision, Some(self.ensemble))
    }
}

/// The last event of a stream. It is not called `error`, because browsers use that name themselves.
pub(super) fn end_event(reason: &HttpError) -> String {
    let code = if reason.is_denial() { "forbidden" } else { "unavailable" };
    let data = escape_json(json!({"event": "end", "code": code, "error": reason.message}));
    format!("event: end\ndata: {data}\n\n")
}

/// JSON escapes line breaks, so no key or value can end the `data` line.
fn append_event(out: &mut String, id: EventId, data: &Value) {
    let name = data["event"].as_str().unwrap_or_default();
    let data = escape_json(data);
    // Writing to a string cannot fail.
    let _ = write!(out, "event: {name}\nid: {id}\ndata: {data}\n\n");
}

#[cfg(test)]
mod tests {
    use super::*;
    use zabkeeper_tree::api::{Effect, KeyValue, Stat};

    fn changes(revision: u64, keys: &[&str]) -> WatchEvent {
        let effect = |key: &&str| Effect::new(&Path::parse(key).unwrap(), (None, Some(0)), None);
        let effects = keys.iter().map(effect).collect();
        WatchEvent::Changes(RevisionChanges { revision: Revision::new(revision), effects })
    }

    fn state(key: &str) -> WatchEvent {
        let path = Path::parse(key).unwrap();
        WatchEvent::State(vec![KeyValue { path, value: None, stat: Stat::default() }])
    }

    /// The name and the id of each event, without the leading zeros of the ensemble.
    fn encode(start: StreamStart, events: Vec<WatchEvent>) -> Vec<String> {
        let mut encoder = EventEncoder::new(ClusterId::new(0xe), start);
        let mut text = String::new();
        events.into_iter().for_each(|event| encoder.encode(event, &[], &mut text));
        let text = text.replace("@000000000000000", "@").replace("\nid:", "");
        text.lines().filter_map(|line| line.strip_prefix("event: ")).map(str::to_owned).collect()
    }

    fn after(id: &str) -> StreamStart {
        StreamStart::After(id.parse().unwrap())
    }

    #[test]
    fn only_the_delivered_part_of_a_transaction_is_skipped() {
        let events = vec![changes(5, &["a", "b", "c"]), changes(6, &["a", "b"])];
        let expected = ["created 4@e.2", "created 5@e", "created 5@e.1", "created 6@e"];
        assert_eq!(encode(after("4@e.1"), events), expected);
    }

    #[test]
    fn no_id_skips_an_incomplete_state() {
        let events = vec![
            WatchEvent::Lost(Revision::new(4)),
            state("a"),
            changes(5, &["b"]),
            WatchEvent::Upto(Revision::new(6)),
            WatchEvent::Whole,
        ];
        let expected = ["lost 0@0", "present 0@0", "created 0@0", "whole 5@e"];
        assert_eq!(encode(after("4@f.1"), events), expected);
    }

    #[test]
    fn initial_state_hides_only_the_first_gap() {
        let lost = WatchEvent::Lost(Revision::new(4));
        let events = vec![lost.clone(), state("a"), lost, WatchEvent::Whole];
        let expected = ["present 0@0", "lost 0@0", "whole 4@e"];
        assert_eq!(encode(StreamStart::CurrentState, events), expected);
    }
}
