//! Applies the policy to each request, and reports refusals.

use super::audit::AuditLog;
use super::headers::{bearer_token, is_local, strip_port};
use super::origin::{OriginGuard, is_same_name};
use super::policy::{CredentialProblem, Denial, Operation, Policy, Privilege};
use super::sender::{Authenticator, HttpClient, Sender};
use crate::admin_port::node::NodeMonitor;
use crate::admin_port::response::{HttpError, TokenLocation};
use crate::handle::Handle;
use crate::settings::AdminConfig;
use crate::undelete_token::{CHALLENGE_HEADER, UNDELETE_TOKEN_FILE};
use hyper::StatusCode;
use hyper::http::request::Parts;
use std::io;
use std::net::SocketAddr;
use std::path;
use zabkeeper_runtime_mio::metrics::Counter;
use zabkeeper_runtime_mio::tls::NodeTls;
use zabkeeper_runtime_mio::tls::parts::describe_refusal_with_tls12;
use zabkeeper_tree::api::{AccessMode, VerifiedIdentity};

#[derive(Debug)]
pub(in crate::admin_port) struct AccessControl {
    authenticator: Authenticator,
    origin_guard: OriginGuard,
    audit_log: AuditLog,
    allows_anonymous_keys: bool,
}

/// A request that has passed the check.
pub(in crate::admin_port) struct Permit<'a> {
    request: AccessRequest<'a>,
    policy: Policy,
    sender: Sender,
}

struct AccessRequest<'a> {
    control: &'a AccessControl,
    node: &'a NodeMonitor,
    client: &'a HttpClient,
    head: &'a Parts,
    operation: Operation,
}

impl AccessControl {
    pub(in crate::admin_port) fn new(config: &AdminConfig, tls: Option<NodeTls>) -> Self {
        Self {
            authenticator: Authenticator::new(config, tls),
            origin_guard: OriginGuard::new(config),
            audit_log: AuditLog::default(),
            allows_anonymous_keys: config.allows_anonymous_keys,
        }
    }

    pub(in crate::admin_port) fn issue_undelete_token(&self, node: &Handle) {
        if self.authenticator.token_file.is_none() {
            node.undelete_token().issue(node.data_dir());
        }
    }

    pub(in crate::admin_port) async fn authorize<'a>(
        &'a self,
        node: &'a NodeMonitor,
        client: &'a HttpClient,
        head: &'a Parts,
        operation: Operation,
    ) -> Result<Permit<'a>, HttpError> {
        let request = AccessRequest { control: self, node, client, head, operation };
        let (policy, sender) = request.check().await?;
        // The client service writes its own audit lines for keys, but takes the token in the data
        // directory for an admin.
        if policy.mode == AccessMode::LogOnly
            && (operation != Operation::Keys || sender.name == UNDELETE_TOKEN_FILE)
            && let Err(denial) =
                (Policy { mode: AccessMode::On, ..policy }).check(operation, sender.privilege)
        {
            request.audit(Counter::AdminWouldRefuse, "would refuse", &sender, denial);
        }
        Ok(Permit { request, policy, sender })
    }

    pub(in crate::admin_port) fn audit_failed_handshake(
        &self,
        node: &NodeMonitor,
        client_addr: SocketAddr,
        error: &io::Error,
    ) {
        count(node, Counter::AdminHandshakeFailed);
        // Other errors mean that the client has left, or was too slow.
        if let Some(error) = error.get_ref().and_then(|it| it.downcast_ref::<rustls::Error>()) {
            let event = match error {
                rustls::Error::InvalidCertificate(_) => "the admin port refused a certificate",
                _ => "a TLS handshake failed on the admin port",
            };
            self.audit_log.record(event, client_addr.ip(), &describe_refusal_with_tls12(error));
        }
    }
}

