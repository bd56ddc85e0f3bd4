use super::*;
use std::path::{Path, PathBuf};
use zabkeeper_core::types::{Micros, NodeId};
use zabkeeper_core::zab::MAX_MEMBERS;
use zabkeeper_core::zab::{Limits, MemberKind};

const HOST_JSON: &str =
    r#""Host": {"ElectionAddr": "a:5001", "MessageAddr": "a:5002", "RequestAddr": "a:5003"}"#;
const PEER_B_JSON: &str = r#"{"ElectionAddr": "b:5001", "MessageAddr": "b:5002"}"#;
const PEER_C_JSON: &str = r#"{"ElectionAddr": "c:5001", "MessageAddr": "c:5002"}"#;

fn parse_server(text: &str) -> Result<ServerConfig, ConfigError> {
    ServerConfig::parse("node.json", text)
}

fn parse_with_peers(peers: &str) -> Result<ServerConfig, ConfigError> {
    parse_server(&format!("{{{HOST_JSON}, \"Peer\": [{peers}]}}"))
}

#[test]
fn gometa_config_parses_unchanged() {
    let config = parse_server(
        r#"{
    "Host" : {
            "ElectionAddr" : "localhost:5001",
            "MessageAddr"  : "localhost:5002",
            "RequestAddr"  : "localhost:5003"
            },
    "Peer" : [
            {"ElectionAddr" : "localhost:7001", "MessageAddr"  : "localhost:7002"},
            {"ElectionAddr" : "localhost:6001", "MessageAddr"  : "localhost:6002"}
     ]
}"#,
    )
    .unwrap();
    assert_eq!(config.node, NodeId::new(1));
    assert_eq!(config.request_addr, "localhost:5003");
    assert_eq!(config.data_dir, PathBuf::from("zabkeeper-data/1"));
    let addrs: Vec<_> = config.membership.members().values().collect();
    assert_eq!(addrs[1].election_addr(), "localhost:6001");
    assert_eq!(addrs[2].message_addr(), "localhost:7002");
    assert!(addrs.iter().all(|member| member.kind == MemberKind::Voter));
}

