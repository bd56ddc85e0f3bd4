//! The thread for TLS handshakes. Thousands of clients may connect at once, and their handshakes
//! take seconds of CPU time, which would cost a leader its position if the event loop spent them.

mod admission;
pub(super) mod exchange;
pub(crate) mod outcome;
mod queues;
mod worker;

pub(crate) use outcome::{DialError, Established, Failure, Outcome, TlsSession};

use super::node::NodeTls;
use super::port::PortTls;
use crate::net::PortClass;
use mio::net::TcpStream;
use mio::{Poll, Waker};
use queues::{Job, MAX_QUEUED_CONNECTIONS, Queues};
use std::io;
use std::net::SocketAddr;
use std::sync::Arc;
use std::thread::{self, JoinHandle};
use worker::{MAX_NODE_CONNECTIONS, WAKER_TOKEN, Worker};
use zabkeeper_core::types::ConnId;

/// Descriptors that the thread and its queues need besides those of `max_clients`.
pub const HANDSHAKE_RESERVED_FDS: usize = MAX_NODE_CONNECTIONS + 2 * MAX_QUEUED_CONNECTIONS;

/// The handle of the thread. Dropping it closes all connections that the thread has.
pub(crate) struct Handshakes {
    queues: Arc<Queues>,
    waker: Waker,
    thread: Option<JoinHandle<()>>,
}

impl Handshakes {
    /// The thread keeps up to `max_clients` connections of clients. It calls `notify` when it has
    /// outcomes, or capacity again.
    pub(crate) fn spawn(
        max_clients: usize,
        notify: impl Fn() + Send + 'static,
    ) -> io::Result<Self> {
        let poll = Poll::new()?;
        let waker = Waker::new(poll.registry(), WAKER_TOKEN)?;
        let queues = Arc::new(Queues::default());
        let worker = Worker::new(poll, Arc::clone(&queues), max_clients);
        let thread = thread::Builder::new()
            .name("tls handshakes".to_owned())
            .spawn(|| worker.run(notify))?;
        Ok(Self { queues, waker, thread: Some(thread) })
    }

    /// False if further connections should stay in the listener's queue for now.
    pub(crate) fn has_capacity(&self, class: PortClass) -> bool {
        self.queues.has_capacity(class)
    }

    pub(crate) fn accept(&self, tls: PortTls, stream: TcpStream, from: SocketAddr) {
        self.submit(tls.class(), Job::Accept(tls, stream, from));
    }

    /// Connects to a message port. Exactly one [`Outcome::Dialed`] follows.
    pub(crate) fn dial(&self, tls: NodeTls, id: ConnId, addr: SocketAddr) {
        self.submit(PortClass::Nodes, Job::Dial(tls, id, addr));
    }

    pub(crate) fn take_outcome(&self, class: PortClass) -> Option<Outcome> {
        self.queues.take_outcome(class)
    }

    pub(crate) fn has_outcomes(&self) -> bool {
        self.queues.has_outcomes()
    }

    fn submit(&self, class: PortClass, job: Job) {
        self.queues.push_job(class, job);
        // If this fails, the next job wakes the thread.
        let _ = self.waker.wake();
    }
}

impl Drop for Handshakes {
    fn drop(&mut self) {
        self.queues.stop();
        if self.waker.wake().is_ok()
            && let Some(thread) = self.thread.take()
        {
            let _ = thread.join();
        }
    }
}
