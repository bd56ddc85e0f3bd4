//! Tokens, verified identities, and the callers that these resolve to.

use super::name::AccessName;
use alloc::string::String;
use alloc::vec::Vec;
use core::fmt;
use core::hash::{Hash, Hasher};
use zabkeeper_core::types::Revision;

/// Size of a token and of its digest, in bytes.
pub const TOKEN_BYTES: usize = 32;

/// Bytes that are compared in constant time, and never displayed.
#[derive(Clone, Copy)]
struct ConcealedBytes([u8; TOKEN_BYTES]);

impl PartialEq for ConcealedBytes {
    fn eq(&self, other: &Self) -> bool {
        let differences = self.0.iter().zip(other.0).fold(0, |sum, (a, b)| sum | (a ^ b));
        core::hint::black_box(differences) == 0
    }
}

impl Eq for ConcealedBytes {}

impl Hash for ConcealedBytes {
    fn hash<H: Hasher>(&self, state: &mut H) {
        self.0.hash(state);
    }
}

impl fmt::Debug for ConcealedBytes {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.write_str("..")
    }
}

/// Random bytes with which a client authenticates as a user.
#[derive(Clone, Copy, PartialEq, Eq, Hash, Debug)]
pub struct Token(ConcealedBytes);

impl Token {
    /// Creates a token from random bytes.
    pub const fn new(bytes: [u8; TOKEN_BYTES]) -> Self {
        Self(ConcealedBytes(bytes))
    }

    /// Returns the bytes of the token, to send or hash them.
    pub const fn reveal(&self) -> &[u8; TOKEN_BYTES] {
        &self.0.0
    }
}

/// The SHA-256 of a [`Token`]. The runtime computes it.
#[derive(Clone, Copy, PartialEq, Eq, Hash, Debug)]
pub struct TokenDigest(ConcealedBytes);

impl TokenDigest {
    /// Wraps the result of the hash function.
    pub const fn new(bytes: [u8; TOKEN_BYTES]) -> Self {
        Self(ConcealedBytes(bytes))
    }

    /// Returns the bytes of the digest, to send or store them.
    pub const fn reveal(&self) -> &[u8; TOKEN_BYTES] {
        &self.0.0
    }
}

/// What the runtime has verified about the other end of a connection.
#[derive(Clone, PartialEq, Eq, Hash, Debug, Default)]
#[non_exhaustive]
pub enum VerifiedIdentity {
    /// No certificate and no token.
    #[default]
    Anonymous,
    /// A certificate of a node of this ensemble.
    Node,
    /// A certificate for `admin`, or with a name that is configured as an admin's.
    Admin,
    /// A certificate for this user of the ensemble. The user may have no record yet.
    UserName(AccessName),
    /// The DNS and URI names of another valid certificate. Exactly one user must list one of them.
    CertificateNames(Vec<String>),
    /// A token, which is valid if a user has this digest.
    TokenDigest(TokenDigest),
}

/// Identifies a user. It is the revision that created the user, so it is never reused.
#[derive(Clone, Copy, PartialEq, Eq, PartialOrd, Ord, Hash, Debug)]
pub struct UserId(pub Revision);

/// The sender of a request, as access control sees it.
#[derive(Clone, Copy, PartialEq, Eq, PartialOrd, Ord, Hash, Debug, Default)]
#[non_exhaustive]
pub enum CallerId {
    /// A client that is no user. It has no permissions.
    #[default]
    Anonymous,
    /// Another node. It may send the requests of operators, but has no permissions on keys.
    Node,
    /// `admin`. It has all permissions, and ACLs do not apply to its native requests.
    Admin,
    /// The process of the node itself. It has all permissions, but ACLs apply to it.
    Process,
    /// A user with the permissions of its roles.
    User(UserId),
}

/// A revocable credential with which a user has authenticated. A request carries it, because the
/// node that accepts the request may not know of a revocation yet.
#[derive(Clone, Copy, PartialEq, Eq, Hash, Debug)]
#[allow(missing_docs, reason = "the names describe the fields")]
#[non_exhaustive]
pub enum Credential {
    /// A token of the user.
    Token { user: UserId, token_id: Revision },
    /// One of the user's certificate names. `revision` has created the user, or has last removed
    /// one of its names.
    CertificateNames { user: UserId, revision: Revision },
}

impl Credential {
    /// The user to whom the credential belongs.
    pub const fn caller(self) -> CallerId {
        let (Self::Token { user, .. } | Self::CertificateNames { user, .. }) = self;
        CallerId::User(user)
    }
}
