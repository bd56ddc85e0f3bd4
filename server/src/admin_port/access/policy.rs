//! The rules that decide which sender may do what.

use crate::admin_port::response::HttpError;
use hyper::StatusCode;
use zabkeeper_tree::api::AccessMode;

/// The kinds of requests, by what they need.
#[derive(Clone, Copy, PartialEq, Eq, Debug)]
pub(in crate::admin_port) enum Operation {
    /// `/livez` and `/readyz`, without the reasons.
    Probe,
    /// The console's page, which contains no data.
    Page,
    Read,
    /// A read whose response has the digests if the sender may see them.
    Status,
    /// The node's log, which the client port shows to nobody.
    ReadLog,
    /// The digest of the state, with which guesses of any value can be tested.
    ReadDigest,
    /// A read that makes nodes test their disks and ports.
    Diagnose,
    Change,
    /// Needs what a change needs, or the token in the data directory.
    Undelete,
    Backup,
    /// A sample of the load. It names keys, so it needs what a backup needs.
    Top,
    /// Keys, transactions and sessions. The client service decides what the sender may do with them.
    Keys,
    /// A read of keys or sessions on a port without the key API. Everybody who may read the status
    /// passes, but only those who may also download a backup get more than an error.
    BrowseKeys,
}

impl Operation {
    pub(super) const fn name(self) -> &'static str {
        match self {
            Self::Probe
            | Self::Page
            | Self::Read
            | Self::Status
            | Self::ReadLog
            | Self::ReadDigest => "read",
            Self::Diagnose => "safe-to-stop request",
            Self::Change => "change of members",
            Self::Undelete => "request to undelete",
            Self::Backup => "backup",
            Self::Top => "measurement of the load",
            Self::Keys | Self::BrowseKeys => "request for keys",
        }
    }
}

/// What the sender of a request has proven.
#[derive(Clone, Copy, PartialEq, Eq, Debug)]
pub(super) enum Privilege {
    None(CredentialProblem),
    /// A valid certificate, whose user has no record.
    Certificate,
    User,
    Node,
    Admin,
}

/// The reason why a sender has proven nothing.
#[derive(Clone, Copy, PartialEq, Eq, Debug)]
pub(super) enum CredentialProblem {
    Missing,
    Unknown,
    /// The certificate has expired since the handshake, or its CA was replaced.
    UntrustedCertificate,
    CrossOrigin,
    UnusableTokenFile,
}

/// The reason why a request is refused.
#[derive(Clone, Copy, PartialEq, Eq, Debug)]
pub(super) enum Denial {
    TlsRequired,
    Unauthenticated(CredentialProblem),
    UserRequired,
    AdminRequired,
    /// A token in plain HTTP that is not the one in `AdminTokenFile`.
    PlainTextToken,
    CrossOrigin,
    UnknownHost,
}

/// All facts that decide about a request, except for its sender's credentials.
#[derive(Clone, Copy, Debug)]
pub(super) struct Policy {
    /// True if `Tls.Mode` is `require`.
    pub(super) requires_tls: bool,
    pub(super) mode: AccessMode,
    /// True if `mode` is `on` only because the node does not know it yet.
    pub(super) is_mode_assumed: bool,
    pub(super) has_token_file: bool,
    pub(super) allows_anonymous_keys: bool,
    pub(super) is_encrypted: bool,
    /// True if the request comes directly from this machine.
    pub(super) is_local: bool,
}

impl Policy {
    /// True if reads need credentials.
    pub(super) fn is_restricted(self) -> bool {
        self.requires_tls || self.is_enforced()
    }

    /// True if the token in the data directory counts.
    pub(super) fn accepts_node_token(self) -> bool {
        self.is_local && !self.is_restricted() && !self.has_token_file
    }

    fn is_enforced(self) -> bool {
        !matches!(self.mode, AccessMode::Off | AccessMode::LogOnly)
    }

