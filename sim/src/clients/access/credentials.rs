//! What clients present to a node. TLS itself is not simulated: the service receives the identity
//! that the runtime would have verified.

use zabkeeper_tree::api::{AccessName, Token, TokenDigest, VerifiedIdentity};

/// The user of the production clients that are not `admin`. Its permissions change, but it is never
/// deleted.
pub(crate) const APPLICATION_USER: &str = "application";
/// The same for the ZooKeeper port.
pub(crate) const ZOOKEEPER_USER: &str = "zookeeper";

#[derive(Clone, Debug, Default)]
pub(crate) struct Credentials {
    /// `None` for a connection in plain text.
    pub(crate) certificate: Option<VerifiedIdentity>,
    pub(crate) token: Option<Token>,
}

impl Credentials {
    pub(crate) const fn with_certificate(identity: VerifiedIdentity) -> Self {
        Self { certificate: Some(identity), token: None }
    }

    /// The identity that the client proves. `None` for a token in plain text, which is refused.
    pub(crate) fn identity(&self) -> Option<VerifiedIdentity> {
        match (&self.certificate, &self.token) {
            (None, Some(_)) => None,
            (Some(_), Some(token)) => Some(VerifiedIdentity::TokenDigest(digest_token(token))),
            (certificate, None) => Some(certificate.clone().unwrap_or_default()),
        }
    }
}

/// Stands in for SHA-256. It is reversible, so that clients can find valid tokens in the model.
pub(crate) fn digest_token(token: &Token) -> TokenDigest {
    TokenDigest::new(token.reveal().map(|byte| !byte))
}

pub(super) fn token_with_digest(digest: &TokenDigest) -> Token {
    Token::new(digest.reveal().map(|byte| !byte))
}

pub(crate) fn access_name(text: &str) -> AccessName {
    AccessName::parse(text).expect("a DNS label")
}
