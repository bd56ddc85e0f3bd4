//! The id of an event, from which a client resumes its stream.

use std::fmt;
use std::str::FromStr;
use zabkeeper_core::types::{ClusterId, Revision};
use zabkeeper_tree::client::Position;

/// A position, which may lie inside a transaction. The text form is `POSITION` or `POSITION.COUNT`.
#[derive(Clone, Copy, PartialEq, Eq, Debug)]
pub(super) struct EventId {
    pub(super) position: Position,
    /// How many changes of the next revision the client already has. All nodes report the changes
    /// of a revision in the same order.
    pub(super) delivered_changes: usize,
}

impl EventId {
    /// No ensemble has the id 0, so a watch that starts here first reads the current state.
    pub(super) const CURRENT_STATE: Self =
        Self::at(Position::new(Revision::ZERO, Some(ClusterId::new(0))));

    pub(super) const fn at(position: Position) -> Self {
        Self { position, delivered_changes: 0 }
    }
}

impl fmt::Display for EventId {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        match self.delivered_changes {
            0 => write!(f, "{}", self.position),
            count => write!(f, "{}.{count}", self.position),
        }
    }
}

impl FromStr for EventId {
    type Err = &'static str;

    fn from_str(text: &str) -> Result<Self, Self::Err> {
        let (position, count) = text.split_once('.').unwrap_or((text, "0"));
        match (position.parse(), count.parse()) {
            (Ok(position), Ok(delivered_changes)) => Ok(Self { position, delivered_changes }),
            _ => Err("expected the id of an event, such as 61@00c0ffee00c0ffee, or a revision"),
        }
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn event_id_round_trips_through_text() {
        for text in ["0", "61", "61@00c0ffee00c0ffee", "61@00c0ffee00c0ffee.3"] {
            assert_eq!(text.parse::<EventId>().unwrap().to_string(), text);
        }
        for text in ["", ".", "61.", ".3", "61@c0.x", "61@c0.-1", "61@c0.1.2", "61\nid: 7"] {
            assert!(text.parse::<EventId>().is_err(), "{text}");
        }
    }
}
