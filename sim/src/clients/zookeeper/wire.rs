//! Translates between the core's types, in which requests are generated and checked, and the types
//! of the client's encoding. The codec must translate each write back to the same operations.

use super::workload::PASSWORD;
use crate::check::zookeeper::tree::sorted_names;
use crate::variants::unknown_variant;
use zabkeeper_core::types::{Payload, Revision};
use zabkeeper_tree::api::{
    Acl, AclEntry, AclScheme, Path, ZkError, ZkEvent, ZkId, ZkLifetime, ZkOp, ZkOpFailure,
    ZkOpResult, ZkRead, ZkRequest, ZkResponse, ZkStat, ZkWatch, ZkWatchKind,
};
use zabkeeper_zookeeper::Opcode;
use zabkeeper_zookeeper::client::{
    AclItem, Create, CreateFlags, Event, ReplyHeader, Request, Response, SetWatches,
};

pub(super) fn to_request(request: &ZkRequest) -> Request {
    match request {
        ZkRequest::Write(ops) => match ops.as_slice() {
            [op] => to_write(op),
            ops => Request::Multi(ops.iter().map(to_write).collect()),
        },
        ZkRequest::Read { read, watch } => to_read(read, *watch),
        ZkRequest::Sync => Request::Sync { path: "/".to_owned() },
        ZkRequest::SetIds(ids) => {
            let user = ids.as_slice().last().and_then(|id| id.id.split(':').next());
            let credentials = format!("{}:{PASSWORD}", user.unwrap_or_default()).into_bytes();
            Request::Auth { scheme: "digest".to_owned(), credentials }
        }
        ZkRequest::AddWatch(ZkWatch { path, kind }) => Request::AddWatch {
            path: path.to_string(),
            is_recursive: *kind == ZkWatchKind::Recursive,
        },
        ZkRequest::CheckWatches(path, filter) => {
            Request::CheckWatches { path: path.to_string(), watch_type: *filter as i32 }
        }
        ZkRequest::RemoveWatches(path, filter) => {
            Request::RemoveWatches { path: path.to_string(), watch_type: *filter as i32 }
        }
        ZkRequest::CloseSession => Request::CloseSession,
        _ => unknown_variant(),
    }
}

fn to_write(op: &ZkOp) -> Request {
    let child_text = |parent: &Path, name: &str| match parent.is_root() {
        true => format!("/{name}"),
        false => format!("{parent}/{name}"),
    };
    let to_bytes = |data: &Option<Payload>| data.as_deref().map(Vec::from);
    match op {
        ZkOp::Create { parent, name, data, acl, lifetime, is_sequential } => {
            let (opcode, flags, ttl_millis) = create_mode(*lifetime, *is_sequential);
            Request::Create(Create {
                opcode,
                path: child_text(parent, name),
                data: to_bytes(data),
                acl: to_acl_items(acl),
                flags: flags.code(),
                ttl_millis,
            })
        }
        ZkOp::Delete { parent, name, version } => {
            Request::Delete { path: child_text(parent, name), version: *version }
        }
        ZkOp::SetData { path, data, version } => {
            Request::SetData { path: path.to_string(), data: to_bytes(data), version: *version }
        }
        ZkOp::SetAcl { path, acl, version } => {
            Request::SetAcl { path: path.to_string(), acl: to_acl_items(acl), version: *version }
        }
        ZkOp::Check { path, version } => {
            Request::Check { path: path.to_string(), version: *version }
        }
        _ => unknown_variant(),
    }
}

fn create_mode(lifetime: ZkLifetime, is_sequential: bool) -> (Opcode, CreateFlags, i64) {
    let flags = |plain, sequential| if is_sequential { sequential } else { plain };
    match lifetime {
        ZkLifetime::Persistent => {
            (Opcode::Create2, flags(CreateFlags::Persistent, CreateFlags::PersistentSequential), 0)
        }
        ZkLifetime::Ephemeral => {
            (Opcode::Create2, flags(CreateFlags::Ephemeral, CreateFlags::EphemeralSequential), 0)
        }
        ZkLifetime::Container => (Opcode::CreateContainer, CreateFlags::Container, 0),
        ZkLifetime::TimeToLive(millis) => {
            (Opcode::CreateTtl, flags(CreateFlags::Ttl, CreateFlags::TtlSequential), millis as i64)
        }
    }
}

fn to_acl_items(acl: &Acl) -> Vec<AclItem> {
    let Some(entries) = acl.entries() else { return vec![AclItem::open()] };
    entries.iter().map(|it| AclItem::new(it.permissions, it.id.scheme.name(), &it.id.id)).collect()
}

