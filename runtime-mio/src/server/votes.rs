//! The election port, which sends and receives votes as datagrams. Errors never stop it from
//! receiving.

use super::cx::Cx;
use super::ports::Handler;
use super::prober::ProbeTarget;
use super::wire;
use crate::metrics::Counter;
use crate::net::canonical;
use crate::notes;
use log::Level;
use mio::event::Event as Report;
use mio::net::{TcpStream, UdpSocket};
use std::collections::BTreeMap;
use std::io::ErrorKind;
use std::net::SocketAddr;
use std::sync::Arc;
use std::sync::mpsc::SyncSender;
use zabkeeper_core::words::{ConnId, Instant, NodeId};
use zabkeeper_core::zab::{Event, Member, Membership, ProbeOrigin, Rejection, Vote};
use zabkeeper_proto::{Datagram, decode_datagram, encode_datagram};

/// Size of the receive buffer in bytes. It is larger than every valid datagram, so that oversized
/// datagrams are detected.
const ROOM: usize = 64 << 10;
/// Maximum number of datagrams received per turn.
const SHARE: usize = 64;

/// The handler of the election port.
pub(super) struct Votes {
    socket: UdpSocket,
    room: Box<[u8]>,
    /// True if there may be datagrams to receive.
    ready: bool,
    /// Number of datagrams that may still be received in this turn.
    share: usize,
    /// The source address of the datagram that the node is processing.
    sender: Option<SocketAddr>,
    prober: SyncSender<Vec<ProbeTarget>>,
}

impl Handler for Votes {
    /// There are no connections over UDP.
    fn accept(&mut self, _: &mut Cx, _: TcpStream, _: SocketAddr) {}

    fn reported(&mut self, _: &mut Cx, _: ConnId, _: &Report) {
        self.ready = true;
    }

    fn begin(&mut self, cx: &mut Cx) {
        cx.diagnostics.advance(&mut cx.replica, cx.now.at);
        self.share = SHARE;
    }

    fn read(&mut self, cx: &mut Cx) -> bool {
        self.sender = None;
        if !self.ready || self.share == 0 {
            return false;
        }
        self.share -= 1;
        let Some((bytes, from)) = receive(&self.socket, &mut self.room) else {
            self.ready = false;
            return false;
        };
        cx.report.metrics().tally(Counter::ElectionReceived);
        match decode_datagram(bytes) {
            Ok(Datagram::Vote(vote)) if cx.diagnostics.intercept(&vote) => {}
            Ok(Datagram::Vote(vote)) => {
                look_at_sender(cx, vote.from, from);
                self.sender = Some(from);
                cx.events.push_back(Event::Notified(vote));
            }
            Ok(Datagram::Rejected { from: node, why, omitted }) => {
                if let Rejection::Redirect { members } = &why {
                    self.probe_if_contradictory(cx, members);
                }
                heard_rejection(cx, (node, from), &why, omitted);
            }
            Err(error) => {
                let text = format!("ignored a datagram from {from}: {error}");
                cx.report.complain(wire::datagram_counter(&error), Level::Warn, cx.now, &text);
            }
        }
        true
    }

    /// Votes are sent immediately, so there is nothing left to write.
    fn write(&mut self, _: &mut Cx) {}

    fn is_busy(&self, _: &Cx) -> bool {
        self.ready
    }

    fn sweep(&mut self, _: &mut Cx) {}

    fn next_sweep(&self, _: Instant) -> Option<Instant> {
        None
    }
}

impl Votes {
    pub(super) fn new(socket: UdpSocket, prober: SyncSender<Vec<ProbeTarget>>) -> Self {
        let room = vec![0; ROOM].into_boxed_slice();
        Self { socket, room, ready: false, share: 0, sender: None, prober }
    }

    fn probe_if_contradictory(&self, cx: &Cx, invitation: &Membership) {
        let members = cx.replica.node().members_to_probe(invitation).into_iter();
        let targets: Vec<_> =
            members.map(|(_, member)| ProbeTarget::new(ProbeOrigin::Invitation, member)).collect();
        if !targets.is_empty() {
            // If the prober is busy, a later invitation has the same effect.
            let _ = self.prober.try_send(targets);
        }
    }

