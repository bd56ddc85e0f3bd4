//! Tests that run scripts. Each line has a time in milliseconds, an event, and after `:` the
//! expected actions. `c1` is a connection, `e0` an endpoint, `t1` a request. `*` stands for the
//! time of the next tick.

use super::*;
use crate::api::{Refusal, RequestResult};
use alloc::collections::{BTreeMap, BTreeSet, VecDeque};
use alloc::format;
use alloc::string::String;
use alloc::vec::Vec;
use proptest::prelude::*;
use zabkeeper_core::types::{ConnId, Instant, Operation, RequestId, Revision};

mod claims;
mod credentials;
mod ensembles;
mod resends;
mod sessions;
mod watches;

#[derive(Clone, Copy, PartialEq, Eq, Debug)]
enum Op {
    /// A read of a state that has at least this revision.
    Read(Revision),
    Write,
}

impl Operation for Op {
    fn is_write(&self) -> bool {
        *self == Self::Write
    }

    fn see(&mut self, seen: Revision) {
        if let Self::Read(min_revision) = self {
            *min_revision = seen;
        }
    }
}

fn ms(millis: u64) -> Instant {
    Instant::from_micros(millis * 1000)
}

fn parse_number(word: &str) -> u64 {
    word.trim_start_matches(char::is_alphabetic).parse().unwrap()
}

fn parse_event(words: &[&str]) -> Event<Op, ()> {
    let conn = ConnId::new(words.get(1).map_or(0, |word| parse_number(word)));
    let received = |result| Event::Received { conn, result };
    match words[0] {
        "write" | "read" => Event::Submit {
            id: RequestId::new(parse_number(words[1])),
            op: if words[0] == "read" { Op::Read(Revision::ZERO) } else { Op::Write },
            deadline: ms(parse_number(words[2])),
        },
        "connected" => Event::Connected(conn),
        "failed" => Event::ConnectFailed(conn),
        "closed" => Event::Closed(conn),
        "done" => received(RequestResult::Done {
            revision: Revision::new(parse_number(words[2])),
            response: (),
        }),
        "no-leader" => received(RequestResult::Refused(Refusal::NoLeader)),
        "busy" => received(RequestResult::Refused(Refusal::Busy)),
        "full" => received(RequestResult::Refused(Refusal::Full)),
        "no-space" => received(RequestResult::Refused(Refusal::NoSpace)),
        "stopping" => received(RequestResult::Refused(Refusal::Stopping)),
        "other" => received(RequestResult::Refused(Refusal::Other)),
        "denied" => received(RequestResult::Refused(Refusal::PermissionDenied)),
        "revoked" => received(RequestResult::Refused(Refusal::AuthenticationRequired)),
        "too-large" => received(RequestResult::Refused(Refusal::TooLarge)),
        "unknown" => received(RequestResult::Unknown),
        "tick" => Event::Tick,
        other => panic!("no such event: {other}"),
    }
}

fn format_action(action: &Action<Op, ()>) -> String {
    match action {
        Action::Connect { conn, endpoint } => format!("connect {conn} e{endpoint}"),
        Action::Send { conn, id, op: Op::Read(seen), .. } if *seen != Revision::ZERO => {
            format!("send {conn} {id} seen {seen}")
        }
        Action::Send { conn, id, .. } => format!("send {conn} {id}"),
        Action::Close(conn) => format!("close {conn}"),
        Action::Done { id, result } => match result {
            RequestResult::Done { revision, .. } => format!("{id} done {revision}"),
            RequestResult::Refused(Refusal::TimedOut) => format!("{id} timed out"),
            RequestResult::Refused(reason) => format!("{id} refused {reason:?}"),
            RequestResult::Invalid(reason) => format!("{id} invalid: {reason}"),
            RequestResult::Unknown => format!("{id} unknown"),
        },
    }
}

fn run_script(endpoints: usize, script: &str) {
    let mut client = Client::new(Config::new(endpoints), 7, ms(0));
    for line in script.lines().map(str::trim).filter(|line| !line.is_empty()) {
        let (input, expected) = line.split_once(':').unwrap_or((line, ""));
        let words: Vec<_> = input.split_whitespace().collect();
        let now = match words[0] {
            "*" => client.deadline().expect("no tick is due"),
            at => ms(parse_number(at)),
        };
        let mut out = Vec::new();
        let event = match words[1] {
            "progress" => {
                client.on_transfer_progress(now, ConnId::new(parse_number(words[2])));
                Event::Tick
            }
            "handshake" => {
                let reason = match words[3] {
                    "revoked" => Refusal::AuthenticationRequired,
                    "plain" => Refusal::TlsRequired,
                    "denied" => Refusal::PermissionDenied,
                    "old" => Refusal::Unsupported,
                    _ => Refusal::Full,
                };
                let conn = ConnId::new(parse_number(words[2]));
                client.on_handshake_refused(now, conn, reason, &mut out);
                Event::Tick
            }
            _ => parse_event(&words[1..]),
        };
        client.handle(now, event, &mut out);
        let actions: Vec<_> = out.iter().map(format_action).collect();
        assert_eq!(actions.join(", "), expected.trim(), "after: {input}");
        let deadline = client.deadline();
        assert!(
            deadline.is_none_or(|deadline| deadline > client.now),
            "a busy loop after: {input}"
        );
    }
}

