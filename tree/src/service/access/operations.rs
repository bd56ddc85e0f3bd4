//! Classifies requests for access control and for the audit log.

use crate::api::{AccessCommand, AccessQuery, CallerId, Command, Op, Path, Query, Step};
use alloc::boxed::Box;

/// The reason why a request with [`is_forged`] is invalid.
pub(in crate::service) const FORGED_REQUEST_MESSAGE: &str =
    "only the node itself creates this kind of request";

/// True for a request that names its own caller or identity, or bypasses ACLs.
pub(in crate::service) fn is_forged(op: &Op) -> bool {
    match op {
        Op::Write(command) => matches!(
            without_sequence(command),
            Command::AsCaller(..)
                | Command::WithCredential(..)
                | Command::Expiry(_)
                | Command::Undelete(_)
                | Command::Sequenced(..)
        ),
        Op::Read { query: Query::Access(query), .. } => matches!(**query, AccessQuery::Identify(_)),
        Op::Read { query, .. } => matches!(query, Query::AsCaller(..) | Query::WithCredential(..)),
        _ => false,
    }
}

pub(in crate::service) fn without_sequence(command: &Command) -> &Command {
    match command {
        Command::Sequenced(_, command) => command,
        command => command,
    }
}

pub(in crate::service) fn access_command(command: &Command) -> Option<&AccessCommand> {
    match without_sequence(command) {
        Command::Access(command) => Some(command),
        _ => None,
    }
}

pub(in crate::service) fn has_acl_check(command: &Command) -> bool {
    let Command::Txn(txn) = without_sequence(command) else { return false };
    txn.steps().any(|step| matches!(step, Step::CheckNoAcl(_)))
}

/// The first subtree that a command may delete.
pub(in crate::service) fn deleted_subtree(command: &Command) -> Option<&Path> {
    match without_sequence(command) {
        Command::Delete { path, recursive: true } | Command::Clear { path } => Some(path),
        Command::Txn(txn) => txn.then.iter().chain(&txn.otherwise).find_map(|step| match step {
            Step::Delete { path, recursive: true } => Some(path),
            _ => None,
        }),
        _ => None,
    }
}

pub(in crate::service) fn query_as(caller: CallerId, query: Query) -> Query {
    if caller == CallerId::Anonymous { query } else { Query::AsCaller(caller, Box::new(query)) }
}

/// The kind of a request, for the audit log.
pub(in crate::service) fn operation_name(op: &Op) -> &'static str {
    match op {
        Op::Write(command) => command_name(command),
        Op::Read { query, .. } => query_name(query),
        Op::Status => "status",
        Op::Operator(_) => "operator request",
        Op::ZooKeeper(_) => "ZooKeeper request",
        Op::Authenticate(_) => "authenticate",
        Op::SessionClients(_) => "session query",
    }
}

pub(in crate::service) fn command_name(command: &Command) -> &'static str {
    match without_sequence(command) {
        Command::Add { .. } => "add",
        Command::Set { .. } => "set",
        Command::Delete { .. } | Command::Clear { .. } | Command::DeleteExpired { .. } => "delete",
        Command::Txn(_) => "transaction",
        Command::Session(_) => "session command",
        Command::ZooKeeper(_) => "ZooKeeper write",
        Command::Access(_) => "change of access",
        Command::Undelete(_) => "undelete",
        Command::Sequenced(..)
        | Command::Expiry(_)
        | Command::AsCaller(..)
        | Command::WithCredential(..) => "write",
    }
}

pub(in crate::service) const fn query_name(query: &Query) -> &'static str {
    match query {
        Query::Get { .. } | Query::Acl { .. } => "get",
        Query::List { .. } | Query::PartialList { .. } => "list",
        Query::Watch { .. } => "watch",
        Query::Session(_) | Query::Sessions { .. } | Query::SessionKeys { .. } => "session query",
        Query::ZooKeeper(_) => "ZooKeeper read",
        Query::Access(_) => "query of access",
        Query::AsCaller(..) | Query::WithCredential(..) => "read",
    }
}
