//! Encoding of replies and events. No string or vector is ever null, since Go's client fails on
//! that.

use super::identity::Identity;
use crate::jute::{LENGTH_BYTES, Writer, saturating_int};
use crate::opcode::Opcode;
use crate::records::{
    CONNECTED_STATE, EVENT_XID, FAILED_OP_TYPE, ReplyHeader, STAT_BYTES, write_end_of_multi,
    write_op_header, write_stat,
};
use std::cmp::Ordering;
use zabkeeper_tree::api::{
    Acl, AclScheme, NameList, Path, Permissions, ZkError, ZkEvent, ZkId, ZkOpFailure, ZkOpResult,
    ZkResponse,
};

/// The error with which clients report an unknown result. The service closes the connection
/// instead of passing such a result to the codec, but any other code would be a false answer.
const CONNECTION_LOSS_CODE: i32 = -4;
/// ZooKeeper's `SESSIONCLOSEDREQUIRESASLAUTH`, which it sends for all required schemes.
const LOGIN_REQUIRED_CODE: i32 = -124;

/// What the codec must remember of a request to encode its reply.
pub(super) struct PendingReply {
    pub(super) xid: i32,
    pub(super) format: ReplyFormat,
}

pub(super) enum ReplyFormat {
    /// Everything that the response contains.
    Plain,
    /// The older forms of create and getChildren.
    WithoutStat,
    /// The type of each operation's result.
    Multi(Box<[Opcode]>),
    /// The path to echo.
    Sync(Box<[u8]>),
    AddWatch,
    /// The ids that the connection had at the time of the request.
    WhoAmI {
        id_count: usize,
    },
    Auth,
    AuthFailed,
    /// The server's token, which is null without SASL, and at the end of GSSAPI.
    Sasl(Option<Box<[u8]>>),
    SaslFailed,
    LoginRequired,
    Unimplemented,
    Handshake,
    Text,
}

impl PendingReply {
    pub(super) fn write(
        &self,
        writer: &mut Writer<'_>,
        zxid: i64,
        response: Option<&ZkResponse>,
        identity: &Identity,
    ) {
        let zxid = match self.format {
            ReplyFormat::Auth
            | ReplyFormat::AuthFailed
            | ReplyFormat::Sasl(_)
            | ReplyFormat::SaslFailed
            | ReplyFormat::LoginRequired => 0,
            _ => zxid,
        };
        let error = response.map_or(CONNECTION_LOSS_CODE, |response| self.error_code(response));
        writer.packet(|writer| {
            ReplyHeader { xid: self.xid, zxid, error }.write(writer);
            if let (0, Some(response)) = (error, response) {
                self.write_record(writer, response, identity);
            } else if matches!(self.format, ReplyFormat::SaslFailed) {
                // Java's client reads the token without looking at the error.
                writer.buffer(None);
            }
        });
    }

    const fn error_code(&self, response: &ZkResponse) -> i32 {
        match (&self.format, response) {
            (_, ZkResponse::Error(error)) => error.code(),
            (_, ZkResponse::TooLarge) => ZkError::Marshalling.code(),
            (ReplyFormat::AuthFailed | ReplyFormat::SaslFailed, _) => ZkError::AuthFailed.code(),
            (ReplyFormat::LoginRequired, _) => LOGIN_REQUIRED_CODE,
            (ReplyFormat::Unimplemented, _) => ZkError::Unimplemented.code(),
            (_, ZkResponse::Written(Err(ZkOpFailure { error: ZkError::Marshalling, .. }))) => {
                ZkError::Marshalling.code()
            }
            // A multi reports other failures in the results of its operations.
            (ReplyFormat::Multi(_), _) => 0,
            (_, ZkResponse::Written(Err(failure))) => failure.error.code(),
            _ => 0,
        }
    }

    fn write_record(&self, writer: &mut Writer<'_>, response: &ZkResponse, identity: &Identity) {
        match (&self.format, response) {
            (ReplyFormat::Multi(types), ZkResponse::Written(Ok(results))) => {
                write_multi_results(writer, types, results);
            }
            (ReplyFormat::Multi(types), ZkResponse::Written(Err(failure))) => {
                write_multi_failure(writer, types.len(), *failure);
            }
            (ReplyFormat::Sync(path), _) => {
                writer.buffer(Some(path));
            }
            (ReplyFormat::AddWatch, _) => {
                writer.int(0);
            }
            (ReplyFormat::Sasl(token), _) => {
                writer.buffer(token.as_deref());
            }
            (ReplyFormat::WhoAmI { id_count }, _) => {
                write_client_info(writer, &identity.ids().as_slice()[..*id_count]);
            }
            (format, _) => {
                write_response(writer, response, !matches!(format, ReplyFormat::WithoutStat));
            }
        }
    }
}

pub(super) fn write_event(writer: &mut Writer<'_>, event: &ZkEvent, zxid: i64) {
    writer.packet(|writer| {
        // The events that setWatches causes belong to no single change.
        let zxid = if zxid == 0 { -1 } else { zxid };
        ReplyHeader { xid: EVENT_XID, zxid, error: 0 }.write(writer);
        writer.int(event.kind as i32).int(CONNECTED_STATE);
        write_path(writer, &event.path);
    });
}

