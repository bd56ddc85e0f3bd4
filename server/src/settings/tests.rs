//! Tests of the fields that only a server reads.

use super::{AdminConfig, AnonymousAccess, Settings, SettingsOverrides};
use crate::server::Server;
use std::assert_matches;
use std::path::Path;
use zabkeeper_runtime_mio::config::{ServerConfig, ServerOptions};
use zabkeeper_runtime_mio::embedded::StartError;
use zabkeeper_runtime_mio::tls::{TlsConfig, TlsMode};

const FILES: &str = r#""Ca": "c/ca.crt", "Cert": "c/node.crt", "Key": "c/node.key""#;

fn config_json_with(fields: &str) -> String {
    let host = r#"{"ElectionAddr": "a:1", "MessageAddr": "a:2", "RequestAddr": "a:3"}"#;
    format!(r#"{{"Host": {host}, {fields}}}"#)
}

fn config_json(tls: &str, other: &str) -> String {
    config_json_with(&format!(r#""Peer": [], "Tls": {{{tls}}}{other}"#))
}

#[test]
fn node_join_and_admin_settings_parse_from_one_file() {
    let dir = tempfile::tempdir().unwrap();
    let path = dir.path().join("node.json");
    let fields = r#""Join": ["b:3"], "DataDir": "d", "AdminAddr": 4, "AdminTokenFile": "t""#;
    std::fs::write(&path, config_json_with(fields)).unwrap();
    let settings = Settings::load(&path).unwrap();
    assert_eq!(settings.node().data_dir, dir.path().join("d"));
    assert_eq!(settings.options().join_endpoints(), ["b:3"]);
    assert_eq!(settings.admin().unwrap().addr, "127.0.0.1:4");
    assert_eq!(settings.admin().unwrap().token_file, Some(dir.path().join("t")));

    let overrides = SettingsOverrides {
        data_dir: Some("/data".into()),
        admin_addr: Some("a:5".into()),
        zookeeper_addr: None,
        zookeeper_tls_addr: None,
        is_learner: true,
        allows_missing_peers: false,
    };
    let settings = Settings::load_with_overrides(&path, &overrides).unwrap();
    assert_eq!(settings.node().data_dir, Path::new("/data"));
    assert_eq!(settings.admin().unwrap().addr, "a:5");
    assert!(settings.options().is_learner());
}

#[test]
fn parsing_node_settings_ignores_invalid_admin_settings() {
    let text = config_json_with(r#""Peer": [], "AdminAddr": "a:x""#);
    assert_eq!(Settings::parse("file", &text).unwrap_err().field(), "AdminAddr");
    assert!(ServerConfig::parse("file", &text).is_ok());
}

#[test]
fn paths_are_relative_to_the_file_and_the_admin_port_gets_them_too() {
    let dir = tempfile::tempdir().unwrap();
    let path = dir.path().join("node.json");
    std::fs::write(&path, config_json(FILES, r#", "AdminAddr": 4"#)).unwrap();
    let expected = TlsConfig::from_dir(&dir.path().join("c"));
    assert_eq!(expected.mode(), TlsMode::Require);
    let settings = Settings::load(&path).unwrap();
    assert_eq!(settings.tls(), Some(&expected));
    assert_eq!(settings.admin().unwrap().tls.as_ref(), Some(&expected));
    assert_eq!(AdminConfig::load(&path).unwrap().unwrap().tls, Some(expected));
}

#[test]
fn zookeeper_port_excludes_the_mode_require() {
    let port = r#", "ZooKeeperAddr": 2181, "ZooKeeper": {"User": "kafka"}"#;
    let error = Settings::parse("file", &config_json(FILES, port)).unwrap_err();
    assert_eq!(error.field(), "Tls.Mode");
    let text = config_json(&format!(r#"{FILES}, "Mode": "require-internode""#), port);
    let settings = Settings::parse("file", &text).unwrap();
    assert_eq!(settings.zookeeper().unwrap().user, "kafka".parse().ok());
    let error = Settings::parse("file", &text.replace("kafka", "admin")).unwrap_err();
    assert_eq!(error.field(), "ZooKeeper.User");
}

#[test]
fn the_admin_port_listens_on_loopback_unless_configured_otherwise() {
    let parse = |fields: &str| AdminConfig::parse("f", &format!("{{{fields}}}"));
    assert_eq!(parse(""), Ok(None));
    for (text, addr) in [
        ("5004", "127.0.0.1:5004"),
        (":5004", "127.0.0.1:5004"),
        ("0.0.0.0:5004", "0.0.0.0:5004"),
        ("[::1]:5004", "[::1]:5004"),
    ] {
        let config = parse(&format!("\"AdminAddr\": \"{text}\"")).unwrap().unwrap();
        assert_eq!(config, AdminConfig::new(addr));
    }
    for text in ["", "host", "http://host:1", "::1:5004", "host:0"] {
        assert!(parse(&format!("\"AdminAddr\": \"{text}\"")).is_err(), "{text}");
    }
    assert_eq!(parse("\"AdminAddr\": 5004"), Ok(Some(AdminConfig::new("127.0.0.1:5004"))));
    assert!(parse("\"AdminAddr\": 70000").is_err() && parse("\"AdminAddr\": []").is_err());
    assert!(parse("\"AdminTokenFile\": \"token\"").is_err());
}

#[test]
fn key_api_is_off_by_default_and_needs_an_admin_port() {
    let parse = |fields: &str| AdminConfig::parse("file", &format!("{{{fields}}}"));
    assert!(!parse(r#""AdminAddr": 4"#).unwrap().unwrap().has_key_api);
    let fields = r#""AdminAddr": 4, "AdminKeyApi": true, "AdminHostNames": ["zk.example"]"#;
    let config = parse(fields).unwrap().unwrap();
    assert_eq!((config.has_key_api, config.host_names), (true, vec!["zk.example".to_owned()]));
    assert_eq!(parse(r#""AdminKeyApi": false"#), Ok(None));
    for fields in [r#""AdminKeyApi": true"#, r#""AdminHostNames": ["a"]"#] {
        assert_eq!(parse(fields).unwrap_err().field(), "AdminAddr");
    }
    let error = parse(r#""AdminAddr": 4, "AdminKeyApi": "true""#).unwrap_err();
    assert_eq!(error.field(), "AdminKeyApi");
    for names in [r#""a""#, "[1]", r#"[""]"#, r#"["a:1"]"#, r#"["http://a"]"#, r#"["*.a"]"#] {
        let error = parse(&format!(r#""AdminAddr": 4, "AdminHostNames": {names}"#)).unwrap_err();
        assert_eq!(error.field(), "AdminHostNames", "{names}");
    }
}

#[test]
fn wildcard_request_addr_takes_its_port_from_all_hosts_but_leaves_the_admin_port_local() {
    let parse = |fields| Settings::parse("file", &config_json_with(fields).replace("a:3", ":3"));
    let settings = parse(r#""Peer": [], "AdminAddr": ":4""#).unwrap();
    assert_eq!(settings.admin().unwrap().addr, "127.0.0.1:4");
    assert_eq!(
        parse(r#""Peer": [], "ZooKeeperAddr": "b:3""#).unwrap_err().field(),
        "ZooKeeperAddr"
    );
}

#[test]
fn conversion_from_options_ignores_no_field() {
    let convert =
        |fields| Settings::from(ServerOptions::parse("file", &config_json_with(fields)).unwrap());
    let settings =
        convert(r#""Peer": [], "AnonymousAccess": false, "ZooKeeperAddr": 5, "History": {}"#);
    assert_eq!(settings.anonymous_access, AnonymousAccess::Closed);
    assert!(settings.has_plain_zookeeper_port() && settings.history.is_some());

    let error = Server::start_with_options(convert(r#""Peer": [], "AnonymousAccess": "no""#));
    assert_matches!(error, Err(StartError::Config(error)) if error.field() == "AnonymousAccess");
}
