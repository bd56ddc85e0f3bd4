//! Waits in the queue of a fair lock.
//!
//! The first waiter watches the lock's key, and every other one the ticket before its own. So each
//! deletion wakes one waiter. A waiter keeps its session, and with it its place, through outages.

use super::held_key::{
    BlockReason, HOLDER_READ_INTERVAL, HeldKey, MAX_DROP_WAIT, WAIT_POLL_INTERVAL, is_permanent,
    session_timeout, start_session_client, wait_for_release, watch_key,
};
use super::queue::{LockQueue, reread_ticket};
use crate::error::ClientError;
use crate::member_cache::MemberCache;
use crate::operations::Operations;
use crate::operations::typed_op::TypedOp;
use crate::options::Options;
use crate::shared_client::SharedClient;
use crate::watch_stream::WatchStream;
use std::pin::pin;
use std::task::{Context, Poll, Waker};
use std::thread;
use std::time::{Duration, Instant};
use zabkeeper_core::types::{Payload, ReadLevel, Revision};
use zabkeeper_tree::api::{KeyValue, Owner, Path};
use zabkeeper_tree::client::{Position, SessionState};

/// Dropping a waiter ends its session, which deletes its ticket.
pub(super) struct FairWaiter<'a> {
    options: &'a Options,
    path: &'a Path,
    value: &'a Payload,
    cache: &'a MemberCache,
    queue: LockQueue,
    client: SharedClient,
    /// True from the first write of the session until a [`HeldKey`] takes the session over.
    must_end_session: bool,
    ticket: Option<KeyValue>,
    /// While this ticket exists, the queue need not be listed again.
    predecessor: Option<KeyValue>,
    watch: Option<(Path, WatchStream)>,
}

enum AcquireOutcome {
    Acquired(Revision),
    /// Contains the revision after which a deletion may let the waiter advance.
    Blocked(BlockReason, Revision),
    Cancelled,
}

impl<'a> FairWaiter<'a> {
    pub(super) fn new(
        options: &'a Options,
        path: &'a Path,
        value: &'a Payload,
        cache: &'a MemberCache,
    ) -> Result<Self, ClientError> {
        Ok(Self {
            options,
            path,
            value,
            cache,
            queue: LockQueue::new(path, &options.prefix)?,
            client: start_session_client(options, cache)?,
            must_end_session: false,
            ticket: None,
            predecessor: None,
            watch: None,
        })
    }

    /// Like [`HeldKey::acquire`], but lets earlier waiters go first.
    pub(super) fn acquire(
        mut self,
        mut keep_waiting: impl FnMut(&BlockReason) -> bool,
        is_cancelled: impl Fn() -> bool,
    ) -> Result<Option<HeldKey>, ClientError> {
        let mut should_wait = |reason: &BlockReason| !is_cancelled() && keep_waiting(reason);
        loop {
            match self.try_acquire(&is_cancelled) {
                Ok(AcquireOutcome::Acquired(token)) => {
                    self.must_end_session = false;
                    self.watch = None;
                    let client = self.client.clone();
                    return HeldKey::start(client, self.options, self.path, token, self.cache)
                        .map(Some);
                }
                Ok(AcquireOutcome::Blocked(reason, revision)) => {
                    let watch = self.watch_after(revision)?;
                    if !wait_for_release(watch, HOLDER_READ_INTERVAL, &mut || should_wait(&reason))?
                    {
                        return Ok(None);
                    }
                }
                Ok(AcquireOutcome::Cancelled) => return Ok(None),
                Err(error) => self.recover(error, &mut should_wait)?,
            }
        }
    }

    fn try_acquire(
        &mut self,
        is_cancelled: impl Fn() -> bool,
    ) -> Result<AcquireOutcome, ClientError> {
        while !is_cancelled() {
            // An unanswered write may replace the ticket with the key at any time. With the reads
            // in this order, the waiter finds at least one of the two.
            self.ticket = reread_ticket(&mut self.client, self.ticket.as_ref())?;
            let read = self.client.get(self.path, ReadLevel::Linearizable)?;
            if let Some(holder) = &read.answer
                && self.owns(holder)
            {
                self.wait_for_lease()?;
                return Ok(AcquireOutcome::Acquired(holder.stat.created));
            }
            self.update_predecessor()?;
            // The reads can last as long as an outage, and a cancelled waiter must not write.
            if is_cancelled() {
                break;
            }
            let Some(ticket) = &self.ticket else {
                self.must_end_session = true;
                self.ticket = Some(self.queue.join(&mut self.client, self.value)?);
                continue;
            };
            if let Some(holder) = read.answer {
                return Ok(AcquireOutcome::Blocked(BlockReason::Held(holder), read.revision));
            }
            if let Some(predecessor) = self.predecessor.clone() {
                return Ok(AcquireOutcome::Blocked(
                    BlockReason::Queued(predecessor),
                    read.revision,
                ));
            }
            if let Some(token) = self.queue.create_key(&mut self.client, ticket, self.value)? {
                self.wait_for_lease()?;
                return Ok(AcquireOutcome::Acquired(token));
            }
        }
        Ok(AcquireOutcome::Cancelled)
    }

