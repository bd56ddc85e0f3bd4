//! The election port, which sends and receives votes as datagrams. Errors never stop it from
//! receiving.

use super::authentication::{self, DatagramSource};
use super::prober::ProbeTarget;
use crate::engine::context::Context;
use crate::engine::port_handler::PortHandler;
use crate::engine::ports::Port;
use crate::engine::replica::AnyReplica;
use crate::engine::vote_auth::VoteAuthenticator;
use crate::event_log;
use crate::metrics::Counter;
use crate::net::canonical_addr;
use mio::event::Event as PollEvent;
use mio::net::{TcpStream, UdpSocket};
use std::collections::BTreeMap;
use std::io::{self, ErrorKind};
use std::net::SocketAddr;
use std::sync::Arc;
use std::sync::mpsc::SyncSender;
use zabkeeper_core::types::{ConnId, Instant, Micros, NodeId};
use zabkeeper_core::zab::{Event, Member, Membership, ProbeOrigin, Rejection, Vote};
use zabkeeper_proto::{Datagram, encode_datagram};

/// Size of the receive buffer in bytes. It is larger than every valid datagram, so that oversized
/// datagrams are detected.
const RECEIVE_BUFFER_BYTES: usize = 64 << 10;
const MAX_DATAGRAMS_PER_ITERATION: usize = 64;
/// How much later than the next regular check of the connections an idle node checks its keys.
const KEY_CHECK_DELAY: Micros = Micros::millis(400);

/// The handler of the election port.
pub(crate) struct ElectionHandler {
    socket: UdpSocket,
    buffer: Box<[u8]>,
    /// True if there may be datagrams to receive.
    is_readable: bool,
    /// Number of datagrams that may still be received in this loop iteration.
    datagram_budget: usize,
    /// The source of the datagram that the node is processing.
    current_sender: Option<DatagramSource>,
    prober_sender: SyncSender<Vec<ProbeTarget>>,
    /// Present if the node has TLS.
    authenticator: Option<Arc<VoteAuthenticator>>,
    /// The generation of the TLS files with which the owners of all keys were last verified.
    tls_generation: Option<u64>,
}

impl<R: AnyReplica> PortHandler<R> for ElectionHandler {
    /// There are no connections over UDP.
    fn accept(&mut self, _: &mut Context<R>, _: Port, _: TcpStream, _: SocketAddr) {}

    fn on_ready(&mut self, _: &mut Context<R>, _: ConnId, _: &PollEvent) {
        self.is_readable = true;
    }

    fn begin_iteration(&mut self, cx: &mut Context<R>) {
        cx.diagnostics.drive_change_probes(&mut cx.replica, cx.now.at);
        cx.diagnostics.drive_link_monitor(&cx.replica, cx.now.at);
        cx.diagnostics.drive_old_copy_monitor(cx.replica.node(), cx.now.at);
        self.datagram_budget = MAX_DATAGRAMS_PER_ITERATION;
    }

    fn read(&mut self, cx: &mut Context<R>) -> bool {
        self.current_sender = None;
        if !self.is_readable || self.datagram_budget == 0 {
            return false;
        }
        self.datagram_budget -= 1;
        let Some((bytes, from)) = receive_datagram(&self.socket, &mut self.buffer) else {
            self.is_readable = false;
            return false;
        };
        cx.telemetry.metrics().increment(Counter::ElectionReceived);
        let authenticator = self.authenticator.as_deref();
        let Some((datagram, source)) =
            authentication::admit_datagram(cx, authenticator, bytes, from)
        else {
            return true;
        };
        match datagram {
            Datagram::Vote(vote) => {
                // With address translation, the periodic probes would keep the alert firing.
                if !cx.diagnostics.is_probe_traffic(&vote) {
                    check_vote_source(cx, vote.from, from);
                }
                if cx.diagnostics.intercept_vote(&vote) {
                    return true;
                }
                cx.diagnostics.check_boot_tokens(cx.replica.node(), &vote, cx.now.at);
                self.current_sender = Some(source);
                cx.pending_events.push_back(Event::Notified(vote));
            }
            Datagram::Rejected { from: node, reason: rejection, omitted_members: omitted } => {
                if let Rejection::Redirect { members } = &rejection {
                    self.probe_if_invitation_conflicts(cx, members);
                }
                on_rejection(cx, node, from, &rejection, omitted);
            }
        }
        true
    }

