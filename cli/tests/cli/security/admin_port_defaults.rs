//! Tests that the admin port stays closed where it lacks settings, or the node's state.

use super::https::{AdminNode, Certificates, FILE_TOKEN};
use crate::admin_port::http_get;
use crate::cli_support::wait_until;
use serde_json::json;
use std::net::{TcpListener, TcpStream, UdpSocket};
use std::path::Path;
use zabkeeper_runtime_mio::admin_port::AdminPort;
use zabkeeper_runtime_mio::config::{AdminConfig, ServerOptions};
use zabkeeper_runtime_mio::server::Server;

#[test]
fn an_embedded_port_without_settings_uses_the_tls_of_its_node() {
    let certs = Certificates::new();
    let node = AdminNode::configure(certs.path("n1"), certs.settings("require"));
    let options = ServerOptions::load(Path::new(&node.config)).unwrap();
    let server = Server::start_with_options(options).unwrap();
    let port = AdminPort::start(&AdminConfig::new("127.0.0.1:0")).unwrap();
    port.attach(server.handle(), node.endpoint.clone());
    let addr = port.addr().to_string();
    wait_until("the node is ready", || http_get(&addr, "/readyz").0 == 200);
    for path in ["/v1/status", "/v1/history", "/v1/backup", "/metrics"] {
        assert_eq!(http_get(&addr, path).0, 403, "{path}");
        assert_eq!(certs.connect_to(&addr, None).get(path).0, 401, "{path}");
        assert_eq!(certs.connect_to(&addr, Some("admin")).get(path).0, 200, "{path}");
    }
}

#[test]
fn a_node_that_has_not_caught_up_does_not_assume_that_access_is_off() {
    let certs = Certificates::new();
    // The only other member never answers, so there is no majority.
    let election_socket = UdpSocket::bind("127.0.0.1:0").unwrap();
    let message_socket = TcpListener::bind("127.0.0.1:0").unwrap();
    let start = |mode| {
        let mut settings = certs.settings(mode);
        settings["AdminTokenFile"] = certs.path("file-token").into();
        settings["Peer"] = json!([{
            "ElectionAddr": election_socket.local_addr().unwrap().to_string(),
            "MessageAddr": message_socket.local_addr().unwrap().to_string(),
        }]);
        let node = AdminNode::configure(certs.path(mode), settings).spawn();
        wait_until("the node runs", || {
            TcpStream::connect(&node.admin_addr).is_ok()
                && certs.connect(&node, Some("admin")).get("/v1/topology").0 == 200
        });
        node
    };
    let node = start("require-internode");
    for path in ["/v1/status", "/v1/history", "/metrics"] {
        let (status, body) = http_get(&node.admin_addr, path);
        assert!(status == 503 && body.contains("has not caught up"), "{path}: {status}");
    }
    assert_eq!(http_get(&node.admin_addr, "/livez"), (200, "ok\n".to_owned()));
    assert_eq!(http_get(&node.admin_addr, "/readyz"), (503, "failed\n".to_owned()));
    assert_eq!(certs.connect(&node, None).with_token(FILE_TOKEN).get("/v1/health").0, 200);
    assert_eq!(http_get(&start("allow").admin_addr, "/metrics").0, 200);

    let alone = AdminNode::configure(certs.path("alone"), certs.settings("require-internode"));
    let alone = alone.start();
    wait_until("the port opens", || http_get(&alone.admin_addr, "/metrics").0 == 200);
}
