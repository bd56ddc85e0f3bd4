//! The connections of a node without a leader. Some come from followers that expect this node to
//! win the election. Others go to members, to ask whether this node still belongs to the ensemble.

use super::Looking;
use crate::words::{ConnId, NodeId};
use crate::zab::cx::{Cx, Next};
use crate::zab::error::CloseReason;
use crate::zab::membership::list::Membership;
use crate::zab::message::{Message, Rejection};
use crate::zab::state::Newcomer;
use alloc::sync::Arc;
use alloc::vec::Vec;

impl Looking {
    /// Accepts a connection from a node that has already elected this node. Keeps the connection
    /// until the election ends.
    pub(crate) fn on_newcomer(&mut self, cx: &mut Cx<'_>, conn: ConnId, newcomer: Newcomer) {
        let is_older = |other: &Newcomer| other.info.node == newcomer.info.node;
        let older = self.early.iter().filter(|(_, (other, _))| is_older(other));
        for conn in older.map(|(conn, _)| *conn).collect::<Vec<_>>() {
            self.early.remove(&conn);
            cx.close(conn, CloseReason::Replaced);
        }
        // The other node may know that this node's pending membership is committed. Without this
        // information, this node might be unable to win the election.
        cx.commit_pending(newcomer.info.membership);
        self.early.insert(conn, (newcomer, cx.now.at));
    }

    /// Connects to the member `by`, to ask whether this node still belongs to the ensemble, and to
    /// learn the newest membership. Datagrams can also contain this information, but they can be
    /// forged.
    pub(crate) fn on_denied(&mut self, cx: &mut Cx<'_>, by: NodeId) {
        let is_member = cx.s.ensemble.member(by).is_some();
        if by != cx.s.node() && is_member && !self.asking.contains_key(&by) {
            self.asking.insert(by, (None, cx.now.at));
            cx.connect(by);
        }
    }

    /// Records a newer membership. Sends the next vote earlier than planned, because new members
    /// may not have received one yet.
    pub(crate) fn on_redirected(&mut self, cx: &mut Cx<'_>, members: Arc<Membership>) {
        if cx.redirected(members) {
            self.backoff = cx.s.cfg.timeouts.resend_min;
            self.resend_at = self.resend_at.min(cx.now.at.after(self.backoff));
        }
    }

    pub(crate) fn on_connected(&mut self, cx: &mut Cx<'_>, conn: ConnId, to: NodeId) {
        match self.asking.get_mut(&to) {
            Some((asked @ None, _)) => {
                *asked = Some(conn);
                let info = cx.follower_info();
                cx.send(conn, Message::FollowerInfo(info));
            }
            _ => cx.close(conn, CloseReason::RoleChange),
        }
    }

    pub(crate) fn asks(&self, conn: ConnId) -> bool {
        self.asking.values().any(|(asked, _)| *asked == Some(conn))
    }

    /// Handles a member's answer to the question whether this node belongs to the ensemble.
    pub(crate) fn on_answer(&mut self, cx: &mut Cx<'_>, conn: ConnId, msg: Message) -> Next {
        let mut asked = self.asking.iter_mut();
        let Some((node, (open, _))) = asked.find(|(_, (asked, _))| *asked == Some(conn)) else {
            return Next::Stay;
        };
        let node = *node;
        // The membership follows this rejection. Then the member closes the connection.
        if !matches!(msg, Message::Rejected(Rejection::NotMember { .. })) {
            *open = None;
            cx.close(conn, CloseReason::RoleChange);
        }
        let Message::Rejected(why) = msg else {
            cx.s.rejections.remove(node);
            return Next::Stay;
        };
        if let Rejection::Redirect { members } = &why {
            self.on_redirected(cx, members.clone());
        }
        cx.denied(node, why)
    }

    pub(crate) fn on_closed(&mut self, conn: ConnId) {
        self.early.remove(&conn);
        // Keep the member in `asking` until the timeout, so that this node does not ask it again
        // too soon.
        if let Some((asked, _)) = self.asking.values_mut().find(|(asked, _)| *asked == Some(conn)) {
            *asked = None;
        }
    }

    /// Closes connections that have been open for longer than the `init` timeout.
    pub(super) fn drop_mute(&mut self, cx: &mut Cx<'_>) {
        let init = cx.s.cfg.timeouts.init;
        let now = cx.now.at;
        let early = self.early.iter().filter(|(_, (_, at))| now >= at.after(init));
        for conn in early.map(|(conn, _)| *conn).collect::<Vec<_>>() {
            self.early.remove(&conn);
            cx.close(conn, CloseReason::Silent);
        }
        let asking = self.asking.iter().filter(|(_, (_, at))| now >= at.after(init));
        for node in asking.map(|(node, _)| *node).collect::<Vec<_>>() {
            if let Some((Some(conn), _)) = self.asking.remove(&node) {
                cx.close(conn, CloseReason::Silent);
            }
        }
    }

    /// Closes all connections that the next role does not take over.
    pub(crate) fn leave(self, cx: &mut Cx<'_>) {
        for conn in self.early.into_keys() {
            cx.close(conn, CloseReason::NotLeading);
        }
        for conn in self.asking.into_values().filter_map(|(conn, _)| conn) {
            cx.close(conn, CloseReason::RoleChange);
        }
    }
}
