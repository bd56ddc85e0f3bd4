//! Deliberately wrong code: bugs planted in the client, which tests must find.

use super::Client;
use zabkeeper_core::types::Operation;

impl<O: Operation> Client<O> {
    /// Planted bug: the client forgets expired requests, and then mistakes their late replies for
    /// replies to later requests.
    pub(super) fn forget_expired_requests(&mut self) {
        self.conns
            .values_mut()
            .for_each(|conn| conn.sent_requests.retain(|sent| sent.request.is_some()));
    }
}
