//! Tests that clients of 0.1.0 can read what this release sends, and that clients of this release
//! can read what later releases send.

use super::{encode_to_vec, parse_frame};
use crate::frame::{self, Kind};
use crate::{DecodeError, client, strategies, wire};
use proptest::prelude::*;
use prost::Message as _;
use zabkeeper_core::api::{
    Owner, Query, RequestResult, Response, SessionError, WatchReport, WatchStatus,
};
use zabkeeper_core::types::Version;
use zabkeeper_core::zab::{HealthIssue, MemberKind, RoleStatus, Status};

/// The rules by which clients of 0.1.0 check a status. If a rule is violated, such a client stops
/// using the node. Never change these rules.
mod rules_of_0_1_0 {
    use super::wire;

    fn are_valid_node_ids(ids: impl IntoIterator<Item = u32>) -> bool {
        ids.into_iter().all(|id| id != 0)
    }

    fn is_valid_txid(txid: Option<wire::Txid>) -> bool {
        txid.is_some_and(|txid| (txid.epoch == 0) == (txid.counter == 0))
    }

    fn is_valid_role(role: Option<&wire::status::Role>) -> bool {
        use wire::status::Role;
        match role {
            Some(Role::Looking(_) | Role::Leading(_) | Role::Halted(_)) => true,
            Some(Role::Following(role)) => role.leader != 0,
            #[allow(unreachable_patterns, reason = "a later release may add roles")]
            _ => false,
        }
    }

    fn is_valid_health_issue(issue: &wire::Obstacle) -> bool {
        use wire::obstacle::Kind;
        match &issue.kind {
            Some(Kind::Forming(list) | Kind::NoLeader(list) | Kind::TakingOver(list)) => {
                are_valid_node_ids(list.nodes.iter().copied())
            }
            Some(Kind::CatchingUp(leader)) => *leader != 0,
            Some(Kind::Installing(installing)) => installing.leader != 0,
            Some(
                Kind::DiskUs(_)
                | Kind::Halted(_)
                | Kind::DiskFull(_)
                | Kind::StateFull(_)
                | Kind::EnsembleFull(_),
            ) => true,
            #[allow(unreachable_patterns, reason = "a later release may add obstacles")]
            _ => false,
        }
    }

    fn is_valid_membership(membership: &wire::Membership) -> bool {
        let is_valid_member = |member: &wire::Member| {
            let purposes = member.addresses.iter().map(|address| &address.purpose);
            member.node != 0
                && (1..=2).contains(&member.kind)
                && purposes.is_sorted_by(|a, b| a < b)
                && member.addresses.iter().all(|address| !address.purpose.is_empty())
                && member
                    .life
                    .is_none_or(|token| is_valid_txid(token.at) && token.at != Some(ZERO_TXID))
        };
        is_valid_txid(membership.version)
            && (membership.version == Some(ZERO_TXID)) == membership.cluster.is_none()
            && !membership.members.is_empty()
            && membership.members.iter().all(is_valid_member)
            && membership.members.is_sorted_by(|a, b| a.node < b.node)
    }

    const ZERO_TXID: wire::Txid = wire::Txid { epoch: 0, counter: 0 };

    pub(super) fn is_valid_status(status: &wire::Status) -> bool {
        let txids = [status.base, status.last, status.durable, status.committed, status.applied];
        status.node != 0
            && is_valid_role(status.role.as_ref())
            && txids.into_iter().all(is_valid_txid)
            && status.membership.as_ref().is_some_and(is_valid_membership)
            && are_valid_node_ids(status.strays.iter().map(|votes| votes.node))
            && are_valid_node_ids(status.followers.iter().map(|follower| follower.node))
            && status.followers.iter().all(|follower| is_valid_txid(follower.matched))
            && status.obstacles.iter().all(is_valid_health_issue)
    }
}

proptest! {
    #[test]
    fn clients_of_0_1_0_read_the_status_that_nodes_send(status in strategies::status()) {
        let sent = wire::Status::from(&status).encode_to_vec();
        let received = wire::Status::decode(&*sent).unwrap();
        prop_assert!(rules_of_0_1_0::is_valid_status(&received), "{received:?}");
    }
}

