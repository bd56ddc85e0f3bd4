//! The connections of a node without a leader. Some come from followers that expect this node to
//! win the election. Others go to members, to ask whether this node still belongs to the ensemble.

use super::{Looking, MembershipQuery};
use crate::types::{ConnId, NodeId};
use crate::zab::context::{Context, Transition};
use crate::zab::error::CloseReason;
use crate::zab::membership::config::Membership;
use crate::zab::message::{Message, Rejection};
use crate::zab::state::IdentifiedPeer;
use alloc::sync::Arc;
use alloc::vec::Vec;

impl Looking {
    /// Accepts a connection from a node that has already elected this node. Keeps the connection
    /// until the election ends.
    pub(crate) fn on_peer_identified(
        &mut self,
        cx: &mut Context<'_>,
        conn: ConnId,
        peer: IdentifiedPeer,
    ) {
        let is_older = |other: &IdentifiedPeer| other.info.node == peer.info.node;
        let older_conns = self.early_peers.iter().filter(|(_, (other, _))| is_older(other));
        for conn in older_conns.map(|(conn, _)| *conn).collect::<Vec<_>>() {
            self.early_peers.remove(&conn);
            cx.close(conn, CloseReason::Replaced);
        }
        // The other node may know that this node's pending membership is committed. Without this
        // information, this node might be unable to win the election.
        cx.commit_membership_if_known(peer.info.membership);
        self.early_peers.insert(conn, (peer, cx.now.at));
    }

    /// Connects to the member `member`, to ask whether this node still belongs to the ensemble, and
    /// to learn the newest membership. Datagrams can also contain this information, but they can be
    /// forged.
    pub(crate) fn query_membership(&mut self, cx: &mut Context<'_>, member: NodeId) {
        let is_member = cx.state.ensemble.member(member).is_some();
        if member != cx.state.node() && is_member && !self.membership_queries.contains_key(&member)
        {
            self.membership_queries
                .insert(member, MembershipQuery { conn: None, started_at: cx.now.at });
            cx.connect(member);
        }
    }

    /// Records a newer membership. Sends the next vote earlier than planned, because new members
    /// may not have received one yet.
    pub(crate) fn on_redirected(&mut self, cx: &mut Context<'_>, members: Arc<Membership>) {
        if cx.on_redirect(members) {
            self.resend_interval = cx.state.cfg.timeouts.resend_min;
            self.resend_at = self.resend_at.min(cx.now.at.after(self.resend_interval));
        }
    }

    pub(crate) fn on_connected(&mut self, cx: &mut Context<'_>, conn: ConnId, to: NodeId) {
        match self.membership_queries.get_mut(&to) {
            Some(query) if query.conn.is_none() => {
                query.conn = Some(conn);
                let info = cx.follower_info();
                cx.send(conn, Message::FollowerInfo(info));
            }
            _ => cx.close(conn, CloseReason::RoleChange),
        }
    }

    pub(crate) fn is_query_conn(&self, conn: ConnId) -> bool {
        self.membership_queries.values().any(|query| query.conn == Some(conn))
    }

    /// Handles a member's answer to the question whether this node belongs to the ensemble.
    pub(crate) fn on_query_reply(
        &mut self,
        cx: &mut Context<'_>,
        conn: ConnId,
        msg: Message,
    ) -> Transition {
        let mut queries = self.membership_queries.iter_mut();
        let Some((node, query)) = queries.find(|(_, query)| query.conn == Some(conn)) else {
            return Transition::Stay;
        };
        let node = *node;
        // The membership follows this rejection. Then the member closes the connection.
        if !matches!(msg, Message::Rejected(Rejection::NotMember { .. })) {
            query.conn = None;
            cx.close(conn, CloseReason::RoleChange);
        }
        let Message::Rejected(why) = msg else {
            cx.state.rejections.remove(node);
            return Transition::Stay;
        };
        if let Rejection::Redirect { members } = &why {
            self.on_redirected(cx, members.clone());
        }
        cx.on_rejection(node, why)
    }

    pub(crate) fn on_closed(&mut self, conn: ConnId) {
        self.early_peers.remove(&conn);
        // Keep the member in `membership_queries` until the timeout, so that this node does not ask
        // it again too soon.
        if let Some(query) =
            self.membership_queries.values_mut().find(|query| query.conn == Some(conn))
        {
            query.conn = None;
        }
    }

    /// Closes connections that have been open for longer than the `init` timeout.
    pub(super) fn close_timed_out_conns(&mut self, cx: &mut Context<'_>) {
        let init = cx.state.cfg.timeouts.init;
        let now = cx.now.at;
        let expired_peers = self.early_peers.iter().filter(|(_, (_, at))| now >= at.after(init));
        for conn in expired_peers.map(|(conn, _)| *conn).collect::<Vec<_>>() {
            self.early_peers.remove(&conn);
            cx.close(conn, CloseReason::Silent);
        }
        let expired_queries =
            self.membership_queries.iter().filter(|(_, query)| now >= query.started_at.after(init));
        for node in expired_queries.map(|(node, _)| *node).collect::<Vec<_>>() {
            if let Some(MembershipQuery { conn: Some(conn), .. }) =
                self.membership_queries.remove(&node)
            {
                cx.close(conn, CloseReason::Silent);
            }
        }
    }

    /// Closes all connections that the next role does not take over.
    pub(crate) fn leave_role(self, cx: &mut Context<'_>) {
        for conn in self.early_peers.into_keys() {
            cx.close(conn, CloseReason::NotLeading);
        }
        for conn in self.membership_queries.into_values().filter_map(|query| query.conn) {
            cx.close(conn, CloseReason::RoleChange);
        }
    }
}
