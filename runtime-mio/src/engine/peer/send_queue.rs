//! Messages that wait to be sent to a peer. They are sent in order, but heartbeats and reports of
//! client keepalives overtake all messages that have not been passed to the socket. Only a little
//! data is passed to the socket at a time, so that heartbeats need not wait for long messages.

use crate::net::Conn;
use std::io;
use zabkeeper_proto::fragments;

/// Approximate maximum number of unsent bytes in the socket's buffer. No message can overtake these
/// bytes.
pub(super) const MAX_SOCKET_BACKLOG_BYTES: usize = 64 << 10;
/// Capacity in bytes above which an empty buffer is freed.
const MAX_IDLE_CAPACITY_BYTES: usize = 1 << 20;

/// Complete frames that wait to be sent.
#[derive(Debug, Default)]
pub(super) struct SendQueue {
    frames: Vec<u8>,
    sent_offset: usize,
}

impl SendQueue {
    /// Number of bytes that wait to be sent.
    pub(super) fn len(&self) -> usize {
        self.frames.len() - self.sent_offset
    }

    /// Queues a frame.
    pub(super) fn push(&mut self, conn: &mut Conn, frame: &[u8], is_urgent: bool) {
        let can_bypass_queue = self.len() == 0
            && conn.unsent_len() < MAX_SOCKET_BACKLOG_BYTES
            && frame.len() <= fragments::MAX_UNFRAGMENTED_BYTES;
        if is_urgent || can_bypass_queue {
            conn.output().extend_from_slice(frame);
        } else {
            fragments::write_fragmented(frame, &mut self.frames);
        }
    }

    /// Writes as much as the socket accepts.
    pub(super) fn write(&mut self, conn: &mut Conn) -> io::Result<()> {
        loop {
            while conn.unsent_len() < MAX_SOCKET_BACKLOG_BYTES && self.len() > 0 {
                let unsent = self.frames.get(self.sent_offset..).unwrap_or_default();
                let (next, _) = unsent.split_at(fragments::first_frame_len(unsent));
                conn.output().extend_from_slice(next);
                self.sent_offset += next.len();
            }
            self.compact();
            conn.write()?;
            if self.len() == 0 || conn.unsent_len() > 0 {
                return Ok(());
            }
        }
    }

