//! Passes each command and query to the code that executes it, with the permissions of its sender.

use super::codec::command::{self, CommandRef};
use super::codec::zookeeper::ZkCommandRef;
use super::session::record::IssuingSession;
use super::tree::Store;
use super::tree::access::{AuthorizedTree, Principal};
use super::watch::history::MAX_EVENTS_PER_ENTRY;
use crate::api::{Acl, CommandError, Path, Query, Response, SessionError, ZkResponse};
use crate::types::EntryMeta;

impl Store {
    /// Applies a committed command, and returns its result. `meta` is the revision and time of the
    /// command's log entry. This release must
    /// [support](crate::replica::application::Application::supports) the command.
    pub fn apply_command(&mut self, meta: EntryMeta, command: &[u8]) -> Response {
        debug_assert!(meta.revision > self.last_revision, "entries are applied in their order");
        self.last_revision = meta.revision;
        self.history.last_entry_time = meta.time;
        self.apply_cost_in_nodes = 1;
        self.suffix_search_skip_count = 0;
        self.duplicate_of_revision = None;
        self.effects.clear();
        self.effects.shrink_to(MAX_EVENTS_PER_ENTRY);
        let response = match command::decode_trusted(command) {
            Ok((None, decoded)) => self.dispatch(meta, decoded, None),
            Ok((Some(seq), decoded)) => self.apply_sequenced(meta, seq, decoded),
            // A replica never logs a command that its release does not support: see
            // `zab::CommandFilter`.
            Err(_) => unreachable!("a command was committed that this release does not know"),
        };
        self.remove_unused_acls();
        response
    }

    pub(super) fn dispatch(
        &mut self,
        meta: EntryMeta,
        decoded: CommandRef<'_>,
        issuer: Option<IssuingSession>,
    ) -> Response {
        match decoded {
            CommandRef::Key(path, op) => {
                let mut tree = AuthorizedTree::new(self, Principal::Anyone);
                Response::Written(tree.apply_key_op(meta, path, op))
            }
            CommandRef::Txn(txn) => {
                let mut tree = AuthorizedTree::new(self, Principal::Anyone);
                Response::Txn(tree.apply_txn(meta, &txn, issuer))
            }
            CommandRef::Expiry(txn) => {
                let mut tree = AuthorizedTree::new(self, Principal::System);
                Response::Txn(tree.apply_txn(meta, &txn, None))
            }
            CommandRef::Session(command) => self.apply_session_command(meta, command),
            CommandRef::ZooKeeper(ZkCommandRef::Handshake(handshake)) => {
                Response::Session(self.apply_handshake(meta, handshake))
            }
            CommandRef::ZooKeeper(ZkCommandRef::Write(write)) => {
                let Some(IssuingSession { session, .. }) = issuer else {
                    return Response::Session(Err(SessionError::Denied));
                };
                let mut tree = AuthorizedTree::new(self, Principal::Writer(write.ids));
                Response::ZooKeeper(ZkResponse::Written(tree.apply_zk_write(meta, &write, session)))
            }
        }
    }

    /// Answers a query. `principal` applies only to native queries: the others contain their own.
    pub(super) fn answer(&self, query: &Query, principal: Principal<'_>) -> Response {
        let tree = AuthorizedTree::new(self, principal);
        match query {
            Query::Get { path } => {
                tree.get(path).map_or(Response::PermissionDenied, Response::KeyValue)
            }
            Query::List { path, recursive, after, limit, with_values } => {
                match tree.list(path, *recursive, after.as_ref(), *limit, *with_values) {
                    Ok(page) => Response::List(Some(page)),
                    Err(CommandError::NotFound) => Response::List(None),
                    Err(_) => Response::PermissionDenied,
                }
            }
            Query::Watch { watch, after } => Response::Changes(self.changes_since(watch, *after)),
            Query::Session(attachment) => self.query_session(*attachment),
            Query::Sessions { after, limit } => self.list_sessions(*after, *limit),
            Query::Access(_) | Query::AsCaller(..) => Response::PermissionDenied, // PLACEHOLDER
            Query::ZooKeeper(query) => self.answer_zk_query(query),
        }
    }

    /// Answers a native query without checking ACLs. Only for tools that have the files of the
    /// state anyway: never pass the query of a client.
    #[doc(hidden)]
    pub fn query_ignoring_acls(&self, query: &Query) -> Response {
        self.answer(query, Principal::System)
    }

    /// The ACL of a key, without a check of permissions. `None` if the key does not exist.
    #[doc(hidden)]
    pub fn acl(&self, path: &Path) -> Option<Acl> {
        let tree = AuthorizedTree::new(self, Principal::System);
        tree.read_acl(&path.to_key()).ok().map(|(acl, _)| acl)
    }
}
