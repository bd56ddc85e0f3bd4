//! Encodes and decodes Zabkeeper's native client protocol.

use super::config::{ConnSetup, DriverConfig, ReadMode};
use crate::driver::{ConnError, Driver, Op, RequestOutcome, ServerMessage};
use crate::keys::{KEYS_PER_GROUP, ROOT_PATH, WATCHED_KEY};
use crate::socket::denial_error;
use crate::values::ValuePool;
use std::collections::VecDeque;
use zabkeeper_core::types::{ReadLevel, Revision};
use zabkeeper_proto::client::{
    ClientRequest, ReplyKind, decode_reply, decode_reply_kind, encode_request,
};
use zabkeeper_proto::frame::{self, Frame};
use zabkeeper_tree::api::{
    Attachment, Command, Op as StoreOp, ParentPolicy, Path, Query, Refusal, RequestResult,
    Response, Secret, SessionCommand, Step, Txn, Watch, WatchScope, WatchStatus,
};

/// The id of the request that prepares a connection. The id of any other request is its slot.
const SETUP_REQUEST_ID: u64 = 1 << 32;

/// The client side of a connection to a native port. Replies arrive in the order of the requests.
#[derive(Clone, Debug)]
pub struct NativeDriver {
    config: DriverConfig,
    values: ValuePool,
    is_ready: bool,
    session: Option<Attachment>,
    /// The slot and operation of each unanswered request, oldest first.
    pending_requests: VecDeque<(u32, Op)>,
}

impl NativeDriver {
    /// Creates a driver without a connection.
    pub fn new(config: DriverConfig) -> Self {
        Self {
            config,
            values: ValuePool::new(config.value_bytes, config.value_content),
            is_ready: false,
            session: None,
            pending_requests: VecDeque::new(),
        }
    }

    fn send(&self, id: u64, op: StoreOp, out: &mut Vec<u8>) {
        let timeout_ms = u32::try_from(self.config.request_timeout.as_millis()).unwrap_or(u32::MAX);
        encode_request(&ClientRequest { id, timeout_ms, op }, out);
    }

    fn setup_op(&self) -> Option<StoreOp> {
        let query = match (self.config.setup, self.config.read_mode) {
            (ConnSetup::Session, _) => {
                return Some(StoreOp::Write(Command::Session(SessionCommand::Open {
                    // The session owns nothing that a secret would have to protect.
                    secret: Secret::new([1; Secret::BYTES]),
                    timeout: DriverConfig::SESSION_TIMEOUT_MILLIS.into(),
                    stores_results: false,
                })));
            }
            (ConnSetup::Watch, _) => {
                let path = to_path(&self.config.keys.path(WATCHED_KEY));
                let watch = Watch { path, scope: WatchScope::Node, values: false };
                Query::Watch { watch, after: None }
            }
            // After this read, the node has all keys that local reads expect.
            (ConnSetup::Plain, ReadMode::Local) => Query::Get { path: to_path(ROOT_PATH) },
            (ConnSetup::Plain, ReadMode::Linearizable) | (ConnSetup::CreateRoot, _) => return None,
        };
        Some(StoreOp::Read { query, level: ReadLevel::Linearizable })
    }

    fn store_op(&self, op: Op, key: u32) -> StoreOp {
        let keys = self.config.keys;
        let command = match op {
            Op::Create | Op::Write | Op::WatchedWrite => {
                Command::Set { path: to_path(&keys.path(key)), value: self.values.next_payload() }
            }
            Op::CreateGroup => {
                let first_key = key * KEYS_PER_GROUP;
                self.set_all(first_key..first_key + KEYS_PER_GROUP)
            }
            Op::Multi => self.set_all(keys.multi_keys(key)),
            Op::Insert => Command::Add {
                path: to_path(&keys.inserted_path(key)),
                value: self.values.next_payload(),
            },
            Op::Delete => {
                Command::Delete { path: to_path(&keys.inserted_path(key)), recursive: false }
            }
            Op::Read => return self.read(Query::Get { path: to_path(&keys.path(key)) }),
            Op::List => {
                return self.read(Query::List {
                    path: to_path(&keys.parent_path(key)),
                    recursive: false,
                    after: None,
                    limit: u32::try_from(keys.sibling_count()).unwrap_or(u32::MAX),
                    with_values: false,
                });
            }
            Op::Ping => {
                let query = Query::Session(self.attachment());
                // As in the client library.
                return StoreOp::Read { query, level: ReadLevel::Linearizable };
            }
            Op::CloseSession => Command::Session(SessionCommand::End(self.attachment())),
        };
        StoreOp::Write(command)
    }

    fn attachment(&self) -> Attachment {
        self.session.expect("a load with sessions uses ConnSetup::Session")
    }

    fn set_all(&self, keys: impl Iterator<Item = u32>) -> Command {
        let set = |key| Step::Set {
            path: to_path(&self.config.keys.path(key)),
            value: self.values.next_payload(),
            parents: ParentPolicy::Make,
        };
        Command::Txn(Txn { then: keys.map(set).collect(), ..Txn::default() })
    }

    fn read(&self, query: Query) -> StoreOp {
        let level = match self.config.read_mode {
            ReadMode::Local => ReadLevel::Local(Revision::ZERO),
            ReadMode::Linearizable => ReadLevel::Linearizable,
        };
        StoreOp::Read { query, level }
    }

