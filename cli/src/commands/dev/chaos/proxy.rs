//! Forwards one connection between a ZooKeeper client and a node.
//!
//! In each direction, the receiver gets a prefix of what the sender has sent. A real network can
//! have the same effect, so every fault is legal.

use super::fault::{FiredFault, RequestFault};
use super::injector::Injector;
use super::net::run_until;
use super::request::RequestSummary;
use super::sessions::ConnectionState;
use std::cell::RefCell;
use std::future::pending;
use std::io;
use std::net::SocketAddr;
use std::rc::Rc;
use std::time::Duration;
use tokio::io::{AsyncReadExt, AsyncWriteExt};
use tokio::net::TcpStream;
use tokio::net::tcp::{ReadHalf, WriteHalf};
use tokio::time::{sleep, timeout};
use zabkeeper_core::types::SessionId;
use zabkeeper_core::zab::Limits;
use zabkeeper_tree::api::MAX_LARGE_VALUE_BYTES;
use zabkeeper_zookeeper::client::{ConnectResponse, ReplyHeader};
use zabkeeper_zookeeper::jute::{LENGTH_BYTES, Reader};
use zabkeeper_zookeeper::{FOUR_LETTER_WORDS, MAX_PACKET_BYTES};

const HANDSHAKE_TIMEOUT: Duration = Duration::from_secs(10);
/// No setting lets a node accept more. It enforces lower limits itself.
const MAX_REQUEST_BYTES: usize = MAX_LARGE_VALUE_BYTES + Limits::COMMAND_OVERHEAD;
const MAX_REPLY_BYTES: usize = i32::MAX as usize;
const MAX_DISCARDED_BYTES: usize = 256;
/// The type of each result in the reply to a failed multi, whose header reports no error.
const FAILED_OP_TYPE: i32 = -1;

pub(super) async fn serve(mut client: TcpStream, node_addr: SocketAddr, injector: Rc<Injector>) {
    // An error affects only this client, which sees its connection close.
    let _ = try_serve(&mut client, node_addr, &injector).await;
}

async fn try_serve(
    client: &mut TcpStream,
    node_addr: SocketAddr,
    injector: &Injector,
) -> io::Result<()> {
    let (mut input, _) = client.split();
    let mut prefix = [0; LENGTH_BYTES];
    timeout(HANDSHAKE_TIMEOUT, input.read_exact(&mut prefix)).await??;
    if FOUR_LETTER_WORDS.iter().any(|word| word.as_bytes() == prefix) {
        return forward_word(&prefix, client, node_addr).await;
    }
    let handshake = read_body(&mut input, prefix, MAX_PACKET_BYTES);
    let handshake = timeout(HANDSHAKE_TIMEOUT, handshake).await??;
    let session = resumed_session(&handshake[LENGTH_BYTES..]);
    let Some((id, mut state)) = injector.sessions.borrow_mut().add_connection(session) else {
        return Ok(());
    };
    let proxy = Proxy { injector, connection_id: id, reply_to_lose: RefCell::new(None) };
    run_until(state.changed(), proxy.forward(&handshake, client, node_addr)).await;
    if let Some((_, fired)) = proxy.reply_to_lose.take() {
        injector.record(FiredFault { result: Some("unknown"), ..fired });
    }
    let _ = state.wait_for(|state| *state != ConnectionState::Silenced).await;
    injector.sessions.borrow_mut().remove_connection(id);
    Ok(())
}

struct Proxy<'a> {
    injector: &'a Injector,
    connection_id: u64,
    /// The xid of a forwarded request with `lose-reply`.
    reply_to_lose: RefCell<Option<(i32, FiredFault)>>,
}

