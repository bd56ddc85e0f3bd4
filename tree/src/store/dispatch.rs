//! Passes each command and query to the code that executes it, with the permissions of its sender.

use super::access::checker::RoleChecker;
use super::codec::command::{self, CommandRef};
use super::codec::zookeeper::ZkCommandRef;
use super::session::record::IssuingSession;
use super::tree::Store;
use super::tree::access::{AuthorizedTree, Principal};
use super::watch::history::MAX_EVENTS_PER_ENTRY;
use crate::api::{
    ACCESS_FEATURE_LEVEL, AccessError, AccessResponse, Acl, AclDenial, CallerId, CommandError,
    Page, Path, Query, Response, SessionError, ZkResponse,
};
use alloc::boxed::Box;
use zabkeeper_core::types::EntryMeta;

impl Store {
    /// Applies a committed command, and returns its result. `meta` is the revision and time of the
    /// command's log entry. This release must
    /// [support](zabkeeper_core::replica::application::Application::supports) the command.
    pub fn apply_command(&mut self, meta: EntryMeta, command: &[u8]) -> Response {
        debug_assert!(meta.revision > self.last_revision, "entries are applied in their order");
        self.last_revision = meta.revision;
        self.history.last_entry_time = meta.time;
        self.apply_cost_in_nodes = 1;
        self.suffix_search_skip_count = 0;
        self.duplicate_of_revision = None;
        self.acl_denial = None;
        self.effects.clear();
        self.changed_acls.clear();
        self.effects.shrink_to(MAX_EVENTS_PER_ENTRY);
        // Without a caller, no command writes anything that older releases cannot read.
        let has_callers = self.feature_level >= ACCESS_FEATURE_LEVEL;
        let sender =
            if has_callers { self.valid_caller(command) } else { Some(CallerId::Anonymous) };
        let Some(caller) = sender else { return revoked_credential_response() };
        mutant!(FullDiskSkipsAccessCheck: caller = self.caller_on_full_disk_path(caller, command));
        let roles = RoleChecker::new(caller);
        let response = match command::decode_trusted(command) {
            Ok((None, decoded)) => self.dispatch(meta, &roles, decoded, None),
            Ok((Some(seq), decoded)) => self.apply_sequenced(meta, &roles, seq, decoded),
            // A replica never logs a command that its release does not support: see
            // `zab::CommandFilter`.
            Err(_) => unreachable!("a command was committed that this release does not know"),
        };
        self.remove_unused_acls();
        roles.finish(response, &mut self.acl_denial)
    }

    /// The sender of a command. `None` if its credential is no longer valid.
    #[inline]
    pub(super) fn valid_caller(&self, command: &[u8]) -> Option<CallerId> {
        let (caller, credential, _) = command::split_sender(command);
        credential.is_none_or(|credential| self.access().is_valid(credential)).then_some(caller)
    }

    pub(super) fn dispatch(
        &mut self,
        meta: EntryMeta,
        roles: &RoleChecker,
        decoded: CommandRef<'_>,
        issuer: Option<IssuingSession>,
    ) -> Response {
        let native = self.native_principal(roles.caller());
        match decoded {
            CommandRef::Key(path, op) => {
                let mut tree = AuthorizedTree::new(self, roles, native);
                Response::Written(tree.apply_key_op(meta, path, op))
            }
            CommandRef::Txn(txn) => {
                let mut tree = AuthorizedTree::new(self, roles, native);
                Response::Txn(tree.apply_txn(meta, &txn, issuer))
            }
            CommandRef::Expiry(txn) => {
                let roles = RoleChecker::new(CallerId::Process);
                let mut tree = AuthorizedTree::new(self, &roles, Principal::System);
                Response::Txn(tree.apply_txn(meta, &txn, None))
            }
            CommandRef::Undelete(keys) => Response::Undeleted(self.apply_undelete(meta, &keys)),
            CommandRef::Session(command) => self.apply_session_command(meta, roles, command),
            CommandRef::Access(command) => self.apply_access_command(meta, roles, command.decode()),
            CommandRef::ZooKeeper(ZkCommandRef::Handshake(handshake)) => {
                self.apply_handshake(meta, roles, handshake)
            }
            CommandRef::ZooKeeper(ZkCommandRef::Write(write)) => {
                let Some(IssuingSession { session, .. }) = issuer else {
                    return Response::Session(Err(SessionError::Denied));
                };
                let mut tree = AuthorizedTree::new(self, roles, Principal::Writer(write.ids));
                Response::ZooKeeper(ZkResponse::Written(tree.apply_zk_write(meta, &write, session)))
            }
        }
    }