#[test]
fn requests_share_a_connection_and_are_answered_in_order() {
    run_script(
        3,
        "0 write t1 9000 : connect c1 e0
         0 read t2 9000 :
         1 connected c1 : send c1 t1, send c1 t2
         2 write t3 9000 : send c1 t3
         3 done c1 5 : t1 done 5
         3 done c1 4 : t2 done 4
         4 read t4 9000 : send c1 t4 seen 5
         5 done c1 6 : t3 done 6
         5 done c1 6 : t4 done 6",
    );
}

#[test]
fn connection_loss_gives_unknown_outcome_only_to_sent_writes() {
    run_script(
        3,
        "0 write t1 9000 : connect c1 e0
         0 read t2 9000 :
         1 connected c1 : send c1 t1, send c1 t2
         2 closed c1 : t1 unknown, connect c2 e1
         3 write t3 9000 :
         4 connected c2 : send c2 t2, send c2 t3
         5 done c2 1 : t2 done 1
         5 done c2 2 : t3 done 2",
    );
}

#[test]
fn unsent_request_goes_to_next_endpoint() {
    run_script(
        3,
        "0 write t1 9000 : connect c1 e0
         1 failed c1 : connect c2 e1
         2 closed c2 : connect c3 e2
         3 connected c3 : send c3 t1
         4 done c3 1 : t1 done 1",
    );
}

#[test]
fn a_long_unused_connection_is_reopened_before_sending() {
    run_script(
        2,
        "0 write t1 9000 : connect c1 e0
         1 connected c1 : send c1 t1
         2 done c1 1 : t1 done 1
         2001 write t2 9000 : send c1 t2
         2002 done c1 2 : t2 done 2
         4002 write t3 9000 : close c1, connect c2 e0
         4502 tick : close c2, connect c3 e1
         4503 connected c3 : send c3 t3",
    );
}

#[test]
fn opening_a_connection_has_its_own_timeout() {
    run_script(
        2,
        "0 write t1 9000 : connect c1 e0
         499 tick :
         500 tick : close c1, connect c2 e1
         501 connected c1 :
         502 connected c2 : send c2 t1",
    );
}

#[test]
fn connect_timeout_doubles_after_all_endpoints_time_out() {
    run_script(
        2,
        "0 write t1 9000 : connect c1 e0
         500 tick : close c1, connect c2 e1
         1000 tick : close c2
         * tick : connect c3 e0
         2009 tick :
         * tick : close c3, connect c4 e1
         2900 connected c4 : send c4 t1",
    );
}

#[test]
fn client_backs_off_after_all_endpoints_fail() {
    run_script(
        2,
        "0 write t1 9000 : connect c1 e0
         1 failed c1 : connect c2 e1
         2 failed c2 :
         3 tick :
         * tick : connect c3 e0
         100 failed c3 : connect c4 e1
         101 failed c4 :
         9000 tick : t1 timed out",
    );
}

#[test]
fn refused_requests_are_retried_elsewhere_until_the_deadline() {
    for reason in ["no-leader", "busy", "stopping"] {
        run_script(
            2,
            &format!(
                "0 write t1 9000 : connect c1 e0
                 1 connected c1 : send c1 t1
                 2 {reason} c1 : close c1
                 3 tick :
                 * tick : connect c2 e1
                 50 connected c2 : send c2 t1
                 51 done c2 1 : t1 done 1"
            ),
        );
    }
    run_script(
        2,
        "0 write t1 60 : connect c1 e0
         1 connected c1 : send c1 t1
         2 other c1 : close c1
         * tick : connect c2 e1
         40 connected c2 : send c2 t1
         41 no-leader c2 : close c2
         60 tick : t1 refused NoLeader",
    );
}

#[test]
fn client_reconnects_to_sole_endpoint_if_node_cannot_serve() {
    for reason in ["no-leader", "stopping", "full", "unknown"] {
        run_script(
            1,
            &format!(
                "0 read t1 9000 : connect c1 e0
                 1 connected c1 : send c1 t1
                 2 {reason} c1 : close c1
                 * tick : connect c2 e0
                 50 connected c2 : send c2 t1"
            ),
        );
    }
}

