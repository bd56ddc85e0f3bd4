//! The ZooKeeper port, with real sockets.

use crate::support::{
    RawClient, STEP_TIMEOUT, TestEnsemble, addrs_of, eventually, get_op, membership_of,
    node_config, send_until_closed,
};
use crate::zookeeper_client::{ZkClient, create_request, send_word, set_request};
use std::assert_matches;
use std::io::Write;
use std::net::TcpListener;
use zabkeeper_client::{ClientOptions, WatchStream};
use zabkeeper_core::types::Revision;
use zabkeeper_runtime_mio::config::ServerOptions;
use zabkeeper_server::Settings;
use zabkeeper_server::settings::Whitelist;
use zabkeeper_server::settings::ZooKeeperConfig;
use zabkeeper_server::{Server, Sockets};
use zabkeeper_tree::api::{self, RequestResult, ZkError, ZkEventKind};
use zabkeeper_tree::client::WatchEvent;
use zabkeeper_zookeeper::client::{
    AclItem, ConnectRequest, Create, CreateFlags, Request, Response,
};
use zabkeeper_zookeeper::{MAX_PACKET_BYTES, digest_id};

#[test]
fn both_ports_share_the_tree_and_its_watches() {
    let ensemble = TestEnsemble::start_with_zookeeper(3, |_, _| {});
    ensemble.set(0, "dir/native", b"1");
    let mut zookeeper = ZkClient::connect(ensemble.zookeeper_addr(1));
    assert_eq!(zookeeper.get_and_watch("/dir/native"), b"1");
    ensemble.set(2, "dir/native", b"2");
    zookeeper.expect_event(ZkEventKind::DataChanged, "/dir/native");

    let options = ClientOptions::new(vec![ensemble.addrs[0].request.to_string()]);
    let path = api::Path::parse("dir/znode").unwrap();
    let watch = api::Watch { path, scope: api::WatchScope::Subtree, values: true };
    let after = Revision::new(zookeeper.last_zxid.cast_unsigned());
    let mut changes = WatchStream::new(options, watch, Some(after)).unwrap();
    zookeeper.create("/dir/znode", b"3", CreateFlags::Persistent);
    let changes = loop {
        match changes.next_within(STEP_TIMEOUT).unwrap().expect("the watch reports the change") {
            WatchEvent::Changes(changes) => break changes,
            event => assert!(matches!(event, WatchEvent::Upto(_)), "{event:?}"),
        }
    };
    assert_eq!(changes.revision.get().cast_signed(), zookeeper.last_zxid);
    assert_eq!(changes.effects[0].value.as_deref(), Some(b"3".as_slice()));
    assert_eq!(ensemble.get(2, "dir/znode").unwrap(), b"3");
    assert_eq!(ensemble.counter_value(1, "zookeeper.events"), 1);
    ensemble.stop();
}

#[test]
fn session_moves_to_another_node_with_its_ephemeral_nodes() {
    let ensemble = TestEnsemble::start_with_zookeeper(3, |_, _| {});
    let mut first = ZkClient::connect(ensemble.zookeeper_addr(0));
    first.create("/lock", b"mine", CreateFlags::Ephemeral);
    // The read also lets the second node catch up with the client's zxid.
    assert!(ensemble.get(1, "lock").is_some());
    let mut second = first.resume_at(ensemble.zookeeper_addr(1)).unwrap();
    assert_eq!(second.session, first.session);
    assert_eq!(first.try_call(&set_request("/lock", b"late")), None);
    assert_eq!(second.get_and_watch("/lock"), b"mine");
    assert_eq!(ensemble.counter_value(0, "zookeeper_close.session_lost"), 1);

    let other = ZkClient::connect(ensemble.zookeeper_addr(1));
    assert_ne!(other.session.password, second.session.password);
    assert_eq!(second.call(&Request::CloseSession), Response::Empty);
    assert_eq!(ensemble.get(2, "lock"), None);
    ensemble.stop();
}