    pub(super) fn check(self, operation: Operation, privilege: Privilege) -> Result<(), Denial> {
        let operation = match operation {
            Operation::Probe => return Ok(()),
            Operation::BrowseKeys | Operation::Status => Operation::Read,
            other => other,
        };
        if self.requires_tls && !self.is_encrypted {
            return Err(Denial::TlsRequired);
        }
        let is_open = match operation {
            Operation::Probe | Operation::Page => true,
            Operation::Read
            | Operation::ReadLog
            | Operation::Status
            | Operation::Diagnose
            | Operation::BrowseKeys => !self.is_restricted(),
            Operation::Keys if !self.allows_anonymous_keys => false,
            Operation::ReadDigest
            | Operation::Backup
            | Operation::Top
            | Operation::Change
            | Operation::Undelete => false,
            // As on the client port, invalid credentials are refused even if none are needed.
            Operation::Keys => {
                !self.is_restricted() && privilege == Privilege::None(CredentialProblem::Missing)
            }
        };
        match (operation, privilege) {
            _ if is_open => Ok(()),
            (_, Privilege::Admin) => Ok(()),
            (Operation::Keys, Privilege::None(CredentialProblem::Unknown))
                if !self.is_encrypted =>
            {
                Err(Denial::PlainTextToken)
            }
            (_, Privilege::None(problem)) => Err(Denial::Unauthenticated(problem)),
            (Operation::Keys, _) => Ok(()),
            (Operation::Read | Operation::ReadDigest | Operation::Diagnose, _)
                if !self.is_enforced() =>
            {
                Ok(())
            }
            (Operation::Read, Privilege::Certificate) => Err(Denial::UserRequired),
            (Operation::Read, _)
            | (Operation::ReadDigest | Operation::Diagnose, Privilege::Node) => Ok(()),
            _ => Err(Denial::AdminRequired),
        }
    }

    /// True if a refused request may be allowed once the node knows the access mode.
    pub(super) fn may_allow_later(self, operation: Operation, privilege: Privilege) -> bool {
        self.is_mode_assumed
            && Self { mode: AccessMode::Off, ..self }.check(operation, privilege).is_ok()
    }

    pub(super) fn explain_assumed_mode() -> HttpError {
        let text = "the node has not caught up, so it does not know whether access control is on; \
                    try again, or use the certificate of admin or the token in AdminTokenFile";
        HttpError::new(StatusCode::SERVICE_UNAVAILABLE, text)
    }

    /// The response to a refused request.
    pub(super) fn explain(self, denial: Denial) -> HttpError {
        match denial {
            Denial::TlsRequired => {
                forbidden("this node requires TLS: use https://, or the option --tls")
            }
            Denial::UserRequired => {
                forbidden("the certificate names no user; see `zabkeeper user add`")
            }
            Denial::AdminRequired => forbidden(
                "this request needs the permission admin: use an admin's certificate or token, or \
                 the token in AdminTokenFile",
            ),
            Denial::PlainTextToken => unauthorized(
                "this is not the token in AdminTokenFile, and the token of a user needs https://",
            ),
            Denial::CrossOrigin => forbidden(
                "a page of another origin may not use keys or measure the load; a proxy must pass \
                 on the header Host",
            )
            .with_code("cross_origin"),
            Denial::UnknownHost => forbidden(
                "the header Host has an unknown name; use an IP address, or add the name to \
                 AdminHostNames in the configuration of this node",
            )
            .with_code("unknown_host"),
            Denial::Unauthenticated(problem) => self.explain_credentials(problem),
        }
    }

