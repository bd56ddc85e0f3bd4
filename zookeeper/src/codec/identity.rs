//! The ids of a connection, and the auth packets and SASL tokens that add to them.

use super::config::CodecConfig;
use crate::digest::{digest_id, is_same_secret};
use crate::records::MIN_ACL_ENTRY_BYTES;
use crate::sasl::{GssapiExchange, SaslFailure, SaslServer, SaslStep, SharedSaslUsers};
use std::fmt;
use std::net::IpAddr;
use zabkeeper_tree::api::{AclScheme, Secret, ZkId, ZkIds};

/// Limit of [`Identity::encoded_bytes`]. Every write carries the ids to the log.
pub(super) const MAX_IDS_BYTES: usize = 4 << 10;

const SUPER_ID: ZkId = ZkId { scheme: AclScheme::Super, id: String::new() };

/// The ids of a connection. Ids are only ever appended.
pub(super) struct Identity {
    ids: ZkIds,
    sasl: SaslServer,
    pub(super) gssapi: GssapiExchange,
    /// The users of DIGEST-MD5 among the ids, and the passwords that they had at their login.
    sasl_logins: Vec<(String, [Secret; 2])>,
    last_failure: Option<AuthFailure>,
}

/// Why a client did not get the id that it tried to prove. It contains no credentials.
#[derive(Clone, PartialEq, Eq, Debug)]
#[non_exhaustive]
pub enum AuthFailure {
    /// An auth packet has a scheme that cannot be proven with one.
    UnknownScheme,
    /// An auth packet has the scheme `x509`, and the connection has no client certificate.
    NoCertificate,
    /// The ids of the connection would exceed their maximum size.
    IdsTooLarge,
    /// A SASL exchange has failed.
    Sasl(SaslFailure),
    /// The client has sent a request without an id of a required scheme.
    LoginRequired,
}

impl fmt::Display for AuthFailure {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        match self {
            Self::UnknownScheme => {
                f.write_str("its addauth has an unsupported scheme; use the scheme digest")
            }
            Self::NoCertificate => f.write_str(
                "its addauth has the scheme x509; connect to ZooKeeper.Tls.Addr with a certificate",
            ),
            Self::IdsTooLarge => {
                write!(f, "its ids exceed {MAX_IDS_BYTES} bytes; use fewer or shorter names")
            }
            Self::Sasl(failure) => failure.fmt(f),
            Self::LoginRequired => f.write_str(
                "it has sent a request without a login; give it credentials for one of \
                 ZooKeeper.RequiredSchemes",
            ),
        }
    }
}

#[derive(Clone, Copy)]
pub(super) enum AuthResult {
    IdsAdded,
    /// The connection continues with the ids that it had.
    Unchanged,
    Failed,
}

impl Identity {
    pub(super) fn new(client_ip: IpAddr, nonce_seed: Secret, config: &CodecConfig) -> Self {
        let mut ids = vec![ZkId { scheme: AclScheme::Ip, id: java_address_text(client_ip) }];
        if config.skips_acls {
            ids.push(SUPER_ID);
        }
        Self {
            ids: ids.into(),
            sasl: SaslServer::new(nonce_seed),
            sasl_logins: Vec::new(),
            gssapi: GssapiExchange::Unused,
            last_failure: None,
        }
    }

    pub(super) fn lacks_required_login(&self, config: &CodecConfig) -> bool {
        let required = &config.required_schemes;
        !required.is_empty() && !self.ids.as_slice().iter().any(|id| required.contains(&id.scheme))
    }

    pub(super) const fn ids(&self) -> &ZkIds {
        &self.ids
    }

    /// The ids that an `auth` entry of an ACL stands for.
    pub(super) fn authenticated_ids(&self) -> impl Iterator<Item = &ZkId> {
        let ids = self.ids.as_slice().iter();
        ids.filter(|id| matches!(id.scheme, AclScheme::Digest | AclScheme::X509 | AclScheme::Sasl))
    }

    pub(super) fn encoded_bytes(&self) -> usize {
        self.ids.as_slice().iter().map(acl_entry_bytes).sum()
    }

    pub(super) const fn last_failure(&self) -> Option<&AuthFailure> {
        self.last_failure.as_ref()
    }