    /// Votes are sent immediately, so there is nothing left to write.
    fn write(&mut self, _: &mut Context<R>) {}

    fn has_pending_work(&self, _: &Context<R>) -> bool {
        self.is_readable
    }

    fn sweep_timeouts(&mut self, cx: &mut Context<R>) {
        let Some(authenticator) = &self.authenticator else { return };
        authenticator.refresh_keys(cx.replica.node().ensemble());
        for failure in authenticator.take_failures() {
            authentication::report_failed_exchange(cx, &failure);
        }
    }

    fn next_sweep_at(&self, next_regular: Instant) -> Option<Instant> {
        self.authenticator.as_ref().map(|_| next_regular.after(KEY_CHECK_DELAY))
    }

    fn on_tls_check(&mut self, cx: &mut Context<R>) {
        let Some(authenticator) = &self.authenticator else { return };
        let tls = authenticator.tls();
        let generation = Some(tls.generation());
        if self.tls_generation != generation {
            self.tls_generation = generation;
            authenticator.table().remove_untrusted_keys(|chain| tls.still_trusts(chain));
            self.sweep_timeouts(cx);
        }
    }
}

impl ElectionHandler {
    pub(crate) fn new(
        socket: UdpSocket,
        prober_sender: SyncSender<Vec<ProbeTarget>>,
        authenticator: Option<Arc<VoteAuthenticator>>,
    ) -> Self {
        let buffer = vec![0; RECEIVE_BUFFER_BYTES].into_boxed_slice();
        Self {
            socket,
            buffer,
            is_readable: false,
            datagram_budget: 0,
            current_sender: None,
            prober_sender,
            authenticator,
            tls_generation: None,
        }
    }

    fn send_to_member(
        &self,
        cx: &Context,
        to: NodeId,
        addr: SocketAddr,
        bytes: &[u8],
    ) -> io::Result<()> {
        let Some(authenticator) = &self.authenticator else {
            return self.socket.send_to(bytes, addr).map(drop);
        };
        let result = authenticator.send(to, addr, bytes);
        authenticator.request_key_if_needed(to, cx.replica.node().ensemble());
        result
    }

    /// Answers with the key of the received datagram, or without a MAC if that had none.
    fn send_answer(&self, to: DatagramSource, bytes: &[u8]) -> io::Result<()> {
        match (&self.authenticator, to.peer) {
            (Some(authenticator), Some(peer)) => authenticator.send(peer, to.addr, bytes),
            _ => self.socket.send_to(bytes, to.addr).map(drop),
        }
    }

    fn probe_if_invitation_conflicts(&self, cx: &Context, invitation: &Membership) {
        let members = cx.replica.node().members_to_probe(invitation).into_iter();
        let targets: Vec<_> =
            members.map(|(_, member)| ProbeTarget::new(ProbeOrigin::Invitation, member)).collect();
        if !targets.is_empty() {
            // If the prober is busy, a later invitation has the same effect.
            let _ = self.prober_sender.try_send(targets);
        }
    }

    pub(crate) fn send_vote(&self, cx: &mut Context, to: NodeId, vote: Vote) {
        let bytes = encode_datagram(&Datagram::Vote(vote));
        for addr in cx.resolve_election_addrs(to) {
            // If sending fails, only count the error, because votes are sent repeatedly anyway.
            cx.telemetry.metrics().increment(match self.send_to_member(cx, to, addr, &bytes) {
                Ok(()) => Counter::ElectionSent,
                Err(_) => Counter::ElectionUnsent,
            });
        }
    }

    /// Sends the latest membership to a member that may have missed a membership change.
    fn send_redirect(&self, cx: &mut Context, to: NodeId, rejection: &Rejection) {
        let datagram = Datagram::Rejected {
            from: cx.shared.node,
            reason: rejection.clone(),
            omitted_members: 0,
        };
        for addr in cx.resolve_election_addrs(to) {
            // Ignore errors: the membership is sent again as long as the member is not connected.
            let _ = self.send_to_member(cx, to, addr, &datagram.encode_for(to));
        }
    }

