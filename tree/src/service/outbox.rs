//! Collects the service's input for the replica, and numbers the requests.

use crate::api::{CallerId, Command, Credential, Query};
use alloc::vec::Vec;
use core::mem;
use zabkeeper_core::replica::{ClientRequest, Request};
use zabkeeper_core::types::{Instant, ReadLevel, RequestId, SessionId};

/// Number of low bits of a request id that contain the connection's slot in the connection table.
/// The other bits are a counter.
const SLOT_BITS: u32 = 21;
const SLOT_MASK: u64 = (1 << SLOT_BITS) - 1;
/// Stands for this process itself, in place of the slot of a connection.
pub(super) const LOCAL_REQUEST_SLOT: usize = SLOT_MASK as usize;

const MAX_RETAINED_BUFFER_BYTES: usize = 2 << 20;

/// The slot of the connection that has sent a request, or [`LOCAL_REQUEST_SLOT`].
pub(super) const fn conn_slot_of(request_id: RequestId) -> usize {
    (request_id.get() & SLOT_MASK) as usize
}

#[derive(Clone, Debug, Default)]
pub(super) struct ReplicaOutbox {
    requests: Vec<ClientRequest<Query>>,
    last_request_id: RequestId,
    cancelled_request_ids: Vec<RequestId>,
    keepalives: Vec<SessionId>,
    encode_buffer: Vec<u8>,
}

impl ReplicaOutbox {
    pub(super) fn new(last_request_id: RequestId) -> Self {
        Self { last_request_id, ..Self::default() }
    }

    pub(super) const fn last_request_id(&self) -> RequestId {
        self.last_request_id
    }

    pub(super) fn submit_write(
        &mut self,
        slot: usize,
        deadline: Instant,
        caller: CallerId,
        credential: Option<Credential>,
        command: &Command,
    ) -> RequestId {
        // Encode the command into a reused buffer, and then copy it. So the request needs only one
        // allocation, of exactly the right size.
        self.encode_buffer.clear();
        match credential {
            Some(credential) => command.encode_with(credential, &mut self.encode_buffer),
            None => command.encode_as(caller, &mut self.encode_buffer),
        }
        let request = Request::Write(self.encode_buffer.as_slice().into());
        if self.encode_buffer.len() > MAX_RETAINED_BUFFER_BYTES {
            self.encode_buffer = Vec::new();
        }
        self.submit(slot, deadline, request)
    }

    pub(super) fn submit_read(
        &mut self,
        slot: usize,
        deadline: Instant,
        query: Query,
        level: ReadLevel,
    ) -> RequestId {
        let level = query.effective_level(level);
        self.submit(slot, deadline, Request::Read { level, query })
    }

    fn submit(&mut self, slot: usize, deadline: Instant, request: Request<Query>) -> RequestId {
        let counter = (self.last_request_id.get() >> SLOT_BITS) + 1;
        self.last_request_id = RequestId::new(counter << SLOT_BITS | slot as u64);
        self.requests.push(ClientRequest { ticket: self.last_request_id, deadline, request });
        self.last_request_id
    }

    pub(super) fn cancel(&mut self, request_id: RequestId) {
        self.cancelled_request_ids.push(request_id);
    }

    /// Drops the requests of a closed connection that the replica has not received yet.
    pub(super) fn discard_requests_of(&mut self, slot: usize) {
        self.requests.retain(|request| conn_slot_of(request.ticket) != slot);
    }

    /// Records a keepalive, if the connection has a session.
    pub(super) fn keep_alive(&mut self, session: Option<SessionId>) {
        if let Some(session) = session {
            self.keepalives.push(session);
        }
    }

    /// True if there are requests or cancellations. Keepalives can wait for the next iteration.
    pub(super) const fn has_work(&self) -> bool {
        !self.requests.is_empty() || !self.cancelled_request_ids.is_empty()
    }

    pub(super) fn take_requests(&mut self) -> Vec<ClientRequest<Query>> {
        // Keep the buffer, so that it need not grow again in the next loop iteration.
        self.requests.split_off(0)
    }

    pub(super) fn take_cancelled(&mut self) -> Vec<RequestId> {
        mem::take(&mut self.cancelled_request_ids)
    }

    pub(super) fn take_keepalives(&mut self) -> Vec<SessionId> {
        mem::take(&mut self.keepalives)
    }
}