    fn explain_credentials(self, problem: CredentialProblem) -> HttpError {
        match problem {
            CredentialProblem::CrossOrigin => forbidden(
                "a browser's certificate counts only for this port's own page, opened by an IP \
                 address or by a name in the node's certificate",
            ),
            CredentialProblem::UntrustedCertificate => {
                unauthorized("the certificate has expired, or its CA is no longer trusted")
            }
            CredentialProblem::UnusableTokenFile if !self.is_restricted() => {
                forbidden("the node cannot use its AdminTokenFile; see its log")
            }
            CredentialProblem::Missing if self.is_encrypted => unauthorized(
                "present a client certificate, or send the header `Authorization: Bearer TOKEN`",
            ),
            _ if self.is_encrypted => unauthorized(
                "the token or certificate belongs to no user; it may have been revoked",
            ),
            _ if self.is_restricted() => unauthorized(
                "access control is on: use https:// or the option --tls, with a user's \
                 certificate or token",
            ),
            _ if self.has_token_file => unauthorized(
                "send the header `Authorization: Bearer TOKEN` with the token of this node",
            ),
            _ => forbidden(
                "this request needs a token: set AdminTokenFile in the configuration of this node. \
                 For a backup, `top` or `undelete`, the token in its data directory suffices. That \
                 token works only over loopback, so AdminAddr must have a host such as 127.0.0.1",
            ),
        }
    }
}

fn forbidden(text: &str) -> HttpError {
    HttpError::new(StatusCode::FORBIDDEN, text)
}

fn unauthorized(text: &str) -> HttpError {
    HttpError::new(StatusCode::UNAUTHORIZED, text)
}

impl Denial {
    /// The reason, for the audit log.
    pub(super) const fn reason(self) -> &'static str {
        match self {
            Self::TlsRequired => "plain HTTP",
            Self::UserRequired => "no such user",
            Self::AdminRequired => "lacks the permission admin",
            Self::PlainTextToken => "unknown token, or a user's token in plain HTTP",
            Self::CrossOrigin => "caused by a page of another origin",
            Self::UnknownHost => "a host name that is not in AdminHostNames",
            Self::Unauthenticated(problem) => match problem {
                CredentialProblem::Missing => "no certificate or token",
                CredentialProblem::Unknown => "unknown certificate or token",
                CredentialProblem::UntrustedCertificate => "certificate no longer trusted",
                CredentialProblem::CrossOrigin => "caused by a page of another origin",
                CredentialProblem::UnusableTokenFile => "unusable AdminTokenFile",
            },
        }
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    const OPEN: Policy = Policy {
        allows_anonymous_keys: true,
        requires_tls: false,
        mode: AccessMode::Off,
        is_mode_assumed: false,
        has_token_file: false,
        is_encrypted: true,
        is_local: true,
    };

    /// For probe, page, read, log, diagnosis, change and backup, the initials of the privileges
    /// that suffice. `-` is a sender without credentials.
    fn allowed(policy: Policy) -> String {
        use Operation::{Backup, Change, Diagnose, Page, Probe, Read, ReadLog};
        let privileges = [
            ('-', Privilege::None(CredentialProblem::Missing)),
            ('c', Privilege::Certificate),
            ('u', Privilege::User),
            ('n', Privilege::Node),
            ('a', Privilege::Admin),
        ];
        let initials = |operation| {
            let passed = privileges.iter().filter(|it| policy.check(operation, it.1).is_ok());
            passed.map(|(initial, _)| initial).collect::<String>()
        };
        [Probe, Page, Read, ReadLog, Diagnose, Change, Backup].map(initials).join("|")
    }

    #[test]
    fn without_restrictions_only_changes_and_backups_need_an_admin() {
        for mode in [AccessMode::Off, AccessMode::LogOnly] {
            for is_local in [false, true] {
                let policy = Policy { mode, is_local, ..OPEN };
                assert_eq!(allowed(policy), "-cuna|-cuna|-cuna|-cuna|-cuna|a|a");
            }
        }
    }

    #[test]
    fn require_leaves_only_probes_to_plain_http_and_the_page_to_strangers() {
        let required = Policy { requires_tls: true, ..OPEN };
        assert_eq!(allowed(required), "-cuna|-cuna|cuna|a|cuna|a|a");
        assert_eq!(allowed(Policy { is_encrypted: false, ..required }), "-cuna||||||");
    }

    #[test]
    fn access_on_needs_a_user_in_every_tls_mode() {
        for requires_tls in [false, true] {
            let policy = Policy { requires_tls, mode: AccessMode::On, ..OPEN };
            assert_eq!(allowed(policy), "-cuna|-cuna|una|a|na|a|a");
        }
    }
}