    /// Tells the sender of the current vote why this node rejects the vote.
    pub(crate) fn send_rejection(&self, cx: &mut Context, to: NodeId, rejection: &Rejection) {
        if matches!(rejection, Rejection::Redirect { .. }) {
            self.send_redirect(cx, to, rejection);
            return;
        }
        // Reply to the address from which the vote came. A sender from another ensemble may have
        // the same id as a member of this one, so do not use the member's address.
        let Some(source) = self.current_sender else {
            return;
        };
        let sender = source.addr;
        if let Rejection::WrongCluster { members } = rejection {
            let text = format!(
                "a node at {sender} that says it is {to} belongs to another ensemble; this node's \
                 list is {}",
                event_log::format_members(members)
            );
            cx.telemetry.log_warning(Counter::ElectionForeign, cx.now, &text);
        }
        if cx.telemetry.count_unless_rate_limited(Counter::ElectionRefused, cx.now) {
            let datagram = Datagram::Rejected {
                from: cx.shared.node,
                reason: redact_rejection(cx, sender, rejection),
                omitted_members: 0,
            };
            // Ignore errors. If this datagram is lost, the sender's next vote is answered again.
            let _ = self.send_answer(source, &encode_datagram(&datagram));
        }
    }
}

/// Receives the next datagram, and returns it with its source. `None` if no datagram is waiting.
fn receive_datagram<'a>(
    socket: &UdpSocket,
    buffer: &'a mut [u8],
) -> Option<(&'a [u8], SocketAddr)> {
    // An error means that a datagram that this socket sent earlier could not be delivered. Each
    // call removes one such error from the socket, so try again. The number of attempts is limited
    // only to rule out an endless loop.
    for _ in 0..1024 {
        match socket.recv_from(buffer) {
            Ok((count, from)) => return Some((buffer.get(..count)?, canonical_addr(from))),
            Err(error) if error.kind() == ErrorKind::WouldBlock => return None,
            Err(_) => {}
        }
    }
    None
}

/// Handles a datagram in which another node rejects this node. Anybody can forge such a datagram.
/// So if it says that this node is not a member, or has the wrong disk, the core asks the alleged
/// sender over TCP whether that is true.
fn on_rejection(
    cx: &mut Context,
    node: NodeId,
    from: SocketAddr,
    rejection: &Rejection,
    omitted: u32,
) {
    if let Rejection::Redirect { members } = rejection {
        // The list in this datagram may omit members. If the complete list has already arrived over
        // TCP, pass that one to the core instead.
        let mut known = cx.replica.node().ensemble().advertised().iter();
        let known = known.find(|known| is_truncated_copy(members, omitted, known));
        let members = known.unwrap_or(members).clone();
        cx.pending_events.push_back(Event::Redirected(members));
        return;
    }
    let text = match rejection {
        Rejection::WrongCluster { members }
            if !members.members().is_empty()
                && !event_log::follows_zoo_cfg(cx.latest_members()) =>
        {
            let theirs = event_log::format_members(members);
            let ours = event_log::format_members(cx.latest_members());
            let more = match omitted {
                0 => String::new(),
                count => format!(" and {count} more"),
            };
            format!(
                "{node} at {from} belongs to another ensemble: its list of nodes is \
                 {theirs}{more}, this node's is {ours}; make the configuration files agree"
            )
        }
        rejection => {
            format!(
                "{node} at {from} refuses this node: {}",
                event_log::describe_rejection(rejection, cx.latest_members())
            )
        }
    };
    cx.telemetry.log_and_count(
        Counter::ElectionRejected,
        event_log::rejection_level(rejection),
        cx.now,
        &text,
    );
    if matches!(rejection, Rejection::WrongDisk | Rejection::NotMember { .. }) {
        cx.pending_events.push_back(Event::Denied(node));
    }
}

