//! The token with which the owner of a data directory can undelete keys, download a backup, read
//! keys over HTTP, measure the load, and pass `AnonymousAccess`. Setting `AdminTokenFile` instead
//! would need a restart during an incident.
//!
//! A command that knows only the admin port learns the data directory from the port's refusal. Any
//! local program could listen there and name the directory of a real node, so the command sends the
//! token only to a port that has proven that it knows the token already.

use base64::Engine;
use base64::engine::general_purpose::STANDARD;
use rand::distr::{Alphanumeric, SampleString};
use ring::hmac;
use rustix::fs::{Mode, OFlags};
use std::fmt;
use std::fs::{self, File};
use std::io::{self, Read, Write};
use std::net::SocketAddr;
use std::os::unix::fs::OpenOptionsExt;
use std::path::Path;
use std::sync::OnceLock;
use subtle::ConstantTimeEq;
use zabkeeper_tree::api::Token;

/// The name of the token's file in the data directory.
pub const UNDELETE_TOKEN_FILE: &str = "undelete-token";

/// The HTTP header with a random text, for which a refusal contains a proof of the token.
#[doc(hidden)]
pub const CHALLENGE_HEADER: &str = "zabkeeper-challenge";

/// Tells this token from those of users, and from that of release 0.4.0, which the native port
/// would refuse.
const PREFIX: &str = "owner-";
/// The size of a token in the native protocol.
const TOKEN_BYTES: usize = 32;

/// The token of the node in `data_dir`, if this user can read it.
#[doc(hidden)]
pub fn read_undelete_token(data_dir: &Path) -> Option<Token> {
    let mut bytes = [0; TOKEN_BYTES];
    // A stranger may have named the directory, and put a pipe or a link to a device there.
    let flags = OFlags::RDONLY | OFlags::CLOEXEC | OFlags::NOFOLLOW | OFlags::NONBLOCK;
    let file = rustix::fs::open(data_dir.join(UNDELETE_TOKEN_FILE), flags, Mode::empty()).ok()?;
    File::from(file).read_exact(&mut bytes).ok()?;
    UndeleteToken::has_format(&bytes).then(|| Token::new(bytes))
}

/// True if `proof` answers `challenge`, and comes from a holder of `token` that listens at `addr`.
#[doc(hidden)]
pub fn is_token_proof(proof: &str, token: &Token, challenge: &[u8], addr: SocketAddr) -> bool {
    compute_proof(token.reveal(), challenge, addr).as_bytes().ct_eq(proof.as_bytes()).into()
}

/// With the address in it, a proof is useless to a program that relays it from another port.
fn compute_proof(token: &[u8], challenge: &[u8], addr: SocketAddr) -> String {
    let addr = format!("{} {} ", addr.ip().to_canonical(), addr.port());
    let key = hmac::Key::new(hmac::HMAC_SHA256, token);
    STANDARD.encode(hmac::sign(&key, &[addr.as_bytes(), challenge].concat()))
}

/// Each start has a new token, so a copy of the directory grants nothing for long.
#[derive(Default)]
pub(crate) struct UndeleteToken(OnceLock<String>);

impl UndeleteToken {
    /// Further calls have no effect.
    pub(crate) fn issue(&self, data_dir: &Path) {
        self.0.get_or_init(|| {
            let random = Alphanumeric.sample_string(&mut rand::rng(), TOKEN_BYTES - PREFIX.len());
            let token = format!("{PREFIX}{random}");
            let file = data_dir.join(UNDELETE_TOKEN_FILE);
            if let Err(error) = write_private_file(&file, &token) {
                let file = file.display();
                log::warn!(
                    "cannot write {file}: {error}; run `backup`, `du`, `top` and `undelete` on another \
                     node"
                );
            }
            token
        });
    }

    /// Writes the file again if another program has deleted it.
    pub(crate) fn restore_file(&self, data_dir: &Path) {
        let file = data_dir.join(UNDELETE_TOKEN_FILE);
        if let Some(token) = self.0.get().filter(|_| !file.exists()) {
            // After a failure, the next refusal tries again.
            let _ = write_private_file(&file, token);
        }
    }

    pub(crate) fn has_format(token: &[u8]) -> bool {
        token.starts_with(PREFIX.as_bytes())
    }

    /// The proof for a client that has sent `challenge` to `addr`. `None` before [`Self::issue`].
    pub(crate) fn prove(&self, challenge: &[u8], addr: SocketAddr) -> Option<String> {
        Some(compute_proof(self.0.get()?.as_bytes(), challenge, addr))
    }

    pub(crate) fn matches(&self, presented: &[u8]) -> bool {
        self.0.get().is_some_and(|token| token.as_bytes().ct_eq(presented).into())
    }
}

impl fmt::Debug for UndeleteToken {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.debug_struct("UndeleteToken").finish_non_exhaustive()
    }
}

fn write_private_file(file: &Path, line: &str) -> io::Result<()> {
    // An existing file may be a link, or readable by others. If it stays, the next step fails.
    let _ = fs::remove_file(file);
    writeln!(File::options().write(true).create_new(true).mode(0o600).open(file)?, "{line}")
}
