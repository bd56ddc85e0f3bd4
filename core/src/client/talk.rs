//! One connection of a client: its unanswered requests, and the interpretation of answers.
//!
//! An accepted connection does not prove that the node works. So the client first asks for the
//! node's status, and sends no other request before the answer arrives. Otherwise, it could send a
//! write to a node that hangs, and the result of the write would be unknown.

use crate::store::{Answer, Op, Query, Then};
use crate::words::{ClusterId, End, Micros, RefuseReason};
use alloc::collections::{BTreeSet, VecDeque};

/// Timeout sent to a node with the first request on a connection. The client itself gives up after
/// [`Config::connect_timeout`](super::Config::connect_timeout), which is shorter by default.
pub const GREETING_WAIT: Micros = Micros::millis(1_000);

/// State of a connection, from the first request to the last answer.
#[derive(Clone, Debug)]
pub struct Talk {
    /// True once the node has answered the first request.
    open: bool,
    ensemble: NodeEnsemble,
    /// Requests without an answer, oldest first.
    asked: VecDeque<u64>,
    /// Requests that have set a watch. Each of them can get any number of answers.
    watches: BTreeSet<u64>,
}

/// A node's ensemble, according to its first answer on a connection.
#[derive(Clone, Copy, PartialEq, Eq, Hash, Debug)]
pub enum NodeEnsemble {
    /// The node has not reported its ensemble.
    Unknown,
    /// The node does not belong to an ensemble yet, and only answers requests about itself.
    Unformed,
    /// The node belongs to this ensemble, and serves clients.
    Of(ClusterId),
    /// According to its disk, the node belongs to this ensemble, but it does not serve clients at
    /// the moment. It may have been started with the wrong disk.
    Idle(ClusterId),
}

impl NodeEnsemble {
    /// Returns how a client that was connected to the ensemble `known` must treat the node. An idle
    /// node of another ensemble is treated like a node without an ensemble: only a node that serves
    /// clients proves that the known ensemble was replaced.
    pub(super) fn for_client_of(self, known: Option<ClusterId>) -> Self {
        match self {
            Self::Idle(its) if known.is_some_and(|known| known != its) => Self::Unformed,
            Self::Idle(its) => Self::Of(its),
            other => other,
        }
    }
}

/// What the runtime must do with a node's answer.
#[derive(Clone, PartialEq, Debug)]
pub enum Told {
    /// The connection is open: pass [`Event::Connected`](super::Event::Connected) to the client.
    Open,
    /// The node accepts no clients at the moment. Close the connection, and pass
    /// [`Event::ConnectFailed`](super::Event::ConnectFailed) to the client.
    TurnedAway(RefuseReason),
    /// The node has sent the result of a request, or a report of a watch. The caller must pass it
    /// to the client as [`Event::Received`](super::Event::Received).
    Reply(End<Answer>),
}

/// True if the operation sets a watch, which can get any number of answers.
pub(super) const fn is_watch(op: &Op) -> bool {
    matches!(op, Op::Read { query: Query::Watch { .. }, .. })
}

impl Talk {
    /// Begins a connection, and returns its first request. The caller must send this request with
    /// the id `greeting`, and use the id for no other request.
    pub fn begin(greeting: u64) -> (Self, Op) {
        let (asked, watches) = ([greeting].into(), BTreeSet::new());
        (Self { open: false, ensemble: NodeEnsemble::Unknown, asked, watches }, Op::Status)
    }

    /// True once the node has answered the first request.
    pub const fn is_open(&self) -> bool {
        self.open
    }

    /// True if a request has no answer yet.
    pub fn is_waiting(&self) -> bool {
        !self.asked.is_empty()
    }

    /// The node's ensemble, according to its first answer. Pass it to the client with
    /// `connected_to`.
    pub const fn ensemble(&self) -> NodeEnsemble {
        self.ensemble
    }

    /// Registers a request, so that its answer is recognized. The caller must call this for every
    /// request it sends, except for the first one.
    pub fn ask(&mut self, id: u64, op: &Op) {
        self.asked.push_back(id);
        if is_watch(op) {
            self.watches.insert(id);
        }
    }

    /// Interprets an answer. `None` if the answer belongs to no request, or arrives out of order.
    /// The caller must then close the connection.
    pub fn hear(&mut self, id: u64, end: End<Answer>) -> Option<Told> {
        let first = self.asked.pop_front_if(|asked| *asked == id).is_some();
        let then = match &end {
            End::Done { answer: Answer::Changes(changes), .. } => Some(changes.then),
            _ => None,
        };
        let known = match then {
            None | Some(Then::Ask) => self.watches.remove(&id),
            Some(Then::Live | Then::Lost) => self.watches.contains(&id),
        };
        if !(first || then.is_some() && known) {
            return None;
        }
        Some(match end {
            end if self.open => Told::Reply(end),
            End::Refused(why) => Told::TurnedAway(why),
            end => {
                if let End::Done { answer: Answer::Status(status), .. } = end {
                    self.ensemble = match status.membership.cluster() {
                        None => NodeEnsemble::Unformed,
                        Some(cluster) if status.role.is_serving() => NodeEnsemble::Of(cluster),
                        Some(cluster) => NodeEnsemble::Idle(cluster),
                    };
                }
                self.open = true;
                Told::Open
            }
        })
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::store::{Changes, Path, Reach, Watch};
    use crate::words::{ReadLevel, Revision};
    use alloc::vec::Vec;

    fn changes(then: Then) -> End<Answer> {
        let answer = Answer::Changes(Changes { told: Vec::new(), then });
        End::Done { revision: Revision::new(1), answer }
    }

    #[test]
    fn a_connection_is_open_once_the_node_has_spoken() {
        let (mut talk, op) = Talk::begin(7);
        assert_eq!((op, talk.is_open()), (Op::Status, false));
        let refused = talk.clone().hear(7, End::Refused(RefuseReason::Full));
        assert_eq!(refused, Some(Told::TurnedAway(RefuseReason::Full)));
        assert_eq!(talk.hear(7, End::Unknown), Some(Told::Open));
        assert!(talk.is_open());
    }

    #[test]
    fn answers_belong_to_the_oldest_question_or_to_a_watch() {
        let (mut talk, _) = Talk::begin(0);
        talk.hear(0, End::Unknown);
        let watch = Watch { path: Path::root(), reach: Reach::Node, values: false };
        let query = Query::Watch { watch, after: None };
        talk.ask(1, &Op::Read { query, level: ReadLevel::Local(Revision::ZERO) });
        talk.ask(2, &Op::Status);
        assert_eq!(talk.clone().hear(2, End::Unknown), None, "another one comes first");
        assert_eq!(talk.hear(1, changes(Then::Live)), Some(Told::Reply(changes(Then::Live))));
        assert!(talk.hear(1, changes(Then::Live)).is_some(), "again and again");
        assert!(talk.hear(2, End::Unknown).is_some());
        assert!(talk.hear(1, changes(Then::Ask)).is_some());
        assert_eq!(talk.hear(1, changes(Then::Live)), None, "it was over");
    }
}
