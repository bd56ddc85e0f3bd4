//! The checks of paths and flags that need no state.

use crate::connection::{Connection, create, encoded, failure, only_op, path, raw_packet, read};
use zabkeeper_core::types::Revision;
use zabkeeper_tree::api::ZkError::{BadArguments, InvalidAcl, Marshalling, NoNode, NoWatcher};
use zabkeeper_tree::api::{
    MAX_PATH_BYTES, Path, ZkError, ZkLifetime, ZkOp, ZkRead, ZkRequest, ZkWatch, ZkWatchFilter,
    ZkWatchKind, is_valid_znode_name,
};
use zabkeeper_zookeeper::Opcode;
use zabkeeper_zookeeper::client::{AclItem, Create, Request, SetWatches};

/// U+1F600 as Java writes it: two surrogates, which are not valid UTF-8.
const SURROGATES: &[u8] = b"\xed\xa0\xbd\xed\xb8\x80";

fn decode(request: &Request) -> ZkRequest {
    Connection::established().send(request)
}

fn parent_and_name(request: ZkRequest) -> Result<(Path, String), ZkError> {
    match only_op(request) {
        ZkOp::Create { parent, name, .. } | ZkOp::Delete { parent, name, .. } => Ok((parent, name)),
        ZkOp::Fail(error) => Err(error),
        other => panic!("unexpected: {other:?}"),
    }
}

/// Decodes a request whose record begins with a path that `Request` cannot express.
fn decode_with_path(request: &Request, raw_path: Option<&[u8]>) -> ZkRequest {
    // The length, the header, and the length of the empty path.
    let rest = encoded(request).split_off(4 + 8 + 4);
    Connection::established().decode(&raw_packet(request.opcode().code(), |writer| {
        writer.buffer(raw_path).raw(&rest);
    }))
}

fn create_at(raw_path: &[u8]) -> Result<(Path, String), ZkError> {
    parent_and_name(decode_with_path(&Request::Create(create("")), Some(raw_path)))
}

fn delete_at(raw_path: &[u8]) -> Result<(Path, String), ZkError> {
    let request = Request::Delete { path: String::new(), version: -1 };
    parent_and_name(decode_with_path(&request, Some(raw_path)))
}

fn path_of_bytes(length: usize) -> String {
    format!("/a/{}", "x".repeat(length - 2))
}

#[test]
fn create_is_split_at_the_last_slash() {
    for (text, parent, name) in [
        ("/a", "", "a"),
        ("/a/b/é", "a/b", "é"),
        ("/", "", ""),
        ("/a/", "a", ""),
        ("/a/.", "a", "."),
    ] {
        assert_eq!(create_at(text.as_bytes()), Ok((path(parent), name.into())), "{text}");
    }
    assert!(create_at(path_of_bytes(MAX_PATH_BYTES).as_bytes()).is_ok());
}

#[test]
fn create_fails_early_if_its_parent_cannot_exist() {
    for (text, error) in [
        ("", BadArguments),
        ("foo", BadArguments),
        ("/a\0/b", BadArguments),
        (&path_of_bytes(MAX_PATH_BYTES + 1), BadArguments),
        ("a/b", NoNode),
        ("/a//b", NoNode),
        ("/../b", NoNode),
    ] {
        assert_eq!(create_at(text.as_bytes()), Err(error), "{text}");
    }
    assert_eq!(create_at(b"/\xff/b"), Err(NoNode));
}

#[test]
fn invalid_create_lets_the_store_check_the_parent_first() {
    let non_utf8 = [b"/a/", SURROGATES].concat();
    for (bytes, expected_parent) in [
        (b"//b".as_slice(), ""),
        (b"//", ""),
        (&non_utf8, "a"),
        ("/\u{1f600}/b".as_bytes(), "\u{1f600}"),
    ] {
        let (parent, name) = create_at(bytes).unwrap();
        assert_eq!(parent, path(expected_parent));
        assert!(!is_valid_znode_name(&format!("{name}0000000000")), "{bytes:?}");
    }
}

