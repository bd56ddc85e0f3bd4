//! Messages that wait to be sent to a peer. They are sent in order, but heartbeats and reports of
//! client keepalives overtake all messages that have not been passed to the socket. Only a little
//! data is passed to the socket at a time, so that heartbeats need not wait for long messages.
//!
//! The queues of all peers share the buffer in which a long message was encoded. Without TLS, the
//! socket takes the fragments directly from there.

use crate::net::Conn;
use std::collections::VecDeque;
use std::io::{self, IoSlice};
use std::ops::Range;
use std::sync::Arc;
use zabkeeper_proto::fragments::{self, FRAGMENT_BYTES};
use zabkeeper_proto::frame::HEADER_BYTES;

/// Approximate maximum number of unsent bytes in the socket's buffer. No message can overtake these
/// bytes.
pub(super) const MAX_SOCKET_BACKLOG_BYTES: usize = 64 << 10;
/// Maximum number of chunks that one system call offers to the socket.
const MAX_CHUNKS_PER_WRITE: usize = 16;

/// A frame that is sent in fragments.
pub(super) struct LongFrame {
    fragments: Vec<Fragment>,
}

#[derive(Clone, Debug)]
struct Fragment {
    header: [u8; HEADER_BYTES],
    frame: Arc<Vec<u8>>,
    /// The part of `frame` that follows the header.
    body: Range<usize>,
}

impl LongFrame {
    pub(super) fn new(mut frame: Vec<u8>) -> Self {
        // The limit of a peer's backlog does not count spare capacity.
        frame.shrink_to_fit();
        let frame = Arc::new(frame);
        let fragments = frame.chunks(FRAGMENT_BYTES).enumerate().map(|(index, body)| {
            let start = index * FRAGMENT_BYTES;
            Fragment {
                header: fragments::fragment_header(body),
                frame: Arc::clone(&frame),
                body: start..start + body.len(),
            }
        });
        Self { fragments: fragments.collect() }
    }
}

/// Bytes that are sent without an urgent message between them.
#[derive(Debug)]
enum FrameChunk {
    ShortFrames(Vec<u8>),
    Fragment(Fragment),
}

impl FrameChunk {
    fn parts(&self) -> [&[u8]; 2] {
        match self {
            Self::ShortFrames(frames) => [frames, &[]],
            Self::Fragment(Fragment { header, frame, body }) => [header, &frame[body.clone()]],
        }
    }

    fn len(&self) -> usize {
        self.parts().iter().map(|part| part.len()).sum()
    }

    /// Appends all but the first `offset` bytes to `out`.
    fn copy_from_offset(&self, mut offset: usize, out: &mut Vec<u8>) {
        for part in self.parts() {
            out.extend_from_slice(part.get(offset..).unwrap_or_default());
            offset = offset.saturating_sub(part.len());
        }
    }
}

/// Complete frames that wait to be sent.
#[derive(Debug, Default)]
pub(super) struct SendQueue {
    chunks: VecDeque<FrameChunk>,
    queued_bytes: usize,
}

impl SendQueue {
    /// Number of bytes that wait to be sent.
    pub(super) fn len(&self) -> usize {
        self.queued_bytes
    }

    /// Queues a frame without fragmenting it.
    pub(super) fn push(&mut self, conn: &mut Conn, frame: &[u8], is_urgent: bool) {
        let can_bypass_queue = self.len() == 0 && conn.unsent_len() < MAX_SOCKET_BACKLOG_BYTES;
        if is_urgent || can_bypass_queue {
            conn.output().extend_from_slice(frame);
            return;
        }
        self.queued_bytes += frame.len();
        match self.chunks.back_mut() {
            Some(FrameChunk::ShortFrames(frames))
                if frames.len() + frame.len() <= FRAGMENT_BYTES =>
            {
                frames.extend_from_slice(frame);
            }
            _ => self.chunks.push_back(FrameChunk::ShortFrames(frame.to_vec())),
        }
    }

    /// Queues the fragments of a long frame.
    pub(super) fn push_long(&mut self, frame: &LongFrame) {
        for chunk in frame.fragments.iter().cloned().map(FrameChunk::Fragment) {
            self.queued_bytes += chunk.len();
            self.chunks.push_back(chunk);
        }
    }

    /// Writes as much as the socket accepts.
    pub(super) fn write(&mut self, conn: &mut Conn) -> io::Result<()> {
        loop {
            if conn.tls().is_some() {
                self.fill_send_buffer(conn);
            } else if self.len() > 0 && conn.unsent_len() == 0 {
                self.write_unbuffered(conn);
            }
            conn.write()?;
            if self.len() == 0 || conn.unsent_len() > 0 {
                return Ok(());
            }
        }
    }

    /// Moves the first chunks to the send buffer, from which TLS can make records of full size.
    fn fill_send_buffer(&mut self, conn: &mut Conn) {
        while conn.unsent_len() < MAX_SOCKET_BACKLOG_BYTES
            && let Some(chunk) = self.pop()
        {
            chunk.copy_from_offset(0, conn.output());
        }
    }

    /// Offers the first chunks to the socket. If it stops in a chunk, the rest of that chunk moves
    /// to the send buffer, so that an urgent message cannot land in the middle of a frame.
    fn write_unbuffered(&mut self, conn: &mut Conn) {
        let offered = self.chunks.iter().take(MAX_CHUNKS_PER_WRITE);
        let parts: Vec<_> = offered.flat_map(FrameChunk::parts).map(IoSlice::new).collect();
        let mut written_bytes = conn.write_unbuffered(&parts);
        for _ in 0..MAX_CHUNKS_PER_WRITE {
            let Some(chunk) = self.pop() else { return };
            if written_bytes < chunk.len() {
                chunk.copy_from_offset(written_bytes, conn.output());
                return;
            }
            written_bytes -= chunk.len();
        }
    }

    fn pop(&mut self) -> Option<FrameChunk> {
        let chunk = self.chunks.pop_front()?;
        self.queued_bytes -= chunk.len();
        Some(chunk)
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
    fn fragments_continue_wherever_a_write_ends() {
        let frame: Vec<u8> = (0..100_000_u32).map(|index| (index % 251) as u8).collect();
        let mut expected = Vec::new();
        fragments::write_fragmented(&frame, &mut expected);
        let frame = LongFrame::new(frame);
        for offset in [0, 1, HEADER_BYTES, HEADER_BYTES + 1, HEADER_BYTES + FRAGMENT_BYTES - 1] {
            let mut queue = SendQueue::default();
            queue.push_long(&frame);
            assert_eq!(queue.len(), expected.len());
            let mut sent = Vec::new();
            queue.pop().unwrap().copy_from_offset(offset, &mut sent);
            while let Some(chunk) = queue.pop() {
                chunk.copy_from_offset(0, &mut sent);
            }
            assert!(sent == expected[offset..], "{offset}");
            assert_eq!(queue.len(), 0);
        }
    }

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
        if frame.len() > fragments::MAX_UNFRAGMENTED_BYTES {
            queue.push_long(&LongFrame::new(frame));
        } else {
            queue.push(conn, &frame, msg.is_urgent());
        }
    }
}
