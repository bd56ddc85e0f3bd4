//! The ZooKeeper port of a node that does not run yet. Probes get an answer, and clients are
//! disconnected, so that they try another node at once.

use crate::engine::published::Readiness;
use std::collections::VecDeque;
use std::io::{self, ErrorKind, Read, Write};
use std::net::{TcpListener, TcpStream};
use zabkeeper_zookeeper::words::{Whitelist, render_not_ready, render_not_serving};

/// If more clients connect without sending anything, the oldest connection is closed.
const MAX_CONNECTIONS: usize = 128;
/// All clients of an ensemble may be trying to connect.
const MAX_ACCEPTS_PER_ROUND: usize = 1024;

#[derive(Default)]
pub(super) struct WordListener {
    listeners: Vec<TcpListener>,
    whitelist: Whitelist,
    connections: VecDeque<TcpStream>,
}

impl WordListener {
    pub(super) fn new<'a>(
        bound: impl Iterator<Item = &'a TcpListener>,
        whitelist: &Whitelist,
    ) -> io::Result<Self> {
        let mut port = Self::default();
        port.whitelist.clone_from(whitelist);
        for listener in bound {
            listener.set_nonblocking(true)?;
            port.listeners.push(listener.try_clone()?);
        }
        Ok(port)
    }

    pub(super) fn serve(&mut self, readiness: Readiness) {
        if readiness == Readiness::Loading {
            return;
        }
        let is_pending = |stream: &TcpStream| {
            answer(stream, &self.whitelist, readiness)
                .is_err_and(|it| it.kind() == ErrorKind::WouldBlock)
        };
        self.connections.retain(is_pending);
        for listener in &self.listeners {
            for stream in listener.incoming().take(MAX_ACCEPTS_PER_ROUND).map_while(Result::ok) {
                if stream.set_nonblocking(true).is_ok() && is_pending(&stream) {
                    self.connections.truncate(MAX_CONNECTIONS - 1);
                    self.connections.push_front(stream);
                }
            }
        }
    }
}

fn answer(mut stream: &TcpStream, whitelist: &Whitelist, readiness: Readiness) -> io::Result<()> {
    let mut word = [0; 4];
    if (1..word.len()).contains(&stream.peek(&mut word)?)
        || readiness == Readiness::Undecided && word == *b"ruok"
    {
        return Err(ErrorKind::WouldBlock.into());
    }
    // Unread input, such as a line break, would reset the connection before the reply is read.
    if stream.read(&mut [0; 256])? > 0 && word.iter().all(u8::is_ascii_lowercase) {
        let render =
            if readiness == Readiness::Ready { render_not_serving } else { render_not_ready };
        stream.write_all(render(word, whitelist).as_bytes())?;
    }
    Ok(())
}