#[test]
fn client_with_a_later_zxid_is_disconnected_and_the_log_has_the_remedy() {
    let ensemble = TestEnsemble::start_with_zookeeper(1, |_, _| {});
    let request = ConnectRequest { last_zxid_seen: 1 << 40, ..ConnectRequest::new(10_000) };
    assert!(ZkClient::handshake(ensemble.zookeeper_addr(0), &request).is_none());
    assert!(ensemble.has_logged(0, "restart the client"));
    assert_eq!(ensemble.counter_value(0, "zookeeper_close.zxid_ahead"), 1);
    ensemble.stop();
}

#[test]
fn invalid_packets_close_only_their_connection() {
    let ensemble = TestEnsemble::start_with_zookeeper(1, |_, _| {});
    let addr = ensemble.zookeeper_addr(0);
    let mut bystander = ZkClient::connect(addr);
    let oversized = u32::try_from(MAX_PACKET_BYTES + 1).unwrap().to_be_bytes();
    let packets: [&[u8]; 4] = [&oversized, &[0xff; 4], &[0, 0, 0, 1, 7], b"GET / HTTP/1.1\r\n\r\n"];
    for packet in packets {
        assert_eq!(send_until_closed(addr, packet), b"");
        let mut client = ZkClient::connect(addr);
        client.stream.write_all(packet).unwrap();
        client.expect_close();
    }
    bystander.create("/still", b"here", CreateFlags::Persistent);
    assert_eq!(ensemble.counter_value(0, "zookeeper_close.invalid_packet"), 8);
    ensemble.stop();
}

#[test]
fn largest_packets_are_executed_or_get_an_error() {
    let ensemble = TestEnsemble::start_with_zookeeper(3, |_, _| {});
    let mut client = ZkClient::connect(ensemble.zookeeper_addr(0));
    client.create("/a", b"", CreateFlags::Persistent);
    let credentials = format!("{}:password", "u".repeat(3_900)).into_bytes();
    client.call(&Request::Auth { scheme: "digest".into(), credentials });
    // The rest of the packet is the header, the path, the length of the data, and the version.
    let data = vec![7; MAX_PACKET_BYTES - 22];
    assert_matches!(client.call(&set_request("/a", &data)), Response::Stat(_));
    assert_eq!(ensemble.get(1, "a").unwrap(), data);

    let checks = vec![Request::Check { path: "/a".into(), version: -1 }; MAX_PACKET_BYTES / 20];
    let Response::Multi(results) = client.call(&Request::Multi(checks)) else { panic!() };
    assert!(results.iter().all(|result| *result == Response::Empty));

    // Each entry with the scheme `auth` stands for the connection's long id.
    let create = |number| {
        let acl = vec![AclItem::new(api::Permissions::ALL, "auth", "")];
        let create = Create::new(format!("/a/{number}"), None, CreateFlags::Persistent);
        Request::Create(Create { acl, ..create })
    };
    for (create_count, data_bytes) in [(10_000, 0), (200, 1_000_000)] {
        let mut ops: Vec<_> = (0..create_count).map(create).collect();
        ops.push(set_request("/a", &data[..data_bytes]));
        let Response::Multi(results) = client.call(&Request::Multi(ops)) else { panic!() };
        assert!(results.contains(&Response::Error(ZkError::BadArguments.code())));
    }
    assert_eq!(ensemble.get(1, "a/0"), None);
    ensemble.stop();
}

#[test]
fn low_limits_are_reported_with_their_settings() {
    let ensemble = TestEnsemble::start_with_zookeeper(1, |config, _| {
        config.net.clients = 2;
        config.net.value_bytes = 1_000;
        config.core.limits.command_bytes = 9 << 10;
    });
    let addr = ensemble.zookeeper_addr(0);
    let mut client = ZkClient::connect(addr);
    let mut native = RawClient::connect(ensemble.addrs[0].request);
    assert_matches!(native.call(1, get_op("a")), RequestResult::Done { .. });
    assert!(ZkClient::try_connect(addr).is_none(), "the ports share their slots");
    assert_eq!(send_word(addr, "ruok"), "imok");
    assert!(ensemble.has_logged(0, "2 (Limits.Clients)"));

    let oversized = create_request("/a", &[0; 1_001], CreateFlags::Persistent);
    assert_eq!(client.call(&oversized), Response::Error(ZkError::BadArguments.code()));
    let multi = Request::Multi(vec![set_request("/", &[0; 1_000]); 20]);
    assert_eq!(client.try_call(&multi), None);
    assert!(ensemble.has_logged(0, "split the multi"));
    ensemble.stop();
}

