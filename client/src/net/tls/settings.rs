//! The TLS settings of a client.

use super::credentials::{ClientFiles, Credentials};
use super::file_error::TlsFileError;
use crate::error::ClientError;
use rustls::ClientConfig;
use rustls::pki_types::ServerName;
use std::fmt;
use std::path::{Path, PathBuf};
use std::sync::{Arc, Mutex, PoisonError};
use zabkeeper_tree::api::Token;

/// The CA that a client trusts, and the certificate or token with which it authenticates.
///
/// ```no_run
/// use zabkeeper_client::{Options, Tls, kv};
///
/// let options = Options::new("10.0.0.1:5003")?.tls(Tls::from_dir("/etc/billing/zabkeeper")?);
/// let client = kv::Client::open(options)?;
/// # Ok::<(), kv::Error>(())
/// ```
///
/// The files are read again for each new connection, so they can be replaced while the program
/// runs. If the new ones cannot be used, the client logs a warning and keeps the previous ones.
///
/// All connections of a client, its locks and its watches use TLS. The client never falls back to
/// plain text, and sends its token only after it has verified [the node's name](Tls::server_name).
///
/// # Refusals
///
/// If a node and the client refuse each other, the client tries each other endpoint once, and then
/// fails without waiting for the time limit. The message names the cause and the remedy.
/// [`ClientError::is_denial`] is true for all these errors:
///
/// - [`ClientError::Tls`]: a wrong CA, name or ensemble, a certificate that is expired or not yet
///   valid, or a node without TLS.
/// - [`ClientError::TlsRequired`]: the client uses plain text.
/// - [`ClientError::AuthenticationRequired`]: no certificate or token, or an unknown or revoked
///   token.
/// - [`ClientError::PermissionDenied`]: the user's roles, or the ACL of a key.
///
/// The clients of `kv` report the first three as `kv::Error::Authentication`, and the last as
/// `kv::Error::PermissionDenied`.
#[derive(Clone)]
pub struct Tls {
    dir: PathBuf,
    server_name: Option<ServerName<'static>>,
    token: Option<Token>,
    credentials: Arc<Mutex<Arc<Credentials>>>,
}

/// The settings for one new connection.
#[derive(Clone, Debug)]
pub struct DialConfig {
    /// The trusted CAs and this side's certificate.
    pub config: Arc<ClientConfig>,
    /// The name that the node's certificate must have. `None` for the host that is dialled.
    pub server_name: Option<ServerName<'static>>,
    /// Sent to a client port after the node has been verified.
    pub token: Option<Token>,
    /// True to connect again in plain text if the node does not use TLS. Only blocking connections
    /// without a token do this.
    pub allows_plain_text: bool,
}

impl DialConfig {
    /// Settings without a token, which never fall back to plain text.
    pub const fn new(config: Arc<ClientConfig>, server_name: ServerName<'static>) -> Self {
        Self { config, server_name: Some(server_name), token: None, allows_plain_text: false }
    }
}

impl Tls {
    /// The environment variable that names the directory for [`Tls::from_env`].
    pub const DIR_VARIABLE: &str = "ZABKEEPER_TLS";

    /// Reads a directory that has `ca.crt`, and either `token`, or `client.crt` and `client.key`.
    /// These two may also be called `tls.crt` and `tls.key`, or `node.crt` and `node.key`. The
    /// key may also be in the file of the certificate.
    pub fn from_dir(dir: impl AsRef<Path>) -> Result<Self, TlsFileError> {
        let credentials = Credentials::parse(ClientFiles::read(dir.as_ref())?)?;
        // The program may change its working directory before the next connection.
        let dir = std::path::absolute(&dir).unwrap_or_else(|_| dir.as_ref().to_owned());
        let credentials = Arc::new(Mutex::new(Arc::new(credentials)));
        Ok(Self { dir, server_name: None, token: None, credentials })
    }

    /// Reads the directory that `ZABKEEPER_TLS` names. `None` if the variable is unset or empty.
    pub fn from_env() -> Result<Option<Self>, TlsFileError> {
        let dir = std::env::var_os(Self::DIR_VARIABLE).filter(|dir| !dir.is_empty());
        dir.map(Self::from_dir).transpose()
    }

    /// Sets the DNS name or IP address that the certificates of all nodes must list.
    ///
    /// By default, this is `node.ENSEMBLE.zabkeeper.internal`, with the ensemble that the client's
    /// certificate or the CA names. If neither names one, it is the host of each endpoint. A
    /// wildcard in a certificate does not count.
    pub fn server_name(mut self, name: &str) -> Result<Self, ClientError> {
        let server_name = ServerName::try_from(name.to_owned()).map_err(|_| {
            ClientError::Options(format!(
                "the TLS server name {name:?} is not a DNS name or IP address; give it without a \
                 port or wildcard"
            ))
        })?;
        self.server_name = Some(server_name);
        Ok(self)
    }

    /// Authenticates with this token, instead of the file `token`.
    #[must_use]
    pub const fn token(mut self, token: Token) -> Self {
        self.token = Some(token);
        self
    }

    /// The directory, as an absolute path.
    pub fn dir(&self) -> &Path {
        &self.dir
    }

    /// The settings for a new connection, according to the current files.
    #[doc(hidden)]
    pub fn dial_config(&self) -> DialConfig {
        let credentials = self.reload();
        DialConfig {
            config: Arc::clone(&credentials.config),
            server_name: self.server_name.clone().or_else(|| credentials.node_name.clone()),
            token: self.token.or(credentials.token),
            allows_plain_text: false,
        }
    }

    fn reload(&self) -> Arc<Credentials> {
        let lock = || self.credentials.lock().unwrap_or_else(PoisonError::into_inner);
        let previous = Arc::clone(&lock());
        let parsed = match ClientFiles::read(&self.dir) {
            Ok(files) if files == previous.files => return previous,
            files => files.and_then(Credentials::parse),
        };
        match parsed.map(Arc::new) {
            Ok(current) => {
                *lock() = Arc::clone(&current);
                current
            }
            // A certificate and its key cannot be replaced at the same instant.
            Err(error) => {
                log::warn!("keeping the previous TLS files: {error}");
                previous
            }
        }
    }
}

impl fmt::Debug for Tls {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.debug_struct("Tls")
            .field("dir", &self.dir)
            .field("server_name", &self.server_name)
            .finish_non_exhaustive()
    }
}

impl From<TlsFileError> for ClientError {
    fn from(error: TlsFileError) -> Self {
        Self::Options(error.to_string())
    }
}