impl AccessRequest<'_> {
    async fn check(&self) -> Result<(Policy, Sender), HttpError> {
        let stranger = Sender::stranger(CredentialProblem::Missing);
        let policy = self.policy();
        if let Err(denial) = self.check_origin(policy) {
            let browser = Sender::stranger(CredentialProblem::CrossOrigin);
            self.audit(Counter::AdminRefused, "refused", &browser, denial);
            return Err(policy.explain(denial));
        }
        if self.has_valid_undelete_token(policy) {
            // The sender gets no privilege, so `log-only` reports that `on` would refuse it.
            // For reads of keys, it counts as an admin, because a backup would show them too.
            let (name, identity) = (UNDELETE_TOKEN_FILE.to_owned(), VerifiedIdentity::Admin);
            return Ok((policy, Sender { name, identity, ..stranger }));
        }
        let is_open = policy.check(self.operation, stranger.privilege).is_ok();
        let sender = if self.needs_sender(policy, is_open) {
            match self.control.authenticator.identify(self.node, self.client, self.head).await {
                Ok(sender) => sender,
                // ACLs and the audit log depend on the sender of a request for keys.
                Err(_) if is_open && self.operation != Operation::Keys => stranger,
                Err(error) => return Err(error),
            }
        } else {
            stranger
        };
        // The modes may have changed during the lookup.
        let policy = self.policy();
        match policy.check(self.operation, sender.privilege) {
            Ok(()) => Ok((policy, sender)),
            Err(_) if policy.may_allow_later(self.operation, sender.privilege) => {
                Err(Policy::explain_assumed_mode())
            }
            Err(denial) => {
                let error = match self.operation {
                    Operation::Backup | Operation::Top | Operation::Undelete
                        if policy.accepts_node_token() =>
                    {
                        self.ask_for_node_token()?
                    }
                    _ => policy.explain(denial),
                };
                // A command that only asks for the token's location repeats its request.
                if error.token_location.is_none() || bearer_token(self.head).is_some() {
                    self.audit(Counter::AdminRefused, "refused", &sender, denial);
                }
                Err(error)
            }
        }
    }

    /// The refusal that says where the token is. Fails while the node has no token.
    fn ask_for_node_token(&self) -> Result<HttpError, HttpError> {
        let Some(node) = self.node.attached_node() else {
            let text = "the node is starting, or is not a member of an ensemble yet";
            return Err(HttpError::new(StatusCode::SERVICE_UNAVAILABLE, text));
        };
        let data_dir = node.handle.data_dir();
        node.handle.undelete_token().restore_file(data_dir);
        let data_dir = path::absolute(data_dir).unwrap_or_else(|_| data_dir.to_owned());
        let text = format!(
            "this request needs the token in {}, which root and the node's user can read. Commands \
             take the file with --token-file, and HTTP clients send the header `Authorization: \
             Bearer TOKEN`",
            data_dir.join(UNDELETE_TOKEN_FILE).display()
        );
        let challenge = self.head.headers.get(CHALLENGE_HEADER);
        let token_location =
            challenge.zip(self.client.server_addr).and_then(|(challenge, addr)| {
                let proof = node.handle.undelete_token().prove(challenge.as_bytes(), addr)?;
                Some(Box::new(TokenLocation { data_dir, proof }))
            });
        Ok(HttpError { token_location, ..HttpError::new(StatusCode::FORBIDDEN, text) })
    }

    fn has_valid_undelete_token(&self, policy: Policy) -> bool {
        let is_allowed = match self.operation {
            Operation::Undelete | Operation::Backup | Operation::Top | Operation::Status => true,
            Operation::Keys | Operation::BrowseKeys => self.head.method.is_safe(),
            _ => false,
        };
        is_allowed
            && policy.accepts_node_token()
            && bearer_token(self.head)
                .zip(self.node.attached_node())
                .is_some_and(|(token, node)| node.handle.undelete_token().matches(token))
    }

    fn check_origin(&self, policy: Policy) -> Result<(), Denial> {
        // A foreign page could not read a measurement, but it could block those of operators.
        if self.operation == Operation::Top
            && !self.control.origin_guard.is_same_origin(self.head, policy.is_encrypted)
        {
            return Err(Denial::CrossOrigin);
        }
        let may_get_keys = match self.operation {
            Operation::Keys => true,
            Operation::BrowseKeys => self.has_credentials(),
            _ => false,
        };
        if !may_get_keys {
            return Ok(());
        }
        let endpoint = self.node.attached_node().map(|node| strip_port(&node.endpoint));
        let tls = self.control.authenticator.tls.as_ref().or(self.node.tls());
        let is_node_name = |name: &str| {
            endpoint.is_some_and(|host| is_same_name(name, host))
                || tls.is_some_and(|tls| tls.has_host_name(name))
        };
        self.control.origin_guard.check(self.head, policy.is_encrypted, is_node_name)
    }

    /// A lookup waits for a file or for the node, so it is skipped where it cannot matter.
    fn needs_sender(&self, policy: Policy, is_open: bool) -> bool {
        if policy.requires_tls && !policy.is_encrypted {
            return false;
        }
        let has_credentials = self.has_credentials();
        match self.operation {
            Operation::Page => false,
            Operation::Keys => has_credentials,
            Operation::BrowseKeys | Operation::Status => has_credentials || !is_open,
            Operation::Probe => has_credentials && policy.is_restricted(),
            _ => !is_open || (has_credentials && policy.mode == AccessMode::LogOnly),
        }
    }

    fn has_credentials(&self) -> bool {
        self.client.has_certificate() || bearer_token(self.head).is_some()
    }

    fn policy(&self) -> Policy {
        let Authenticator { tls, token_file, .. } = &self.control.authenticator;
        let handle = self.node.attached_node().map(|it| &it.handle);
        let mut tls = tls.iter().chain(self.node.tls());
        // Until a node is attached, the port has nothing to show.
        let mode = handle.map_or(Some(AccessMode::Off), |it| it.access_mode());
        Policy {
            requires_tls: tls.any(|tls| tls.mode().requires_client_tls()),
            mode: mode.unwrap_or(AccessMode::On),
            is_mode_assumed: mode.is_none(),
            has_token_file: token_file.is_some(),
            allows_anonymous_keys: self.control.allows_anonymous_keys,
            is_encrypted: self.client.certificates.is_some(),
            is_local: is_local(self.client.addr, self.head),
        }
    }

    fn audit(&self, counter: Counter, verb: &str, sender: &Sender, denial: Denial) {
        count(self.node, counter);
        let operation = self.operation.name();
        let event = format!("the admin port {verb} a {operation} by {}", sender.name);
        self.control.audit_log.record(&event, self.client.addr.ip(), denial.reason());
    }
}