/// True if `truncated` is a shortened copy of the membership `known`. Because a datagram has little
/// space, the copy lacks `omitted` members, and perhaps other details. Both must have the same
/// version: a newer `known` may be forged, so it must not replace `truncated`.
fn is_truncated_copy(truncated: &Membership, omitted: u32, known: &Membership) -> bool {
    let contains = |id: &NodeId, member: &Member| {
        known.members().get(id).is_some_and(|other| {
            other.kind == member.kind
                && other.election_addr() == member.election_addr()
                && other.message_addr() == member.message_addr()
        })
    };
    let missing = known.members().len().checked_sub(truncated.members().len());
    (truncated.version(), truncated.cluster()) == (known.version(), known.cluster())
        && missing == Some(omitted as usize)
        && truncated.members().iter().all(|(id, member)| contains(id, member))
}

/// Records a vote that names `node` as its sender, but did not come from the address of `node` in
/// the membership. The vote may be forged. So the core ignores the vote unless its sender has
/// answered a challenge, which the core sends only to the address in the membership.
fn check_vote_source(cx: &mut Context, node: NodeId, from: SocketAddr) {
    let Some(addr) = cx.resolve_member(node, Member::election_addr) else { return };
    if cx.resolve_election_addrs(node).contains(&from) {
        cx.telemetry.on_expected_source(node, from);
    } else if let Some(member) = cx.replica.node().ensemble().member(node) {
        cx.telemetry.on_misaddressed_vote(cx.now, node, from, member.election_addr(), addr);
    }
}

/// The reason for a rejection, without details that the recipient must not see. Only members may
/// see lists of members.
fn redact_rejection(cx: &mut Context, sender: SocketAddr, rejection: &Rejection) -> Rejection {
    let Rejection::WrongCluster { members } = rejection else {
        return rejection.clone();
    };
    let latest = cx.latest_members().clone();
    let mut known = members.members().values().chain(latest.members().values());
    if known.any(|member| cx.name_cache.lookup(member.election_addr(), cx.now.at) == Some(sender)) {
        return rejection.clone();
    }
    let empty = Membership::initial(BTreeMap::new());
    Rejection::WrongCluster { members: Arc::new(empty) }
}

#[cfg(test)]
mod tests {
    use super::*;
    use zabkeeper_core::types::{ClusterId, Epoch, Txid};
    use zabkeeper_core::zab::Addresses;

    fn membership(epoch: u64, cluster: u64, hosts: &[&str]) -> Membership {
        let member = |host: &&str| Member::initial(format!("{host}:1"), format!("{host}:2"));
        let members = (1..).map(NodeId::new).zip(hosts.iter().map(member)).collect();
        Membership::new(Txid::first(Epoch::new(epoch)), ClusterId::new(cluster), members)
    }

    #[test]
    fn truncated_membership_matches_only_its_complete_original() {
        let truncated = membership(2, 7, &["a", "b"]);
        assert!(is_truncated_copy(&truncated, 1, &membership(2, 7, &["a", "b", "c"])));
        assert!(
            !is_truncated_copy(&truncated, 1, &membership(1, 7, &["a", "b", "c"])),
            "an older list"
        );
        assert!(
            !is_truncated_copy(&truncated, 1, &membership(3, 7, &["a", "b", "c"])),
            "perhaps a forged list"
        );
        assert!(
            !is_truncated_copy(&truncated, 1, &membership(2, 7, &["a", "x", "c"])),
            "certainly a forged list"
        );
        assert!(
            !is_truncated_copy(&truncated, 1, &membership(2, 8, &["a", "b", "c"])),
            "a forged cluster id"
        );
        assert!(
            !is_truncated_copy(&truncated, 0, &membership(2, 7, &["a", "b", "c"])),
            "a forged member"
        );
    }

    #[test]
    fn truncated_membership_may_omit_client_addresses() {
        let truncated = membership(2, 7, &["a", "b"]);
        let mut members = truncated.members().clone();
        for member in members.values_mut() {
            member.addresses.set(Addresses::REQUEST, "c:3");
        }
        let complete = Membership::new(truncated.version(), ClusterId::new(7), members);
        assert!(is_truncated_copy(&truncated, 0, &complete));
    }
}
