//! Replies, and their conversion to and from protobuf.

use crate::client::command_error::{command_error_from_wire, command_error_to_wire};
use crate::client::txn::txn_result_to_wire;
use crate::client::{access, sessions, watches};
use crate::convert::{
    decode_repeated, decode_required, refuse_reason_from_wire, refuse_reason_to_wire,
    unknown_variant,
};
use crate::error::DecodeError;
use crate::wire;
use zabkeeper_core::types::Revision;
use zabkeeper_core::zab::Status;
use zabkeeper_tree::api::{
    Acl, CommandError, KeyValue, Page, RequestResult, Response, WriteResult,
};

/// The reply to a [`ClientRequest`](super::ClientRequest). A node answers the requests of a connection in order. Only a
/// watch gets more than one reply.
#[derive(Clone, PartialEq, Eq, Debug)]
#[allow(missing_docs, reason = "the names describe the fields")]
pub struct ClientReply {
    pub id: u64,
    pub result: RequestResult<Response>,
}

impl From<&ClientReply> for wire::ClientReply {
    fn from(reply: &ClientReply) -> Self {
        reply_to_wire(reply.id, &reply.result)
    }
}

#[deny(clippy::wildcard_enum_match_arm)]
pub(super) fn reply_to_wire(id: u64, result: &RequestResult<Response>) -> wire::ClientReply {
    use wire::client_reply::Result as Wire;
    let is_denied =
        matches!(result, RequestResult::Done { response: Response::PermissionDenied, .. });
    wire::ClientReply {
        id,
        permission_denied_at: is_denied.then(|| result.seen_revision().get()),
        result: Some(match result {
            RequestResult::Done { revision, response } => match response {
                Response::Written(result) => Wire::Written(wire::Written {
                    revision: revision.get(),
                    outcome: Some(result.into()),
                }),
                Response::Txn(txn_result) => {
                    Wire::Transacted(txn_result_to_wire(*revision, txn_result))
                }
                Response::KeyValue(key_value) => {
                    Wire::Read(read_result_to_wire(*revision, key_value_to_wire(key_value)))
                }
                Response::List(page) => {
                    Wire::Read(read_result_to_wire(*revision, page_to_wire(page)))
                }
                Response::Status(status) => Wire::Status((&**status).into()),
                Response::Changes(changes) => {
                    Wire::Changes(watches::changes_to_wire(*revision, changes))
                }
                Response::Session(session) => {
                    Wire::Session(sessions::result_to_wire(*revision, session))
                }
                Response::Sessions { sessions, has_more: more } => {
                    Wire::Sessions(wire::SessionPage {
                        revision: revision.get(),
                        sessions: sessions.iter().map(wire::Session::from).collect(),
                        more: *more,
                    })
                }
                Response::SessionClients(clients) => Wire::SessionClients(wire::SessionClients {
                    revision: revision.get(),
                    clients: clients.iter().map(wire::SessionClient::from).collect(),
                }),
                Response::LoadSample(json) => Wire::LoadSample(wire::LoadSample {
                    revision: revision.get(),
                    json: json.to_vec().into(),
                }),
                Response::Acl(acl) => Wire::Read(read_result_to_wire(*revision, acl_to_wire(acl))),
                Response::PermissionDenied => {
                    Wire::Invalid(CommandError::PermissionDenied.to_string())
                }
                Response::Access(response) => {
                    Wire::Access(access::responses::response_to_wire(*revision, response))
                }
                Response::Audited(_) | Response::AuditedAcl(_) => {
                    Wire::Invalid("a reply for the audit log".into())
                }
                Response::Undeleted(_) => Wire::Invalid("a reply of the admin port".into()),
                Response::ZooKeeper(_) => Wire::Invalid("a reply of the ZooKeeper port".into()),
                _ => unknown_variant(),
            },
            RequestResult::Refused(reason) => Wire::Refused(refuse_reason_to_wire(*reason)),
            RequestResult::Unknown => Wire::Unknown(wire::Empty {}),
            RequestResult::Invalid(reason) => Wire::Invalid(reason.clone()),
        }),
    }
}

impl TryFrom<wire::ClientReply> for ClientReply {
    type Error = DecodeError;

