//! Requests with which a client takes up its session on a new connection.

use super::Service;
use super::conn::ResultAction;
use super::transport::Transport;
use crate::api::{Attachment, CallerId, Command, Op, SessionCommand, ZkCommand};
use crate::store::Resumption;
use zabkeeper_core::types::ConnId;

/// True if the request presents the secret of a session.
pub(super) const fn is_resume(op: &Op) -> bool {
    matches!(
        op,
        Op::Write(
            Command::Session(SessionCommand::Attach { .. } | SessionCommand::Claim { .. })
                | Command::ZooKeeper(ZkCommand::Resume { .. })
        )
    )
}

impl Service {
    /// Counts a request with the right secret as a keepalive, because the session could otherwise
    /// expire while the request waits behind other writes. Returns the session if its client can
    /// never resume it.
    #[cold]
    pub(super) fn on_resume(
        &mut self,
        conn_id: ConnId,
        op: &Op,
        transport: &impl Transport,
    ) -> Option<Attachment> {
        let Op::Write(command) = op else { return None };
        let conn = self.conns.get_mut(conn_id)?;
        match transport.store()?.resumption(conn.access.caller(), command)? {
            Resumption::Allowed(session) => {
                if conn.protocol.is_zookeeper() {
                    conn.session = Some(session);
                    conn.last_keepalive = self.now;
                }
                self.outbox.keep_alive(Some(session));
                None
            }
            Resumption::Impossible(attachment) => {
                mutant!(ExpireWithoutEnd => return None);
                Some(attachment)
            }
        }
    }

    /// The command that replaces an impossible resume, and its caller. A ZooKeeper client that
    /// learns of the expiry registers again at once, so its ephemeral nodes must be gone by then.
    /// The client has proved the secret, so the session's former user does not matter.
    pub(super) fn end_instead_of_resume(
        &mut self,
        conn_id: ConnId,
        attachment: Attachment,
    ) -> (CallerId, Op) {
        if let Some(conn) = self.conns.get_mut(conn_id).and_then(|it| it.protocol.zookeeper_mut()) {
            conn.next_action = Some(ResultAction::ReportExpiry);
        }
        (CallerId::Process, Op::Write(Command::Session(SessionCommand::End(attachment))))
    }
}
