//! The first packet in each direction.

use crate::jute::{MalformedRecord, Reader, Writer};
use crate::records::PROTOCOL_VERSION;
use zabkeeper_tree::api::Secret;

/// The handshake of a client.
#[derive(Clone, PartialEq, Eq, Debug)]
pub struct ConnectRequest {
    /// The last positive zxid of any reply.
    pub last_zxid_seen: i64,
    /// The requested session timeout.
    pub timeout_millis: i32,
    /// The session to resume, or 0 for a new one.
    pub session_id: i64,
    /// The password of the session to resume.
    pub password: Vec<u8>,
    /// `None` omits the field, as old clients do.
    pub read_only: Option<bool>,
}

impl ConnectRequest {
    /// A request for a new session.
    pub fn new(timeout_millis: i32) -> Self {
        Self {
            last_zxid_seen: 0,
            timeout_millis,
            session_id: 0,
            password: vec![0; Secret::BYTES],
            read_only: Some(false),
        }
    }

    /// A request to resume the session that an earlier handshake has opened.
    pub fn resume(session: &ConnectResponse, last_zxid_seen: i64) -> Self {
        Self {
            last_zxid_seen,
            session_id: session.session_id,
            password: session.password.clone(),
            ..Self::new(session.timeout_millis)
        }
    }

    /// Appends the packet, with its length.
    pub fn encode(&self, output: &mut Vec<u8>) {
        Writer::new(output).packet(|writer| {
            writer.int(PROTOCOL_VERSION).long(self.last_zxid_seen).int(self.timeout_millis);
            writer.long(self.session_id).buffer(Some(&self.password));
            if let Some(read_only) = self.read_only {
                writer.bool(read_only);
            }
        });
    }
}

/// The server's reply to the handshake.
#[derive(Clone, PartialEq, Eq, Debug)]
pub struct ConnectResponse {
    /// The negotiated session timeout.
    pub timeout_millis: i32,
    /// 0 if the session has ended, or if the password was wrong.
    pub session_id: i64,
    /// The password with which the session can be resumed.
    pub password: Vec<u8>,
    /// `None` if the reply omits the field.
    pub read_only: Option<bool>,
}

impl ConnectResponse {
    /// Decodes a packet without its length.
    pub fn decode(packet: &[u8]) -> Result<Self, MalformedRecord> {
        let mut reader = Reader::new(packet);
        let version = reader.int()?;
        let response = Self {
            timeout_millis: reader.int()?,
            session_id: reader.long()?,
            password: reader.buffer()?.ok_or(MalformedRecord)?.to_vec(),
            read_only: reader.bool().ok(),
        };
        if version != PROTOCOL_VERSION || !reader.rest().is_empty() {
            return Err(MalformedRecord);
        }
        Ok(response)
    }
}
