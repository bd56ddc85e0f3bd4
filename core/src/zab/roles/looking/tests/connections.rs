//! A node without a leader keeps one connection per peer and purpose, and closes each only once.

use super::*;
use crate::zab::error::CloseReason;
use crate::zab::message::{Message, Rejection};
use core::assert_matches;

/// Node 2 has connected as a follower, and the nodes 3 and 4 are being asked.
fn with_connections() -> Election {
    let Election { mut test, mut looking } = Election::new(1);
    let peer = test.peer(2);
    looking.on_peer_identified(&mut test.cx(), conn(2), peer);
    for id in [3, 4] {
        looking.query_membership(&mut test.cx(), node(id));
        looking.on_connected(&mut test.cx(), conn(id), node(id));
        assert_matches!(test.take_messages()[..], [Message::FollowerInfo(_)]);
    }
    Election { test, looking }
}

#[test]
fn only_other_members_are_asked_and_each_once() {
    let Election { mut test, mut looking } = with_connections();
    for id in [1, 3, 5, 9] {
        looking.query_membership(&mut test.cx(), node(id));
    }
    assert_eq!(test.out.actions, [Action::Connect(node(5))]);
}

#[test]
fn second_connection_of_a_peer_closes_one_of_the_two() {
    let Election { mut test, mut looking } = with_connections();
    let peer = test.peer(2);
    looking.on_peer_identified(&mut test.cx(), conn(12), peer);
    looking.on_connected(&mut test.cx(), conn(13), node(3));
    assert_eq!(
        test.take_closed(),
        [(conn(2), CloseReason::Replaced), (conn(13), CloseReason::RoleChange)]
    );
}

#[test]
fn connections_time_out() {
    let mut election = with_connections();
    election.tick_after(Micros::new(election.test.state.cfg.timeouts.init.get() - 1));
    assert_eq!(election.test.take_closed(), []);
    election.tick_after(Micros::new(1));
    assert_eq!(election.test.take_closed(), [2, 3, 4].map(|id| (conn(id), CloseReason::Silent)));
}

#[test]
fn end_of_the_role_closes_the_connections_that_are_still_open() {
    for (closed, open) in [(2, [3, 4]), (3, [2, 4]), (4, [2, 3])] {
        let Election { mut test, mut looking } = with_connections();
        assert_eq!(looking.is_query_conn(conn(closed)), closed != 2);
        looking.on_closed(conn(closed));
        looking.leave_role(&mut test.cx());
        let conns: Vec<_> = test.take_closed().into_iter().map(|(conn, _)| conn).collect();
        assert_eq!(conns, open.map(conn));
    }
}

#[test]
fn query_stays_open_for_the_membership_whose_members_soon_get_a_vote() {
    let mut election = with_connections();
    election.tick();
    let Election { test, looking } = &mut election;
    for (why, stays_open) in [
        (Rejection::NotMember { version: txid(9) }, true),
        (Rejection::Redirect { members: membership(9, &VOTERS) }, false),
    ] {
        looking.on_query_reply(&mut test.cx(), conn(4), Message::Rejected(why));
        assert_eq!(looking.is_query_conn(conn(4)), stays_open);
    }
    assert_eq!(election.time_to_deadline(), election.test.state.cfg.timeouts.resend_min);
}
