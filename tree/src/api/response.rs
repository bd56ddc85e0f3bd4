//! The responses to requests that were executed.

use super::access::audit::{AccessDenial, AclDenial};
use super::access::response::AccessResponse;
use super::effects::total_effect_bytes;
use super::error::{CommandError, WriteResult};
use super::session::{SessionClient, SessionError, SessionInfo};
use super::stat::KeyValue;
use super::txn::{StepResult, TxnFailure, TxnResult};
use super::watch::WatchReport;
use super::zookeeper::acl::Acl;
use super::zookeeper::response::ZkResponse;
use alloc::boxed::Box;
use alloc::string::String;
use alloc::vec::Vec;
use zabkeeper_core::zab::Status;

/// Response to an [`Op`](super::Op).
#[derive(Clone, PartialEq, Eq, Debug)]
#[non_exhaustive]
pub enum Response {
    /// Result of a command on a single key. A failed command is committed too, and fails on every
    /// replica.
    Written(WriteResult),
    /// Result of a transaction.
    Txn(TxnResult),
    /// Response to [`Query::Get`](super::Query::Get). `None` if the key does not exist.
    KeyValue(Option<KeyValue>),
    /// Response to a listing of keys. `None` if their parent or their session does not exist.
    List(Option<Page>),
    /// Status of the replica that received the request.
    Status(Box<Status>),
    /// Response to a command or query about a session: the state of the session. If the command
    /// ended the session, this is the session's last state.
    ///
    /// Also the response to a sequenced command that the session refused.
    Session(Result<SessionInfo, SessionError>),
    /// Response to a listing of sessions.
    Sessions {
        /// The sessions, in the order in which they were opened.
        sessions: Vec<SessionInfo>,
        /// True if more sessions follow.
        has_more: bool,
    },
    /// Response to a watch. The replica sends the first response without waiting for a change, and
    /// further responses when keys change. After each response, the client has received all changes
    /// up to the response's revision, unless [`WatchReport::status`] says that some changes are
    /// lost.
    Changes(WatchReport),
    /// A reply or event for a ZooKeeper client.
    ZooKeeper(ZkResponse),
    /// Response to a request that the caller's roles or an ACL forbid. Commands on keys report
    /// [`CommandError::PermissionDenied`] instead.
    PermissionDenied,
    /// Response to a request about users, roles or the access mode.
    Access(Box<AccessResponse>),
    /// The response to a request that lacked a permission of a role. The service logs the denial,
    /// and sends only the inner response.
    Audited(Box<(AccessDenial, Self)>),
    /// Like [`Self::Audited`], for a request that an ACL has refused. Only a replica returns this, and
    /// only after [`Replica::audit_refusals`](zabkeeper_core::replica::Replica::audit_refusals).
    AuditedAcl(Box<(AclDenial, Self)>),
    /// The keys that [`Command::Undelete`](super::Command::Undelete) has skipped.
    #[doc(hidden)]
    Undeleted(Vec<TxnFailure>),
    /// Response to [`Op::SessionClients`](super::Op::SessionClients): at most one for each session.
    SessionClients(Vec<SessionClient>),
    /// Response to [`Query::Acl`](super::Query::Acl), always with masked digests. `None` if the key
    /// does not exist.
    Acl(Option<Acl>),
    /// Response to [`OperatorRequest::SampleLoad`](super::OperatorRequest::SampleLoad), in JSON.
    #[doc(hidden)]
    LoadSample(zabkeeper_core::types::Payload),
}

impl Response {
    /// Reason why a command on keys failed. `None` for a successful command, and for all other
    /// kinds of responses.
    pub const fn command_error(&self) -> Option<CommandError> {
        match self {
            Self::Written(Err(error)) => Some(*error),
            Self::Txn(TxnResult { steps: Err(failure), .. }) => Some(failure.error),
            _ => None,
        }
    }

    /// Approximate memory of the response's contents in bytes. Each key, step or session counts as
    /// `element_bytes` bytes plus its value.
    pub(crate) fn memory_bytes(&self, element_bytes: usize) -> usize {
        let node_bytes = |key_value: &KeyValue| {
            element_bytes + key_value.value.as_ref().map_or(0, |value| value.len())
        };
        let step_bytes = |step: &StepResult| match step {
            StepResult::Read(Some(key_value)) => node_bytes(key_value),
            _ => element_bytes,
        };
        match self {
            Self::KeyValue(Some(key_value)) => node_bytes(key_value),
            Self::List(Some(page)) => page
                .nodes
                .iter()
                .map(|node| {
                    node_bytes(node) + node.path.as_str().len().saturating_sub(element_bytes)
                })
                .sum(),
            Self::Txn(result) => result.steps.iter().flatten().map(step_bytes).sum(),
            Self::Changes(report) => {
                report.changes.iter().map(|entry| total_effect_bytes(&entry.effects)).sum()
            }
            Self::Sessions { sessions, .. } => sessions.len() * element_bytes,
            Self::SessionClients(clients) => {
                let logins = clients.iter().flat_map(|client| &client.logins);
                clients.len() * element_bytes + logins.map(String::len).sum::<usize>()
            }
            Self::LoadSample(json) => json.len(),
            Self::Acl(Some(acl)) => acl.memory_bytes(),
            Self::ZooKeeper(response) => response.memory_bytes(element_bytes),
            Self::Access(response) => response.memory_bytes(element_bytes),
            Self::Audited(audited) => audited.1.memory_bytes(element_bytes),
            Self::AuditedAcl(audited) => audited.1.memory_bytes(element_bytes),
            _ => 0,
        }
    }
}

/// One page of a listing.
#[derive(Clone, PartialEq, Eq, Hash, Debug)]
pub struct Page {
    /// The keys, parents before their children.
    pub nodes: Vec<KeyValue>,
    /// True if more keys follow, because the page has reached its limit of keys or bytes.
    pub more: bool,
}