impl Proxy<'_> {
    async fn forward(
        &self,
        handshake: &[u8],
        client: &mut TcpStream,
        node_addr: SocketAddr,
    ) -> io::Result<()> {
        let mut node = TcpStream::connect(node_addr).await?;
        node.set_nodelay(true)?;
        let (mut from_client, mut to_client) = client.split();
        let (mut from_node, mut to_node) = node.split();
        to_node.write_all(handshake).await?;
        let reply = read_packet(&mut from_node, MAX_REPLY_BYTES).await?;
        let session = self.attach(&reply[LENGTH_BYTES..]);
        to_client.write_all(&reply).await?;
        let Some(session) = session else { return Ok(()) };
        let requests = async {
            if self.forward_requests(session, &mut from_client, &mut to_node).await.is_err() {
                // The node's last replies must still arrive, such as that of a failed login.
                let _ = to_node.shutdown().await;
                pending::<()>().await;
            }
        };
        run_until(requests, self.forward_replies(&mut from_node, &mut to_client)).await;
        Ok(())
    }

    /// Registers the session in the reply to a handshake. `None` if it has expired.
    fn attach(&self, reply: &[u8]) -> Option<SessionId> {
        let response = ConnectResponse::decode(reply).ok()?;
        let session = session_id(response.session_id)?;
        let timeout_millis = response.timeout_millis.try_into().ok()?;
        self.injector.sessions.borrow_mut().attach(self.connection_id, session, timeout_millis);
        Some(session)
    }

    /// Returns `Ok` when it has dropped a request.
    async fn forward_requests(
        &self,
        session: SessionId,
        client: &mut ReadHalf<'_>,
        node: &mut WriteHalf<'_>,
    ) -> io::Result<()> {
        loop {
            let packet = read_packet(client, MAX_REQUEST_BYTES).await?;
            let decision = RequestSummary::decode(&packet[LENGTH_BYTES..]).and_then(|request| {
                Some((request.xid, self.injector.rules.borrow_mut().decide(session, &request)?))
            });
            let Some((xid, (fault, fired))) = decision else {
                node.write_all(&packet).await?;
                continue;
            };
            let reset = self.injector.next_reset();
            match fault {
                RequestFault::LoseRequest => {
                    self.injector.record(fired);
                    return Ok(());
                }
                RequestFault::LoseReply => {
                    self.reply_to_lose.replace(Some((xid, fired)));
                    node.write_all(&packet).await?;
                    reset.await;
                    // Nothing has been dropped yet, so the connection can continue.
                    self.reply_to_lose.take();
                }
                RequestFault::Delay { millis } => {
                    self.injector.record(fired);
                    run_until(reset, sleep(Duration::from_millis(millis))).await;
                    node.write_all(&packet).await?;
                }
            }
        }
    }

    /// Returns `Ok` when it has dropped a reply.
    async fn forward_replies(
        &self,
        node: &mut ReadHalf<'_>,
        client: &mut WriteHalf<'_>,
    ) -> io::Result<()> {
        loop {
            let packet = read_packet(node, MAX_REPLY_BYTES).await?;
            let (header, record) =
                ReplyHeader::decode(&packet[LENGTH_BYTES..]).map_err(io::Error::other)?;
            let lost = self.reply_to_lose.borrow_mut().take_if(|(xid, _)| *xid == header.xid);
            if let Some((_, fired)) = lost {
                let has_failed = header.error != 0
                    || (fired.op == Some("multi")
                        && Reader::new(record).int() == Ok(FAILED_OP_TYPE));
                let result = Some(if has_failed { "failed" } else { "succeeded" });
                self.injector.record(FiredFault { result, ..fired });
                return Ok(());
            }
            client.write_all(&packet).await?;
        }
    }
}

async fn forward_word(
    word: &[u8],
    client: &mut TcpStream,
    node_addr: SocketAddr,
) -> io::Result<()> {
    let mut node = TcpStream::connect(node_addr).await?;
    node.write_all(word).await?;
    tokio::io::copy(&mut node, client).await?;
    // Unread input, such as the line break of `echo`, would turn the close into a reset.
    client.try_read(&mut [0; MAX_DISCARDED_BYTES]).map(drop)
}

/// Returns a packet with its length.
async fn read_packet(input: &mut ReadHalf<'_>, max_bytes: usize) -> io::Result<Vec<u8>> {
    let mut prefix = [0; LENGTH_BYTES];
    input.read_exact(&mut prefix).await?;
    read_body(input, prefix, max_bytes).await
}

/// Like [`read_packet`], after the length has been read.
async fn read_body(
    input: &mut ReadHalf<'_>,
    prefix: [u8; LENGTH_BYTES],
    max_bytes: usize,
) -> io::Result<Vec<u8>> {
    let length = u32::from_be_bytes(prefix) as usize;
    if length > max_bytes {
        return Err(io::ErrorKind::InvalidData.into());
    }
    let mut packet = vec![0; LENGTH_BYTES + length];
    packet[..LENGTH_BYTES].copy_from_slice(&prefix);
    input.read_exact(&mut packet[LENGTH_BYTES..]).await?;
    Ok(packet)
}

fn resumed_session(handshake: &[u8]) -> Option<SessionId> {
    let mut reader = Reader::new(handshake);
    let (_version, _zxid, _timeout) = (reader.int().ok()?, reader.long().ok()?, reader.int().ok()?);
    session_id(reader.long().ok()?)
}

fn session_id(id: i64) -> Option<SessionId> {
    (id != 0).then(|| SessionId::new(id.cast_unsigned()))
}
