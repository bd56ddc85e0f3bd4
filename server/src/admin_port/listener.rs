//! Accepts HTTP connections, and limits their number.
//!
//! The port never stops accepting. At the limit, a new connection replaces an old one, so that a
//! health check gets its answer whatever the other connections do. Event streams have their own
//! limit, so they neither count here nor are replaced.
//!
//! A connection with a key slot is not replaced either, not even between requests, because its
//! client could not know whether a write was executed. Each slot raises the limit by one.

use super::connection::EvictionProtection;
use socket2::SockRef;
use std::net::IpAddr;
use std::sync::Arc;
use std::time::{Duration, Instant};
use std::{io, thread};
use tokio::net::{TcpListener, TcpStream};
use tokio::runtime::Runtime;
use tokio::sync::oneshot;
use tokio::task::JoinHandle;
use tokio::time::sleep;

/// If the backlog is full, a health check loses seconds until its machine tries to connect again.
/// The port accepts this number of connections in less than two seconds.
const ACCEPT_BACKLOG: i32 = 1024;
/// The connections that are left when all key slots are taken.
pub(super) const BASE_CONNECTIONS: usize = 64;
/// Time in which a new connection can send its request without being replaced. Without it, clients
/// that reconnect in a loop would replace each connection before its request has arrived.
const MIN_EVICTION_AGE: Duration = Duration::from_millis(100);
const EVICTION_RETRY_DELAY: Duration = Duration::from_millis(5);
/// The usual reason why the port cannot accept a connection is a lack of file descriptors.
const ACCEPT_RETRY_DELAY: Duration = Duration::from_millis(100);

struct OpenConnection {
    source: IpAddr,
    accepted_at: Instant,
    protection: EvictionProtection,
    task: JoinHandle<()>,
}

/// The facts that decide whether a connection is replaced.
#[derive(Clone, Copy, Debug)]
struct EvictionCandidate {
    source: IpAddr,
    age: Duration,
    is_protected: bool,
}

/// The thread that runs the listeners and connections of a runtime. Dropping it closes them.
#[derive(Debug)]
pub(super) struct ListenerThread {
    stop_sender: Option<oneshot::Sender<()>>,
    thread: Option<thread::JoinHandle<()>>,
}

impl ListenerThread {
    pub(super) fn spawn(name: &str, runtime: Runtime) -> io::Result<Self> {
        let (stop_sender, stopped) = oneshot::channel();
        let thread = thread::Builder::new().name(name.to_owned()).spawn(move || {
            // This returns an error when the sender is dropped.
            let _ = runtime.block_on(stopped);
            runtime.shutdown_background();
        })?;
        Ok(Self { stop_sender: Some(stop_sender), thread: Some(thread) })
    }
}

impl Drop for ListenerThread {
    fn drop(&mut self) {
        self.stop_sender = None;
        if let Some(thread) = self.thread.take() {
            // Ignore the result: if the thread has panicked, the panic was already reported.
            let _ = thread.join();
        }
    }
}

/// Lets `runtime` serve up to `limit` connections of `listener`.
pub(super) fn spawn<F: Future<Output = ()> + Send + 'static>(
    runtime: &Runtime,
    listener: std::net::TcpListener,
    limit: usize,
    serve_connection: impl Fn(TcpStream, EvictionProtection) -> F + Send + 'static,
) -> io::Result<()> {
    let _runtime_guard = runtime.enter();
    listener.set_nonblocking(true)?;
    SockRef::from(&listener).listen(ACCEPT_BACKLOG)?;
    runtime.spawn(serve(TcpListener::from_std(listener)?, limit, serve_connection));
    Ok(())
}

async fn serve<F: Future<Output = ()> + Send + 'static>(
    listener: TcpListener,
    limit: usize,
    serve_connection: impl Fn(TcpStream, EvictionProtection) -> F,
) {
    let mut connections = Vec::new();
    let mut paused_at = Instant::now();
    let backup_client = Arc::default();
    loop {
        let Ok((stream, from)) = listener.accept().await else {
            sleep(ACCEPT_RETRY_DELAY).await;
            continue;
        };
        free_connection_slot(&mut connections, limit, &mut paused_at).await;
        let protection = EvictionProtection::new(from, Arc::clone(&backup_client));
        let task = tokio::spawn(serve_connection(stream, protection.clone()));
        let source = from.ip();
        let accepted_at = Instant::now();
        connections.push(OpenConnection { source, accepted_at, protection, task });
    }
}

/// Ages are measured at the start of the listener's last pause, in which the connections could read.
/// Otherwise, a stall of this thread would cost connections whose requests have already arrived.
async fn free_connection_slot(
    connections: &mut Vec<OpenConnection>,
    limit: usize,
    paused_at: &mut Instant,
) {
    loop {
        // A dropped `JoinHandle` leaves its task running.
        connections.retain(|it| !it.task.is_finished() && !it.protection.is_event_stream());
        if connections.len() < limit {
            return;
        }
        // Connections with a key slot must not count towards a majority, which could then have
        // nothing to replace.
        connections.sort_by_key(|it| it.protection.has_key_slot());
        let without_slot = connections.iter().take_while(|it| !it.protection.has_key_slot());
        let candidates = without_slot.map(|connection| EvictionCandidate {
            source: connection.source,
            age: paused_at.saturating_duration_since(connection.accepted_at),
            is_protected: connection.protection.is_protected(),
        });
        match choose_eviction(&candidates.collect::<Vec<_>>()) {
            Some(index) => {
                let task = connections.remove(index).task;
                task.abort();
                // The descriptor is closed only when the task has ended.
                let _ = task.await;
            }
            None => {
                *paused_at = Instant::now();
                sleep(EVICTION_RETRY_DELAY).await;
            }
        }
    }
}

/// The index of the oldest connection that may be replaced. An address that has most of the
/// connections loses one of its own, so that a single client cannot disconnect the others.
fn choose_eviction(candidates: &[EvictionCandidate]) -> Option<usize> {
    let has_majority = |source: &IpAddr| {
        candidates.iter().filter(|other| other.source == *source).count() > candidates.len() / 2
    };
    let majority = candidates.iter().map(|candidate| candidate.source).find(has_majority);
    let eligible = candidates.iter().enumerate().filter(|(_, candidate)| {
        !candidate.is_protected
            && candidate.age >= MIN_EVICTION_AGE
            && majority.is_none_or(|source| source == candidate.source)
    });
    eligible.max_by_key(|(_, candidate)| candidate.age).map(|(index, _)| index)
}

#[cfg(test)]
mod tests {
    use super::*;

    fn candidate(host: u8, age_ms: u64) -> EvictionCandidate {
        let source = IpAddr::from([10, 0, 0, host]);
        let age = Duration::from_millis(age_ms);
        EvictionCandidate { source, age, is_protected: false }
    }

    #[test]
    fn oldest_unprotected_connection_is_evicted() {
        let backup = EvictionCandidate { is_protected: true, ..candidate(1, 9000) };
        assert_eq!(choose_eviction(&[backup, candidate(2, 800), candidate(3, 700)]), Some(1));
        assert_eq!(choose_eviction(&[backup, candidate(2, 99), candidate(3, 0)]), None);
    }

    #[test]
    fn eviction_targets_address_with_most_connections() {
        let other = candidate(1, 9000);
        assert_eq!(choose_eviction(&[other, candidate(2, 800), candidate(2, 700)]), Some(1));
        assert_eq!(choose_eviction(&[other, candidate(2, 50), candidate(2, 40)]), None);
    }
}
