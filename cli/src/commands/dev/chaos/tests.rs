use super::fault::{Fault, FiredFault, RequestFault};
use super::request::{OP_NAMES, RequestSummary};
use super::rules::{MAX_FIRED_FAULTS, MAX_PENDING_RULES, Rules};
use serde_json::{Value, json};
use zabkeeper_core::types::SessionId;
use zabkeeper_zookeeper::Opcode;
use zabkeeper_zookeeper::client::{Create, CreateFlags, Request, SetWatches};
use zabkeeper_zookeeper::jute::LENGTH_BYTES;

fn add(rules: &mut Rules, mut filters: Value) -> Option<u64> {
    filters["fault"] = "lose-reply".into();
    match Fault::parse(filters.to_string().as_bytes()) {
        Ok(Fault::Request(rule)) => rules.add(rule),
        other => panic!("{other:?}"),
    }
}

fn encode(request: &Request) -> Vec<u8> {
    let mut packet = Vec::new();
    request.encode(1, &mut packet);
    packet.split_off(LENGTH_BYTES)
}

fn decide(
    rules: &mut Rules,
    session: u64,
    request: &Request,
) -> Option<(RequestFault, FiredFault)> {
    rules.decide(SessionId::new(session), &RequestSummary::decode(&encode(request))?)
}

fn fire(filters: Value, request: &Request) -> Option<FiredFault> {
    let mut rules = Rules::default();
    add(&mut rules, filters);
    decide(&mut rules, 26, request).map(|(_, fired)| fired)
}

fn get(path: &str) -> Request {
    Request::GetData { path: path.into(), watch: false }
}

fn create(opcode: Opcode) -> Request {
    Request::Create(Create { opcode, ..Create::new("/a", None, CreateFlags::Persistent) })
}

fn multi() -> Request {
    Request::Multi(vec![
        create(Opcode::CreateTtl),
        create(Opcode::Create2),
        Request::Check { path: "/b".into(), version: 1 },
        Request::SetData { path: "/c".into(), data: Some(vec![1]), version: 1 },
        Request::Delete { path: "/d/e".into(), version: 1 },
    ])
}

#[test]
fn op_matches_all_variants_of_its_operation_and_no_others() {
    let path = || "/a".to_owned();
    for (expected, request) in [
        ("create", create(Opcode::Create)),
        ("create", create(Opcode::Create2)),
        ("create", create(Opcode::CreateContainer)),
        ("create", create(Opcode::CreateTtl)),
        ("delete", Request::Delete { path: path(), version: -1 }),
        ("set", Request::SetData { path: path(), data: None, version: -1 }),
        ("get", get("/a")),
        ("exists", Request::Exists { path: path(), watch: true }),
        ("list", Request::GetChildren { path: path(), watch: true }),
        ("list", Request::GetChildren2 { path: path(), watch: true }),
        ("sync", Request::Sync { path: path() }),
    ] {
        for op in OP_NAMES {
            let fired = fire(json!({"op": op, "under": "/a"}), &request);
            assert_eq!(fired.is_some(), op == expected, "{op}: {request:?}");
        }
    }
}

#[test]
fn under_compares_whole_segments() {
    for (under, path, expected) in [
        ("/a", "/a", true),
        ("/a", "/a/", true),
        ("/a/", "/a/b/c", true),
        ("/", "/", true),
        ("/", "/a", true),
        ("/a", "/ab", false),
        ("/a/b", "/a", false),
    ] {
        assert_eq!(fire(json!({"under": under}), &get(path)).is_some(), expected, "{under} {path}");
    }
}

#[test]
fn a_multi_matches_if_one_operation_passes_all_filters() {
    let path = |filters| fire(filters, &multi()).and_then(|fired| fired.path);
    assert_eq!(path(json!({"op": "multi"})).unwrap(), "/a");
    assert_eq!(path(json!({"op": "multi", "under": "/b"})).unwrap(), "/b");
    assert_eq!(path(json!({"op": "delete", "under": "/d"})).unwrap(), "/d/e");
    assert_eq!(path(json!({"op": "delete", "under": "/a"})), None);
    let reads = Request::MultiRead(vec![get("/a"), get("/b")]);
    assert_eq!(fire(json!({"op": "get", "under": "/b"}), &reads).unwrap().op, Some("multi"));
}

