//! The options for credentials and TLS. Secrets come from files or variables, because other users
//! of the machine can see the arguments of a process.

use super::tls::{TlsFiles, TlsOptions};
use crate::exit::{Failure, unreadable_file_error};
use crate::options::{DEFAULT_TIMEOUT, TIMEOUT_ENV_VAR};
use crate::{duration, env};
use clap::Args;
use std::fs::File;
use std::io::Read;
use std::path::{Path, PathBuf};
use std::time::Duration;
use zabkeeper_runtime_mio::text;

/// Indexes into the following lists of names.
const ALL_SIDES: usize = 0;
pub(crate) const SIDE_A: usize = 1;
pub(crate) const SIDE_B: usize = 2;

const DIGEST_FILE: [&str; 3] = ["digest-file", "a-digest-file", "b-digest-file"];
const SASL_FILE: [&str; 3] = ["sasl-file", "a-sasl-file", "b-sasl-file"];
const TLS_CA: [&str; 3] = ["tls-ca", "a-tls-ca", "b-tls-ca"];
const TLS_CERT: [&str; 3] = ["tls-cert", "a-tls-cert", "b-tls-cert"];
const TLS_KEY: [&str; 3] = ["tls-key", "a-tls-key", "b-tls-key"];
const TLS_SERVER_NAME: [&str; 3] = ["tls-server-name", "a-tls-server-name", "b-tls-server-name"];
const ENV_VAR_SUFFIX: [&str; 3] = ["", "_A", "_B"];

const DIGEST_ENV_VAR: &str = "ZABKEEPER_ZOOKEEPER_DIGEST";
const SASL_ENV_VAR: &str = "ZABKEEPER_ZOOKEEPER_SASL";

const MAX_LOGIN_BYTES: usize = 4 << 10;
const LINE_ENDS: &[char] = &['\r', '\n'];
const ASCII_WHITESPACE: &[char] = &['\r', '\n', ' ', '\t', '\x0c'];

/// The options for all servers that a command connects to.
#[derive(Args, Debug)]
#[command(next_help_heading = "Connection")]
pub(crate) struct RemoteArgs {
    #[command(flatten)]
    security: SecurityArgs<ALL_SIDES>,
    /// Time limit for connecting, and for each reply
    /// [default: the variable ZABKEEPER_TIMEOUT, or 10s]
    #[arg(long, value_name = "TIME", value_parser = duration::parse_timeout)]
    timeout: Option<Duration>,
}

/// The help shows these options once, without the prefix of a side.
#[derive(Args, Debug)]
#[group(skip)]
pub(crate) struct SecurityArgs<const SIDE: usize> {
    /// A file with USER:PASSWORD for the scheme digest
    /// [default: the text of the variable ZABKEEPER_ZOOKEEPER_DIGEST]
    #[arg(id = DIGEST_FILE[SIDE], long = DIGEST_FILE[SIDE])]
    #[arg(value_name = "FILE", hide = SIDE != ALL_SIDES)]
    digest_file: Option<PathBuf>,
    /// A file with USER:PASSWORD for SASL DIGEST-MD5
    /// [default: the text of the variable ZABKEEPER_ZOOKEEPER_SASL]
    #[arg(id = SASL_FILE[SIDE], long = SASL_FILE[SIDE])]
    #[arg(value_name = "FILE", hide = SIDE != ALL_SIDES)]
    sasl_file: Option<PathBuf>,
    /// Use TLS, and trust the certificates in this PEM file
    #[arg(id = TLS_CA[SIDE], long = TLS_CA[SIDE])]
    #[arg(value_name = "FILE", hide = SIDE != ALL_SIDES)]
    tls_ca: Option<PathBuf>,
    /// A PEM file with the client's certificate, followed by any intermediate CAs
    #[arg(id = TLS_CERT[SIDE], long = TLS_CERT[SIDE], requires = TLS_KEY[SIDE])]
    #[arg(value_name = "FILE", hide = SIDE != ALL_SIDES)]
    tls_cert: Option<PathBuf>,
    /// A PEM file with the unencrypted key of that certificate
    #[arg(id = TLS_KEY[SIDE], long = TLS_KEY[SIDE], requires = TLS_CERT[SIDE])]
    #[arg(value_name = "FILE", hide = SIDE != ALL_SIDES)]
    tls_key: Option<PathBuf>,
    /// The name that the server's certificate must have [default: the server's host]
    #[arg(id = TLS_SERVER_NAME[SIDE], long = TLS_SERVER_NAME[SIDE])]
    #[arg(value_name = "NAME", hide = SIDE != ALL_SIDES)]
    tls_server_name: Option<String>,
}

/// Everything that a session needs apart from the address.
pub(crate) struct SessionOptions {
    pub(super) digest: Option<Login>,
    pub(super) sasl: Option<Login>,
    pub(super) tls: Option<TlsOptions>,
    pub(super) timeout: Duration,
}

/// Has no `Debug`, so that the password cannot be printed by accident.
pub(super) struct Login {
    pub(super) user: String,
    pub(super) password: String,
}

