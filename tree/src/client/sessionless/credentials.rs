//! Handles nodes that refuse the client's credentials. During a migration, another node may still
//! accept them. But waiting does not help, so the client tries each endpoint only once.

use super::Client;
use super::requests::CredentialRefusal;
use crate::api::Refusal;
use crate::client::connection::handshake_denial_result;
use crate::client::types::Action;
use alloc::vec::Vec;
use core::mem;
use zabkeeper_core::types::{ConnId, Instant, Operation};

impl<O: Operation> Client<O> {
    /// Handles [`ReplyAction::Refused`](crate::client::ReplyAction::Refused). This is like
    /// [`Event::ConnectFailed`](crate::client::Event::ConnectFailed), except that a refusal of the
    /// client's credentials becomes the result of the waiting requests.
    pub fn on_handshake_refused<R>(
        &mut self,
        now: Instant,
        conn: ConnId,
        reason: Refusal,
        out: &mut Vec<Action<O, R>>,
    ) {
        self.now = self.now.max(now);
        if self.is_connecting(conn) && handshake_denial_result::<R>(reason).is_some() {
            let remaining_endpoint_count = match self.credential_refusal {
                _ if reason == Refusal::PermissionDenied => 0,
                Some(earlier) => earlier.remaining_endpoint_count,
                None => self.config.endpoints,
            };
            self.credential_refusal = Some(CredentialRefusal { reason, remaining_endpoint_count });
        }
        self.on_connect_failed(conn);
        self.run_due_work(out);
    }

    /// Ends the queued requests once all endpoints were tried.
    pub(super) fn maybe_fail_for_credentials<R>(&mut self, out: &mut Vec<Action<O, R>>) {
        let exhausted = self.credential_refusal.take_if(|it| it.remaining_endpoint_count == 0);
        let Some(CredentialRefusal { reason, .. }) = exhausted else { return };
        for mut pending in mem::take(&mut self.queue) {
            let Some(result) = handshake_denial_result(reason) else { continue };
            // The refusal counts as one more copy that had no effect.
            pending.unresolved_attempt_count += 1;
            self.fail_refused_request(pending, result, out);
        }
    }
}