    fn on_frame(
        &mut self,
        frame: &Frame<'_>,
        on_message: &mut impl FnMut(ServerMessage),
    ) -> Result<(), ConnError> {
        let (id, kind) = decode_reply_kind(frame).map_err(ConnError::violation)?;
        if id == SETUP_REQUEST_ID {
            return self.on_setup_reply(
                decode_reply(frame).map_err(ConnError::violation)?.result,
                on_message,
            );
        }
        let pending = self.pending_requests.pop_front().filter(|(slot, _)| u64::from(*slot) == id);
        let (slot, op) =
            pending.ok_or_else(|| ConnError::violation("an answer to another question"))?;
        let outcome = match (op, kind) {
            (_, ReplyKind::Refused) => {
                check_not_denied(&decode_reply(frame).map_err(ConnError::violation)?.result)?;
                RequestOutcome::Refused
            }
            (_, ReplyKind::Unknown) => RequestOutcome::Unknown,
            (_, ReplyKind::Other) => {
                self.classify(op, &decode_reply(frame).map_err(ConnError::violation)?.result)
            }
            (Op::Read, ReplyKind::Found) => RequestOutcome::Success,
            (Op::Read, ReplyKind::Missing) => RequestOutcome::Missing,
            (_, ReplyKind::Written) if !op.is_read() => RequestOutcome::Success,
            (_, ReplyKind::Failed) if !op.is_read() => RequestOutcome::Rejected,
            _ => RequestOutcome::Invalid,
        };
        on_message(ServerMessage::Reply(slot, outcome));
        Ok(())
    }

    /// Handles the reply to the first request. If that request set a watch, more replies follow.
    fn on_setup_reply(
        &mut self,
        result: RequestResult<Response>,
        on_message: &mut impl FnMut(ServerMessage),
    ) -> Result<(), ConnError> {
        check_not_denied(&result)?;
        match result {
            RequestResult::Done { response: Response::KeyValue(_), .. } => {}
            RequestResult::Done { response: Response::Session(Ok(session)), .. } => {
                self.session = Some(session.attachment);
            }
            RequestResult::Done { response: Response::Changes(report), .. }
                if report.status == WatchStatus::Live =>
            {
                for _ in &report.changes {
                    on_message(ServerMessage::WatchEvent);
                }
            }
            RequestResult::Refused(_) | RequestResult::Unknown => return Err(ConnError::Closed),
            other => {
                return Err(ConnError::SetupRejected(format!(
                    "a node answered the first request of a connection with {other:?}"
                )));
            }
        }
        if !self.is_ready {
            self.is_ready = true;
            on_message(ServerMessage::Ready);
        }
        Ok(())
    }

    fn classify(&self, op: Op, result: &RequestResult<Response>) -> RequestOutcome {
        let RequestResult::Done { response, .. } = result else {
            return RequestOutcome::Invalid;
        };
        match (op, response) {
            (Op::CreateGroup | Op::Multi, Response::Txn(txn)) if txn.steps.is_ok() => {
                RequestOutcome::Success
            }
            (Op::List, Response::List(Some(page)))
                if page.nodes.len() == self.config.keys.sibling_count() =>
            {
                RequestOutcome::Success
            }
            (Op::Ping | Op::CloseSession, Response::Session(Ok(_))) => RequestOutcome::Success,
            (Op::List, Response::List(_)) => RequestOutcome::Missing,
            (_, Response::Txn(_) | Response::Session(Err(_))) => RequestOutcome::Rejected,
            _ => RequestOutcome::Invalid,
        }
    }
}

impl Driver for NativeDriver {
    fn start_handshake(&mut self, out: &mut Vec<u8>) -> bool {
        match self.setup_op() {
            Some(op) => self.send(SETUP_REQUEST_ID, op, out),
            None => self.is_ready = true,
        }
        self.is_ready
    }

    fn encode_request(&mut self, slot: u32, op: Op, key: u32, out: &mut Vec<u8>) {
        self.send(slot.into(), self.store_op(op, key), out);
        self.pending_requests.push_back((slot, op));
    }

    fn receive(
        &mut self,
        input: &[u8],
        _out: &mut Vec<u8>,
        on_message: &mut impl FnMut(ServerMessage),
    ) -> Result<usize, ConnError> {
        let mut consumed = 0;
        loop {
            let rest = input.get(consumed..).unwrap_or_default();
            let parsed = frame::parse(rest, frame::Kind::Reply, frame::MAX_REPLY_BODY);
            let Some(frame) = parsed.map_err(ConnError::violation)? else {
                return Ok(consumed);
            };
            consumed += frame.encoded_len();
            self.on_frame(&frame, on_message)?;
        }
    }

    fn has_session(&self) -> bool {
        self.session.is_some()
    }
}

fn check_not_denied(result: &RequestResult<Response>) -> Result<(), ConnError> {
    let reason = match result {
        RequestResult::Refused(reason) => *reason,
        RequestResult::Done { response: Response::PermissionDenied, .. } => {
            Refusal::PermissionDenied
        }
        _ => return Ok(()),
    };
    denial_error(reason).map_or(Ok(()), Err)
}

fn to_path(text: &str) -> Path {
    Path::parse(text).expect("letters and digits are a path")
}