#[test]
fn create_checks_flags_then_path_then_acl_then_parent() {
    let error = |text, flags| {
        parent_and_name(decode(&Request::Create(Create { acl: vec![], flags, ..create(text) })))
    };
    assert_eq!(error("/a//b", 7), Err(BadArguments));
    assert_eq!(error("foo", 0), Err(BadArguments));
    assert_eq!(error("/a//b", 0), Err(InvalidAcl));
}

#[test]
fn opcode_and_flags_decide_on_the_kind_of_node() {
    use ZkLifetime::{Container, Ephemeral, Persistent, TimeToLive};
    let max_ttl: i64 = (1 << 40) - 1;
    for (opcode, flags, ttl_millis, expected) in [
        (Opcode::Create, 0, 0, Some((Persistent, false))),
        (Opcode::Create, 1, 0, Some((Ephemeral, false))),
        (Opcode::Create2, 2, 0, Some((Persistent, true))),
        (Opcode::Create2, 3, 0, Some((Ephemeral, true))),
        (Opcode::Create, 4, 0, Some((Persistent, false))),
        (Opcode::Create, 5, 0, None),
        (Opcode::Create, -1, 0, None),
        (Opcode::CreateContainer, 4, 0, Some((Container, false))),
        (Opcode::CreateContainer, 6, 0, None),
        (Opcode::CreateTtl, 5, 1, Some((TimeToLive(1), false))),
        (Opcode::CreateTtl, 6, max_ttl, Some((TimeToLive(max_ttl.cast_unsigned()), true))),
        (Opcode::CreateTtl, 5, max_ttl + 1, None),
        (Opcode::CreateTtl, 5, 0, None),
        (Opcode::CreateTtl, 5, -1, None),
        (Opcode::CreateTtl, 0, 100, None),
    ] {
        let request = Request::Create(Create { opcode, flags, ttl_millis, ..create("/a") });
        let kind = match only_op(decode(&request)) {
            ZkOp::Create { lifetime, is_sequential, .. } => Some((lifetime, is_sequential)),
            ZkOp::Fail(BadArguments) => None,
            other => panic!("unexpected: {other:?}"),
        };
        assert_eq!(kind, expected, "{request:?}");
    }
}

#[test]
fn delete_refuses_the_built_in_nodes() {
    for text in ["", "a", "/a\0", "/", "/zookeeper", "/zookeeper/quota", "/zookeeper/config"] {
        assert_eq!(delete_at(text.as_bytes()), Err(BadArguments), "{text}");
    }
    assert_eq!(delete_at(b"/a/b"), Ok((path("a"), "b".into())));
    assert_eq!(delete_at(b"a/b"), Err(NoNode));
}

#[test]
fn invalid_delete_names_no_key() {
    let too_long = path_of_bytes(MAX_PATH_BYTES + 1);
    for bytes in [b"//a".as_slice(), b"//", b"/a/", b"/a/\xff", too_long.as_bytes()] {
        let (parent, name) = delete_at(bytes).unwrap();
        assert!(parent.child(&name).is_err(), "{bytes:?}");
    }
}

#[test]
fn updates_need_a_path_that_zookeeper_allows() {
    let requests = [
        Request::SetData { path: String::new(), data: None, version: -1 },
        Request::SetAcl { path: String::new(), acl: vec![AclItem::open()], version: -1 },
    ];
    let non_utf8 = [b"/", SURROGATES].concat();
    let invalid = ["", "a", "/a/", "//", "/a/..", "/a\u{1}", "/\u{e000}/a", "/\u{1f600}"];
    for request in &requests {
        for bytes in invalid.map(str::as_bytes).into_iter().chain([non_utf8.as_slice()]) {
            let op = only_op(decode_with_path(request, Some(bytes)));
            assert_eq!(op, ZkOp::Fail(BadArguments), "{bytes:?}");
        }
        assert!(!matches!(only_op(decode_with_path(request, Some(b"/"))), ZkOp::Fail(_)));
        assert_eq!(decode_with_path(request, None), failure(Marshalling));
    }
}