#[test]
fn gometa_watcher_peers_become_join_endpoints() {
    let dir = tempfile::tempdir().unwrap();
    let file = dir.path().join("watcher.json");
    let peer = r#"{"ElectionAddr": "d:1", "MessageAddr": "d:2", "RequestAddr": "d:9"}"#;
    std::fs::write(&file, format!(r#"{{{HOST_JSON}, "Peer": [{PEER_B_JSON}, {peer}]}}"#)).unwrap();
    let config = JoinConfig::load_learner(&file, None).unwrap();
    // The entry of `b` has no client address, so its message port plus 1 is used.
    assert_eq!(config.endpoints, ["b:5003", "d:9"]);
    assert_eq!(config.server.membership.members().len(), 1);
    assert_eq!(config.server.data_dir, dir.path().join("zabkeeper-data/joined"));
    assert!(JoinConfig::load(&file, None).unwrap().endpoints.is_empty());
    std::fs::write(&file, format!(r#"{{{HOST_JSON}, "Peer": []}}"#)).unwrap();
    let error = JoinConfig::load_learner(&file, None).unwrap_err().to_string();
    assert!(error.contains("Join: the field is missing; a learner joins"), "{error}");
}

#[test]
fn paths_in_a_file_are_relative_to_the_file() {
    let dir = tempfile::tempdir().unwrap();
    let dir = dir.path();
    let text = |data: &str| {
        format!(
            r#"{{"Host": {{"ElectionAddr": "a:1", "MessageAddr": "a:2", "RequestAddr": "a:3"}},
                "Peer": []{data}}}"#
        )
    };
    let file = dir.join("node.json");
    let load_data_dir = |data: &str| {
        std::fs::write(&file, text(data)).unwrap();
        ServerConfig::load(&file).map(|config| config.data_dir)
    };
    assert_eq!(load_data_dir("").unwrap(), dir.join("zabkeeper-data/1"));
    assert_eq!(load_data_dir(r#", "DataDir": ".""#).unwrap(), dir);
    assert_eq!(load_data_dir(r#", "DataDir": "../zk""#).unwrap(), dir.join("../zk"));
    assert_eq!(
        load_data_dir(r#", "DataDir": "/var/lib/zk""#).unwrap(),
        PathBuf::from("/var/lib/zk")
    );
    let empty = load_data_dir(r#", "DataDir": " ""#).unwrap_err();
    assert!(empty.field() == "DataDir" && empty.to_string().contains("empty"), "{empty}");

    // A configuration that is read from a pipe has no directory from which a relative path could be
    // resolved.
    let (reader, mut writer) = std::io::pipe().unwrap();
    std::io::Write::write_all(&mut writer, text("").as_bytes()).unwrap();
    drop(writer);
    let pipe = format!("/dev/fd/{}", std::os::fd::AsRawFd::as_raw_fd(&reader));
    let pipe = ServerConfig::load(Path::new(&pipe)).unwrap_err();
    assert!(pipe.field() == "DataDir" && pipe.to_string().contains("--data-dir"), "{pipe}");
}

#[test]
fn membership_is_independent_of_peer_order() {
    let nodes = [("a", 1), ("b", 2), ("c", 3)];
    let digests = nodes.map(|(own, id)| {
        let node = |name: &str| {
            format!(r#"{{"ElectionAddr": "{name}:1", "MessageAddr": "{name}:2", "RequestAddr": "{name}:3"}}"#)
        };
        // Each node has its own configuration file, which lists all nodes, including the node
        // itself. The order of the nodes differs between the files.
        let mut names = nodes.map(|(name, _)| node(name));
        names.rotate_left(id as usize);
        let text = format!("{{\"Host\": {}, \"Peer\": [{}]}}", node(own), names.join(","));
        let config = parse_server(&text).unwrap();
        assert_eq!(config.node, NodeId::new(id));
        config.membership.list_digest()
    });
    assert_eq!(digests[0], digests[1]);
    assert_eq!(digests[0], digests[2]);
}

#[test]
fn ids_timeouts_and_limits_are_parsed() {
    let config = parse_server(
        r#"{"host": {"electionaddr": "Z:1", "MESSAGEADDR": "z:2", "RequestAddr": "[::1]:3", "id": 7,
                     "ListenIp": "0.0.0.0"},
            "Peer": [{"ElectionAddr": "a:1", "MessageAddr": "a:2", "Id": 9}],
            "DataDir": "/var/lib/zk", "Timeouts": {"PingMs": 50, "SyncMs": 400},
            "Limits": {"ValueBytes": 100, "RetainEntries": 5, "Clients": 3, "ClientStallMs": 9}}"#,
    )
    .unwrap();
    assert_eq!(config.node, NodeId::new(7));
    assert_eq!(config.listen_ip, Some("0.0.0.0".parse().unwrap()));
    assert_eq!(config.data_dir, PathBuf::from("/var/lib/zk"));
    assert_eq!(config.core.timeouts.ping, Micros::millis(50));
    assert_eq!(config.core.limits.retain_entries, 5);
    assert_eq!(config.core.limits.command_bytes, 100 + Limits::COMMAND_OVERHEAD);
    assert_eq!(config.net.clients, 3);
    assert_eq!(config.net.client_stall, Micros::millis(9));
}

#[test]
fn server_config_errors_name_field_and_cause() {
    let peers = |peers: &str| format!("{{{HOST_JSON}, \"Peer\": [{peers}]}}");
    let extra = |extra: &str| format!("{{{HOST_JSON}, \"Peer\": [{PEER_B_JSON}], {extra}}}");
    let host = |host: &str| format!(r#"{{"Host": {{{host}}}, "Peer": []}}"#);
    let own = r#""ElectionAddr": "a:1", "MessageAddr": "a:2""#;
    let table = [
        ("{".to_owned(), "", "not valid JSON"),
        ("[]".to_owned(), "", "expected an object, found a list"),
        ("{}".to_owned(), "Host", "the field is missing"),
        (format!("{{{HOST_JSON}}}"), "Peer", "write [] for an ensemble of one"),
        (format!("{{{HOST_JSON}, \"Peer\": {{}}}}"), "Peer", "expected a list"),
        (extra(r#""Peers": []"#), "Peers", "the fields here are Host, Peer"),
        (extra(r#""peer": []"#), "peer", "given twice"),
        (extra(r#""DataDir": 5"#), "DataDir", "expected a string in quotes, found a number"),
        (host(own), "Host.RequestAddr", "where this node answers clients"),
        (host(r#""MessageAddr": "a:2""#), "Host.ElectionAddr", "UDP address"),
        (host(r#""ElectionAddr": "a:1""#), "Host.MessageAddr", "TCP address"),
        (host(&format!(r#"{own}, "RequestAddr": "a:2""#)), "Host.RequestAddr", "its own number"),
        (host(&format!(r#"{own}, "RequestAddr": "a""#)), "Host.RequestAddr", "port is missing"),
        (host(&format!(r#"{own}, "RequestAddr": ":3""#)), "Host.RequestAddr", "ServerOptions"),
        (host(&format!(r#"{own}, "RequestAddr": "a:0""#)), "Host.RequestAddr", "1 to 65535"),
        (host(&format!(r#"{own}, "RequestAddr": "::1:3""#)), "Host.RequestAddr", "brackets"),
        (
            host(&format!(r#"{own}, "RequestAddr": "0.0.0.0:3""#)),
            "Host.RequestAddr",
            "use Host.ListenIp",
        ),
        (host(&format!(r#"{own}, "ListenIp": "eth0""#)), "Host.ListenIp", "an IP address"),
        (peers(r#"{"ElectionAddr": "b:1"}"#), "Peer[0].MessageAddr", "is missing"),
        (peers("5"), "Peer[0]", "expected an object"),
        (
            peers(&format!(r#"{PEER_B_JSON}, {{"ElectionAddr": "b:5001", "MessageAddr": "b:9"}}"#)),
            "Peer[1].MessageAddr",
            "Peer[0] has the same ElectionAddr, but the MessageAddr b:5002",
        ),
        (
            peers(r#"{"ElectionAddr": "b:1", "MessageAddr": "a:5002"}"#),
            "Peer[0].ElectionAddr",
            "Host has the same MessageAddr",
        ),
        (
            peers(r#"{"ElectionAddr": "a:5001", "MessageAddr": "a:5002", "RequestAddr": "a:9"}"#),
            "Peer[0].RequestAddr",
            "Host gives the same node the RequestAddr a:5003",
        ),
        (
            peers(r#"{"ElectionAddr": "b:1", "MessageAddr": "b:2", "Id": 2}"#),
            "Host.Id",
            "to Host and to every Peer",
        ),
        (
            peers(r#"{"ElectionAddr": "b:1", "MessageAddr": "b:2", "Id": 0}"#),
            "Peer[0].Id",
            "from 1 to 4294967295",
        ),
        (
            peers(
                r#"{"ElectionAddr": "b:1", "MessageAddr": "b:2", "Id": 2},
                   {"ElectionAddr": "c:1", "MessageAddr": "c:2", "Id": 2}"#,
            ),
            "Peer[1].Id",
            "Peer[0] has the same Id",
        ),
        (
            peers(
                r#"{"ElectionAddr": "b:1", "MessageAddr": "b:2", "Id": 2},
                   {"ElectionAddr": "a:5001", "MessageAddr": "a:5002", "Id": 2}"#,
            ),
            "Peer[0].Id",
            "another node has the Id n2 too",
        ),
        (extra(r#""Timeouts": {"Ping": 5}"#), "Timeouts.Ping", "PingMs"),
        (extra(r#""Timeouts": {"PingMs": 700}"#), "Timeouts.PingMs", "half of SyncMs"),
        (extra(r#""Timeouts": {"ResendMinMs": 900}"#), "Timeouts.ResendMinMs", "ResendMaxMs"),
        (extra(r#""Timeouts": {"PingMs": 1.5}"#), "Timeouts.PingMs", "whole number"),
        (extra(r#""Limits": {"Clients": 0}"#), "Limits.Clients", "from 1 to"),
        (extra(r#""Limits": {"ValueBytes": -1}"#), "Limits.ValueBytes", "from 1 to"),
        (extra(r#""DataDir": """#), "DataDir", "it is empty"),
        (extra(r#""DataDir": " ""#), "DataDir", "it is empty"),
        (extra(r#""DataDir": "a\u0000""#), "DataDir", "a NUL character"),
        (
            host(r#""ElectionAddr": "udp://a:1", "MessageAddr": "a:2", "RequestAddr": "a:3""#),
            "Host.ElectionAddr",
            "remove the scheme",
        ),
        (extra(r#""Limits": {"Clients": "9"}"#), "Limits.Clients", "found a string"),
    ];
    for (text, field, expected_text) in table {
        let error = parse_server(&text).expect_err(&text);
        assert_eq!(error.field(), field, "{text}\n{error}");
        let message = error.to_string();
        assert!(message.starts_with("node.json: "), "{message}");
        assert!(message.contains(expected_text), "{message}\nlacks: {expected_text}");
    }
}

#[test]
fn more_than_max_members_is_rejected() {
    let peers = |count: usize| {
        let peer = |host| format!(r#"{{"ElectionAddr": "h{host}:1", "MessageAddr": "h{host}:2"}}"#);
        parse_with_peers(&(0..count).map(peer).collect::<Vec<_>>().join(","))
    };
    assert!(peers(MAX_MEMBERS - 1).is_ok());
    let error = peers(MAX_MEMBERS).unwrap_err();
    assert!(error.field() == "Peer" && error.to_string().contains("at most 64"), "{error}");
}

#[test]
fn unreadable_file_error_names_the_path() {
    let error = ServerConfig::load(Path::new("/nonexistent/node.json")).unwrap_err();
    assert!(error.to_string().starts_with("/nonexistent/node.json: the file cannot be read"));
}

#[test]
fn own_entry_in_peer_list_is_ignored() {
    let own = r#"{"ElectionAddr": "a:5001", "MessageAddr": "a:5002"}"#;
    let with_self = parse_with_peers(&format!("{PEER_C_JSON}, {own}, {PEER_B_JSON}")).unwrap();
    let without_self = parse_with_peers(&format!("{PEER_B_JSON}, {PEER_C_JSON}")).unwrap();
    assert_eq!(with_self.membership, without_self.membership);
    assert_eq!(parse_with_peers("").unwrap().membership.members().len(), 1);
}

#[test]
fn client_config_lists_endpoints() {
    let parse = |text| ClientConfig::parse("client.json", text);
    let config = parse(r#"{"Peer": [{"RequestAddr": "a:1"}, {"RequestAddr": "b:1"}]}"#).unwrap();
    assert_eq!(config.endpoints, ["a:1", "b:1"]);
    for (text, field) in [
        (r#"{"Peer": []}"#, "Peer"),
        (r#"{}"#, "Peer"),
        (r#"{"Peer": [{"ElectionAddr": "a:1"}]}"#, "Peer[0].RequestAddr"),
        (r#"{"Peer": [{"RequestAddr": "a"}]}"#, "Peer[0].RequestAddr"),
        (r#"{"Host": {}}"#, "Peer"),
        (r#"{"Hosts": {}}"#, "Hosts"),
    ] {
        assert_eq!(parse(text).unwrap_err().field(), field);
    }
}

#[test]
fn server_config_is_accepted_as_client_config() {
    let text =
        format!(r#"{{{HOST_JSON}, "Peer": [{PEER_B_JSON}, {PEER_C_JSON}], "DataDir": "x"}}"#);
    let config = ClientConfig::parse("node.json", &text).unwrap();
    assert_eq!((config.endpoints, config.nodes_without_address), (vec!["a:5003".to_owned()], 2));
}

#[test]
fn byte_order_mark_is_skipped() {
    let with_bom = |text: &str| format!("\u{feff}{text}");
    let file = r#"{"Peer": [{"RequestAddr": "a:1"}]}"#;
    assert_eq!(ClientConfig::parse("c", &with_bom(file)), ClientConfig::parse("c", file));
}

/// Parses a default in the manual's table of limits, such as `4,096`, `64 MiB` or `10,000 ms`.
fn parse_documented_default(text: &str) -> Option<u64> {
    let (digits, unit) = text.split_once(' ').unwrap_or((text, ""));
    let unit = match unit.split(' ').next() {
        Some("MiB") => 1 << 20,
        Some("KiB") => 1 << 10,
        _ => 1,
    };
    digits.replace(',', "").parse::<u64>().ok().map(|count| count * unit)
}

#[test]
fn manual_lists_every_limit_with_its_default() {
    let doc_path = Path::new(env!("CARGO_MANIFEST_DIR")).join("../docs/reference/configuration.md");
    let text = std::fs::read_to_string(doc_path).unwrap();
    let section = text.split("## Limits").nth(1).expect("there is such a section");
    let config = |limits: &str| {
        parse_server(&format!(
            "{{{HOST_JSON}, \"Peer\": [{PEER_B_JSON}], \"Limits\": {{{limits}}}}}"
        ))
    };
    let default = format!("{:?}", config("").unwrap());
    let mut documented = Vec::new();
    let mut compared = 0;
    let rows = section.lines().skip_while(|line| !line.starts_with('|'));
    for row in rows.take_while(|line| line.starts_with('|')).skip(2) {
        let cells: Vec<&str> = row.split('|').map(str::trim).collect();
        let names: Vec<&str> = cells[1].split('`').skip(1).step_by(2).collect();
        for (name, value) in names.iter().zip(cells[2].split(", ").map(parse_documented_default)) {
            let Some(value) = value else { continue };
            let mut configured = config(&format!("\"{name}\": {value}")).unwrap();
            // An interval of checkpoints that is set cannot grow, but it begins at the default.
            let initial = config("").unwrap().core.limits.min_checkpoint_bytes();
            configured.core.limits.checkpoint_bytes.take_if(|bytes| *bytes == initial);
            assert_eq!(format!("{configured:?}"), default, "{name} is not {value} by default");
            compared += 1;
        }
        documented.extend(names);
    }
    assert!(compared >= 14, "{compared} defaults were compared");
    // The error for an unknown field lists the known ones.
    let error_text = config("\"Unheard\": 1").unwrap_err().to_string();
    let known = error_text.split("the fields here are ").nth(1).expect("the names");
    for name in known.split(|c: char| !c.is_alphanumeric()).filter(|name| !name.is_empty()) {
        assert!(documented.contains(&name), "{name} is not in the table");
    }
    let is_known = |name: &&str| known.contains(*name);
    assert!(documented.iter().all(is_known), "a limit of the table is not in the configuration");
}

/// A server's file with further fields in `Host` and at the top level.
fn server_json(host_fields: &str, fields: &str) -> String {
    format!(r#"{{"Host": {{"ElectionAddr": "e:1", {host_fields}}}, {fields}}}"#)
}

#[test]
fn wildcard_request_addr_advertises_the_host_of_message_addr() {
    for wildcard in [":3", "0.0.0.0:3", "[::]:3", " [0::0]:3 "] {
        for host in ["a", "10.0.0.1", "[fd00::1]"] {
            let own = format!(r#""MessageAddr": "{host}:2", "RequestAddr": "{wildcard}""#);
            let text = server_json(&own, r#""Peer": []"#);
            let options = ServerOptions::parse("file", &text).unwrap();
            assert!(options.serves_requests_everywhere(), "{text}");
            assert_eq!(options.node().request_addr, format!("{host}:3"));
            assert_eq!(options.node().core.client_addr, format!("{host}:3"));
            assert_eq!(options.node().listen_ip, None);
        }
    }
}

#[test]
fn only_the_own_wildcard_without_listen_ip_opens_the_native_port_everywhere() {
    let peers = r#""Peer": [{"ElectionAddr": "e:1", "MessageAddr": "a:2", "RequestAddr": ":3"}]"#;
    for own in [
        r#""MessageAddr": "a:2", "RequestAddr": "a:3""#,
        r#""MessageAddr": "a:2", "RequestAddr": ":3", "ListenIp": "127.0.0.1""#,
    ] {
        let options = ServerOptions::parse("file", &server_json(own, peers)).unwrap();
        assert!(!options.serves_requests_everywhere(), "{own}");
        assert_eq!(options.node().request_addr, "a:3");
    }
}

#[test]
fn clients_and_learners_replace_each_wildcard_with_the_host_of_its_node() {
    let peers = r#""Peer": [{"ElectionAddr": "b:1", "MessageAddr": "b:2", "RequestAddr": ":9"}]"#;
    let text = server_json(r#""MessageAddr": "a:2", "RequestAddr": ":3""#, peers);
    assert_eq!(ClientConfig::parse("file", &text).unwrap().endpoints, ["a:3", "b:9"]);

    let dir = tempfile::tempdir().unwrap();
    let file = dir.path().join("node.json");
    std::fs::write(&file, text).unwrap();
    let overrides = ConfigOverrides { is_learner: true, ..ConfigOverrides::default() };
    let learner = ServerOptions::load_with_overrides(&file, &overrides).unwrap();
    assert_eq!(learner.join_endpoints(), ["b:9"]);

    let error = ClientConfig::parse("file", r#"{"Peer": [{"RequestAddr": ":3"}]}"#).unwrap_err();
    assert!(error.to_string().contains("host is missing"), "{error}");
}

#[test]
fn misplaced_malformed_and_conflicting_wildcards_are_refused() {
    let alone = r#""Peer": []"#;
    for (message, request, fields, field) in [
        (":2", ":3", alone, "Host.MessageAddr"),
        ("0.0.0.0:2", "a:3", alone, "Host.MessageAddr"),
        ("a:2", ":2", alone, "Host.RequestAddr"),
        ("a:2", ":0", alone, "Host.RequestAddr"),
        ("a:2", ":", alone, "Host.RequestAddr"),
        ("a:2", ":::3", alone, "Host.RequestAddr"),
        ("a:2", ":3", r#""Join": [":3"]"#, "Join[0]"),
    ] {
        let own = format!(r#""MessageAddr": "{message}", "RequestAddr": "{request}""#);
        let error = ServerOptions::parse("file", &server_json(&own, fields)).unwrap_err();
        assert_eq!(error.field(), field, "{error}");
    }
}

#[test]
fn node_chooses_the_checkpoint_interval_only_if_neither_limit_is_set() {
    let bytes_with = |limits: &str| {
        let fields = format!(r#""Peer": [], "Limits": {{{limits}}}"#);
        let text = server_json(r#""MessageAddr": "a:2", "RequestAddr": "a:3""#, &fields);
        ServerConfig::parse("file", &text).unwrap().core.limits.checkpoint_bytes
    };
    assert_eq!(bytes_with(r#""JournalBytes": 0"#), None);
    assert_eq!(bytes_with(r#""CheckpointBytes": 16777216"#), Some(16 << 20));
    assert_eq!(bytes_with(r#""CheckpointEntries": 200000"#), Some(16 << 20));
}