#[test]
fn only_pings_logins_and_restored_watches_never_match() {
    for request in [
        Request::Ping,
        Request::Auth { scheme: "digest".into(), credentials: b"a:b".into() },
        Request::Sasl { token: Vec::new() },
        Request::SetWatches(SetWatches::default()),
        Request::SetWatches(SetWatches { recursive: vec!["/".into()], ..SetWatches::default() }),
    ] {
        assert!(fire(json!({}), &request).is_none(), "{request:?}");
    }
    for request in [Request::CloseSession, Request::GetAcl { path: "/".into() }] {
        assert_eq!(fire(json!({}), &request).unwrap().op, Some(request.opcode().name()));
    }
}

#[test]
fn a_truncated_multi_is_left_to_the_node() {
    let body = encode(&multi());
    assert!((0..body.len()).all(|length| RequestSummary::decode(&body[..length]).is_none()));
}

#[test]
fn the_oldest_due_rule_fires_once() {
    let mut rules = Rules::default();
    for filters in [json!({"session": "0x2"}), json!({"skip": 2}), json!({}), json!({})] {
        add(&mut rules, filters);
    }
    let ids = [1, 1, 1, 1, 1, 1, 2].map(|it| Some(decide(&mut rules, it, &get("/"))?.1.id));
    assert_eq!(ids, [Some(3), Some(4), None, None, Some(2), None, Some(1)]);
    assert_eq!(rules.to_json()["requests"], 7);
}

#[test]
fn a_seed_repeats_the_faults_of_a_session_whatever_its_id_and_later_sessions() {
    let faults = |seed, session, other_requests| {
        let mut rules = Rules::default();
        rules.start_random(seed, 0.1);
        let mut faults = Vec::new();
        for _ in 0..1000 {
            let decision = decide(&mut rules, session, &get("/"));
            faults.extend(decision.map(|(fault, fired)| (fired.request, fault)));
            for _ in 0..other_requests {
                decide(&mut rules, 5, &get("/"));
            }
        }
        faults
    };
    let first = faults(7, 1, 0);
    assert!((50..150).contains(&first.len()), "{first:?}");
    assert_eq!(first, faults(7, 9, 2));
    assert_ne!(first, faults(8, 1, 0));
}

#[test]
fn pending_rules_and_fired_faults_are_limited() {
    let mut rules = Rules::default();
    let added = (0..=MAX_PENDING_RULES).filter_map(|_| add(&mut rules, json!({})));
    assert_eq!(added.count(), MAX_PENDING_RULES);
    for id in 0..=MAX_FIRED_FAULTS {
        rules.record(FiredFault::new(id as u64, "disconnect"));
    }
    assert_eq!(rules.to_json()["fired"][0]["id"], 1);
}

#[test]
fn a_fault_is_printed_on_one_line() {
    let fired = FiredFault { result: Some("failed"), ..fire(json!({}), &get("/a\nb")).unwrap() };
    let expected = r"00:00:00.000 lose-reply session 0x1a request 1: get /a\nb (failed)";
    assert_eq!(fired.to_string(), expected);
}

#[test]
fn an_invalid_fault_is_refused_with_the_valid_choices() {
    for (body, expected) in [
        (json!([]), "send a JSON object"),
        (json!({}), "add the field 'fault': one of lose-request"),
        (json!({"fault": "fire"}), "use one of lose-request"),
        (json!({"fault": "lose-reply", "path": "/"}), "only fault, op, under, session, skip"),
        (json!({"fault": "lose-reply", "ms": 1}), "no field 'ms'"),
        (json!({"fault": "lose-reply", "op": "ping"}), "one of create, delete"),
        (json!({"fault": "lose-reply", "under": "a"}), "an absolute path"),
        (json!({"fault": "lose-reply", "under": "/a//b"}), "an absolute path"),
        (json!({"fault": "lose-reply", "skip": -1}), "an integer from 0"),
        (json!({"fault": "expire", "op": "get"}), "only fault, session"),
        (json!({"fault": "expire", "session": "1a"}), "0x1a"),
        (json!({"fault": "delay"}), "add the field 'ms'"),
        (json!({"fault": "pause", "ms": 120_001}), "from 1 to 120000"),
        (json!({"fault": "random", "rate": 1.5}), "from 0 to 1"),
    ] {
        let error = Fault::parse(body.to_string().as_bytes()).unwrap_err();
        assert!(error.contains(expected), "{body}: {error}");
    }
}