    /// Frees the space of the sent frames once they make up most of the buffer.
    fn compact(&mut self) {
        if self.len() == 0 {
            self.sent_offset = 0;
            self.frames.clear();
            if self.frames.capacity() > MAX_IDLE_CAPACITY_BYTES {
                self.frames = Vec::new();
            }
        } else if self.sent_offset > self.frames.len() / 2 {
            self.frames.drain(..self.sent_offset);
            self.sent_offset = 0;
        }
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::certs::{Authority, Validity};
    use crate::config::TlsConfig;
    use crate::engine::peer::codec;
    use crate::tls::NodeTls;
    use mio::net::TcpStream;
    use mio::{Poll, Token};
    use rustls::{ClientConnection, ServerConnection, StreamOwned};
    use std::io::Read;
    use std::net::TcpListener;
    use zabkeeper_core::types::{Epoch, Txid, Version};
    use zabkeeper_core::zab::Message;
    use zabkeeper_proto::peer;

    #[test]
    fn urgent_messages_are_sent_between_fragments_of_long_message() {
        assert_urgent_messages_overtake(None);
    }

    #[test]
    fn urgent_messages_also_overtake_with_tls() {
        let dir = tempfile::tempdir().unwrap();
        let credentials =
            Authority::create("main").unwrap().issue_node(&["localhost"], Validity::node());
        credentials.unwrap().write(dir.path()).unwrap();
        assert_urgent_messages_overtake(Some(TlsConfig::from_dir(dir.path()).open().unwrap()));
    }

    /// Completes a TLS handshake on `conn` if there are settings. Returns the other end's stream.
    fn handshake(
        tls: Option<NodeTls>,
        conn: &mut Conn,
        mut socket: std::net::TcpStream,
    ) -> Box<dyn Read + Send> {
        let Some(tls) = tls else { return Box::new(socket) };
        let (config, name) = tls.dial_config();
        conn.start_tls(ClientConnection::new(config, name).unwrap().into());
        let mut acceptor = ServerConnection::new(tls.accept_nodes_config()).unwrap();
        let accepted = std::thread::spawn(move || {
            acceptor.complete_io(&mut socket).unwrap();
            StreamOwned::new(acceptor, socket)
        });
        while !accepted.is_finished() {
            conn.write().unwrap();
            conn.read(MAX_SOCKET_BACKLOG_BYTES).unwrap();
            std::thread::yield_now();
        }
        Box::new(accepted.join().unwrap())
    }

    fn assert_urgent_messages_overtake(tls: Option<NodeTls>) {
        let listener = TcpListener::bind("127.0.0.1:0").unwrap();
        let sender = std::net::TcpStream::connect(listener.local_addr().unwrap()).unwrap();
        let (receiver, addr) = listener.accept().unwrap();
        sender.set_nonblocking(true).unwrap();
        let poll = Poll::new().unwrap();
        let sender = TcpStream::from_std(sender);
        let mut conn = Conn::new(sender, addr, Token(1), poll.registry()).unwrap();
        conn.limit_kernel_backlog(MAX_SOCKET_BACKLOG_BYTES).unwrap();
        let mut receiver = handshake(tls, &mut conn, receiver);
        let mut queue = SendQueue::default();
        // Queue far more data than the kernel accepts in one write, then short messages.
        let bytes = vec![7; 4_000_000];
        let value = Message::SnapshotChunk { from: 0, bytes: bytes.into(), last: true };
        let ping = Message::Pong {
            epoch: Epoch::new(1),
            nonce: 9,
            room: None,
            full: false,
            activated: Txid::ZERO,
        };
        for _ in 0..8 {
            push_message(&mut queue, &mut conn, &value);
        }
        queue.write(&mut conn).unwrap();
        assert!(queue.len() > 0, "the kernel took everything");
        let report = Message::Report { report: vec![1, 2].into() };
        for message in [ping, report, Message::ReadIndex { id: 1 }] {
            push_message(&mut queue, &mut conn, &message);
        }
        let reader = std::thread::spawn(move || {
            let mut received = Vec::new();
            // With TLS, the end is an error, because `Conn` sends no `close_notify`.
            let _ = receiver.read_to_end(&mut received);
            received
        });
        while queue.len() + conn.unsent_len() > 0 {
            queue.write(&mut conn).unwrap();
            std::thread::yield_now();
        }
        drop(conn);
        let order = message_kinds(&reader.join().unwrap());
        assert_eq!(order.iter().filter(|kind| **kind == "value").count(), 8);
        assert!(order.windows(2).any(|pair| pair == ["heartbeat", "report"]), "{order:?}");
        assert!(order.ends_with(&["value", "read"]), "{order:?}");
    }

    fn message_kinds(mut unread: &[u8]) -> Vec<&'static str> {
        let mut reassembler = fragments::Reassembler::default();
        let mut order = Vec::new();
        while !unread.is_empty() {
            let frame = codec::decode_frame(unread, 5_000_000, &mut reassembler).unwrap().unwrap();
            unread = &unread[frame.encoded_len..];
            let Some(message) = frame.message else { continue };
            order.push(match message {
                Message::SnapshotChunk { .. } => "value",
                Message::Pong { .. } => "heartbeat",
                Message::Report { .. } => "report",
                _ => "read",
            });
        }
        order
    }

    fn push_message(queue: &mut SendQueue, conn: &mut Conn, msg: &Message) {
        let mut frame = Vec::new();
        peer::encode(msg, Version::FIRST, &mut frame);
        queue.push(conn, &frame, msg.is_urgent());
    }
}