    /// The identity that ACLs see in a native request.
    #[inline]
    pub(super) fn native_principal(&self, caller: CallerId) -> Principal<'static> {
        if self.has_acls() && self.access().bypasses_acls(caller) {
            Principal::System
        } else {
            Principal::Anyone
        }
    }

    /// Answers a query with the permissions of its sender. Sets `acl_denial` if an ACL refuses it.
    pub(super) fn answer(
        &self,
        query: &Query,
        acl_denial: &mut Option<Box<AclDenial>>,
    ) -> Response {
        if let Query::WithCredential(credential, _) = query
            && !self.access().is_valid(*credential)
        {
            return revoked_credential_response();
        }
        let (caller, query) = query.split_caller();
        let roles = RoleChecker::new(caller);
        let response = self.answer_as(query, &roles, self.native_principal(caller));
        roles.finish(response, acl_denial)
    }

    /// `principal` applies only to native queries: the others contain their own.
    pub(super) fn answer_as(
        &self,
        query: &Query,
        roles: &RoleChecker,
        principal: Principal<'_>,
    ) -> Response {
        let tree = AuthorizedTree::new(self, roles, principal);
        match query {
            Query::Get { path } => {
                tree.get(path).map_or(Response::PermissionDenied, Response::KeyValue)
            }
            Query::List { path, recursive, after, limit, with_values } => {
                page_response(tree.list(path, *recursive, after.as_ref(), *limit, *with_values))
            }
            Query::PartialList { path, recursive, after, limit, with_values } => page_response(
                tree.list_partially(path, *recursive, after.as_ref(), *limit, *with_values),
            ),
            Query::SessionKeys { session, path, after, limit } => {
                page_response(tree.list_session_keys(*session, path, after.as_ref(), *limit))
            }
            Query::Acl { path } => match tree.read_acl(&path.to_key()) {
                Ok((acl, _)) => Response::Acl(Some(match principal {
                    Principal::System => acl.with_masked_digests(),
                    _ => acl.with_masked_digest_users(),
                })),
                Err(CommandError::NotFound) => Response::Acl(None),
                Err(_) => Response::PermissionDenied,
            },
            Query::Watch { watch, after } => self
                .changes_since(roles, principal, watch, *after)
                .map_or(Response::PermissionDenied, Response::Changes),
            Query::Session(attachment) => self.query_session(roles, *attachment),
            Query::Sessions { after, limit } => self.list_sessions(roles, *after, *limit),
            Query::ZooKeeper(query) => self.answer_zk_query(roles, query),
            Query::Access(query) => match self
                .access()
                .answer(roles, query, |permission, path| self.refusing_keys(permission, path))
            {
                Ok(response) => Response::Access(Box::new(response)),
                Err(_) => Response::PermissionDenied,
            },
            // A query has only one sender.
            Query::AsCaller(..) | Query::WithCredential(..) => Response::PermissionDenied,
        }
    }

    /// Answers a native query without checking roles and ACLs. Only for tools that have the files
    /// of the state anyway: never pass the query of a client.
    #[doc(hidden)]
    pub fn query_ignoring_acls(&self, query: &Query) -> Response {
        let roles = RoleChecker::new(CallerId::Process);
        self.answer_as(query.split_caller().1, &roles, Principal::System)
    }

    /// The ACL of a key, without a check of permissions. `None` if the key does not exist.
    #[doc(hidden)]
    pub fn acl(&self, path: &Path) -> Option<Acl> {
        let roles = RoleChecker::new(CallerId::Process);
        let tree = AuthorizedTree::new(self, &roles, Principal::System);
        tree.read_acl(&path.to_key()).ok().map(|(acl, _)| acl)
    }
}

fn page_response(page: Result<Page, CommandError>) -> Response {
    match page {
        Ok(page) => Response::List(Some(page)),
        Err(CommandError::NotFound) => Response::List(None),
        Err(_) => Response::PermissionDenied,
    }
}

/// The service turns this into the refusal that it would have sent, had it known of the revocation.
#[cold]
fn revoked_credential_response() -> Response {
    Response::Access(Box::new(AccessResponse::Failed(AccessError::UnknownCredentials)))
}