    pub(super) fn send(&self, cx: &mut Cx, to: NodeId, vote: Vote) {
        let bytes = encode_datagram(&Datagram::Vote(vote));
        for addr in cx.resolve_election(to) {
            // If sending fails, only count the error, because votes are sent repeatedly anyway.
            cx.report.metrics().tally(match self.socket.send_to(&bytes, addr) {
                Ok(_) => Counter::ElectionSent,
                Err(_) => Counter::ElectionUnsent,
            });
        }
    }

    /// Sends the latest membership to a member that may have missed a membership change.
    fn redirect(&self, cx: &mut Cx, to: NodeId, why: &Rejection) {
        let (from, why) = (cx.shared.node, why.clone());
        let datagram = Datagram::Rejected { from, why, omitted: 0 };
        for addr in cx.resolve_election(to) {
            // Ignore errors: the membership is sent again as long as the member is not connected.
            let _ = self.socket.send_to(&datagram.encode_for(to), addr);
        }
    }

    /// Tells the sender of the current vote why this node rejects the vote.
    pub(super) fn reject(&self, cx: &mut Cx, to: NodeId, why: &Rejection) {
        if matches!(why, Rejection::Redirect { .. }) {
            return self.redirect(cx, to, why);
        }
        // Reply to the address from which the vote came. A sender from another ensemble may have
        // the same id as a member of this one, so do not use the member's address.
        let Some(sender) = self.sender else {
            return;
        };
        if let Rejection::WrongCluster { members } = why {
            let text = format!(
                "a node at {sender} that says it is {to} belongs to another ensemble; this node's \
                 list is {}",
                notes::member_list(members)
            );
            cx.report.warn(Counter::ElectionForeign, cx.now, &text);
        }
        if cx.report.allow(Counter::ElectionRefused, cx.now) {
            let datagram = Datagram::Rejected {
                from: cx.shared.node,
                why: fit_for(cx, sender, why),
                omitted: 0,
            };
            // Ignore errors. If this datagram is lost, the sender's next vote is answered again.
            let _ = self.socket.send_to(&encode_datagram(&datagram), sender);
        }
    }
}

/// Receives the next datagram, and returns it with its source. `None` if no datagram is waiting.
fn receive<'a>(socket: &UdpSocket, room: &'a mut [u8]) -> Option<(&'a [u8], SocketAddr)> {
    // An error means that a datagram that this socket sent earlier could not be delivered. Each
    // call removes one such error from the socket, so try again. The number of attempts is limited
    // only to rule out an endless loop.
    for _ in 0..1024 {
        match socket.recv_from(room) {
            Ok((count, from)) => return Some((room.get(..count)?, canonical(from))),
            Err(error) if error.kind() == ErrorKind::WouldBlock => return None,
            Err(_) => {}
        }
    }
    None
}

/// Handles a datagram in which another node rejects this node. Anybody can forge such a datagram.
/// So if it says that this node is not a member, or has the wrong disk, the core asks the alleged
/// sender over TCP whether that is true.
fn heard_rejection(cx: &mut Cx, (node, from): (NodeId, SocketAddr), why: &Rejection, omitted: u32) {
    if let Rejection::Redirect { members } = why {
        // The list in this datagram may omit members. If the complete list has already arrived over
        // TCP, pass that one to the core instead.
        let mut known = cx.replica.node().ensemble().advertised().iter();
        let known = known.find(|known| is_part(members, omitted, known));
        let members = known.unwrap_or(members).clone();
        cx.events.push_back(Event::Redirected(members));
        return;
    }
    let text = match why {
        Rejection::WrongCluster { members } if !members.members().is_empty() => {
            let theirs = notes::member_list(members);
            let ours = notes::member_list(cx.members());
            let more = match omitted {
                0 => String::new(),
                count => format!(" and {count} more"),
            };
            format!(
                "{node} at {from} belongs to another ensemble: its list of nodes is \
                 {theirs}{more}, this node's is {ours}; make the configuration files agree"
            )
        }
        why => format!("{node} at {from} refuses this node: {}", notes::rejection(why)),
    };
    cx.report.complain(Counter::ElectionRejected, notes::rejection_level(why), cx.now, &text);
    if matches!(why, Rejection::WrongDisk | Rejection::NotMember { .. }) {
        cx.events.push_back(Event::Denied(node));
    }
}

