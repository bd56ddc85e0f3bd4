//! A follower reports the keepalive of a session before it passes on a request of this session.
//! Otherwise, the leader could confirm a session just before it ends the session.

use crate::violation::{CheckResult, ensure};
use std::collections::{BTreeMap, BTreeSet};
use std::fmt::Debug;
use zabkeeper_core::types::{NodeId, SessionId};
use zabkeeper_core::zab::Message;
use zabkeeper_tree::api::Command;

/// The sessions that each follower has reported on its current connection to a leader.
#[derive(Debug, Default)]
pub struct KeepaliveReports {
    reported_sessions: BTreeMap<NodeId, BTreeSet<SessionId>>,
}

impl KeepaliveReports {
    /// Checks a message that a node sends.
    pub fn on_send(&mut self, node: NodeId, msg: &Message) -> CheckResult {
        match msg {
            Message::FollowerInfo(_) => {
                self.reported_sessions.remove(&node);
            }
            Message::Report { report } => {
                self.reported_sessions.entry(node).or_default().extend(reported_sessions(report));
            }
            Message::Forward { requests } => {
                let reported = self.reported_sessions.entry(node).or_default();
                for request in requests {
                    if let Ok(Command::Sequenced(seq, _)) = Command::decode(&request.body) {
                        ensure!(
                            reported.contains(&seq.attachment.session),
                            "keepalives precede requests",
                            "{node} forwards {seq:?}, and has not reported its session"
                        );
                    }
                }
            }
            _ => {}
        }
        Ok(())
    }
}

/// A report consists of pairs of varints: the distance from the previous session id, and an age.
fn reported_sessions(report: &[u8]) -> impl Iterator<Item = SessionId> {
    let varints = report.split_inclusive(|byte| byte & 0x80 == 0);
    varints.step_by(2).scan(0, |session, varint| {
        *session += varint.iter().rev().fold(0, |sum, byte| sum << 7 | u64::from(byte & 0x7f));
        Some(SessionId::new(*session))
    })
}