#[test]
fn busy_refusal_at_only_endpoint_is_retried_on_same_connection() {
    run_script(
        1,
        "0 write t1 9000 : connect c1 e0
         0 write t2 9000 :
         1 connected c1 : send c1 t1, send c1 t2
         2 busy c1 :
         2 busy c1 :
         * tick : send c1 t1, send c1 t2",
    );
}

#[test]
fn resent_requests_keep_their_order() {
    run_script(
        1,
        "0 write t1 9000 : connect c1 e0
         0 read t2 9000 :
         1 connected c1 : send c1 t1, send c1 t2
         2 busy c1 :
         3 write t3 9000 :
         4 closed c1 :
         * tick : connect c2 e0
         50 connected c2 : send c2 t1, send c2 t2, send c2 t3",
    );
}

#[test]
fn permanent_refusal_is_not_retried() {
    run_script(
        2,
        "0 write t1 9000 : connect c1 e0
         1 connected c1 : send c1 t1
         2 too-large c1 : t1 refused TooLarge",
    );
}

#[test]
fn a_refusal_does_not_affect_other_requests() {
    run_script(
        2,
        "0 write t1 9000 : connect c1 e0
         0 write t2 9000 :
         1 connected c1 : send c1 t1, send c1 t2
         2 busy c1 :
         3 done c1 1 : t2 done 1, close c1
         * tick : connect c2 e1
         50 connected c2 : send c2 t1",
    );
}

#[test]
fn after_an_unknown_result_only_reads_are_retried() {
    run_script(
        2,
        "0 write t1 9000 : connect c1 e0
         0 read t2 9000 :
         1 connected c1 : send c1 t1, send c1 t2
         2 unknown c1 : t1 unknown
         2 unknown c1 : close c1
         * tick : connect c2 e1
         50 connected c2 : send c2 t2",
    );
}

#[test]
fn silent_connection_keeps_writes_and_retries_reads_elsewhere() {
    run_script(
        2,
        "0 write t1 9000 : connect c1 e0
         0 read t2 9000 :
         1 connected c1 : send c1 t1, send c1 t2
         1001 tick : connect c2 e1
         1002 connected c2 : send c2 t2
         1003 done c2 1 : t2 done 1
         1004 write t3 9000 : send c2 t3
         1005 done c1 2 : t1 done 2, close c1",
    );
    run_script(
        2,
        "0 read t1 9000 : connect c1 e0
         1 connected c1 : send c1 t1
         1001 tick : close c1, connect c2 e1
         1002 connected c2 : send c2 t1",
    );
}

#[test]
fn replies_keep_a_connection_alive() {
    run_script(
        2,
        "0 read t1 9000 : connect c1 e0
         0 read t2 9000 :
         1 connected c1 : send c1 t1, send c1 t2
         900 done c1 1 : t1 done 1
         1899 tick :
         1900 tick : close c1, connect c2 e1",
    );
}

#[test]
fn large_reply_transfer_prevents_silence_timeout() {
    run_script(
        2,
        "0 read t1 9000 : connect c1 e0
         1 connected c1 : send c1 t1
         900 progress c1 :
         1800 progress c1 :
         2700 done c1 1 : t1 done 1
         2701 read t2 9000 : send c1 t2 seen 1
         3600 progress c1 :
         4599 tick :
         4600 tick : close c1, connect c2 e1",
    );
}

#[test]
fn a_long_upload_does_not_delay_the_reads_behind_it() {
    run_script(
        2,
        "0 write t1 9000 : connect c1 e0
         0 read t2 9000 :
         1 connected c1 : send c1 t1, send c1 t2
         900 progress c1 :
         1001 tick : connect c2 e1
         1002 connected c2 : send c2 t2
         1900 progress c1 :
         2000 done c2 1 : t2 done 1
         3000 done c1 2 : t1 done 2, close c1",
    );
}

#[test]
fn transfer_for_expired_request_counts_as_silence() {
    run_script(
        2,
        "0 read t1 1500 : connect c1 e0
         1 connected c1 : send c1 t1
         900 progress c1 :
         1500 progress c1 : t1 timed out
         1600 read t2 9000 : send c1 t2
         2400 progress c1 :
         2500 tick : close c1, connect c2 e1
         2501 connected c2 : send c2 t2",
    );
}

#[test]
fn timeout_gives_unknown_outcome_only_to_sent_writes() {
    run_script(
        2,
        "0 write t1 100 : connect c1 e0
         0 read t2 100 :
         1 connected c1 : send c1 t1, send c1 t2
         100 tick : t1 unknown, t2 timed out
         101 read t3 200 : send c1 t3
         102 done c1 1 :
         102 done c1 1 :
         103 done c1 2 : t3 done 2",
    );
    run_script(
        2,
        "0 write t1 100 : connect c1 e0
         100 tick : t1 timed out",
    );
    run_script(2, "5 write t1 5 : t1 timed out");
}