/// True if `part` is a shortened copy of the membership `known`. Because a datagram has little
/// space, the copy lacks `omitted` members, and perhaps other details. Both must have the same
/// version: a newer `known` may be forged, so it must not replace `part`.
fn is_part(part: &Membership, omitted: u32, known: &Membership) -> bool {
    let has = |id: &NodeId, member: &Member| {
        known.members().get(id).is_some_and(|it| {
            it.kind == member.kind
                && it.election() == member.election()
                && it.message() == member.message()
        })
    };
    let missing = known.members().len().checked_sub(part.members().len());
    (part.version(), part.cluster()) == (known.version(), known.cluster())
        && missing == Some(omitted as usize)
        && part.members().iter().all(|(id, it)| has(id, it))
}

/// Records a vote that names `node` as its sender, but did not come from the address of `node` in
/// the membership. The vote may be forged. So the core ignores the vote unless its sender has
/// answered a challenge, which the core sends only to the address in the membership.
fn look_at_sender(cx: &mut Cx, node: NodeId, from: SocketAddr) {
    let Some(addr) = cx.resolve(node, Member::election) else { return };
    if cx.resolve_election(node).contains(&from) {
        cx.report.expected(node, from);
    } else if let Some(member) = cx.replica.node().ensemble().member(node) {
        cx.report.stray(cx.now, node, from, (member.election(), addr));
    }
}

/// The reason for a rejection, without details that the recipient must not see. Only members may
/// see lists of members.
fn fit_for(cx: &mut Cx, sender: SocketAddr, why: &Rejection) -> Rejection {
    let Rejection::WrongCluster { members } = why else {
        return why.clone();
    };
    let latest = cx.members().clone();
    let mut known = members.members().values().chain(latest.members().values());
    if known.any(|member| cx.names.lookup(member.election(), cx.now.at) == Some(sender)) {
        return why.clone();
    }
    let nobody = Membership::initial(BTreeMap::new());
    Rejection::WrongCluster { members: Arc::new(nobody) }
}

#[cfg(test)]
mod tests {
    use super::*;
    use zabkeeper_core::words::{ClusterId, Epoch, Txid};
    use zabkeeper_core::zab::Addresses;

    fn list(epoch: u64, cluster: u64, hosts: &[&str]) -> Membership {
        let member = |host: &&str| Member::initial(format!("{host}:1"), format!("{host}:2"));
        let members = (1..).map(NodeId::new).zip(hosts.iter().map(member)).collect();
        Membership::new(Txid::first(Epoch::new(epoch)), ClusterId::new(cluster), members)
    }

    #[test]
    fn a_list_with_omitted_members_replaces_no_complete_one() {
        let part = list(2, 7, &["a", "b"]);
        assert!(is_part(&part, 1, &list(2, 7, &["a", "b", "c"])));
        assert!(!is_part(&part, 1, &list(1, 7, &["a", "b", "c"])), "an older list");
        assert!(!is_part(&part, 1, &list(3, 7, &["a", "b", "c"])), "perhaps a forged list");
        assert!(!is_part(&part, 1, &list(2, 7, &["a", "x", "c"])), "certainly a forged list");
        assert!(!is_part(&part, 1, &list(2, 8, &["a", "b", "c"])), "a forged cluster id");
        assert!(!is_part(&part, 0, &list(2, 7, &["a", "b", "c"])), "a forged member");
    }

    #[test]
    fn a_list_without_addresses_for_clients_replaces_no_complete_one() {
        let part = list(2, 7, &["a", "b"]);
        let mut members = part.members().clone();
        for member in members.values_mut() {
            member.addresses.set(Addresses::REQUEST, "c:3");
        }
        let complete = Membership::new(part.version(), ClusterId::new(7), members);
        assert!(is_part(&part, 0, &complete));
    }
}
