//! Sends the requests of a load in ZooKeeper's protocol, and checks their replies.

use super::config::{ConnSetup, DriverConfig, ReadMode};
use crate::driver::{ConnError, Driver, Op, RequestOutcome, ServerMessage};
use crate::keys::{KEYS_PER_GROUP, KEYS_PER_MULTI, ROOT_PATH, WATCHED_KEY};
use crate::values::ValuePool;
use std::collections::VecDeque;
use std::iter::once;
use zabkeeper_tree::api::{ZkError, ZkEventKind};
use zabkeeper_zookeeper::client::{
    ConnectRequest, ConnectResponse, Create, CreateFlags, Event, ReplyHeader, Request, Response,
    split_frame,
};
use zabkeeper_zookeeper::jute::MalformedRecord;
use zabkeeper_zookeeper::{EVENT_XID, MAX_PACKET_BYTES, Opcode, PING_XID};

const ANY_VERSION: i32 = -1;
const NO_NODE: i32 = ZkError::NoNode.code();
const NODE_EXISTS: i32 = ZkError::NodeExists.code();
const SESSION_EXPIRED: i32 = ZkError::SessionExpired.code();
/// An incomplete reply above this size means that the server speaks another protocol.
const MAX_REPLY_BYTES: usize = 2 * MAX_PACKET_BYTES;

/// The client side of a connection to any server of ZooKeeper's protocol. Each connection opens a
/// new session.
#[derive(Clone, Debug)]
pub struct ZooKeeperDriver {
    config: DriverConfig,
    values: ValuePool,
    uses_multi_read: bool,
    has_session: bool,
    last_xid: i32,
    /// Oldest first.
    pending_requests: VecDeque<PendingRequest>,
}

#[derive(Clone, Copy, Debug)]
struct PendingRequest {
    xid: i32,
    opcode: Opcode,
    purpose: RequestPurpose,
}

#[derive(Clone, Copy, Debug)]
enum RequestPurpose {
    Setup,
    /// The `sync` before a linearizable read.
    Sync,
    Load {
        slot: u32,
        op: Op,
        key: u32,
    },
}

impl ZooKeeperDriver {
    /// Creates a driver without a connection.
    pub fn new(config: DriverConfig) -> Self {
        Self {
            config,
            values: ValuePool::new(config.value_bytes, config.value_content),
            uses_multi_read: false,
            has_session: false,
            last_xid: 0,
            pending_requests: VecDeque::new(),
        }
    }

    /// Makes [`Op::Multi`] read its keys with a multiRead, instead of setting them.
    #[must_use]
    pub fn with_multi_read(self) -> Self {
        Self { uses_multi_read: true, ..self }
    }

    fn send(&mut self, request: &Request, purpose: RequestPurpose, out: &mut Vec<u8>) {
        self.last_xid = self.last_xid.checked_add(1).unwrap_or(1);
        let opcode = request.opcode();
        let xid = if opcode == Opcode::Ping { PING_XID } else { self.last_xid };
        request.encode(xid, out);
        self.pending_requests.push_back(PendingRequest { xid, opcode, purpose });
    }

    fn request(&self, op: Op, key: u32) -> Request {
        let keys = self.config.keys;
        let create_key = |key| create(keys.path(key), self.values.next_value());
        let set_key = |key| Request::SetData {
            path: keys.path(key),
            data: Some(self.values.next_value().to_vec()),
            version: ANY_VERSION,
        };
        let get_key = |key| Request::GetData { path: keys.path(key), watch: false };
        match op {
            Op::Create => create_key(key),
            Op::CreateGroup => {
                let first_key = key * KEYS_PER_GROUP;
                let parent = create(keys.parent_path(first_key), &[]);
                let children = (first_key..first_key + KEYS_PER_GROUP).map(create_key);
                Request::Multi(once(parent).chain(children).collect())
            }
            Op::Write | Op::WatchedWrite => set_key(key),
            Op::Read => get_key(key),
            Op::List => Request::GetChildren { path: keys.parent_path(key), watch: false },
            Op::Multi if self.uses_multi_read => {
                Request::MultiRead(keys.multi_keys(key).map(get_key).collect())
            }
            Op::Multi => Request::Multi(keys.multi_keys(key).map(set_key).collect()),
            Op::Insert => create(keys.inserted_path(key), self.values.next_value()),
            Op::Delete => Request::Delete { path: keys.inserted_path(key), version: ANY_VERSION },
            Op::Ping => Request::Ping,
            Op::CloseSession => Request::CloseSession,
        }
    }

    /// A new session is a write, so the server has then applied all earlier writes.
    fn on_session(
        &mut self,
        packet: &[u8],
        out: &mut Vec<u8>,
    ) -> Result<Option<ServerMessage>, ConnError> {
        if ConnectResponse::decode(packet)?.session_id == 0 {
            return Err(ConnError::Closed);
        }
        self.has_session = true;
        let request = match self.config.setup {
            ConnSetup::Plain | ConnSetup::Session => return Ok(Some(ServerMessage::Ready)),
            ConnSetup::CreateRoot => create(ROOT_PATH.to_owned(), &[]),
            ConnSetup::Watch => {
                Request::AddWatch { path: self.config.keys.path(WATCHED_KEY), is_recursive: false }
            }
        };
        self.send(&request, RequestPurpose::Setup, out);
        Ok(None)
    }

