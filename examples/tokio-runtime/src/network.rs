//! The traffic between nodes: votes over UDP, and messages over TCP with one task per connection.
//!
//! The event loop never waits for a peer, because one slow follower would then stop the ensemble.

use anyhow::{Context, Result};
use std::collections::HashMap;
use std::io::{self, ErrorKind};
use std::net::SocketAddr;
use std::time::Duration;
use tokio::io::{AsyncReadExt, AsyncWriteExt};
use tokio::net::tcp::{ReadHalf, WriteHalf};
use tokio::net::{TcpListener, TcpStream, UdpSocket};
use tokio::sync::mpsc;
use tokio::time::{sleep, timeout};
use zabkeeper_core::Event;
use zabkeeper_core::types::{ConnId, NodeId, Version};
use zabkeeper_core::zab::{Message, Rejection, SUPPORTED_VERSIONS};
use zabkeeper_proto::{Datagram, MAX_DATAGRAM_BYTES, decode_datagram, frame, peer};

const MAX_CONNECTIONS: usize = 64;
/// This suffices for the small dictionary. `frame::MAX_PEER_BODY` suffices for any machine.
const MAX_MESSAGE_BYTES: usize = 2 << 20;
const INBOX_CAPACITY: usize = 64;
const OUTBOX_CAPACITY: usize = 1024;
const CONNECT_TIMEOUT: Duration = Duration::from_secs(1);
const IO_TIMEOUT: Duration = Duration::from_secs(10);
const ACCEPT_RETRY_DELAY: Duration = Duration::from_millis(100);

/// What a task reports to the event loop.
enum Report {
    Dialed(NodeId, io::Result<TcpStream>),
    Received(ConnId, Box<Message>),
    Closed(ConnId),
}

struct Connection {
    outbox: mpsc::Sender<Vec<u8>>,
    version: Version,
}

pub struct Network {
    socket: UdpSocket,
    /// The source of the latest datagram.
    last_sender: Option<SocketAddr>,
    listener: TcpListener,
    connections: HashMap<ConnId, Connection>,
    last_conn: u64,
    /// The connections that `send` has closed, of which the core does not know yet.
    overflowed: Vec<ConnId>,
    reports: mpsc::Sender<Report>,
    inbox: mpsc::Receiver<Report>,
}

impl Network {
    pub async fn bind(address: SocketAddr) -> Result<Self> {
        let context = || format!("cannot listen on {address}");
        let (reports, inbox) = mpsc::channel(INBOX_CAPACITY);
        Ok(Self {
            socket: UdpSocket::bind(address).await.with_context(context)?,
            last_sender: None,
            listener: TcpListener::bind(address).await.with_context(context)?,
            connections: HashMap::new(),
            last_conn: 0,
            overflowed: Vec::new(),
            reports,
            inbox,
        })
    }

    /// Waits for an event. Cancelling this loses none, so it can be a branch of `select!`.
    pub async fn next_event(&mut self) -> Event {
        if let Some(conn) = self.overflowed.pop() {
            return Event::Closed(conn);
        }
        let mut buffer = [0; MAX_DATAGRAM_BYTES];
        loop {
            let event = tokio::select! {
                received = self.socket.recv_from(&mut buffer) => {
                    let Ok((length, sender)) = received else { continue };
                    self.last_sender = Some(sender);
                    datagram_event(&buffer[..length])
                }
                stream = accept(&self.listener), if self.connections.len() < MAX_CONNECTIONS => {
                    Some(Event::Accepted(self.open(stream)))
                }
                Some(report) = self.inbox.recv() => self.report_event(report),
            };
            if let Some(event) = event {
                return event;
            }
        }
    }

    fn report_event(&mut self, report: Report) -> Option<Event> {
        match report {
            Report::Dialed(to, Ok(stream)) => {
                Some(Event::Connected { conn: self.open(stream), to })
            }
            // A refusal tells the core that the process is gone, so it need not wait for a timeout.
            Report::Dialed(to, Err(error)) if error.kind() == ErrorKind::ConnectionRefused => {
                Some(Event::ConnectRefused(to))
            }
            Report::Dialed(to, Err(_)) => Some(Event::ConnectFailed(to)),
            // The core expects no more events for a connection that is closed.
            Report::Received(conn, _) if !self.connections.contains_key(&conn) => None,
            Report::Received(conn, message) => Some(Event::Received { conn, msg: *message }),
            Report::Closed(conn) => self.connections.remove(&conn).map(|_| Event::Closed(conn)),
        }
    }