#[test]
fn words_report_the_state_of_the_node() {
    let ensemble = TestEnsemble::start_with_zookeeper(3, |_, port| port.words = Whitelist::all());
    let addrs = [0, 1, 2].map(|index| ensemble.zookeeper_addr(index));
    let is_leader = |addr: &_| send_word(addr, "srvr").contains("\nMode: leader\n");
    let leader = addrs.into_iter().find(is_leader).unwrap();
    let mut client = ZkClient::connect(leader);
    client.create("/mine", b"", CreateFlags::Ephemeral);
    client.get_and_watch("/mine");
    eventually("both followers are ready", || {
        send_word(leader, "mntr\n").contains("\nzk_synced_followers\t2\n")
    });
    let session = client.session.session_id;
    for (word, text) in [
        ("mntr", "\nzk_packets_received\t4\nzk_packets_sent\t4\n".to_owned()),
        ("mntr", "\nzk_num_alive_connections\t2\nzk_outstanding_requests\t0\n".to_owned()),
        ("mntr", "\nzk_znode_count\t5\nzk_watch_count\t1\n".to_owned()),
        ("mntr", "\nzk_ephemerals_count\t1\n".to_owned()),
        ("srvr", format!("\nZxid: {:#x}\n", client.last_zxid)),
        ("conf", format!("clientPort={}\n", leader.port())),
        ("cons", format!("(queued=0,recved=4,sent=4,sid={session:#x},lop=GETD,")),
        ("dump", format!("\n{session:#x}\t40000ms\n")),
        ("dump", format!("\n{session:#x}:\n\t/mine\n")),
    ] {
        let reply = send_word(leader, word);
        assert!(reply.contains(&text), "{text:?} is missing in\n{reply}");
    }
    ensemble.stop();
}

#[test]
fn super_user_passes_every_acl() {
    let dir = tempfile::tempdir().unwrap();
    let file = dir.path().join("super");
    std::fs::write(&file, digest_id(b"super:secret")).unwrap();
    let ensemble = TestEnsemble::start_with_zookeeper(1, |_, port| {
        port.super_digest_file = Some(file.clone())
    });
    let mut client = ZkClient::connect(ensemble.zookeeper_addr(0));
    let acl = vec![AclItem::new(api::Permissions::READ, "world", "anyone")];
    client
        .call(&Request::Create(Create { acl, ..Create::new("/a", None, CreateFlags::Persistent) }));
    assert_eq!(client.call(&set_request("/a", b"")), Response::Error(ZkError::NoAuth.code()));
    client.call(&Request::Auth { scheme: "digest".into(), credentials: b"super:secret".into() });
    assert_matches!(client.call(&set_request("/a", b"")), Response::Stat(_));
    ensemble.stop();
}

#[test]
fn unusable_port_fails_the_start_before_the_data_directory_exists() {
    let dir = tempfile::tempdir().unwrap();
    let other_program = TcpListener::bind("127.0.0.1:0").unwrap();
    let in_use = ZooKeeperConfig::new(other_program.local_addr().unwrap().to_string());
    let mut without_digest = ZooKeeperConfig::new("127.0.0.1:0");
    without_digest.super_digest_file = Some(dir.path().join("absent"));
    for (port, exit_code, text) in [(in_use, 1, "(ZooKeeperAddr)"), (without_digest, 2, "absent")] {
        let sockets = Sockets::loopback().unwrap();
        let membership = membership_of(&[addrs_of(&sockets)]);
        let options = ServerOptions::from(node_config(&dir, 1, &membership, &sockets));
        let error =
            Server::start_bound(Settings::from(options).with_zookeeper(port), sockets).unwrap_err();
        assert!(error.exit_code() == exit_code && error.to_string().contains(text), "{error}");
        assert!(!dir.path().join("1").exists());
    }
}
