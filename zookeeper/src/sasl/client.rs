//! The client's side of an exchange.

use super::directives::{Directives, MalformedToken, write_quoted};
use super::hashes::{DIGEST_URI, NONCE_COUNT, ProofInput, QOP, hex, latin1_or_utf8, password_hash};
use crate::digest::is_same_secret;
use std::fmt;

/// A client's answer to the challenge of SASL DIGEST-MD5.
///
/// Send [`Request::Sasl`](crate::client::Request::Sasl) with an empty token to get the challenge.
/// Then send [`Self::token`], and pass the token of its reply to [`Self::verify_server`].
pub struct SaslProof {
    token: Vec<u8>,
    server_proof: String,
}

/// The reason why a client abandons an exchange.
#[derive(Clone, Copy, PartialEq, Eq, Debug)]
#[non_exhaustive]
pub enum SaslClientError {
    /// The server's first token is not a challenge of DIGEST-MD5.
    InvalidChallenge,
    /// The server's second token does not prove that it knows the password.
    WrongServerProof,
}

impl SaslProof {
    /// Answers a challenge. `client_nonce` must be random.
    pub fn new(
        challenge: &[u8],
        user: &str,
        password: &str,
        client_nonce: [u8; 16],
    ) -> Result<Self, SaslClientError> {
        let invalid = |MalformedToken| SaslClientError::InvalidChallenge;
        let directives = Directives::parse(challenge).map_err(invalid)?;
        let nonce = directives.required("nonce").map_err(invalid)?;
        let realm = directives.all("realm").next().unwrap_or_default();
        let client_nonce = hex(&client_nonce);
        let input = ProofInput {
            nonce,
            client_nonce: client_nonce.as_bytes(),
            digest_uri: DIGEST_URI.as_bytes(),
            authorization_id: None,
        };
        let password_hash = password_hash(&latin1_or_utf8(user), realm, &latin1_or_utf8(password));

        let mut token = Vec::new();
        write_quoted(&mut token, "username", user.as_bytes());
        write_quoted(&mut token, "realm", realm);
        write_quoted(&mut token, "nonce", nonce);
        write_quoted(&mut token, "cnonce", input.client_nonce);
        write_quoted(&mut token, "digest-uri", input.digest_uri);
        let proof = input.client_proof(&password_hash);
        token.extend(format!("charset=utf-8,nc={NONCE_COUNT},qop={QOP},response={proof}").bytes());
        Ok(Self { token, server_proof: input.server_proof(&password_hash) })
    }

    /// The client's second token.
    pub fn token(&self) -> &[u8] {
        &self.token
    }

    /// Checks the server's second token.
    pub fn verify_server(&self, token: &[u8]) -> Result<(), SaslClientError> {
        let wrong = |MalformedToken| SaslClientError::WrongServerProof;
        let directives = Directives::parse(token).map_err(wrong)?;
        let proof = directives.required("rspauth").map_err(wrong)?;
        if !is_same_secret(proof, self.server_proof.as_bytes()) {
            return Err(SaslClientError::WrongServerProof);
        }
        Ok(())
    }
}

/// Leaves out the proofs, from which a weak password could be found.
impl fmt::Debug for SaslProof {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.debug_struct("SaslProof").finish_non_exhaustive()
    }
}

impl fmt::Display for SaslClientError {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.write_str(match self {
            Self::InvalidChallenge => {
                "the server's SASL challenge is not one of DIGEST-MD5, the only supported \
                 mechanism; use other credentials"
            }
            Self::WrongServerProof => {
                "the server did not prove that it knows the SASL password; check its address"
            }
        })
    }
}

impl std::error::Error for SaslClientError {}
