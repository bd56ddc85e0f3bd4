//! Single decisions of a takeover.

use crate::server_lines::report::{
    Ballot, DataSize, Offer, Peer, Position, Report, ServerLine, ServerList, Stage, StoredData,
};
use crate::server_lines::tests::lines;
use crate::takeover::decision::{Action, Takeover, compare_servers, find_newest};
use std::assert_matches;

fn servers(own_id: u32, count: u32) -> ServerList {
    ServerList { own_id, lines: lines(0..count) }
}

#[test]
fn newest_server_needs_a_majority_with_logs() {
    use StoredData::{Complete, Empty, WithoutLogs};
    let [old, new] = [(1, 9), (2, 5)].map(|(epoch, zxid)| Position { epoch, zxid });
    let newest = |data: [StoredData; 3]| find_newest(&(1..).zip(data).collect());
    assert_eq!(newest([Empty; 3]), Ok((None, 3)));
    assert_eq!(newest([Complete(new), Complete(old), Empty]), Ok((Some(new), 1)));
    assert_eq!(newest([Complete(new), Complete(new), WithoutLogs(new)]), Ok((Some(new), 2)));
    for (data, expected) in [
        ([Complete(new), Empty, Empty], "only a minority"),
        ([Complete(old), Complete(old), WithoutLogs(new)], "server.3 has a snapshot without"),
        ([Complete(new), WithoutLogs(old), WithoutLogs(old)], "server.2 has a snapshot without"),
        ([Empty, Empty, WithoutLogs(old)], "server.3 has a snapshot without"),
    ] {
        assert!(newest(data).unwrap_err().contains(expected), "{data:?}");
    }
}

#[test]
fn servers_must_agree_on_the_voters_and_their_ids() {
    let compare = |change: fn(&mut ServerLine)| {
        let mut other = servers(1, 3);
        change(other.lines.get_mut(&1).unwrap());
        compare_servers(&servers(0, 3), 1, &other).is_ok()
    };
    assert!(compare(|line| line.host = None));
    assert!(!compare(|line| line.host = Some("other".into())));
    assert!(!compare(|line| line.election_port = 1));
    assert!(!compare(|line| line.is_observer = true));
    assert!(compare_servers(&servers(0, 3), 1, &servers(1, 5)).unwrap_err().contains("server.3"));
    assert!(compare_servers(&servers(0, 3), 1, &servers(0, 3)).unwrap_err().contains("myid 0"));
}

#[test]
fn nobody_promises_unless_all_voters_have_room_and_are_named_in_the_data() {
    let size = DataSize { disk_bytes: 100, memory_bytes: 100, keys: 10 };
    let new = |id, incarnation| {
        Takeover::new(servers(id, 2), incarnation, StoredData::Empty, false, None)
    };
    let step = |own_room, other_room, other_directory| {
        let (mut first, other) = (new(1, 1), new(0, other_directory));
        first.set_room(own_room);
        first.on_converted([(0, 7)].into(), size);
        let stage = Stage::Offering(Offer { is_ready: true, room: other_room, ..other.offer() });
        let report = Some(Report::new(&servers(0, 2), stage));
        format!("{:?}", first.step(&[(0, Peer { report, failures: Vec::new() })].into()))
    };
    assert!(step(DataSize { disk_bytes: 0, ..size }, Some(size), 7).starts_with("Promise"));
    assert!(step(size, None, 7).starts_with("Promise"));
    assert_eq!(step(size, Some(size), 8), "Convert({0: 8})");
    assert!(step(size, Some(DataSize { disk_bytes: 99, ..size }), 7).contains("server.0 has room"));
    assert!(step(DataSize { keys: 9, ..size }, Some(size), 7).contains("Limits.TreeKeys"));
}

#[test]
fn the_data_gets_the_highest_feature_level_that_all_voters_support() {
    let mut first = Takeover::new(servers(1, 2), 1, StoredData::Empty, false, None);
    let current = Offer { is_ready: true, incarnation: 7, ..first.offer() };
    let mut json = serde_json::to_value(current).unwrap();
    json.as_object_mut().unwrap().remove("feature_level").unwrap();
    for (offer, level) in
        [(current, current.feature_level), (serde_json::from_value(json).unwrap(), 5)]
    {
        let report = Some(Report::new(&servers(0, 2), Stage::Offering(offer)));
        let peers = [(0, Peer { report, failures: Vec::new() })].into();
        assert_matches!(first.step(&peers), Action::Convert(_));
        assert_eq!(first.common_level().get(), level);
        first.on_converted([(0, 7)].into(), DataSize::default());
        assert_matches!(first.step(&peers), Action::Promise(_));
    }
}

#[test]
fn promise_holds_when_the_line_of_its_server_is_dropped() {
    let promise = Ballot { position: None, server_id: 1, incarnation: 1 };
    let listed = |own_id| {
        let mut listed = servers(own_id, 3);
        listed.lines.remove(&1);
        listed
    };
    let mut first = Takeover::new(listed(0), 7, StoredData::Empty, true, Some(promise));
    let other = Takeover::new(listed(2), 8, StoredData::Empty, false, None);
    let report = Some(Report::new(&listed(2), Stage::Offering(other.offer())));
    let action = first.step(&[(2, Peer { report, failures: Vec::new() })].into());
    assert_matches!(&action, Action::Wait(whom) if whom.starts_with("server.1 "));
    assert!(!first.offer().is_ready);
}
