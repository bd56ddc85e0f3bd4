//! The server's side of an exchange.

use super::directives::{Directives, MalformedToken};
use super::hashes::{DIGEST_URI, NONCE_COUNT, ProofInput, QOP, REALM};
use super::users::SaslUsers;
use crate::digest::is_same_secret;
use base64::prelude::{BASE64_STANDARD, Engine};
use sha1::{Digest, Sha1};
use std::{fmt, mem};
use zabkeeper_tree::api::Secret;

/// The first byte of the initial token of GSS-API (RFC 2743, section 3.1).
const GSSAPI_TOKEN_TAG: u8 = 0x60;

/// The state of a connection's only exchange.
pub(crate) enum SaslServer {
    Initial { nonce_seed: Secret },
    AwaitingProof { nonce: String },
    Finished,
}

/// The result of a valid token.
pub struct SaslStep {
    /// The server's answer. `None` is sent as a null token.
    pub reply_token: Option<Vec<u8>>,
    /// The authenticated user, once the exchange is complete.
    pub user: Option<String>,
}

/// Why a SASL exchange has failed. This is for the server's log: clients cannot tell the reasons
/// apart.
#[derive(Clone, PartialEq, Eq, Debug)]
#[non_exhaustive]
pub enum SaslFailure {
    /// The server has no users.
    NotConfigured,
    /// The client uses the mechanism GSSAPI, and the server has no keytab.
    Kerberos,
    /// A Kerberos token is refused for this reason.
    KerberosRefused(String),
    /// A token does not follow RFC 2831, or comes at the wrong time.
    InvalidToken,
    /// The directive with this name has a value that the server has not offered.
    WrongDirective(&'static str),
    /// The name is not kept, because it may be a misplaced password.
    UnknownUser,
    /// The proof for this user is wrong.
    WrongPassword(String),
}

impl SaslServer {
    /// `nonce_seed` must be random, and new for each connection. The nonce does not reveal it.
    pub(crate) const fn new(nonce_seed: Secret) -> Self {
        Self::Initial { nonce_seed }
    }

    /// Returns true, and accepts no further tokens, if the client begins with GSSAPI.
    pub(crate) fn yield_to_gssapi(&mut self, token: &[u8]) -> bool {
        let is_gssapi =
            matches!(self, Self::Initial { .. }) && token.first() == Some(&GSSAPI_TOKEN_TAG);
        if is_gssapi {
            *self = Self::Finished;
        }
        is_gssapi
    }

    pub(crate) fn step(
        &mut self,
        token: &[u8],
        users: Option<&SaslUsers>,
    ) -> Result<SaslStep, SaslFailure> {
        if self.yield_to_gssapi(token) {
            return Err(SaslFailure::Kerberos);
        }
        let state = mem::replace(self, Self::Finished);
        let users = users.ok_or(SaslFailure::NotConfigured)?;
        match state {
            // A client may try to reuse an earlier nonce. RFC 2831 answers that with a challenge.
            Self::Initial { nonce_seed } => {
                let nonce = BASE64_STANDARD.encode(Sha1::digest(nonce_seed.reveal()));
                let reply_token =
                    format!(r#"realm="{REALM}",nonce="{nonce}",charset=utf-8,algorithm=md5-sess"#);
                *self = Self::AwaitingProof { nonce };
                Ok(SaslStep { reply_token: Some(reply_token.into()), user: None })
            }
            Self::AwaitingProof { nonce } => verify(&Directives::parse(token)?, &nonce, users),
            Self::Finished => Err(SaslFailure::InvalidToken),
        }
    }
}

fn verify(token: &Directives<'_>, nonce: &str, users: &SaslUsers) -> Result<SaslStep, SaslFailure> {
    check_offered_values(token, nonce)?;
    let input = ProofInput {
        nonce: nonce.as_bytes(),
        client_nonce: token.required("cnonce")?,
        digest_uri: token.required("digest-uri")?,
        authorization_id: token.optional("authzid")?,
    };
    let user = decode_user(token.required("username")?);
    let proof = token.required("response")?;

    // An unknown user takes the same steps, so that the time does not reveal which users exist.
    let known_hashes = users.password_hashes(&user);
    let mut matching_hash = None;
    for hash in known_hashes.unwrap_or([Secret::new([0; Secret::BYTES]); 2]) {
        if is_same_secret(proof, input.client_proof(&hash).as_bytes()) {
            matching_hash = Some(hash);
        }
    }
    match (known_hashes, matching_hash) {
        (None, _) => Err(SaslFailure::UnknownUser),
        (Some(_), None) => Err(SaslFailure::WrongPassword(user)),
        (Some(_), Some(hash)) => {
            let reply_token = format!("rspauth={}", input.server_proof(&hash));
            Ok(SaslStep { reply_token: Some(reply_token.into()), user: Some(user) })
        }
    }
}

fn check_offered_values(token: &Directives<'_>, nonce: &str) -> Result<(), SaslFailure> {
    for (name, offered) in [("realm", REALM), ("nonce", nonce)] {
        if token.optional(name)? != Some(offered.as_bytes()) {
            return Err(SaslFailure::WrongDirective(name));
        }
    }
    let offers =
        [("nc", NONCE_COUNT), ("qop", QOP), ("charset", "utf-8"), ("digest-uri", DIGEST_URI)];
    for (name, offered) in offers {
        if token.optional(name)?.is_some_and(|it| !it.eq_ignore_ascii_case(offered.as_bytes())) {
            return Err(SaslFailure::WrongDirective(name));
        }
    }
    Ok(())
}

/// RFC 2831 prescribes ISO-8859-1 unless the token says `charset=utf-8`. But kazoo sends UTF-8
/// without saying so, and Java's server accepts that.
fn decode_user(name: &[u8]) -> String {
    match str::from_utf8(name) {
        Ok(name) => name.to_owned(),
        Err(_) => name.iter().copied().map(char::from).collect(),
    }
}

impl From<MalformedToken> for SaslFailure {
    fn from(_: MalformedToken) -> Self {
        Self::InvalidToken
    }
}

impl fmt::Display for SaslFailure {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        match self {
            Self::NotConfigured => f.write_str(
                "it uses SASL with a password, and this node has no SASL users; set \
                 ZooKeeper.SaslUsersFile, or change the client's login",
            ),
            Self::Kerberos => f.write_str(
                "it uses SASL with GSSAPI, and this node has no keytab; set ZooKeeper.Kerberos",
            ),
            Self::KerberosRefused(reason) => write!(f, "its Kerberos login has failed: {reason}"),
            Self::InvalidToken => f.write_str(
                "its SASL token is malformed or unexpected; use the mechanism DIGEST-MD5",
            ),
            Self::WrongDirective(name) => write!(
                f,
                "its SASL token has a wrong {name}; use the realm {REALM}, the digest-uri \
                 {DIGEST_URI} and the qop {QOP}"
            ),
            Self::UnknownUser => f.write_str(
                "its SASL user is unknown; correct the name, or add it to ZooKeeper.SaslUsersFile \
                 or the JAAS file",
            ),
            Self::WrongPassword(user) => write!(
                f,
                "its password for the SASL user {user} is wrong; see ZooKeeper.SaslUsersFile or \
                 the JAAS file"
            ),
        }
    }
}
