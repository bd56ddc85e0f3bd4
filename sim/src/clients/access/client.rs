//! A client that speaks the native protocol directly. Unlike the production client, it keeps trying
//! what it may not do, and uses the sessions of others.

use super::admin::{CERTIFICATE_NAMES, USER_NAMES, next_change, random_digest};
use super::credentials::{Credentials, access_name, token_with_digest};
use super::workload::{next_request, random_watch};
use crate::check::access::connection::ReplyChecker;
use crate::check::access::state::AccessState;
use crate::check::global_log::GlobalLog;
use zabkeeper_core::types::{ConnId, NodeId, Rng, RngExt};
use zabkeeper_tree::api::{Command, Op, VerifiedIdentity};

/// Time without a reply after which a client tries another node.
pub(crate) const REPLY_TIMEOUT_MICROS: u64 = 1_000_000;

#[derive(Debug)]
pub(crate) struct UserClient {
    pub(crate) rng: Rng,
    /// True for the client that changes users, roles and the access mode.
    pub(crate) is_admin: bool,
    /// Mean time between two bursts of requests.
    pub(crate) interval_micros: u64,
    pub(crate) link: Option<UserLink>,
}

/// The client's end of a connection.
#[derive(Debug)]
pub(crate) struct UserLink {
    pub(crate) node: NodeId,
    pub(crate) net_conn: ConnId,
    pub(crate) checker: ReplyChecker,
    pub(crate) last_request_id: u64,
    pub(crate) last_sent_at: u64,
}

impl UserClient {
    /// Credentials for a new connection. Most of them are valid in `state`.
    pub(crate) fn random_credentials(&mut self, state: &AccessState) -> Credentials {
        if self.is_admin {
            return Credentials::with_certificate(VerifiedIdentity::Admin);
        }
        let rng = &mut self.rng;
        let name = access_name(rng.pick::<&str>(&USER_NAMES));
        let digest = state.users.get(&name).and_then(|user| user.tokens.values().next().copied());
        let anonymous = Credentials::with_certificate(VerifiedIdentity::Anonymous);
        match (rng.weighted_index(&[10, 10, 2, 1, 1, 1, 1, 1]), digest) {
            (0, Some(digest)) => {
                Credentials { token: Some(token_with_digest(&digest)), ..anonymous }
            }
            (0 | 1, _) => Credentials::with_certificate(VerifiedIdentity::UserName(name)),
            (2, _) => {
                let count = rng.between(1, 2) as usize;
                let names = CERTIFICATE_NAMES[..count].iter().map(|name| (*name).to_owned());
                Credentials::with_certificate(VerifiedIdentity::CertificateNames(names.collect()))
            }
            (3, _) => {
                Credentials { token: Some(token_with_digest(&random_digest(rng))), ..anonymous }
            }
            (4, _) => {
                Credentials { certificate: None, token: digest.as_ref().map(token_with_digest) }
            }
            (5, _) => Credentials::with_certificate(VerifiedIdentity::Node),
            (6, _) => anonymous,
            _ => Credentials::default(),
        }
    }

    pub(crate) fn next_burst(&mut self, log: &GlobalLog) -> Vec<Op> {
        let rng = &mut self.rng;
        if self.is_admin {
            let change = next_change(rng, log.access.latest());
            return vec![Op::Write(Command::Access(Box::new(change)))];
        }
        // Behind another request, a watch could begin before the revision of that request's reply.
        let watch = rng.chance(300_000).then(|| random_watch(rng, log));
        watch
            .into_iter()
            .chain((0..rng.log_uniform(1, 5)).map(|_| next_request(rng, log)))
            .collect()
    }
}
