//! Clients that exhaust a node's resources. They stay idle, send incomplete requests, do not read
//! replies, or send requests without a pause. They connect directly, without a proxy.

use std::io::{ErrorKind, Read, Write};
use std::net::{SocketAddr, TcpStream};
use std::sync::Arc;
use std::sync::atomic::{AtomicBool, Ordering};
use std::thread;
use std::time::Duration;
use zabkeeper_core::types::{Rng, RngExt};
use zabkeeper_proto::client::{ClientRequest, encode_request};
use zabkeeper_tree::api::Op;

/// Behaviour of the clients in a flood.
#[derive(Clone, Copy, PartialEq, Eq, Debug)]
pub(crate) enum FloodKind {
    /// Connections on which no request is sent.
    Idle,
    /// Requests of 1 MiB that lack their last byte.
    HalfSent,
    /// Requests whose replies are never read.
    NeverReading,
    /// Requests that are sent without a pause.
    Pipelining,
}

impl FloodKind {
    const ALL: [Self; 4] = [Self::Idle, Self::HalfSent, Self::NeverReading, Self::Pipelining];

    pub(crate) fn random(rng: &mut Rng) -> Self {
        *rng.pick(&Self::ALL)
    }
}

/// Flood of requests. It continues until this value is dropped.
pub(crate) struct Flood {
    should_stop: Arc<AtomicBool>,
}

impl Drop for Flood {
    fn drop(&mut self) {
        self.should_stop.store(true, Ordering::Relaxed);
    }
}

impl Flood {
    /// Starts `clients` clients that connect to a node and behave as `kind` says.
    pub(crate) fn start(addr: SocketAddr, kind: FloodKind, clients: usize) -> Self {
        let should_stop = Arc::new(AtomicBool::new(false));
        let thread_stop = Arc::clone(&should_stop);
        thread::spawn(move || run_flood(addr, kind, clients, &thread_stop));
        Self { should_stop }
    }
}

fn run_flood(addr: SocketAddr, kind: FloodKind, clients: usize, should_stop: &AtomicBool) {
    let mut conns: Vec<(TcpStream, usize)> = Vec::new();
    let payload = flood_payload(kind);
    let mut chunk = vec![0; 64 << 10];
    while !should_stop.load(Ordering::Relaxed) {
        if conns.len() < clients
            && let Ok(stream) = TcpStream::connect_timeout(&addr, Duration::from_millis(200))
            && stream.set_nonblocking(true).is_ok()
        {
            conns.push((stream, 0));
        }
        conns.retain_mut(|(stream, sent_len)| {
            let unsent = payload.get(*sent_len..).unwrap_or_default();
            if kind != FloodKind::NeverReading && matches!(stream.read(&mut chunk), Ok(0)) {
                return false;
            }
            match stream.write(unsent) {
                Ok(len) => *sent_len += len,
                Err(error) if error.kind() == ErrorKind::WouldBlock => {}
                Err(_) if unsent.is_empty() => {}
                Err(_) => return false,
            }
            if kind == FloodKind::Pipelining && *sent_len >= payload.len() {
                *sent_len = 0;
            }
            true
        });
        if conns.len() >= clients {
            thread::sleep(Duration::from_millis(5));
        }
    }
}

/// Returns the data that each client of a flood sends.
fn flood_payload(kind: FloodKind) -> Vec<u8> {
    let mut bytes = Vec::new();
    let status = |id| ClientRequest { id, timeout_ms: 1_000, op: Op::Status };
    match kind {
        FloodKind::Idle => {}
        FloodKind::HalfSent => {
            let path = zabkeeper_tree::api::Path::parse("flood").expect("a plain segment");
            let value = vec![0; 1 << 20].into();
            let op = Op::Write(zabkeeper_tree::api::Command::Set { path, value });
            encode_request(&ClientRequest { id: 1, timeout_ms: 1_000, op }, &mut bytes);
            bytes.truncate(bytes.len() - 1);
        }
        FloodKind::NeverReading | FloodKind::Pipelining => {
            (0..200).for_each(|id| encode_request(&status(id), &mut bytes));
        }
    }
    bytes
}