/// `has_stat` applies to the results that exist in both forms: a new path, and children.
fn write_response(writer: &mut Writer<'_>, response: &ZkResponse, has_stat: bool) {
    match response {
        ZkResponse::Written(Ok(results)) => {
            for result in results {
                write_op_result(writer, result, has_stat);
            }
        }
        ZkResponse::Stat(stat) => write_stat(writer, stat),
        ZkResponse::Data(data, stat) => {
            let data = data.as_deref();
            writer.reserve(LENGTH_BYTES + data.map_or(0, <[u8]>::len) + STAT_BYTES).buffer(data);
            write_stat(writer, stat);
        }
        ZkResponse::Children(names, stat) => {
            write_names(writer, names);
            if has_stat {
                write_stat(writer, stat);
            }
        }
        ZkResponse::Acl(acl, stat) => {
            write_acl(writer, acl);
            write_stat(writer, stat);
        }
        ZkResponse::Count(count) => {
            writer.int(saturating_int(*count));
        }
        ZkResponse::Paths(paths) => write_names(writer, paths),
        ZkResponse::Multi(responses) => write_multi_read_results(writer, responses),
        _ => {}
    }
}

fn write_op_result(writer: &mut Writer<'_>, result: &ZkOpResult, has_stat: bool) {
    match result {
        ZkOpResult::Created(path, stat) => {
            write_path(writer, path);
            if has_stat {
                write_stat(writer, stat);
            }
        }
        ZkOpResult::Updated(stat) => write_stat(writer, stat),
        ZkOpResult::Done => {}
    }
}

fn write_multi_results(writer: &mut Writer<'_>, types: &[Opcode], results: &[ZkOpResult]) {
    for (result_type, result) in types.iter().zip(results) {
        write_op_header(writer, result_type.code(), 0);
        write_op_result(writer, result, *result_type != Opcode::Create);
    }
    write_end_of_multi(writer);
}

fn write_multi_failure(writer: &mut Writer<'_>, op_count: usize, failure: ZkOpFailure) {
    for index in 0..op_count {
        let code = match index.cmp(&(failure.index as usize)) {
            Ordering::Less => 0,
            Ordering::Equal => failure.error.code(),
            Ordering::Greater => ZkError::RuntimeInconsistency.code(),
        };
        write_failed_op(writer, code);
    }
    write_end_of_multi(writer);
}

fn write_multi_read_results(writer: &mut Writer<'_>, responses: &[ZkResponse]) {
    for response in responses {
        match response {
            ZkResponse::Data(..) => write_op_header(writer, Opcode::GetData.code(), 0),
            ZkResponse::Children(..) => write_op_header(writer, Opcode::GetChildren.code(), 0),
            ZkResponse::Error(error) => write_failed_op(writer, error.code()),
            _ => write_failed_op(writer, ZkError::Marshalling.code()),
        }
        if matches!(response, ZkResponse::Data(..) | ZkResponse::Children(..)) {
            write_response(writer, response, false);
        }
    }
    write_end_of_multi(writer);
}

fn write_failed_op(writer: &mut Writer<'_>, code: i32) {
    write_op_header(writer, FAILED_OP_TYPE, code);
    writer.int(code);
}

fn write_path(writer: &mut Writer<'_>, path: &Path) {
    let text = path.as_str();
    writer.count("/".len() + text.len()).raw(b"/").raw(text.as_bytes());
}

fn write_names(writer: &mut Writer<'_>, names: &NameList) {
    writer.reserve(LENGTH_BYTES + names.encoded_bytes() + STAT_BYTES).count(names.len());
    writer.raw(names.encoded());
}

/// Adds `names` to the length and the count in a packet that has an empty list. Returns the number
/// of bytes after their place, or `None` if the packet reports an error instead.
pub(super) fn count_omitted_names(packet: &mut [u8], names: &NameList) -> Option<usize> {
    const HEADER_BYTES: usize = 16;
    let length = saturating_int(packet.len().checked_sub(LENGTH_BYTES)? + names.encoded_bytes());
    let (length_field, body) = packet.split_first_chunk_mut()?;
    let (count_field, tail) = body.get_mut(HEADER_BYTES..)?.split_first_chunk_mut()?;
    (*length_field, *count_field) =
        (length.to_be_bytes(), saturating_int(names.len()).to_be_bytes());
    Some(tail.len())
}

fn write_acl(writer: &mut Writer<'_>, acl: &Acl) {
    let Some(entries) = acl.entries() else {
        writer.count(1).int(Permissions::ALL.0.cast_signed()).string("world").string("anyone");
        return;
    };
    writer.count(entries.len());
    for entry in entries {
        writer.int(entry.permissions.0.cast_signed());
        let (scheme, id) = entry.id.scheme_and_id();
        writer.string(scheme).string(id);
    }
}

fn write_client_info(writer: &mut Writer<'_>, ids: &[ZkId]) {
    writer.count(ids.len());
    for id in ids {
        let user = match (id.scheme, id.id.split_once(':')) {
            (AclScheme::Digest, Some((user, _hash))) => user,
            _ => &id.id,
        };
        writer.string(id.scheme.name()).string(user);
    }
}