#[test]
fn unsolicited_reply_closes_connection() {
    run_script(
        2,
        "0 read t1 9000 : connect c1 e0
         1 connected c1 : send c1 t1
         2 done c1 1 : t1 done 1
         3 done c1 1 : close c1
         4 read t2 9000 : connect c2 e1",
    );
}

#[test]
fn node_timeout_leaves_time_for_reply_and_other_endpoints() {
    assert_eq!(node_timeouts_ms(1), [7800, 70]);
    assert_eq!(node_timeouts_ms(3), [3900, 70]);
}

/// Submits two requests to a client with this number of endpoints. Returns the timeouts, in
/// milliseconds, that the client sends to the node with these requests.
fn node_timeouts_ms(endpoints: usize) -> Vec<u64> {
    let mut client = Client::new(Config::new(endpoints), 7, ms(0));
    let mut out = Vec::new();
    for words in ["read t1 8000", "read t2 80", "connected c1"] {
        let words: Vec<_> = words.split_whitespace().collect();
        client.handle(ms(0), parse_event(&words), &mut out);
    }
    out.iter()
        .filter_map(|action| match action {
            Action::Send { timeout: wait, .. } => Some(wait.get() / 1000),
            _ => None,
        })
        .collect()
}

proptest! {
    /// In every run, each request ends exactly once, at its deadline at the latest. The client
    /// sends requests only on open connections, and sends a write again only after a refusal.
    #[test]
    fn every_request_ends_once_and_no_write_is_sent_twice(
        endpoints in 1..4usize,
        steps in prop::collection::vec((0..9u8, 0..6u64, 0..1500u64), 1..80),
    ) {
        let mut client = Client::new(Config::new(endpoints), 1, ms(0));
        let mut open_conns = BTreeSet::new();
let mut pending_deadlines = BTreeMap::new();
        let mut sent_and_not_refused = BTreeSet::new();
        let mut on_wire: BTreeMap<ConnId, VecDeque<RequestId>> = BTreeMap::new();
        let mut now = 0;
        let count = steps.len() as u64;
        let last = core::iter::once((8, 0, 100_000));
        for (n, (kind, selector, wait)) in steps.into_iter().chain(last).enumerate() {
            now += wait;
            let conn = ConnId::new(client.last_conn_id.saturating_sub(selector / 3));
            let received = |result| Event::Received { conn, result };
            let op = if selector % 2 == 0 { Op::Write } else { Op::Read(Revision::ZERO) };
            let event = match kind {
                0..3 => {
                    let id = RequestId::new(n as u64);
                    pending_deadlines.insert(id, now + 5000);
                    Event::Submit { id, op, deadline: ms(now + 5000) }
                }
                3 => { open_conns.insert(conn); Event::Connected(conn) }
                4 => received(RequestResult::Done { revision: Revision::ZERO, response: () }),
                5 => received(RequestResult::Refused(Refusal::Busy)),
                6 => { open_conns.remove(&conn); Event::Closed(conn) }
                7 => { client.on_transfer_progress(ms(now), conn); Event::Tick }
                _ => Event::Tick,
            };
            if let Event::Received { result, .. } = &event {
                let id = on_wire.get_mut(&conn).and_then(VecDeque::pop_front);
                if let (Some(id), RequestResult::Refused(_)) = (id, result) {
                    sent_and_not_refused.remove(&id);
                }
            }
            let mut out = Vec::new();
            client.handle(ms(now), event, &mut out);
            for action in out {
                match action {
                    Action::Connect { endpoint, .. } => prop_assert!(endpoint < endpoints),
                    Action::Close(conn) => { open_conns.remove(&conn); }
                    Action::Send { conn, id, op, .. } => {
                        prop_assert!(open_conns.contains(&conn), "{} is not open", conn);
                        prop_assert!(pending_deadlines.contains_key(&id));
                        prop_assert!(sent_and_not_refused.insert(id) || !op.is_write(), "{} twice", id);
                        on_wire.entry(conn).or_default().push_back(id);
                    }
                    Action::Done { id, .. } => prop_assert!(pending_deadlines.remove(&id).is_some()),
                }
            }
            prop_assert!(pending_deadlines.values().all(|deadline| *deadline > now));
            prop_assert_eq!(client.pending_count(), pending_deadlines.len());
        }
        prop_assert!(pending_deadlines.is_empty(), "after {} steps", count);
    }
}

#[test]
fn attempt_timeout_grows_until_slow_read_succeeds() {
    run_script(
        2,
        "0 read t1 90000 : connect c1 e0
         1 connected c1 : send c1 t1
         1001 tick : close c1, connect c2 e1
         1002 connected c2 : send c2 t1
         2002 tick : close c2
         * tick : connect c3 e0
         2100 connected c3 : send c3 t1
         4090 done c3 5 : t1 done 5",
    );
}
