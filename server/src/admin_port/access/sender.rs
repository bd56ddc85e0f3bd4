//! Authenticates a request. Nothing is kept between requests, so that a revocation also
//! applies to open connections.

use super::headers::{bearer_token, is_cross_origin};
use super::policy::{CredentialProblem, Privilege};
use super::token_file::TokenFile;
use crate::admin_port::lookup::SharedLookup;
use crate::admin_port::node::NodeMonitor;
use crate::admin_port::response::HttpError;
use crate::settings::AdminConfig;
use hyper::StatusCode;
use hyper::http::request::Parts;
use rustls::pki_types::CertificateDer;
use std::net::SocketAddr;
use std::time::Duration;
use tokio::time::timeout;
use zabkeeper_client::parts::tls::{digest_token, parse_token};
use zabkeeper_core::types::ReadLevel;
use zabkeeper_runtime_mio::tls::NodeTls;
use zabkeeper_tree::api::{
    AccessError, Authentication, CallerId, Op, Path, Query, RequestResult, VerifiedIdentity,
};

/// Time limit for the event loop to look up a user.
const LOOKUP_TIMEOUT: Duration = Duration::from_secs(2);
/// Time limit for applying the newest entries, which may contain a new user or a revocation.
const CATCH_UP_TIMEOUT: Duration = Duration::from_secs(2);

/// The other end of a connection.
#[derive(Clone, Debug)]
pub(in crate::admin_port) struct HttpClient {
    pub addr: SocketAddr,
    /// The address to which the client has connected, unless the system cannot tell it.
    pub(super) server_addr: Option<SocketAddr>,
    /// The client's certificate chain, which may be empty. `None` for plain HTTP.
    pub certificates: Option<Vec<CertificateDer<'static>>>,
}

impl HttpClient {
    /// A client that has not begun a TLS handshake.
    pub(in crate::admin_port) const fn new(
        addr: SocketAddr,
        server_addr: Option<SocketAddr>,
    ) -> Self {
        Self { addr, server_addr, certificates: None }
    }

    pub(super) fn has_certificate(&self) -> bool {
        self.certificates.as_ref().is_some_and(|chain| !chain.is_empty())
    }
}

/// The sender of a request.
#[derive(Clone, Debug)]
pub(super) struct Sender {
    pub(super) privilege: Privilege,
    /// The name for the audit log.
    pub(super) name: String,
    /// True if the privilege comes from a user's record, which can change.
    pub(super) has_record: bool,
    pub(super) identity: VerifiedIdentity,
}

impl Sender {
    pub(super) fn stranger(problem: CredentialProblem) -> Self {
        let name = match problem {
            CredentialProblem::Missing => "an anonymous client",
            CredentialProblem::CrossOrigin => "a browser",
            _ => "a client with invalid credentials",
        };
        Self::without_record(Privilege::None(problem), name)
    }

    fn without_record(privilege: Privilege, name: &str) -> Self {
        let identity = match privilege {
            Privilege::Admin => VerifiedIdentity::Admin,
            Privilege::Node => VerifiedIdentity::Node,
            _ => VerifiedIdentity::Anonymous,
        };
        Self { privilege, name: name.to_owned(), has_record: false, identity }
    }

    fn from_authentication(authentication: &Authentication, identity: VerifiedIdentity) -> Self {
        let has_record = matches!(authentication.caller, CallerId::User(_));
        let privilege = match has_record {
            _ if authentication.is_admin => Privilege::Admin,
            true => Privilege::User,
            false => Privilege::Certificate,
        };
        let name = match &authentication.name {
            Some(name) => format!("user {name}"),
            None => "a client without a user".to_owned(),
        };
        Self { privilege, name, has_record, identity }
    }
}

#[derive(Debug)]
pub(super) struct Authenticator {
    pub(super) tls: Option<NodeTls>,
    pub(super) token_file: Option<TokenFile>,
    linearizable_read: SharedLookup<()>,
}

impl Authenticator {
    pub(super) fn new(config: &AdminConfig, tls: Option<NodeTls>) -> Self {
        Self { tls, token_file: TokenFile::new(config), linearizable_read: SharedLookup::default() }
    }