fn to_read(read: &ZkRead, watch: bool) -> Request {
    match read {
        ZkRead::Nothing => Request::Ping,
        ZkRead::Exists(path) => Request::Exists { path: path.to_string(), watch },
        ZkRead::GetData(path) => Request::GetData { path: path.to_string(), watch },
        ZkRead::GetChildren(path) => Request::GetChildren2 { path: path.to_string(), watch },
        ZkRead::GetAcl(path) => Request::GetAcl { path: path.to_string() },
        ZkRead::GetAllChildrenNumber(path) => {
            Request::GetAllChildrenNumber { path: path.to_string() }
        }
        ZkRead::GetEphemerals(prefix) => Request::GetEphemerals { prefix: prefix.clone() },
        ZkRead::Multi(reads) => {
            Request::MultiRead(reads.iter().map(|read| to_read(read, false)).collect())
        }
        ZkRead::SetWatches { since, watches } => to_set_watches(*since, watches),
        _ => unknown_variant(),
    }
}

fn to_set_watches(since: Revision, watches: &[ZkWatch]) -> Request {
    let paths = |kind| {
        watches.iter().filter(|it| it.kind == kind).map(|watch| watch.path.to_string()).collect()
    };
    Request::SetWatches(SetWatches {
        last_zxid_seen: since.get() as i64,
        data: paths(ZkWatchKind::Data),
        exists: paths(ZkWatchKind::Exists),
        children: paths(ZkWatchKind::Children),
        persistent: paths(ZkWatchKind::Persistent),
        recursive: paths(ZkWatchKind::Recursive),
    })
}

/// Returns `None` if the record is malformed.
pub(super) fn decode_event(record: &[u8]) -> Option<ZkEvent> {
    let event = Event::decode(record).ok()?;
    Some(ZkEvent { kind: event.kind, path: parse_path(&event.path)? })
}

/// Returns `None` if the reply is malformed. Lists are sorted, and a creation within a multi has an
/// empty Stat.
pub(super) fn decode_reply(
    request: &ZkRequest,
    header: ReplyHeader,
    record: &[u8],
) -> Option<ZkResponse> {
    let response = Response::decode(to_request(request).opcode(), header, record).ok()?;
    let is_expired = response == Response::Error(ZkError::SessionExpired.code());
    match (request, response) {
        (ZkRequest::Write(_), Response::Multi(results)) => from_multi(results),
        (ZkRequest::Write(_), Response::Error(code)) if !is_expired => {
            let failure = ZkOpFailure { index: 0, error: ZkError::from_code(code)? };
            Some(ZkResponse::Written(Err(failure)))
        }
        (ZkRequest::Write(_), response) if !is_expired => {
            Some(ZkResponse::Written(Ok(vec![from_op_result(response)?])))
        }
        (_, response) => from_read(response),
    }
}

fn from_multi(results: Vec<Response>) -> Option<ZkResponse> {
    if let Some(index) = results.iter().position(|it| matches!(it, Response::Error(..0))) {
        let Response::Error(code) = results[index] else { return None };
        let failure = ZkOpFailure { index: index as u32, error: ZkError::from_code(code)? };
        return Some(ZkResponse::Written(Err(failure)));
    }
    let result = |response| match response {
        Response::Created(path, _) => {
            Some(ZkOpResult::Created(parse_path(&path)?, ZkStat::default()))
        }
        response => from_op_result(response),
    };
    Some(ZkResponse::Written(Ok(results.into_iter().map(result).collect::<Option<_>>()?)))
}

fn from_op_result(response: Response) -> Option<ZkOpResult> {
    match response {
        Response::Created(path, stat) => Some(ZkOpResult::Created(parse_path(&path)?, stat?)),
        Response::Stat(stat) => Some(ZkOpResult::Updated(stat)),
        Response::Empty => Some(ZkOpResult::Done),
        _ => None,
    }
}

fn from_read(response: Response) -> Option<ZkResponse> {
    Some(match response {
        Response::Empty | Response::Synced(_) => ZkResponse::Empty,
        Response::Error(code) => ZkResponse::Error(ZkError::from_code(code)?),
        Response::Stat(stat) => ZkResponse::Stat(stat),
        Response::Data(data, stat) => ZkResponse::Data(data.map(Payload::from), stat),
        Response::Children(names, stat) => ZkResponse::Children(sorted_names(names), stat?),
        Response::Acl(items, stat) => {
            let entries = items.into_iter().map(from_acl_item).collect::<Option<_>>()?;
            ZkResponse::Acl(Acl::new(entries), stat)
        }
        Response::Paths(paths) => ZkResponse::Paths(sorted_names(paths)),
        Response::Count(count) => ZkResponse::Count(count.try_into().ok()?),
        Response::Multi(responses) => {
            ZkResponse::Multi(responses.into_iter().map(from_read).collect::<Option<_>>()?)
        }
        Response::Created(..) | Response::Ids(_) | Response::Token(_) => return None,
    })
}

fn from_acl_item(item: AclItem) -> Option<AclEntry> {
    let scheme = AclScheme::ALL.into_iter().find(|scheme| scheme.name() == item.scheme)?;
    Some(AclEntry { permissions: item.permissions, id: ZkId { scheme, id: item.id } })
}

/// Unlike [`Path::parse`], requires the leading `/`.
fn parse_path(text: &str) -> Option<Path> {
    Path::parse(text).ok().filter(|_| text.starts_with('/'))
}