    fn try_from(wire: wire::ClientReply) -> Result<Self, DecodeError> {
        use wire::client_reply::Result as Wire;
        let result = match wire.result.ok_or(DecodeError::Missing("reply.result"))? {
            Wire::Written(written) => RequestResult::Done {
                revision: nonzero_revision(written.revision, "written.revision")?,
                response: Response::Written(write_result_from_wire(written.outcome)?),
            },
            Wire::Transacted(txn_result) => RequestResult::Done {
                revision: nonzero_revision(txn_result.revision, "transacted.revision")?,
                response: Response::Txn(txn_result.try_into()?),
            },
            Wire::Read(read) => RequestResult::Done {
                revision: Revision::new(read.revision),
                response: decode_required(read.answer, "read.answer")?,
            },
            Wire::Status(status) => {
                let status: Status = status.try_into()?;
                let revision = status.revision;
                RequestResult::Done { revision, response: Response::Status(Box::new(status)) }
            }
            Wire::Session(session) => RequestResult::Done {
                revision: Revision::new(session.revision),
                response: Response::Session(sessions::result_from_wire(session.result)?),
            },
            Wire::Changes(changes) => RequestResult::Done {
                revision: Revision::new(changes.revision),
                response: Response::Changes(changes.try_into()?),
            },
            Wire::Sessions(wire::SessionPage { revision, sessions, more }) => RequestResult::Done {
                revision: Revision::new(revision),
                response: Response::Sessions {
                    sessions: decode_repeated(sessions)?,
                    has_more: more,
                },
            },
            Wire::LoadSample(sample) => RequestResult::Done {
                revision: Revision::new(sample.revision),
                response: Response::LoadSample(sample.json[..].into()),
            },
            Wire::SessionClients(found) => RequestResult::Done {
                revision: Revision::new(found.revision),
                response: Response::SessionClients(decode_repeated(found.clients)?),
            },
            Wire::Access(access) => RequestResult::Done {
                revision: Revision::new(access.revision),
                response: Response::Access(Box::new(decode_required(
                    access.result,
                    "access.result",
                )?)),
            },
            Wire::Refused(reason) => RequestResult::Refused(refuse_reason_from_wire(reason)?),
            Wire::Unknown(wire::Empty {}) => RequestResult::Unknown,
            Wire::Invalid(reason) => match wire.permission_denied_at {
                Some(revision) => RequestResult::Done {
                    revision: Revision::new(revision),
                    response: Response::PermissionDenied,
                },
                None => RequestResult::Invalid(reason),
            },
        };
        Ok(Self { id: wire.id, result })
    }
}

/// Decodes the revision at which a command was executed. Fails if it is 0.
fn nonzero_revision(raw: u64, name: &'static str) -> Result<Revision, DecodeError> {
    match raw {
        0 => Err(DecodeError::Invalid(name)),
        raw => Ok(Revision::new(raw)),
    }
}

impl From<&WriteResult> for wire::written::Outcome {
    fn from(result: &WriteResult) -> Self {
        match result {
            Ok(stat) => Self::Stat((*stat).into()),
            Err(error) => Self::Error(command_error_to_wire(*error)),
        }
    }
}

fn write_result_from_wire(
    wire: Option<wire::written::Outcome>,
) -> Result<WriteResult, DecodeError> {
    Ok(match wire.ok_or(DecodeError::Missing("written.outcome"))? {
        wire::written::Outcome::Stat(stat) => Ok(stat.try_into()?),
        wire::written::Outcome::Error(value) => Err(command_error_from_wire(value)?),
    })
}

fn read_result_to_wire(revision: Revision, answer: wire::read_result::Answer) -> wire::ReadResult {
    wire::ReadResult { revision: revision.get(), answer: Some(answer) }
}

fn key_value_to_wire(key_value: &Option<KeyValue>) -> wire::read_result::Answer {
    use wire::read_result::Answer as Wire;
    key_value
        .as_ref()
        .map_or(Wire::NoNode(wire::Empty {}), |key_value| Wire::Node(key_value.into()))
}

fn acl_to_wire(acl: &Option<Acl>) -> wire::read_result::Answer {
    use wire::read_result::Answer as Wire;
    acl.as_ref().map_or(Wire::NoAcl(wire::Empty {}), |acl| Wire::Acl(acl.into()))
}

fn page_to_wire(page: &Option<Page>) -> wire::read_result::Answer {
    use wire::read_result::Answer as Wire;
    page.as_ref().map_or(Wire::NoParent(wire::Empty {}), |page| {
        let nodes = page.nodes.iter().map(wire::Node::from).collect();
        Wire::Page(wire::Page { nodes, more: page.more })
    })
}

impl TryFrom<wire::read_result::Answer> for Response {
    type Error = DecodeError;

    fn try_from(wire: wire::read_result::Answer) -> Result<Self, DecodeError> {
        use wire::read_result::Answer as Wire;
        Ok(match wire {
            Wire::Node(key_value) => Self::KeyValue(Some(key_value.try_into()?)),
            Wire::NoNode(wire::Empty {}) => Self::KeyValue(None),
            Wire::Page(page) => {
                Self::List(Some(Page { nodes: decode_repeated(page.nodes)?, more: page.more }))
            }
            Wire::NoParent(wire::Empty {}) => Self::List(None),
            Wire::Acl(acl) => Self::Acl(Some(acl.into())),
            Wire::NoAcl(wire::Empty {}) => Self::Acl(None),
        })
    }
}
