//! Counts and logs why the node closes ZooKeeper connections. The protocol cannot tell the client,
//! so the log is the only place where an operator finds the reason.

use super::budgets::MemorySettings;
use super::port::has_feature_level;
use super::stats::SocketStats;
use crate::context::Context;
use crate::published::Published;
use log::Level;
use std::net::SocketAddr;
use zabkeeper_runtime_mio::metrics::Counter;
use zabkeeper_tree::api::{MAX_PATH_BYTES, Refusal, ZkError, ZkOpFailure, ZkResponse};
use zabkeeper_tree::service::ClientFault;
use zabkeeper_tree::store::MAX_KEYS_PER_DELETE;
use zabkeeper_zookeeper::AuthFailure;

/// Why a full node closes a connection, to admit a client of another address.
pub(crate) const BUSIEST_ADDRESS: &str = "the node is full, and this address has the most \
    connections; close those that it does not need, or raise Limits.Clients";

/// Counts a closed connection once, and logs the faults that only ZooKeeper's clients have.
pub(crate) fn report_close(
    cx: &mut Context,
    client: SocketAddr,
    stats: &SocketStats,
    has_session: bool,
    fault: Option<ClientFault>,
    memory: &MemorySettings,
    published: &Published,
) {
    match fault {
        Some(ClientFault::ListMemory) => cx.telemetry.metrics().increment(Counter::ClientGreedy),
        Some(ClientFault::ReplyTooLarge) => {
            cx.telemetry.metrics().increment(Counter::ZooKeeperReplyTooLarge);
        }
        _ => {}
    }
    let counter = close_counter(stats, fault);
    if counter == Counter::ZooKeeperCloseNormal && has_session && !stats.has_sent_last_request {
        cx.telemetry.metrics().increment(Counter::ZooKeeperDropped);
    }
    match fault.and_then(|fault| describe_fault(cx, fault, memory, published)) {
        Some((level, reason)) => {
            let text = format!("disconnected the ZooKeeper client {client}: {reason}");
            cx.telemetry.log_and_count(counter, level, cx.now, &text);
        }
        None => cx.telemetry.metrics().increment(counter),
    }
}

pub(crate) fn report_auth_failure(cx: &mut Context, client: SocketAddr, failure: &AuthFailure) {
    let text = format!("audit: the ZooKeeper client {client} failed to authenticate: {failure}");
    cx.telemetry.log_and_count(Counter::ZooKeeperAuthFailed, Level::Warn, cx.now, &text);
}

pub(crate) fn report_kerberos_overload(cx: &mut Context, client: SocketAddr) {
    let text = format!(
        "disconnected the ZooKeeper client {client}, which will try again: too many Kerberos \
         logins are waiting. If this lasts, check the disks of the keytab and the replay cache"
    );
    cx.telemetry.log_and_count(Counter::ClientRefused, Level::Warn, cx.now, &text);
}

pub(crate) fn report_missing_x509_id(cx: &mut Context, client: SocketAddr, reason: &str) {
    let text = format!("audit: the ZooKeeper client {client} gets no x509 id: {reason}");
    cx.telemetry.log_warning(Counter::ZooKeeperAccepted, cx.now, &text);
}

/// Names the limits behind an error, since ZooKeeper lacks them and the client gets only a code.
pub(crate) fn report_exceeded_limit(
    cx: &mut Context,
    client: SocketAddr,
    response: &ZkResponse,
    memory: &MemorySettings,
) {
    match response {
        ZkResponse::TooLarge => {
            let text = format!(
                "the ZooKeeper client {client} got a marshalling error, because its reply would \
                 be too large; spread the children over several parents, or {}",
                memory.advice_for_large_reply()
            );
            cx.telemetry.log_and_count(Counter::ZooKeeperReplyTooLarge, Level::Warn, cx.now, &text);
        }
        // Client libraries reject most invalid arguments themselves, so a limit is the likely cause.
        ZkResponse::Written(Err(ZkOpFailure { error: ZkError::BadArguments, .. })) => {
            let text = format!(
                "the ZooKeeper client {client} got BadArguments for a write. Either the request is \
                 invalid, or it exceeds a limit that ZooKeeper lacks: {MAX_PATH_BYTES} bytes for a \
                 path, Limits.ValueBytes for data (at most 1 MiB below feature level 5), or \
                 {MAX_KEYS_PER_DELETE} ephemeral nodes per session"
            );
            cx.telemetry.log_warning(Counter::ClientInvalid, cx.now, &text);
        }
        _ => {}
    }
}