#[test]
fn read_of_an_impossible_path_finds_no_node_and_sets_no_watch() {
    let get_data = Request::GetData { path: String::new(), watch: true };
    let exists = Request::Exists { path: String::new(), watch: true };
    for bytes in [b"a".as_slice(), b"/a/", b"//", b"/.", b"/\xff"] {
        assert_eq!(decode_with_path(&get_data, Some(bytes)), failure(NoNode), "{bytes:?}");
        assert_eq!(decode_with_path(&exists, Some(bytes)), failure(NoNode), "{bytes:?}");
    }
    assert_eq!(decode_with_path(&get_data, Some(b"/a\0")), failure(NoNode));
    assert_eq!(decode_with_path(&exists, Some(b"/a\0")), failure(BadArguments));
    assert_eq!(decode_with_path(&get_data, None), failure(Marshalling));
    for text in ["", "/", "/\u{1f600}"] {
        let expected = ZkRequest::Read { read: ZkRead::GetData(path(text)), watch: true };
        assert_eq!(decode_with_path(&get_data, Some(text.as_bytes())), expected);
    }
}

#[test]
fn blank_prefix_selects_all_ephemeral_nodes() {
    let request = Request::GetEphemerals { prefix: String::new() };
    let prefix = |bytes| match decode_with_path(&request, bytes) {
        ZkRequest::Read { read: ZkRead::GetEphemerals(prefix), .. } => prefix,
        other => panic!("unexpected: {other:?}"),
    };
    for bytes in [None, Some(b"".as_slice()), Some(b" \t"), Some(b" / ")] {
        assert_eq!(prefix(bytes), "/");
    }
    assert_eq!(prefix(Some(b"/a/")), "/a/");
    assert!(!"/\u{fffd}".starts_with(&prefix(Some(b"/\xff"))));
}

#[test]
fn watches_on_impossible_paths_are_ignored() {
    let add = |text: &str| decode(&Request::AddWatch { path: text.into(), is_recursive: true });
    let recursive = ZkWatch { path: path("a"), kind: ZkWatchKind::Recursive };
    assert_eq!(add("/a"), ZkRequest::AddWatch(recursive));
    assert_eq!(add("a"), read(ZkRead::Nothing));

    let remove =
        |text: &str, watch_type| decode(&Request::RemoveWatches { path: text.into(), watch_type });
    assert_eq!(remove("/a", 1), ZkRequest::RemoveWatches(path("a"), ZkWatchFilter::Children));
    assert_eq!(remove("/a/", 3), failure(NoWatcher));
    assert_eq!(remove("/a", 6), failure(Marshalling));
    let check = Request::CheckWatches { path: "/a".into(), watch_type: 2 };
    assert_eq!(decode(&check), ZkRequest::CheckWatches(path("a"), ZkWatchFilter::Data));
}

#[test]
fn set_watches_keeps_the_kinds_in_order() {
    use ZkWatchKind::{Children, Data, Exists, Persistent, Recursive};
    let list = |text: &str| vec![text.to_owned(), "invalid".to_owned()];
    let request = Request::SetWatches(SetWatches {
        last_zxid_seen: 9,
        data: list("/d"),
        exists: list("/e"),
        children: list("/c"),
        persistent: list("/p"),
        recursive: list("/r"),
    });
    let watches =
        [("d", Data), ("e", Exists), ("c", Children), ("p", Persistent), ("r", Recursive)]
            .map(|(text, kind)| ZkWatch { path: path(text), kind });
    let expected = ZkRead::SetWatches { since: Revision::new(9), watches: watches.into() };
    assert_eq!(decode(&request), read(expected));
}

#[test]
fn each_restored_watch_counts_towards_the_cost() {
    let cost = |path_bytes| {
        let data = vec![path_of_bytes(path_bytes); 10_000];
        let packet = encoded(&Request::SetWatches(SetWatches { data, ..SetWatches::default() }));
        (Connection::established().decode_inbound(&packet).bytes, packet.len())
    };
    assert_eq!(cost(3).0, 640_000);
    let (bytes, packet_bytes) = cost(95);
    assert_eq!(bytes, packet_bytes);
}