    /// Processes an auth packet.
    pub(super) fn authenticate(
        &mut self,
        scheme: &[u8],
        credentials: &[u8],
        config: &CodecConfig,
    ) -> AuthResult {
        let id = match scheme {
            b"digest" => ZkId { scheme: AclScheme::Digest, id: digest_id(credentials) },
            b"ip" => return AuthResult::Unchanged,
            b"x509" if self.ids.as_slice().iter().any(|id| id.scheme == AclScheme::X509) => {
                return AuthResult::Unchanged;
            }
            b"x509" => return self.fail(AuthFailure::NoCertificate),
            _ => return self.fail(AuthFailure::UnknownScheme),
        };
        if self.ids.as_slice().contains(&id) {
            return AuthResult::Unchanged;
        }
        self.add_id(id, config)
    }

    /// True if [`Self::step_sasl`] cannot process this token until the caller has verified it.
    pub(super) fn must_verify_gssapi(&mut self, token: &[u8], config: &CodecConfig) -> bool {
        if config.accepts_gssapi && self.sasl.yield_to_gssapi(token) {
            self.gssapi = GssapiExchange::AwaitingToken;
        }
        self.gssapi.offer(token);
        self.gssapi.is_pending()
    }

    /// Processes a SASL token, and returns the token of the reply.
    pub(super) fn step_sasl(
        &mut self,
        token: &[u8],
        config: &CodecConfig,
    ) -> (AuthResult, Option<Vec<u8>>) {
        let users = config.sasl_users.as_ref().map(SharedSaslUsers::current);
        let step = self.gssapi.take_result().unwrap_or_else(|| {
            let step = self.sasl.step(token, users.as_deref())?;
            if let Some((name, users)) = step.user.as_ref().zip(users.as_ref()) {
                self.sasl_logins.retain(|(earlier, _)| earlier != name);
                self.sasl_logins.extend(users.password_hashes(name).map(|it| (name.clone(), it)));
            }
            Ok(step)
        });
        match step {
            Ok(SaslStep { reply_token, user: None }) => (AuthResult::Unchanged, reply_token),
            Ok(SaslStep { reply_token, user: Some(id) }) => {
                (self.add_id(ZkId { scheme: AclScheme::Sasl, id }, config), reply_token)
            }
            // ZooKeeper without a JAAS file leaves it to the client to give up.
            Err(failure) if !config.accepts_sasl() => {
                self.last_failure = Some(AuthFailure::Sasl(failure));
                (AuthResult::Unchanged, None)
            }
            Err(failure) => (self.fail(AuthFailure::Sasl(failure)), None),
        }
    }

    pub(super) fn has_revoked_login(&self, config: &CodecConfig) -> bool {
        let Some(users) = config.sasl_users.as_ref().map(SharedSaslUsers::current) else {
            return false;
        };
        self.sasl_logins.iter().any(|(name, hashes)| users.password_hashes(name) != Some(*hashes))
    }

    pub(super) fn add_id(&mut self, id: ZkId, config: &CodecConfig) -> AuthResult {
        let mut ids = self.ids.as_slice().to_vec();
        if is_super_user(&id, config) && !ids.contains(&SUPER_ID) {
            ids.push(SUPER_ID);
        }
        ids.push(id);
        if ids.iter().map(acl_entry_bytes).sum::<usize>() > MAX_IDS_BYTES {
            return self.fail(AuthFailure::IdsTooLarge);
        }
        self.ids = ids.into();
        AuthResult::IdsAdded
    }

    pub(super) fn fail(&mut self, failure: AuthFailure) -> AuthResult {
        self.last_failure = Some(failure);
        AuthResult::Failed
    }
}

fn is_super_user(id: &ZkId, config: &CodecConfig) -> bool {
    let digest = config.super_digest.iter().map(|digest| (AclScheme::Digest, digest));
    let mut users = config.super_users.iter().map(|user| (user.scheme, &user.id)).chain(digest);
    users.any(|(scheme, name)| {
        scheme == id.scheme && is_same_secret(name.as_bytes(), id.id.as_bytes())
    })
}

/// Size of an entry of an ACL with this id, in a packet.
pub(super) const fn acl_entry_bytes(id: &ZkId) -> usize {
    MIN_ACL_ENTRY_BYTES + id.scheme.name().len() + id.id.len()
}

/// Java writes all eight groups of an IPv6 address, and treats a mapped IPv4 address as IPv4.
fn java_address_text(address: IpAddr) -> String {
    match address.to_canonical() {
        IpAddr::V4(address) => address.to_string(),
        IpAddr::V6(address) => address.segments().map(|group| format!("{group:x}")).join(":"),
    }
}
