//! The TLS mode of a server within a program.

use std::assert_matches;
use std::time::Duration;
use zabkeeper_client::parts::Connector;
use zabkeeper_core::types::NodeId;
use zabkeeper_core::zab::{Member, Membership};
use zabkeeper_runtime_mio::config::ServerOptions;
use zabkeeper_runtime_mio::tls::{TlsConfig, TlsMode};
use zabkeeper_server::certs::{Authority, Validity};
use zabkeeper_server::settings::ZooKeeperConfig;
use zabkeeper_server::{Server, Settings, Sockets, StartError};
use zabkeeper_tree::api::{Op, Refusal, RequestResult};

const TIMEOUT: Duration = Duration::from_secs(60);

#[test]
fn embedded_node_changes_its_mode_and_keeps_the_zookeeper_port_out_of_require() {
    let dir = tempfile::tempdir().unwrap();
    let credentials = Authority::create("main").unwrap().issue_node(&[], Validity::node()).unwrap();
    credentials.write(dir.path()).unwrap();
    let config = TlsConfig::from_dir(dir.path());
    let start = |mode, has_zookeeper_port| {
        let sockets = Sockets::loopback().unwrap();
        let [election, message, request] =
            [sockets.election_addr(), sockets.message_addr(), sockets.request_addr()]
                .map(|addr| addr.unwrap().to_string());
        let id = NodeId::new(1);
        let members = Membership::initial([(id, Member::initial(election, message))].into());
        let options =
            ServerOptions::new(id, members.into(), request.clone(), dir.path().join(&request));
        let mut settings = Settings::from(options);
        if has_zookeeper_port {
            settings = settings.with_zookeeper(ZooKeeperConfig::new("127.0.0.1:0"));
        }
        let settings = settings.with_tls(config.clone().with_mode(mode));
        Server::start_bound(settings, sockets).map(|server| (server, request))
    };
    assert_matches!(start(TlsMode::Require, true), Err(StartError::Tls(_)));
    let (server, _) = start(TlsMode::Allow, true).unwrap();
    assert!(server.handle().tls().unwrap().set_mode(TlsMode::Require).is_err());
    drop(server);

    let (server, endpoint) = start(TlsMode::Allow, false).unwrap();
    let status = |connector: Connector| connector.request_once(&endpoint, Op::Status, TIMEOUT);
    assert_matches!(status(Connector::default()), Ok(RequestResult::Done { .. }));
    let tls = server.handle().tls().unwrap().clone();
    tls.set_mode(TlsMode::Require).unwrap();
    assert_eq!(status(Connector::default()).unwrap(), RequestResult::Refused(Refusal::TlsRequired));
    assert_matches!(status(tls.connector()), Ok(RequestResult::Done { .. }));
}
