//! Tells the runtime which sessions have expired. Only the leader command_filter: in the log, an expiry looks
//! like any other end of a session.

use super::keepalives::ExpiryState;
use crate::api::SessionInfo;
use crate::store::tree::Store;

/// More than a leader can have pending, so this only affects a runtime that takes none.
const MAX_UNREPORTED_EXPIRIES: usize = 32_768;

impl ExpiryState {
    pub(super) fn record_expiry(&mut self, session: SessionInfo) {
        if self.unreported_expiries.len() < MAX_UNREPORTED_EXPIRIES {
            self.unreported_expiries.push_back(session);
        }
    }

    /// Takes the next session that this leader has ended because its timeout had passed. Waits until
    /// the end is applied, because it has no effect if the client returns first.
    #[inline]
    pub fn take_expired_session(&mut self, store: &Store) -> Option<SessionInfo> {
        loop {
            let attachment = self.unreported_expiries.front()?.attachment;
            match store.get_session(attachment.session) {
                None => return self.unreported_expiries.pop_front(),
                Some(session) if session.attached_at == attachment.since => return None,
                Some(_) => self.unreported_expiries.pop_front(),
            };
        }
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::api::{Command, Response, Secret, SessionCommand};
    use zabkeeper_core::types::{EntryMeta, Revision, WallTime};

    fn apply(store: &mut Store, revision: u64, command: SessionCommand) -> SessionInfo {
        let meta = EntryMeta { revision: Revision::new(revision), time: WallTime::default() };
        match store.apply_command(meta, &Command::Session(command).encode()) {
            Response::Session(Ok(info)) => info,
            other => panic!("{other:?}"),
        }
    }

    #[test]
    fn an_expiry_is_reported_once_it_is_applied_unless_the_client_has_returned() {
        let (mut store, mut expiry) = (Store::default(), ExpiryState::default());
        let (secret, timeout) = (Secret::new([1; 16]), 4_000);
        let open = SessionCommand::Open { secret, timeout, stores_results: false };
        let [returning, lost] = [1, 2].map(|revision| apply(&mut store, revision, open));
        expiry.record_expiry(returning);
        expiry.record_expiry(lost);
        assert_eq!(expiry.take_expired_session(&store), None);
        let (session, max_attached_at) = (returning.attachment.session, returning.attachment.since);
        apply(&mut store, 3, SessionCommand::Attach { session, secret, timeout, max_attached_at });
        apply(&mut store, 4, SessionCommand::End(lost.attachment));
        assert_eq!(expiry.take_expired_session(&store), Some(lost));
        assert_eq!(expiry.take_expired_session(&store), None);
    }
}
