//! Decides which received datagrams a node accepts, and reports the others.

use crate::engine::context::Context;
use crate::engine::vote_auth::{ExchangeError, ExchangeFailure, VoteAuthenticator};
use crate::metrics::Counter;
use crate::vote_keys::{OpenError, Opened};
use log::Level;
use std::io::ErrorKind;
use std::net::SocketAddr;
use zabkeeper_core::types::{Micros, NodeId};
use zabkeeper_proto::{Datagram, DecodeError, authenticated, decode_datagram};

/// For this time after a start, other nodes may still use the keys of the previous process.
const UNKNOWN_KEY_GRACE_PERIOD: Micros = Micros::millis(10_000);

/// Where a datagram came from.
#[derive(Clone, Copy)]
pub(super) struct DatagramSource {
    pub(super) addr: SocketAddr,
    /// The peer whose key has verified the datagram. `None` if it has no MAC.
    pub(super) peer: Option<NodeId>,
}

/// Verifies and decodes a datagram. Returns `None` if it must be dropped without an answer.
pub(super) fn admit_datagram(
    cx: &mut Context,
    authenticator: Option<&VoteAuthenticator>,
    bytes: &[u8],
    addr: SocketAddr,
) -> Option<(Datagram, DatagramSource)> {
    match (authenticator, authenticated::has_mac(bytes)) {
        (Some(authenticator), true) => {
            let opened = authenticator.table().open(bytes);
            match opened {
                Ok(Opened { datagram, peer }) => {
                    return Some((datagram, DatagramSource { addr, peer: Some(peer) }));
                }
                Err(error) => report_unverified(cx, authenticator, addr, &error),
            }
        }
        (Some(authenticator), false) if !authenticator.allows_plain_text() => {
            let reason = "it has no MAC, but Tls.Mode requires one; if a node has sent it, give \
                          that node Tls settings";
            audit(cx, Counter::ElectionPlainText, addr, reason);
        }
        (None, true) => {
            let text = format!(
                "ignored a datagram from {addr}: it has a MAC, but this node has no Tls settings"
            );
            cx.telemetry.log_and_count(Counter::ElectionUnknownKey, Level::Warn, cx.now, &text);
        }
        (_, false) => match decode_datagram(bytes) {
            Ok(datagram) => return Some((datagram, DatagramSource { addr, peer: None })),
            Err(error) => report_malformed(cx, addr, &error),
        },
    }
    None
}

fn report_unverified(
    cx: &mut Context,
    authenticator: &VoteAuthenticator,
    addr: SocketAddr,
    error: &OpenError,
) {
    match error {
        OpenError::UnknownKey if authenticator.uptime() < UNKNOWN_KEY_GRACE_PERIOD => {
            cx.telemetry.metrics().increment(Counter::ElectionUnknownKey);
        }
        OpenError::UnknownKey => audit(cx, Counter::ElectionUnknownKey, addr, "its key is unknown"),
        OpenError::WrongMac => audit(cx, Counter::ElectionWrongMac, addr, "its MAC is wrong"),
        OpenError::Replayed => {
            audit(cx, Counter::ElectionReplayed, addr, "it is a copy of an earlier one, or late");
        }
        OpenError::WrongSender { owner, named } => {
            let reason = format!("it names {named} as its sender, but has the MAC of {owner}");
            audit(cx, Counter::ElectionWrongMac, addr, &reason);
        }
        OpenError::Malformed(error) => report_malformed(cx, addr, error),
    }
}

fn audit(cx: &mut Context, counter: Counter, addr: SocketAddr, reason: &str) {
    let text = format!("audit: dropped a datagram from {addr}: {reason}");
    cx.telemetry.log_and_count(counter, Level::Warn, cx.now, &text);
}

fn report_malformed(cx: &mut Context, addr: SocketAddr, error: &DecodeError) {
    let counter = match error {
        DecodeError::BadMagic => Counter::ElectionForeign,
        DecodeError::Version { .. } => Counter::ElectionVersion,
        DecodeError::Checksum => Counter::ElectionChecksum,
        DecodeError::TooLong { .. } => Counter::ElectionTooLong,
        DecodeError::TooShort(_) => Counter::ElectionShort,
        _ => Counter::ElectionMalformed,
    };
    let text = format!("ignored a datagram from {addr}: {error}");
    cx.telemetry.log_and_count(counter, Level::Warn, cx.now, &text);
}

/// Warns of wrong settings. A member that is merely down causes no warning, and one that cannot be
/// reached only while this node has no leader.
pub(super) fn report_failed_exchange(cx: &mut Context, failure: &ExchangeFailure) {
    let ExchangeFailure { peer, address, error } = failure;
    let needs_warning = match error {
        ExchangeError::NoTls | ExchangeError::Tls(_) | ExchangeError::Unexpected => true,
        ExchangeError::Io(error) => {
            error.kind() != ErrorKind::ConnectionRefused && !cx.replica.node().is_serving()
        }
        ExchangeError::Reloaded => false,
    };
    let text = format!("cannot get a key for votes from {peer} at {address}: {error}");
    cx.telemetry.metrics().increment(Counter::ElectionKeyFailed);
    if needs_warning {
        cx.telemetry.log_warning(Counter::ElectionKeyFailed, cx.now, &text);
    } else {
        log::debug!("{}: {text}", cx.shared.node);
    }
}