    fn owns(&self, key: &KeyValue) -> bool {
        let Some(SessionState::Open(info, _)) = self.client.session() else { return false };
        key.stat.owner == Owner::Session(info.attachment.session)
    }

    fn update_predecessor(&mut self) -> Result<(), ClientError> {
        let Some(ticket) = &self.ticket else {
            self.predecessor = None;
            return Ok(());
        };
        self.predecessor = reread_ticket(&mut self.client, self.predecessor.as_ref())?;
        while self.predecessor.is_none()
            && let Some(listed) = self.queue.predecessor(&mut self.client, ticket)?
        {
            self.predecessor = reread_ticket(&mut self.client, Some(&listed))?;
        }
        Ok(())
    }

    /// Returns a watch on the predecessor, or on the lock's key if this waiter is the first.
    fn watch_after(&mut self, revision: Revision) -> Result<&mut WatchStream, ClientError> {
        let path = self.predecessor.as_ref().map_or(self.path, |ticket| &ticket.path);
        let stream = match self.watch.take() {
            Some((watched, stream)) if watched == *path => stream,
            _ => watch_key(self.options, path, Some(Position::new(revision, None)), self.cache)?,
        };
        let (_, stream) = self.watch.insert((path.clone(), stream));
        Ok(stream)
    }

    /// Gives an overdue keepalive time to arrive. Writes do not renew the lease, so a lock that is
    /// acquired right after an outage would otherwise count as lost at once.
    fn wait_for_lease(&self) -> Result<(), ClientError> {
        let half_timeout = session_timeout(self.options) / 2;
        let deadline = Instant::now() + half_timeout.min(self.options.timeout);
        loop {
            if let Some(SessionState::Ended(reason)) = self.client.session() {
                return Err(ClientError::Session(reason));
            }
            let now = Instant::now();
            let is_renewed =
                self.client.lease_expiry().is_some_and(|expiry| expiry >= now + half_timeout);
            if is_renewed || now >= deadline {
                return Ok(());
            }
            thread::sleep(WAIT_POLL_INTERVAL);
        }
    }

    /// Prepares the next attempt after a failed one. Fails if there should be none.
    fn recover(
        &mut self,
        error: ClientError,
        should_wait: impl FnMut(&BlockReason) -> bool,
    ) -> Result<(), ClientError> {
        let needs_new_session = match error {
            ClientError::Session(_) | ClientError::EnsembleReplaced => true,
            // The session may own a ticket whose name is unknown. A second ticket would wait for
            // that one forever.
            ClientError::Unknown => self.ticket.is_none(),
            _ => false,
        };
        self.wait_until_reachable(error, should_wait)?;
        if needs_new_session {
            self.end_session(Duration::ZERO);
            self.client = start_session_client(self.options, self.cache)?;
            self.ticket = None;
            self.watch = None;
        }
        Ok(())
    }

    /// Waits until the ensemble answers a read. Unlike with a blocking read, the caller can give up
    /// at any time.
    fn wait_until_reachable(
        &self,
        mut error: ClientError,
        mut should_wait: impl FnMut(&BlockReason) -> bool,
    ) -> Result<(), ClientError> {
        while !is_permanent(&error) {
            let reason = BlockReason::Failed(error.clone());
            let mut read =
                pin!(self.client.submit(TypedOp::get(self.path, ReadLevel::Linearizable)));
            error = loop {
                if !should_wait(&reason) {
                    return Err(error);
                }
                thread::sleep(WAIT_POLL_INTERVAL);
                match read.as_mut().poll(&mut Context::from_waker(Waker::noop())) {
                    Poll::Ready(Ok(_) | Err(ClientError::EnsembleReplaced)) => return Ok(()),
                    Poll::Ready(Err(next_error)) => break next_error,
                    Poll::Pending => {}
                }
            };
        }
        Err(error)
    }

    fn end_session(&mut self, max_wait: Duration) {
        if self.must_end_session {
            self.must_end_session = false;
            self.client.discard_session(max_wait);
        }
    }
}

impl Drop for FairWaiter<'_> {
    fn drop(&mut self) {
        self.end_session(MAX_DROP_WAIT);
    }
}