const fn close_counter(stats: &SocketStats, fault: Option<ClientFault>) -> Counter {
    match fault {
        _ if stats.has_sent_invalid_packet => Counter::ZooKeeperCloseInvalidPacket,
        None => Counter::ZooKeeperCloseNormal,
        Some(ClientFault::SessionLost) => Counter::ZooKeeperCloseSessionLost,
        Some(ClientFault::Idle) => Counter::ZooKeeperCloseIdle,
        Some(
            ClientFault::SlowReader
            | ClientFault::IncompleteRequest
            | ClientFault::MemoryPressure
            | ClientFault::ListMemory,
        ) => Counter::ZooKeeperCloseSlow,
        Some(ClientFault::ZxidAhead) => Counter::ZooKeeperCloseZxidAhead,
        Some(ClientFault::Unavailable | ClientFault::TooManyStatusOnly) => {
            Counter::ZooKeeperCloseUnavailable
        }
        Some(ClientFault::Refused(_) | ClientFault::ReplyTooLarge) => {
            Counter::ZooKeeperCloseRefused
        }
        Some(ClientFault::UnknownResult) => Counter::ZooKeeperCloseUnknownResult,
        Some(ClientFault::WatchMemory) => Counter::ZooKeeperCloseWatchMemory,
    }
}

/// `None` if the fault is routine, or has a log line elsewhere.
fn describe_fault(
    cx: &Context,
    fault: ClientFault,
    memory: &MemorySettings,
    published: &Published,
) -> Option<(Level, String)> {
    let (level, reason) = match fault {
        // Without a leader, a later zxid is no sign of another ensemble.
        ClientFault::Unavailable | ClientFault::ZxidAhead if !cx.replica.node().is_serving() => (
            Level::Info,
            "this node has no leader, or is catching up with it; see `zabkeeper status`",
        ),
        ClientFault::ZxidAhead => {
            let applied = cx.replica.applied_revision().get();
            let reason = format!(
                "it has seen a later zxid than {applied:#x}, the last one on this node. It will try \
                 another node. If all nodes refuse it, it comes from another ensemble: restart the \
                 client"
            );
            return Some((Level::Warn, reason));
        }
        ClientFault::Unavailable if published.awaits_majority() => (
            Level::Info,
            "this node waits for a majority of the voters in its lines; see `zabkeeper status`",
        ),
        ClientFault::Unavailable if has_feature_level(cx) => (
            Level::Info,
            "this node has too many clients, has installed a snapshot, has left read-only mode, or \
             is stopping",
        ),
        ClientFault::Refused(refusal) => describe_refusal(refusal),
        ClientFault::UnknownResult => {
            (Level::Info, "the leader did not confirm a write, which may or may not be executed")
        }
        ClientFault::WatchMemory => {
            let reason = format!(
                "watches and unsent events exceed their memory, and this client uses the most; set \
                 fewer watches, or {}",
                memory.advice_for_watches()
            );
            return Some((Level::Warn, reason));
        }
        ClientFault::ListMemory => {
            let reason = format!(
                "the lists behind its writes have outgrown the memory for clients, because others \
                 added children meanwhile; pipeline fewer lists, or {}",
                memory.advice_for_buffers()
            );
            return Some((Level::Warn, reason));
        }
        ClientFault::ReplyTooLarge => {
            let reason = format!(
                "the reply to its multiRead would be too large; read fewer znodes at once, or {}",
                memory.advice_for_large_reply()
            );
            return Some((Level::Warn, reason));
        }
        ClientFault::Unavailable
        | ClientFault::SessionLost
        | ClientFault::SlowReader
        | ClientFault::IncompleteRequest
        | ClientFault::Idle
        | ClientFault::MemoryPressure
        | ClientFault::TooManyStatusOnly => return None,
    };
    Some((level, reason.to_owned()))
}

const fn describe_refusal(refusal: Refusal) -> (Level, &'static str) {
    match refusal {
        Refusal::NoLeader => (Level::Info, "this node has no leader; see `zabkeeper status`"),
        Refusal::Stopping => (Level::Info, "this node is stopping"),
        Refusal::Busy | Refusal::TimedOut => {
            (Level::Warn, "the ensemble is too busy to accept its request; see `zabkeeper status`")
        }
        Refusal::TooLarge => (
            Level::Warn,
            "its write is too large for one log entry; split the multi, or raise Limits.ValueBytes \
             on all nodes. More than 1 MiB needs feature level 5: see `zabkeeper upgrade`",
        ),
        Refusal::Full => (Level::Warn, BUSIEST_ADDRESS),
        Refusal::NoSpace => (
            Level::Warn,
            "the disk or the tree is full; delete nodes, free disk space, or raise \
             Limits.TreeBytes or Limits.TreeKeys",
        ),
        Refusal::AuthenticationRequired => (
            Level::Warn,
            "it needs a user, because access is on or Tls.Mode is require; give it a certificate \
             that names exactly one user, or set ZooKeeper.User",
        ),
        Refusal::PermissionDenied => (
            Level::Warn,
            "it has no user, or the user's permissions have changed; compare its certificate and \
             ZooKeeper.User with `zabkeeper user list`",
        ),
        Refusal::TlsRequired => (Level::Warn, "Tls.Mode is require, and this port has no TLS"),
        _ => (Level::Warn, "the leader runs another release; see `zabkeeper upgrade`"),
    }
}
