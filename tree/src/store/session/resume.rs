//! Predicts the outcome of a command that presents the secret of a session, before it is logged.

use super::record::SessionKind;
use crate::api::{Attachment, CallerId, Command, SessionCommand, ZkCommand};
use crate::store::access::checker::RoleChecker;
use crate::store::tree::Store;
use zabkeeper_core::types::SessionId;

/// What a client that knows the secret of a session may do with it.
#[derive(Clone, Copy, PartialEq, Eq, Debug)]
pub(crate) enum Resumption {
    Allowed(SessionId),
    /// The session comes from a backup, or its client has seen changes that an import lacks. So
    /// this client can never resume it.
    Impossible(Attachment),
}

impl Store {
    /// `None` unless the command resumes a session with the right secret.
    pub(crate) fn resumption(&self, caller: CallerId, command: &Command) -> Option<Resumption> {
        let roles = RoleChecker::new(caller);
        match *command {
            Command::Session(SessionCommand::Attach {
                session: id,
                secret,
                max_attached_at,
                ..
            }) => {
                let session = self.claimed_native_session(&roles, id, secret).ok()?;
                (session.attached_at <= max_attached_at).then_some(Resumption::Allowed(id))
            }
            Command::Session(SessionCommand::Claim { attachment, secret }) => {
                let id = attachment.session;
                let session = self.claimed_native_session(&roles, id, secret).ok()?;
                (session.attached_at == attachment.since).then_some(Resumption::Allowed(id))
            }
            Command::ZooKeeper(ZkCommand::Resume {
                session: id,
                secret,
                cluster,
                last_zxid_seen,
                ..
            }) => {
                roles.require_user(self.access()).ok()?;
                let session = self.get_session(id)?;
                if session.secret != secret || session.kind == SessionKind::Native {
                    return None;
                }
                Some(if session.kind.admits_resume(cluster, last_zxid_seen) {
                    Resumption::Allowed(id)
                } else {
                    Resumption::Impossible(Attachment { session: id, since: session.attached_at })
                })
            }
            _ => None,
        }
    }
}
