//! The first packet of a connection, and its reply.

use super::config::CodecConfig;
use crate::jute::{MalformedRecord, Reader, Writer, saturating_int};
use crate::records::PROTOCOL_VERSION;
use zabkeeper_core::types::{Revision, SessionId};
use zabkeeper_tree::api::{Secret, ZkConnect, ZkIds, ZkRequest, ZkResponse};

/// The words that ZooKeeper accepts in place of a handshake. None of them is a valid length.
pub const FOUR_LETTER_WORDS: [&str; 18] = [
    "conf", "cons", "crst", "dirs", "dump", "envi", "gtmk", "hash", "isro", "mntr", "ruok", "srst",
    "srvr", "stat", "stmk", "wchc", "wchp", "wchs",
];

/// No session has this id: revisions never get this high, and ZooKeeper does not issue it.
const UNKNOWN_SESSION: SessionId = SessionId::new(u64::MAX);

pub(super) fn is_four_letter_word(bytes: [u8; 4]) -> bool {
    FOUR_LETTER_WORDS.iter().any(|word| word.as_bytes() == bytes)
}

/// Converts a zxid that a client presents. Some clients start with -1.
pub(super) fn revision_of(zxid: i64) -> Revision {
    Revision::new(u64::try_from(zxid).unwrap_or(0))
}

/// What a connection has negotiated.
pub(super) struct Handshake {
    password: Secret,
    timeout_millis: u64,
    /// Old clients omit this field, and reject a reply that has it.
    has_read_only_field: bool,
    session: Option<SessionId>,
}

impl Handshake {
    pub(super) const fn new(new_password: Secret) -> Self {
        Self {
            password: new_password,
            timeout_millis: 0,
            has_read_only_field: false,
            session: None,
        }
    }

    pub(super) fn parse(
        &mut self,
        reader: &mut Reader<'_>,
        config: &CodecConfig,
        ids: &ZkIds,
    ) -> Result<ZkRequest, MalformedRecord> {
        let _protocol_version = reader.int()?;
        let last_zxid_seen = revision_of(reader.long()?);
        let requested_millis = u64::try_from(reader.int()?).unwrap_or(0);
        let session_id = reader.long()?.cast_unsigned();
        let password = reader.buffer_or_empty()?;
        let accepts_read_only = reader.bool().ok();
        self.has_read_only_field = accepts_read_only.is_some();
        self.timeout_millis =
            requested_millis.max(config.min_session_millis).min(config.max_session_millis);
        let session = match (session_id, password.try_into()) {
            (0, _) => None,
            (_, Ok(password)) => {
                self.password = Secret::new(password);
                Some(SessionId::new(session_id))
            }
            // Padding or cutting the password could make it right.
            (_, Err(_)) => Some(UNKNOWN_SESSION),
        };
        let connect = ZkConnect {
            last_zxid_seen,
            timeout_millis: self.timeout_millis,
            session,
            secret: self.password,
            ids: ids.clone(),
            accepts_read_only: config.allows_read_only && accepts_read_only == Some(true),
        };
        Ok(ZkRequest::Connect(connect))
    }

    pub(super) fn reply(&mut self, writer: &mut Writer<'_>, response: &ZkResponse) {
        let (timeout_millis, session_id, password) = match response {
            ZkResponse::Connected { session, password } => {
                self.session = Some(*session);
                (self.timeout_millis, session.get(), *password.unwrap_or(self.password).reveal())
            }
            // A client that presents this id later learns that it must open a session.
            ZkResponse::ConnectedReadOnly => {
                (self.timeout_millis, UNKNOWN_SESSION.get(), *self.password.reveal())
            }
            _ => (0, 0, [0; Secret::BYTES]),
        };
        writer.packet(|writer| {
            writer.int(PROTOCOL_VERSION).int(saturating_int(timeout_millis));
            writer.long(session_id.cast_signed()).buffer(Some(&password));
            if self.has_read_only_field {
                writer.bool(matches!(response, ZkResponse::ConnectedReadOnly));
            }
        });
    }

    pub(super) const fn timeout_millis(&self) -> u64 {
        self.timeout_millis
    }

    pub(super) fn session(&self) -> Option<(SessionId, u64)> {
        self.session.map(|session| (session, self.timeout_millis))
    }
}
