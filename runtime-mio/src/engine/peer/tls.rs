//! The rules for TLS on the message port: when plain text is allowed, and which connections must be
//! replaced.

use super::conn::{PeerConn, PeerStage};
use crate::engine::context::Context;
use crate::engine::vote_auth::{ExchangeError, VoteAuthenticator};
use std::collections::BTreeSet;
use std::sync::Arc;
use zabkeeper_core::types::{Micros, NodeId};
use zabkeeper_proto::authenticated::encode_key_exchange;

/// Time between closing the connections of two members. A follower needs much less to connect
/// again, so the leader keeps its quorum.
const REPLACEMENT_INTERVAL: Micros = Micros::millis(500);

/// The part of the message port that only a node with TLS has.
pub(super) struct PeerTls {
    authenticator: Arc<VoteAuthenticator>,
}

impl PeerTls {
    pub(super) fn new(authenticator: Arc<VoteAuthenticator>) -> Self {
        Self { authenticator }
    }

    pub(super) fn allows_plain_text(&self) -> bool {
        self.authenticator.allows_plain_text()
    }

    /// True if this node may connect in plain text to a node that has refused TLS.
    pub(super) fn may_fall_back(&self, to: NodeId) -> bool {
        self.allows_plain_text() && !self.authenticator.table().has_used_tls(to)
    }

    /// Handles a message of a key exchange. Returns true if the exchange is complete.
    pub(super) fn on_key_exchange(
        &self,
        peer: &mut PeerConn,
        sender: NodeId,
        own_id: NodeId,
    ) -> Result<bool, ExchangeError> {
        if let Some(key) = peer.unconfirmed_key {
            self.authenticator.confirm_key(key);
            return Ok(true);
        }
        let connection = peer.conn.tls().ok_or(ExchangeError::Unexpected)?;
        let key = self.authenticator.accept_exchange(connection, peer.tls_generation, sender)?;
        peer.unconfirmed_key = Some(key);
        let mut reply = Vec::new();
        encode_key_exchange(own_id, &mut reply);
        peer.enqueue(&reply, false);
        Ok(false)
    }

    pub(super) fn on_tls_dialed(&self, to: NodeId) {
        self.authenticator.table().on_tls_used(to);
    }

    /// Sets the time to close a connection if the current CA refuses it, or if it can move to TLS.
    pub(super) fn schedule_replacement(&self, cx: &Context, peer: &mut PeerConn) {
        if peer.replace_at.is_some() {
            return;
        }
        let Some(reason) = self.reason_to_replace(peer) else { return };
        // Each follower has its own turn, on which both ends of its connection agree.
        let follower = if peer.is_dialed { Some(cx.shared.node) } else { peer.node };
        let turn = cx.latest_members().members().keys().position(|node| Some(*node) == follower);
        let delay = REPLACEMENT_INTERVAL.get().saturating_mul(turn.unwrap_or(0) as u64);
        peer.replace_at = Some(cx.now.at.after(Micros::new(delay)));
        let addr = peer.conn.peer();
        log::info!(
            "{}: will close the connection with the node at {addr}: {reason}",
            cx.shared.node
        );
    }

    fn reason_to_replace(&self, peer: &mut PeerConn) -> Option<&'static str> {
        let Some(connection) = peer.conn.tls() else {
            // Only the side that connects knows that the next connection will use TLS.
            let dialed_node = peer.node.filter(|_| peer.is_dialed)?;
            let can_move = self.authenticator.table().has_used_tls(dialed_node);
            return can_move.then_some("it is in plain text, but both nodes use TLS");
        };
        let tls = self.authenticator.tls();
        let generation = tls.generation();
        if peer.tls_generation == generation {
            return None;
        }
        if !tls.still_trusts(connection.peer_certificates().unwrap_or_default()) {
            return Some("its certificate is no longer trusted");
        }
        peer.tls_generation = generation;
        None
    }

    /// Updates the list of members with which messages or votes are exchanged in plain text.
    pub(super) fn list_plain_text_members<'a>(
        &self,
        cx: &mut Context,
        conns: impl Iterator<Item = &'a PeerConn>,
    ) {
        let connected: BTreeSet<NodeId> = conns
            .filter(|peer| peer.stage == PeerStage::Open && peer.conn.tls().is_none())
            .filter_map(|peer| peer.node)
            .collect();
        let table = self.authenticator.table();
        let uses_plain_text = |node: &NodeId| {
            connected.contains(node) || self.allows_plain_text() && table.uses_plain_text(*node)
        };
        let members = cx.latest_members().members().keys().copied();
        cx.plain_text_members = members.filter(uses_plain_text).collect();
    }
}