impl RemoteArgs {
    pub(crate) fn load(&self) -> Result<SessionOptions, Failure> {
        self.load_side(&self.security)
    }

    /// Reads the files and variables. Each option of `side` replaces the shared one.
    pub(crate) fn load_side<const SIDE: usize>(
        &self,
        side: &SecurityArgs<SIDE>,
    ) -> Result<SessionOptions, Failure> {
        let shared = &self.security;
        let digest_file = side.digest_file.as_deref().or(shared.digest_file.as_deref());
        let sasl_file = side.sasl_file.as_deref().or(shared.sasl_file.as_deref());
        let tls_files = TlsFiles {
            ca: side.tls_ca.as_deref().or(shared.tls_ca.as_deref()),
            cert: side.tls_cert.as_deref().or(shared.tls_cert.as_deref()),
            key: side.tls_key.as_deref().or(shared.tls_key.as_deref()),
        };
        let server_name = side.tls_server_name.as_deref().or(shared.tls_server_name.as_deref());
        let timeout = match self.timeout {
            Some(timeout) => timeout,
            None => env::parse_var(TIMEOUT_ENV_VAR, duration::parse_timeout)
                .map_err(Failure::usage)?
                .unwrap_or(DEFAULT_TIMEOUT),
        };
        Ok(SessionOptions {
            digest: load_login(digest_file, DIGEST_ENV_VAR, SIDE)?,
            sasl: load_login(sasl_file, SASL_ENV_VAR, SIDE)?,
            tls: TlsOptions::load(&tls_files, server_name)?,
            timeout,
        })
    }
}

fn load_login(file: Option<&Path>, env_var: &str, side: usize) -> Result<Option<Login>, Failure> {
    if let Some(file) = file {
        let mut bytes = Vec::new();
        File::open(file)
            .and_then(|opened| opened.take(MAX_LOGIN_BYTES as u64 + 1).read_to_end(&mut bytes))
            .map_err(|error| unreadable_file_error(file, error))?;
        // An editor does not show blanks at the end. A password that has some needs the variable.
        let login = parse_login(&bytes, ASCII_WHITESPACE);
        return login.map(Some).map_err(|error| unreadable_file_error(file, error));
    }
    for name in [&format!("{env_var}{}", ENV_VAR_SUFFIX[side]), env_var] {
        // `env::read_var` would remove blanks and quotes, which a password may contain.
        if let Some(text) = std::env::var_os(name).filter(|text| !text.is_empty()) {
            let login = parse_login(text.as_encoded_bytes(), LINE_ENDS);
            return login.map(Some).map_err(|error| Failure::usage(env::var_error(name, error)));
        }
    }
    Ok(None)
}

fn parse_login(bytes: &[u8], ignored_at_end: &[char]) -> Result<Login, &'static str> {
    const FORMAT_ERROR: &str = "it must be one line of UTF-8 with USER:PASSWORD, at most 4 KiB";
    let text = text::decode(bytes).map_err(|_| FORMAT_ERROR)?;
    let line = text.trim_end_matches(ignored_at_end);
    if bytes.len() > MAX_LOGIN_BYTES || line.contains(['\n', '\0']) {
        return Err(FORMAT_ERROR);
    }
    let (user, password) = line.split_once(':').ok_or(FORMAT_ERROR)?;
    Ok(Login { user: user.to_owned(), password: password.to_owned() })
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn blanks_at_the_end_of_a_file_are_ignored() {
        let file = tempfile::NamedTempFile::new().unwrap();
        std::fs::write(&file, "user:a b \t\r\n  \n").unwrap();
        let login = load_login(Some(file.path()), DIGEST_ENV_VAR, ALL_SIDES).unwrap().unwrap();
        assert_eq!(login.password, "a b");
    }

    #[test]
    fn file_from_powershell_gives_the_same_login() {
        let file = tempfile::NamedTempFile::new().unwrap();
        let units = "\u{feff}jörg:pässword \r\n".encode_utf16();
        std::fs::write(&file, units.flat_map(u16::to_le_bytes).collect::<Vec<_>>()).unwrap();
        let login = load_login(Some(file.path()), DIGEST_ENV_VAR, ALL_SIDES).unwrap().unwrap();
        assert_eq!((login.user.as_str(), login.password.as_str()), ("jörg", "pässword"));
    }

    #[test]
    fn password_keeps_everything_but_the_end_of_its_line() {
        let login = parse_login("\u{feff}user: a:'b' \r\n".as_bytes(), LINE_ENDS).unwrap();
        assert_eq!((login.user.as_str(), login.password.as_str()), ("user", " a:'b' "));
        let long_line = "a:".repeat(MAX_LOGIN_BYTES);
        for invalid in
            [b"", &b"secret"[..], b"a:b\nc:d\n", b"a:\xff", b"a\0:\0b\0", long_line.as_bytes()]
        {
            assert!(parse_login(invalid, LINE_ENDS).is_err());
        }
    }
}
