//! The identity and caller of a connection, and the reason to refuse its requests, if any.

use crate::api::{
    AccessMode, AccessName, CallerId, Credential, Refusal, TokenDigest, VerifiedIdentity,
};
use crate::store::AccessTable;

/// Each unknown token costs a linearizable read.
const MAX_UNKNOWN_TOKENS_PER_CONN: u8 = 3;

/// The settings and replicated values on which the decisions for all connections depend.
#[derive(Clone, Copy, PartialEq, Eq, Debug, Default)]
pub(crate) struct AccessPolicy {
    pub(crate) requires_authentication: bool,
    pub(crate) mode: AccessMode,
    /// True from [`ACCESS_FEATURE_LEVEL`](crate::api::ACCESS_FEATURE_LEVEL) on.
    pub(crate) supports_users: bool,
}

impl AccessPolicy {
    pub(crate) fn is_enforced(self) -> bool {
        self.mode == AccessMode::On
    }
}

#[derive(Clone, Debug, Default)]
pub(crate) struct ConnAccess {
    is_encrypted: bool,
    identity: VerifiedIdentity,
    caller: CallerId,
    credential: Option<Credential>,
    name: Option<AccessName>,
    /// The reply to every request, while the client may do nothing.
    refusal: Option<Refusal>,
    /// True if the node's state may be too old to know the user, and no linearizable read has
    /// ruled that out.
    needs_lookup: bool,
    unknown_token_count: u8,
}

impl ConnAccess {
    pub(crate) const fn is_encrypted(&self) -> bool {
        self.is_encrypted
    }

    pub(crate) const fn identity(&self) -> &VerifiedIdentity {
        &self.identity
    }

    pub(crate) const fn caller(&self) -> CallerId {
        self.caller
    }

    pub(crate) const fn credential(&self) -> Option<Credential> {
        self.credential
    }

    pub(crate) const fn name(&self) -> Option<&AccessName> {
        self.name.as_ref()
    }

    pub(crate) const fn refusal(&self) -> Option<Refusal> {
        self.refusal
    }

    pub(crate) const fn needs_lookup(&self) -> bool {
        self.needs_lookup
    }

    pub(crate) const fn on_looked_up(&mut self) {
        self.needs_lookup = false;
    }

    /// Like all changes of the identity, this takes effect with [`Self::resolve`].
    pub(crate) fn set_tls_identity(&mut self, identity: VerifiedIdentity) {
        self.is_encrypted = true;
        self.needs_lookup = identity != VerifiedIdentity::Anonymous;
        self.identity = identity;
    }

    /// ZooKeeper's clients need no lookup: they retry by themselves if a node closes the connection.
    pub(crate) const fn mark_encrypted(&mut self) {
        self.is_encrypted = true;
    }

    pub(crate) fn set_zookeeper_identity(&mut self, identity: VerifiedIdentity) {
        self.identity = identity;
    }

    /// Returns false if the client has tried too many unknown tokens.
    pub(crate) fn try_token(&mut self, digest: TokenDigest, table: &AccessTable) -> bool {
        if self.unknown_token_count >= MAX_UNKNOWN_TOKENS_PER_CONN {
            return false;
        }
        self.set_tls_identity(VerifiedIdentity::TokenDigest(digest));
        if table.authenticate(&self.identity).is_err() {
            self.unknown_token_count += 1;
        }
        true
    }

    /// Finds the caller for the identity.
    pub(crate) fn resolve(&mut self, table: &AccessTable, policy: AccessPolicy) {
        let authentication = table.authenticate(&self.identity);
        let is_valid = authentication.is_ok();
        let authentication = authentication.unwrap_or_default();
        self.caller = authentication.caller;
        self.credential = table.credential_of(&self.identity);
        self.name = authentication.name;
        if self.caller != CallerId::Anonymous && policy.supports_users {
            self.needs_lookup = false;
        }
        self.refusal = self.find_refusal(is_valid, policy);
    }

    fn find_refusal(&self, is_valid: bool, policy: AccessPolicy) -> Option<Refusal> {
        if policy.requires_authentication && !self.is_encrypted {
            return Some(Refusal::TlsRequired);
        }
        let needs_credentials = policy.requires_authentication || policy.is_enforced();
        if !is_valid || needs_credentials && self.identity == VerifiedIdentity::Anonymous {
            return Some(Refusal::AuthenticationRequired);
        }
        let lacks_user = policy.is_enforced() && self.caller == CallerId::Anonymous;
        lacks_user.then_some(Refusal::PermissionDenied)
    }
}
