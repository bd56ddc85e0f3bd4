//! A blocking client of ZooKeeper's protocol, which never reconnects or pings by itself.

#![allow(dead_code, reason = "each test program uses a part")]

use std::collections::VecDeque;
use std::io::{ErrorKind, Read, Write};
use std::net::{TcpStream, ToSocketAddrs};
use std::time::Duration;
use zabkeeper_tree::api::ZkEventKind;
use zabkeeper_zookeeper::client::{
    ConnectRequest, ConnectResponse, Create, CreateFlags, Event, ReplyHeader, Request, Response,
};
use zabkeeper_zookeeper::{EVENT_XID, PING_XID};

const IO_TIMEOUT: Duration = Duration::from_secs(30);
const SESSION_TIMEOUT_MILLIS: i32 = 40_000;

pub(crate) struct ZkClient<S = TcpStream> {
    pub(crate) stream: S,
    pub(crate) session: ConnectResponse,
    pub(crate) last_zxid: i64,
    last_xid: i32,
    pub(crate) events: VecDeque<Event>,
}

impl ZkClient {
    /// Opens a session.
    pub(crate) fn connect(addr: impl ToSocketAddrs) -> Self {
        Self::try_connect(addr).expect("the node accepts the handshake")
    }

    /// `None` if the node closes the connection instead.
    pub(crate) fn try_connect(addr: impl ToSocketAddrs) -> Option<Self> {
        Self::handshake(addr, &ConnectRequest::new(SESSION_TIMEOUT_MILLIS))
    }

    /// Presents this client's session on a new connection.
    pub(crate) fn resume_at(&self, addr: impl ToSocketAddrs) -> Option<Self> {
        Self::handshake(addr, &ConnectRequest::resume(&self.session, self.last_zxid))
    }

    pub(crate) fn handshake(addr: impl ToSocketAddrs, request: &ConnectRequest) -> Option<Self> {
        Self::handshake_over(open(addr), request)
    }
}

impl<S: Read + Write> ZkClient<S> {
    /// Like [`ZkClient::try_connect`], on a connection that is already open.
    pub(crate) fn try_connect_over(stream: S) -> Option<Self> {
        Self::handshake_over(stream, &ConnectRequest::new(SESSION_TIMEOUT_MILLIS))
    }

    pub(crate) fn handshake_over(mut stream: S, request: &ConnectRequest) -> Option<Self> {
        let mut bytes = Vec::new();
        request.encode(&mut bytes);
        stream.write_all(&bytes).ok()?;
        let session = ConnectResponse::decode(&read_packet(&mut stream)?).unwrap();
        let last_zxid = request.last_zxid_seen;
        Some(Self { stream, session, last_zxid, last_xid: 0, events: VecDeque::new() })
    }

    pub(crate) fn call(&mut self, request: &Request) -> Response {
        self.try_call(request).expect("the connection stays open")
    }

    /// `None` if the node closes the connection instead of a reply.
    pub(crate) fn try_call(&mut self, request: &Request) -> Option<Response> {
        self.last_xid += 1;
        let xid = if *request == Request::Ping { PING_XID } else { self.last_xid };
        let mut bytes = Vec::new();
        request.encode(xid, &mut bytes);
        self.stream.write_all(&bytes).ok()?;
        loop {
            let packet = read_packet(&mut self.stream)?;
            let (header, record) = ReplyHeader::decode(&packet).unwrap();
            if header.xid == EVENT_XID {
                self.events.push_back(Event::decode(record).unwrap());
                continue;
            }
            assert_eq!(header.xid, xid);
            self.last_zxid = self.last_zxid.max(header.zxid);
            return Some(Response::decode(request.opcode(), header, record).unwrap());
        }
    }

    /// Sends requests at once, without waiting for their replies.
    pub(crate) fn send(&mut self, requests: &[Request]) {
        let mut bytes = Vec::new();
        for request in requests {
            self.last_xid += 1;
            request.encode(self.last_xid, &mut bytes);
        }
        self.stream.write_all(&bytes).unwrap();
    }

    /// The next reply after [`Self::send`]. No event may precede it.
    pub(crate) fn receive(&mut self, request: &Request) -> Response {
        let packet = read_packet(&mut self.stream).expect("the connection stays open");
        let (header, record) = ReplyHeader::decode(&packet).unwrap();
        Response::decode(request.opcode(), header, record).unwrap()
    }

    pub(crate) fn create(&mut self, path: &str, data: &[u8], flags: CreateFlags) {
        let response = self.call(&create_request(path, data, flags));
        assert_eq!(response, Response::Created(path.to_owned(), None));
    }

    /// Reads the latest data of a node, and sets a watch on it.
    pub(crate) fn get_and_watch(&mut self, path: &str) -> Vec<u8> {
        self.call(&Request::Sync { path: path.into() });
        match self.call(&Request::GetData { path: path.into(), watch: true }) {
            Response::Data(Some(data), _) => data,
            other => panic!("reading {path} ended as {other:?}"),
        }
    }

    /// Waits for the next event, without sending anything.
    pub(crate) fn expect_event(&mut self, kind: ZkEventKind, path: &str) {
        let event = self.events.pop_front().unwrap_or_else(|| {
            let packet = read_packet(&mut self.stream).expect("the connection stays open");
            let (header, record) = ReplyHeader::decode(&packet).unwrap();
            assert_eq!(header.xid, EVENT_XID);
            Event::decode(record).unwrap()
        });
        assert_eq!(event, Event { kind, path: path.to_owned() });
    }

    /// Waits until the node closes the connection without sending anything more.
    pub(crate) fn expect_close(&mut self) {
        assert_eq!(read_packet(&mut self.stream), None);
    }
}

pub(crate) fn create_request(path: &str, data: &[u8], flags: CreateFlags) -> Request {
    Request::Create(Create::new(path, Some(data.to_vec()), flags))
}

pub(crate) fn set_request(path: &str, data: &[u8]) -> Request {
    Request::SetData { path: path.into(), data: Some(data.to_vec()), version: -1 }
}

/// Sends a four-letter word, and returns the reply.
pub(crate) fn send_word(addr: impl ToSocketAddrs, word: &str) -> String {
    let mut stream = open(addr);
    stream.write_all(word.as_bytes()).unwrap();
    let mut reply = String::new();
    stream.read_to_string(&mut reply).unwrap();
    reply
}

fn open(addr: impl ToSocketAddrs) -> TcpStream {
    let stream = TcpStream::connect(addr).unwrap();
    stream.set_read_timeout(Some(IO_TIMEOUT)).unwrap();
    stream.set_write_timeout(Some(IO_TIMEOUT)).unwrap();
    stream
}

/// `None` if the connection has ended. Panics after a timeout.
fn read_packet(stream: &mut impl Read) -> Option<Vec<u8>> {
    let mut length = [0; 4];
    if let Err(error) = stream.read_exact(&mut length) {
        let has_ended =
            matches!(error.kind(), ErrorKind::UnexpectedEof | ErrorKind::ConnectionReset);
        assert!(has_ended, "{error}");
        return None;
    }
    let mut packet = vec![0; u32::from_be_bytes(length) as usize];
    stream.read_exact(&mut packet).unwrap();
    Some(packet)
}