    fn on_reply(
        &mut self,
        packet: &[u8],
        out: &mut Vec<u8>,
    ) -> Result<Option<ServerMessage>, ConnError> {
        let (header, record) = ReplyHeader::decode(packet)?;
        if header.xid == EVENT_XID {
            return match Event::decode(record)?.kind {
                ZkEventKind::DataChanged => Ok(Some(ServerMessage::WatchEvent)),
                kind => Err(ConnError::ProtocolViolation(format!("an event of type {kind:?}"))),
            };
        }
        let pending = self.pending_requests.pop_front().filter(|it| it.xid == header.xid);
        let Some(PendingRequest { opcode, purpose, .. }) = pending else {
            return Err(ConnError::ProtocolViolation("an answer to another question".to_owned()));
        };
        match (purpose, Response::decode(opcode, header, record)?) {
            (_, Response::Error(SESSION_EXPIRED)) | (RequestPurpose::Sync, Response::Error(_)) => {
                Err(ConnError::Closed)
            }
            (RequestPurpose::Sync, _) => Ok(None),
            (RequestPurpose::Setup, Response::Error(code)) if code != NODE_EXISTS => {
                Err(setup_error(opcode, code))
            }
            (RequestPurpose::Setup, _) => Ok(Some(ServerMessage::Ready)),
            // The key is from an earlier run, whose values may have another size.
            (RequestPurpose::Load { slot, op: Op::Create, key }, Response::Error(NODE_EXISTS)) => {
                self.encode_request(slot, Op::Write, key, out);
                Ok(None)
            }
            (RequestPurpose::Load { slot, op, .. }, response) => {
                Ok(Some(ServerMessage::Reply(slot, self.classify(op, &response))))
            }
        }
    }

    fn classify(&self, op: Op, response: &Response) -> RequestOutcome {
        let has_expected_size = match response {
            Response::Error(NO_NODE) if op.is_read() => false,
            Response::Error(_) => return RequestOutcome::Rejected,
            Response::Multi(results) => return classify_multi(op, results),
            Response::Data(data, _) => {
                data.as_ref().map(Vec::len) == Some(self.values.value_bytes())
            }
            Response::Children(names, _) => names.len() == self.config.keys.sibling_count(),
            _ => true,
        };
        if has_expected_size { RequestOutcome::Success } else { RequestOutcome::Missing }
    }
}

impl Driver for ZooKeeperDriver {
    fn start_handshake(&mut self, out: &mut Vec<u8>) -> bool {
        ConnectRequest::new(DriverConfig::SESSION_TIMEOUT_MILLIS.into()).encode(out);
        false
    }

    fn encode_request(&mut self, slot: u32, op: Op, key: u32, out: &mut Vec<u8>) {
        if self.config.read_mode == ReadMode::Linearizable && matches!(op, Op::Read | Op::List) {
            self.send(&Request::Sync { path: ROOT_PATH.to_owned() }, RequestPurpose::Sync, out);
        }
        self.send(&self.request(op, key), RequestPurpose::Load { slot, op, key }, out);
    }

    fn receive(
        &mut self,
        input: &[u8],
        out: &mut Vec<u8>,
        on_message: &mut impl FnMut(ServerMessage),
    ) -> Result<usize, ConnError> {
        let mut rest = input;
        while let Some((packet, packet_bytes)) = split_frame(rest)? {
            rest = rest.get(packet_bytes..).unwrap_or_default();
            let message = if self.has_session {
                self.on_reply(packet, out)?
            } else {
                self.on_session(packet, out)?
            };
            if let Some(message) = message {
                on_message(message);
            }
        }
        let announced_bytes = rest.first_chunk().map(|prefix| u32::from_be_bytes(*prefix) as usize);
        if announced_bytes > Some(MAX_REPLY_BYTES) {
            return Err(MalformedRecord.into());
        }
        Ok(input.len() - rest.len())
    }

    fn has_session(&self) -> bool {
        self.has_session
    }
}

impl From<MalformedRecord> for ConnError {
    fn from(_: MalformedRecord) -> Self {
        Self::ProtocolViolation("it is not a reply in ZooKeeper's protocol".to_owned())
    }
}

fn create(path: String, value: &[u8]) -> Request {
    Request::Create(Create::new(path, Some(value.to_vec()), CreateFlags::Persistent))
}

/// The header of a failed multi reports success, so each result must be checked.
fn classify_multi(op: Op, results: &[Response]) -> RequestOutcome {
    let op_count = if op == Op::CreateGroup { 1 + KEYS_PER_GROUP } else { KEYS_PER_MULTI };
    if results.len() != op_count as usize {
        return RequestOutcome::Invalid;
    }
    // The parent exists if an earlier attempt has created the whole group.
    let is_repeated = op == Op::CreateGroup && results[0] == Response::Error(NODE_EXISTS);
    if is_repeated || !results.iter().any(|result| matches!(result, Response::Error(_))) {
        RequestOutcome::Success
    } else {
        RequestOutcome::Rejected
    }
}

fn setup_error(opcode: Opcode, code: i32) -> ConnError {
    let action = if opcode == Opcode::AddWatch { "watch a key below" } else { "create" };
    let name = ZkError::from_code(code).map(|error| format!(" ({error:?})")).unwrap_or_default();
    ConnError::SetupRejected(format!("cannot {action} {ROOT_PATH}: error {code}{name}"))
}