    /// As on the client port, a token replaces the certificate. Fails if the node cannot look up
    /// users at the moment.
    pub(super) async fn identify(
        &self,
        node: &NodeMonitor,
        client: &HttpClient,
        request: &Parts,
    ) -> Result<Sender, HttpError> {
        let token = bearer_token(request);
        let tls = self.tls.as_ref().or(node.tls());
        if let (None, Some(tls), Some(chain)) = (token, tls, &client.certificates)
            && !chain.is_empty()
        {
            if is_cross_origin(request, |name| tls.has_host_name(name)) {
                return Ok(Sender::stranger(CredentialProblem::CrossOrigin));
            }
            return self.resolve(node, tls.identify(chain)).await;
        }
        let mut problem =
            if token.is_some() { CredentialProblem::Unknown } else { CredentialProblem::Missing };
        if let Some(file) = &self.token_file {
            match file.contains(token.unwrap_or_default()).await {
                Some(true) => {
                    return Ok(Sender::without_record(Privilege::Admin, "AdminTokenFile"));
                }
                Some(false) => {}
                None => problem = CredentialProblem::UnusableTokenFile,
            }
        }
        let user_token = token.and_then(|token| parse_token(str::from_utf8(token).ok()?).ok());
        match user_token {
            Some(token) if client.certificates.is_some() => {
                self.resolve(node, VerifiedIdentity::TokenDigest(digest_token(&token))).await
            }
            _ => Ok(Sender::stranger(problem)),
        }
    }

    async fn resolve(
        &self,
        node: &NodeMonitor,
        identity: VerifiedIdentity,
    ) -> Result<Sender, HttpError> {
        // These need no state, so they also work while the node starts, or is blocked.
        match identity {
            VerifiedIdentity::Anonymous => {
                return Ok(Sender::stranger(CredentialProblem::UntrustedCertificate));
            }
            VerifiedIdentity::Admin => {
                return Ok(Sender::without_record(Privilege::Admin, "admin"));
            }
            VerifiedIdentity::Node => return Ok(Sender::without_record(Privilege::Node, "a node")),
            _ => {}
        }
        let mut found = look_up(node, identity.clone()).await?;
        let is_known = found.as_ref().is_ok_and(|found| found.caller != CallerId::Anonymous);
        if !is_known && self.catch_up(node).await.is_ok() {
            found = look_up(node, identity.clone()).await?;
        }
        Ok(match found {
            Ok(authentication) => Sender::from_authentication(&authentication, identity),
            Err(_) => Sender::stranger(CredentialProblem::Unknown),
        })
    }

    /// Waits until the node's state contains all writes that were acknowledged before this call.
    pub(super) async fn catch_up(&self, node: &NodeMonitor) -> Result<(), HttpError> {
        let handle = node.attached_node().ok_or_else(cannot_check)?.handle.clone();
        let read = move || {
            let query = Query::Get { path: Path::root() };
            let read = Op::Read { query, level: ReadLevel::Linearizable };
            match handle.execute(read, CATCH_UP_TIMEOUT) {
                RequestResult::Done { .. } => Ok(()),
                _ => Err(cannot_check()),
            }
        };
        let read = timeout(CATCH_UP_TIMEOUT, self.linearizable_read.run(read));
        read.await.map_err(|_| cannot_check())?
    }
}

async fn look_up(
    node: &NodeMonitor,
    identity: VerifiedIdentity,
) -> Result<Result<Authentication, AccessError>, HttpError> {
    let reply = node.attached_node().ok_or_else(cannot_check)?.handle.authenticate(identity);
    timeout(LOOKUP_TIMEOUT, reply).await.ok().and_then(Result::ok).ok_or_else(cannot_check)
}

/// Strangers get this error too, so it does not say why.
fn cannot_check() -> HttpError {
    let text = "the node cannot check users now; try again, or use the certificate of admin or \
                the token in AdminTokenFile";
    HttpError::new(StatusCode::SERVICE_UNAVAILABLE, text)
}
