//! Tests that the admin port stays closed where it lacks settings, or the node's state.

use super::certificates::{Certificates, FILE_TOKEN};
use crate::cli_support::wait_until;
use crate::support::{Addresses, Http, http_get, own_host};
use serde_json::json;
use std::net::TcpStream;
use std::path::Path;
use zabkeeper_server::Server;
use zabkeeper_server::Settings;
use zabkeeper_server::admin_port::AdminPort;
use zabkeeper_server::settings::AdminConfig;

#[test]
fn an_embedded_port_without_settings_uses_the_tls_of_its_node() {
    let certs = Certificates::new();
    let node = certs.node("require");
    let settings = Settings::load(Path::new(&node.config_file)).unwrap();
    let server = Server::start_with_options(settings).unwrap();
    let port = AdminPort::start(&AdminConfig::new(format!("{}:0", own_host()))).unwrap();
    port.attach(server.handle(), node.endpoint.clone());
    let addr = port.addr().to_string();
    wait_until("the node is ready", || http_get(&addr, "/readyz").0 == 200);
    let https = |user| Http::new(&addr).with_tls(certs.client_config(user));
    for path in ["/v1/status", "/v1/history", "/v1/backup", "/metrics"] {
        assert_eq!(http_get(&addr, path).0, 403, "{path}");
        assert_eq!(https(None).get(path).status, 401, "{path}");
        assert_eq!(https(Some("admin")).get(path).status, 200, "{path}");
    }
}

#[test]
#[ignore = "needs time"]
fn a_node_that_has_not_caught_up_does_not_assume_that_access_is_off() {
    let certs = Certificates::new();
    // The only other member never answers, so there is no majority.
    let absent = Addresses::reserve();
    let start = |mode| {
        let mut node = certs.node_with_token(mode).with(json!({"Peer": [absent.peer()]}));
        node.spawn();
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
    certs.https(&node, None).with_token(FILE_TOKEN).get("/v1/health").expect(200);
    assert_eq!(http_get(&start("allow").admin_addr, "/metrics").0, 200);

    let alone = certs.node("require-internode").start();
    wait_until("the port opens", || http_get(&alone.admin_addr, "/metrics").0 == 200);
}