    /// Errors are ignored, because datagrams may get lost anyway, and the core repeats them.
    pub fn send_datagram(&self, addresses: &[&str], bytes: &[u8]) {
        for address in addresses {
            if let Ok(address) = address.parse() {
                let _ = self.socket.try_send_to(bytes, address);
            }
        }
    }

    pub fn answer_datagram(&self, bytes: &[u8]) {
        if let Some(sender) = self.last_sender {
            let _ = self.socket.try_send_to(bytes, sender);
        }
    }

    pub fn connect(&self, to: NodeId, address: Option<SocketAddr>) {
        let reports = self.reports.clone();
        tokio::spawn(async move {
            let _ = reports.send(Report::Dialed(to, dial(address).await)).await;
        });
    }

    pub fn send(&mut self, conn: ConnId, message: &Message) {
        let Some(connection) = self.connections.get(&conn) else { return };
        let mut bytes = Vec::new();
        peer::encode(message, connection.version, &mut bytes);
        // A connection may break, but it must never skip a message and then go on.
        if let Err(mpsc::error::TrySendError::Full(_)) = connection.outbox.try_send(bytes) {
            self.close(conn);
            self.overflowed.push(conn);
        }
    }

    pub fn set_version(&mut self, conn: ConnId, version: Version) {
        if let Some(connection) = self.connections.get_mut(&conn) {
            connection.version = version;
        }
    }

    /// The task still writes the queued messages, since the last one may explain the closing.
    pub fn close(&mut self, conn: ConnId) {
        self.connections.remove(&conn);
    }

    fn open(&mut self, mut stream: TcpStream) -> ConnId {
        self.last_conn += 1;
        let conn = ConnId::new(self.last_conn);
        let (outbox, queued) = mpsc::channel(OUTBOX_CAPACITY);
        self.connections.insert(conn, Connection { outbox, version: Version::FIRST });
        let reports = self.reports.clone();
        tokio::spawn(async move {
            // Nagle's algorithm would delay the small messages that a commit waits for.
            let _ = stream.set_nodelay(true);
            let (reader, writer) = stream.split();
            let result = tokio::select! {
                result = read_messages(reader, conn, &reports) => result,
                result = write_messages(writer, queued) => result,
            };
            if let Err(error) = result {
                crate::log(&format!("closing a connection: {error:#}"));
            }
            let _ = reports.send(Report::Closed(conn)).await;
        });
        conn
    }
}

pub async fn accept(listener: &TcpListener) -> TcpStream {
    loop {
        match listener.accept().await {
            Ok((stream, _)) => return stream,
            // The process may be out of file descriptors, and an immediate retry would spin.
            Err(_) => sleep(ACCEPT_RETRY_DELAY).await,
        }
    }
}

async fn dial(address: Option<SocketAddr>) -> io::Result<TcpStream> {
    let address = address.ok_or(ErrorKind::AddrNotAvailable)?;
    timeout(CONNECT_TIMEOUT, TcpStream::connect(address)).await?
}

fn datagram_event(bytes: &[u8]) -> Option<Event> {
    match decode_datagram(bytes).ok()? {
        Datagram::Vote(vote) => Some(Event::Notified(vote)),
        Datagram::Rejected { from, reason, .. } => match reason {
            Rejection::Redirect { members } => Some(Event::Redirected(members)),
            Rejection::WrongDisk | Rejection::NotMember { .. } => Some(Event::Denied(from)),
            other => {
                crate::log(&format!("{from} rejects this node: {other:?}"));
                None
            }
        },
    }
}

async fn read_messages(
    mut reader: ReadHalf<'_>,
    conn: ConnId,
    reports: &mpsc::Sender<Report>,
) -> Result<()> {
    let mut buffer = Vec::new();
    while timeout(IO_TIMEOUT, reader.read_buf(&mut buffer)).await?? > 0 {
        // The parser refuses an oversized frame by its header, so the buffer stays bounded.
        while let Some(frame) = frame::parse(&buffer, frame::Kind::Peer, MAX_MESSAGE_BYTES)? {
            let message = peer::decode(&frame, SUPPORTED_VERSIONS)?;
            let length = frame.encoded_len();
            buffer.drain(..length);
            reports.send(Report::Received(conn, Box::new(message))).await?;
        }
    }
    Ok(())
}

async fn write_messages(
    mut writer: WriteHalf<'_>,
    mut queued: mpsc::Receiver<Vec<u8>>,
) -> Result<()> {
    while let Some(bytes) = queued.recv().await {
        timeout(IO_TIMEOUT, writer.write_all(&bytes)).await??;
    }
    Ok(())
}
