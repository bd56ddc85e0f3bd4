//! Trace of a run: a hash to compare runs and, on request, text to read.

use super::describe::format_time;
use super::view::record::Recording;
use std::fmt::Debug;
use std::hash::{Hash, Hasher};
use zabkeeper_core::zab::Note;

/// Hasher with a fixed algorithm, so that hashes can be stored and compared later.
#[derive(Clone, Debug)]
pub struct TraceHash(u64);

impl Default for TraceHash {
    fn default() -> Self {
        Self(0xcbf2_9ce4_8422_2325)
    }
}

impl Hasher for TraceHash {
    fn finish(&self) -> u64 {
        self.0
    }

    fn write(&mut self, bytes: &[u8]) {
        for word in bytes.chunks(8) {
            let mut raw = [0; 8];
            raw[..word.len()].copy_from_slice(word);
            self.write_u64(u64::from_le_bytes(raw));
        }
    }

    fn write_u64(&mut self, word: u64) {
        let product = u128::from(self.0 ^ word) * 0x9e37_79b9_7f4a_7c15;
        self.0 = (product as u64) ^ ((product >> 64) as u64) ^ word.rotate_left(29);
    }

    fn write_u8(&mut self, n: u8) {
        self.write_u64(u64::from(n));
    }

    fn write_u32(&mut self, n: u32) {
        self.write_u64(u64::from(n));
    }

    fn write_usize(&mut self, n: usize) {
        self.write_u64(n as u64);
    }
}

/// Event in the trace.
#[derive(Clone, PartialEq, Eq, Debug)]
pub struct TraceEvent {
    /// Time of the event in microseconds.
    pub at: u64,
    /// Id of the node, or 0 if the event does not concern a single node.
    pub node: u32,
    /// Description of the event.
    pub kind: TraceEventKind,
}

/// Kind and description of an event.
#[derive(Clone, PartialEq, Eq, Debug)]
pub enum TraceEventKind {
    /// Input to a process.
    Input(String),
    /// Action of a process.
    Action(String),
    /// Message from a process.
    #[allow(missing_docs, reason = "the names describe the fields")]
    MessageSent { to: u32, text: String },
    /// Transition of a node.
    Note(Note),
    /// Answer to a client.
    Reply(String),
    /// Injected fault, or another event outside the node's process.
    World(String),
}

impl std::fmt::Display for TraceEvent {
    fn fmt(&self, f: &mut std::fmt::Formatter<'_>) -> std::fmt::Result {
        write!(f, "{} ", format_time(self.at))?;
        match self.node {
            0 => write!(f, "   ")?,
            node => write!(f, "n{node} ")?,
        }
        match &self.kind {
            TraceEventKind::Input(text) => write!(f, "<- {text}"),
            TraceEventKind::Action(text) => write!(f, "     {text}"),
            TraceEventKind::MessageSent { to, text } => write!(f, "     -> n{to} {text}"),
            TraceEventKind::Note(note) => write!(f, "   * {note:?}"),
            TraceEventKind::Reply(text) => write!(f, "     answer {text}"),
            TraceEventKind::World(text) => write!(f, "== {text}"),
        }
    }
}

/// Trace of a run.
#[derive(Debug, Default)]
pub struct Trace {
    hash: TraceHash,
    /// Number of times that a node started or handled an input.
    pub steps: u64,
    /// Text of the trace, if it is kept.
    pub events: Option<Vec<TraceEvent>>,
    /// Data for the diagram, if it is kept.
    pub diagram: Option<Box<Recording>>,
}

impl Trace {
    /// Creates a trace. With `detailed`, it includes text and the data for the diagram.
    pub fn new(detailed: bool) -> Self {
        Self {
            events: detailed.then(Vec::new),
            diagram: detailed.then(Box::default),
            ..Self::default()
        }
    }

    /// Records data for the diagram if the trace includes such data.
    pub fn record_diagram(&mut self, update: impl FnOnce(&mut Recording)) {
        if let Some(diagram) = &mut self.diagram {
            update(diagram);
        }
    }

    /// Adds a value to the hash.
    pub fn add_to_hash(&mut self, value: &impl Hash) {
        value.hash(&mut self.hash);
    }

    /// Hash of all values added so far.
    pub fn hash(&self) -> u64 {
        self.hash.finish()
    }

    /// Records an event as text if the trace includes text.
    pub fn record_event(&mut self, at: u64, node: u32, describe: impl FnOnce() -> TraceEventKind) {
        if let Some(events) = &mut self.events {
            events.push(TraceEvent { at, node, kind: describe() });
        }
    }
}