/// Decodes a reply as a client does. The reply contains the encoded result `result` in the field
/// `tag`.
fn decode_response(tag: u8, result: &[u8]) -> Result<Response, DecodeError> {
    let reply = encode_to_vec(|out| {
        let frame_start = frame::begin(out, Kind::Reply, Version::FIRST);
        prost::encoding::encode_varint(u64::from(tag) << 3 | 2, out);
        prost::encoding::encode_varint(result.len() as u64, out);
        out.extend_from_slice(result);
        frame::finish(out, frame_start);
    });
    match client::decode_reply(&parse_frame(&reply, Kind::Reply))?.result {
        RequestResult::Done { response: answer, .. } => Ok(answer),
        other => panic!("{other:?}"),
    }
}

fn decode_modified_status(modify: impl FnOnce(&mut wire::Status), unknown_fields: &[u8]) -> Status {
    let member = wire::Member { node: 1, kind: 1, ..wire::Member::default() };
    let zero_txid = Some(wire::Txid::default());
    let mut status = wire::Status {
        node: 1,
        role: Some(wire::status::Role::Leading(wire::LeadingRole { established: true })),
        base: zero_txid,
        last: zero_txid,
        durable: zero_txid,
        committed: zero_txid,
        applied: zero_txid,
        membership: Some(wire::Membership {
            version: zero_txid,
            members: vec![member],
            ..wire::Membership::default()
        }),
        obstacles: vec![wire::Obstacle {
            kind: Some(wire::obstacle::Kind::DiskFull(wire::Empty {})),
        }],
        ..wire::Status::default()
    };
    modify(&mut status);
    match decode_response(12, &[&status.encode_to_vec(), unknown_fields].concat()) {
        Ok(Response::Status(status)) => *status,
        other => panic!("{other:?}"),
    }
}

#[test]
fn status_with_values_of_later_release_is_decoded() {
    // A health issue with field number 11, which this release does not know.
    let issue = decode_modified_status(|_| {}, &[0xaa, 0x01, 0x02, 0x5a, 0x00]);
    assert_eq!(issue.obstacles, [HealthIssue::DiskFull]);
    // A role with field number 40, which this release does not know.
    let role = decode_modified_status(|status| status.role = None, &[0xc2, 0x02, 0x00]);
    assert_eq!(role.role, RoleStatus::Looking);
    let kind = decode_modified_status(
        |status| status.membership.as_mut().unwrap().members[0].kind = 3,
        &[],
    );
    let kinds = kind.membership.members().values().map(|member| member.kind);
    assert_eq!(kinds.collect::<Vec<_>>(), [MemberKind::Learner]);
}

#[test]
fn responses_with_values_of_later_release_are_decoded() {
    let error = wire::session_result::Result::Error(99);
    let result = wire::SessionResult { revision: 1, result: Some(error) };
    let decoded = decode_response(17, &result.encode_to_vec());
    assert_eq!(decoded, Ok(Response::Session(Err(SessionError::Answered))));

    let changes = wire::Changes { revision: 1, told: Vec::new(), then: 99 };
    let expected = WatchReport { changes: Vec::new(), status: WatchStatus::MustResume };
    assert_eq!(decode_response(19, &changes.encode_to_vec()), Ok(Response::Changes(expected)));

    // The written key has an owner with field number 4, which this release does not know.
    let written = [0x08, 0x01, 0x12, 0x04, 0x4a, 0x02, 0x20, 0x07];
    match decode_response(10, &written) {
        Ok(Response::Written(Ok(stat))) => assert_eq!(stat.owner, Owner::TimeToLive(0)),
        other => panic!("{other:?}"),
    }
}

#[test]
fn unknown_watch_scope_and_reap_request_are_rejected() {
    let watch = wire::Watch { path: "a".into(), reach: 99, ..wire::Watch::default() };
    let error = Query::try_from(watch).unwrap_err();
    assert_eq!(error, DecodeError::Unknown { field: "watch.reach", value: 99 });
    // A request to delete an expired key, in the encoding of clients of 0.1.0.
    let reap = [8, 7, 16, 0x88, 0x27, 0x52, 8, 0x32, 6, 10, 1, b'a', 16, 0xac, 2];
    let request = encode_to_vec(|out| {
        let frame_start = frame::begin(out, Kind::Request, Version::FIRST);
        out.extend_from_slice(&reap);
        frame::finish(out, frame_start);
    });
    let frame = parse_frame(&request, Kind::Request);
    assert_eq!(client::decode_request(&frame), Err(DecodeError::Invalid("write.reap")));
    assert_eq!(client::request_id(&frame), Some(7), "the node answers `invalid`");
}