impl Permit<'_> {
    /// True if the sender may also do `operation`.
    pub(in crate::admin_port) fn allows(&self, operation: Operation) -> bool {
        self.policy.check(operation, self.sender.privilege).is_ok()
    }

    /// True for an admin, and for the token in the data directory.
    pub(in crate::admin_port) fn may_read_all_keys(&self) -> bool {
        self.sender.privilege == Privilege::Admin || self.sender.identity == VerifiedIdentity::Admin
    }

    /// True for the token in the data directory, which can read keys, but not write them.
    pub(in crate::admin_port) fn has_node_token(&self) -> bool {
        self.sender.identity == VerifiedIdentity::Admin && self.sender.name == UNDELETE_TOKEN_FILE
    }

    pub(in crate::admin_port) const fn client(&self) -> &HttpClient {
        self.request.client
    }

    /// The sender's name for the audit log.
    pub(in crate::admin_port) fn sender_name(&self) -> &str {
        &self.sender.name
    }

    /// Like [`Self::sender_name`], but `None` if the sender has proven nothing.
    pub(in crate::admin_port) fn authenticated_name(&self) -> Option<&str> {
        let is_stranger = matches!(self.sender.privilege, Privilege::None(_));
        (!is_stranger).then_some(self.sender_name())
    }

    /// True if the request says that it comes from the console. No permission depends on this.
    pub(in crate::admin_port) fn is_console(&self) -> bool {
        self.request.head.headers.contains_key("zabkeeper-console")
    }

    /// What the sender has proven, for a request for keys. `None` for plain HTTP without
    /// credentials.
    pub(in crate::admin_port) fn identity(&self) -> Option<VerifiedIdentity> {
        let identity = &self.sender.identity;
        (self.policy.is_encrypted || *identity != VerifiedIdentity::Anonymous)
            .then(|| identity.clone())
    }

    /// Repeats the check with the node's current state.
    pub(in crate::admin_port) async fn confirm(&self) -> Result<(), HttpError> {
        self.request.check().await.map(drop)
    }

    /// Fails if the permission was revoked before this call, even if this node did not know it yet.
    pub(in crate::admin_port) async fn confirm_with_leader(&self) -> Result<(), HttpError> {
        if self.sender.has_record {
            self.request.control.authenticator.catch_up(self.request.node).await?;
            self.confirm().await?;
        }
        Ok(())
    }
}

/// Only the admin port's own thread may call this, because a counter has a single writer.
fn count(node: &NodeMonitor, counter: Counter) {
    if let Some(running) = node.attached_node() {
        running.handle.metrics().increment(counter);
    }
}
