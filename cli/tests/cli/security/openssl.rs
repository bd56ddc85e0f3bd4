//! Tests nodes whose certificates `openssl` has made, with `openssl` and `curl` as clients.

use crate::cli_support::{RunOutput, run, run_with_input, to_run_output};
use crate::support::{Addresses, Port, TestNode};
use serde_json::json;
use std::fs;
use std::process::Command;
use tempfile::TempDir;

const RSA_KEY: &str = "rsa:2048";
const P256_KEY: &str = "ec -pkeyopt ec_paramgen_curve:P-256";
const P384_KEY: &str = "ec -pkeyopt ec_paramgen_curve:P-384";
const CA_EXTENSIONS: [&str; 2] = ["basicConstraints=critical,CA:TRUE", "keyUsage=keyCertSign"];
const BILLING_NAME: &str = "spiffe://example.test/billing";

/// A root CA with an intermediate CA for nodes, and another CA for clients.
struct Pki(TempDir);

impl Pki {
    fn new() -> Self {
        let pki = Self(tempfile::tempdir().unwrap());
        // The system's configuration would add extensions of its own.
        fs::write(pki.path("openssl.cnf"), "[req]\ndistinguished_name = dn\n[dn]\n").unwrap();
        pki.issue("root", RSA_KEY, None, &CA_EXTENSIONS);
        pki.issue("intermediate", P384_KEY, Some("root"), &CA_EXTENSIONS);
        pki.issue("clients", P256_KEY, None, &CA_EXTENSIONS);
        pki
    }

    fn path(&self, name: &str) -> String {
        self.0.path().join(name).to_str().unwrap().to_owned()
    }

    fn run(&self, command_line: &str, input: &[u8]) -> RunOutput {
        let mut words = command_line.split_whitespace();
        let mut command = Command::new(words.next().unwrap());
        to_run_output(&run_with_input(command.args(words).current_dir(&self.0), input))
    }

    /// Writes `tls.crt`, `tls.key` and the root CA's `ca.crt` to the directory `name`.
    fn issue(&self, name: &str, key: &str, issuer: Option<&str>, extensions: &[&str]) {
        fs::create_dir(self.path(name)).unwrap();
        let mut line = format!(
            "openssl req -x509 -config openssl.cnf -days 90 -nodes -subj /CN={name} -newkey {key} \
             -keyout {name}/tls.key -out {name}/tls.crt -addext {}",
            extensions.join(" -addext ")
        );
        if let Some(issuer) = issuer {
            line += &format!(" -CA {issuer}/tls.crt -CAkey {issuer}/tls.key");
        }
        let output = self.run(&line, b"");
        assert_eq!(output.exit_code, 0, "{output:#?}");
        fs::copy(self.path("root/tls.crt"), self.path(&format!("{name}/ca.crt"))).unwrap();
    }

    fn issue_client(&self, name: &str, key: &str, alternative_name: &str) {
        let names = format!("subjectAltName={alternative_name}");
        self.issue(name, key, Some("clients"), &[&names, "extendedKeyUsage=clientAuth"]);
    }

    /// Configures the node `NAME.example.test`.
    fn configure_node(&self, name: &str, key: &str) -> TestNode {
        let names = format!("subjectAltName=DNS:{name}.example.test,DNS:localhost");
        let usage = "extendedKeyUsage=serverAuth,clientAuth";
        self.issue(name, key, Some("intermediate"), &[&names, usage]);
        let chain = [name, "intermediate"].map(|it| self.path(&format!("{it}/tls.crt")));
        fs::write(&chain[0], chain.each_ref().map(|it| fs::read(it).unwrap()).concat()).unwrap();
        let file = |file| self.path(&format!("{name}/{file}"));
        let tls = json!({
            "Ca": file("ca.crt"),
            "Cert": file("tls.crt"),
            "Key": file("tls.key"),
            "NodeNames": ["db1.example.test", "db2.example.test"],
            "ClientCa": self.path("clients/tls.crt"),
            "Admins": ["ops.example.test"],
        });
        // The certificate names `localhost`.
        let mut node = TestNode::at(Addresses::reserve().on("127.0.0.1")).with_port(Port::Admin);
        node.credentials = Some(self.path("ops").into());
        node.with(json!({"Tls": tls}))
    }

    /// Returns the body, followed by the status code. That is 000 if TLS has failed.
    fn curl(&self, node: &TestNode, host: &str, user: &str, path: &str) -> String {
        let line = format!(
            "curl --disable --silent --noproxy * --write-out %{{http_code}} --cacert root/tls.crt \
             --cert {user}/tls.crt --key {user}/tls.key --connect-to ::{} https://{host}{path}",
            node.admin_addr
        );
        self.run(&line, b"").stdout
    }

    fn s_client(&self, address: &str, host: &str, options: &str, input: &str) -> RunOutput {
        let line = format!(
            "openssl s_client -connect {address} -CAfile root/tls.crt -verify_return_error \
             -verify_hostname {host} -cert billing/tls.crt -key billing/tls.key {options}"
        );
        self.run(&line, input.as_bytes())
    }
}

#[test]
#[ignore = "needs openssl"]
fn certificates_of_openssl_work_with_all_clients() {
    let pki = Pki::new();
    pki.issue_client("ops", "ed25519", "DNS:ops.example.test");
    pki.issue_client("billing", RSA_KEY, &format!("URI:{BILLING_NAME}"));
    pki.issue_client("impostor", P256_KEY, "DNS:db1.example.test");
    let first = pki.configure_node("db1", RSA_KEY).start();
    let mut second = pki.configure_node("db2", P256_KEY).with(json!({"Join": [first.endpoint]}));
    second.spawn();
    let as_admin =
        |args: &[&str]| first.succeed(&[args, &["--tls-server-name", "localhost"]].concat());
    as_admin(&["member", "add", &second.endpoint]);
    second.wait_until_serving();
    as_admin(&["role", "add", "billing", "read:/billing"]);
    as_admin(&["user", "add", "billing", "--role", "billing", "--no-token"]);
    as_admin(&["user", "certificate-names", "billing", BILLING_NAME]);
    as_admin(&["set", "billing/key", "value"]);
    as_admin(&["access", "on"]);
    for (node, host) in [(&first, "db1.example.test"), (&second, "db2.example.test")] {
        check_own_client(&pki, node, host);
        check_curl(&pki, node, host);
        check_s_client(&pki, node, host);
    }
}

fn check_own_client(pki: &Pki, node: &TestNode, host: &str) {
    let billing = pki.path("billing");
    let get = |key, options: &[&str]| run(&[&["get", key, "--tls", &billing], options].concat());
    let by_name = node.endpoint.replace("127.0.0.1", "localhost");
    let by_option = ["--endpoints", &node.endpoint, "--tls-server-name", host];
    for options in [&["--endpoints", &by_name][..], &by_option] {
        let output = get("billing/key", options);
        assert_eq!(output.stdout.trim(), "value", "{output:#?}");
    }
    assert!(get("other", &by_option).stderr.contains("permission"));
    let by_address = get("billing/key", &["--endpoints", &node.endpoint, "--timeout", "1s"]);
    assert!(by_address.stderr.contains("--tls-server-name"), "{by_address:#?}");
    let admin_addr = node.admin_addr.replace("127.0.0.1", "localhost");
    let output =
        run(&["backup", &pki.path("backup"), "--admin", &admin_addr, "--tls", &pki.path("ops")]);
    assert_eq!(output.exit_code, 0, "{output:#?}");
}

fn check_curl(pki: &Pki, node: &TestNode, host: &str) {
    let status = pki.curl(node, host, "billing", "/v1/status");
    assert!(status.ends_with("200") && status.matches("\"reached\":true").count() == 2, "{status}");
    assert!(pki.curl(node, host, "billing", "/v1/backup").ends_with("403"));
    assert!(pki.curl(node, host, "ops", "/v1/backup").ends_with("200"));
    assert_eq!(pki.curl(node, host, "impostor", "/v1/status"), "000");
    node.wait_for_log(&["the certificate has a node's name, but it is from Tls.ClientCa"]);
    assert_eq!(pki.curl(node, "other.example.test", "billing", "/livez"), "000");
}

fn check_s_client(pki: &Pki, node: &TestNode, host: &str) {
    for address in [&node.endpoint, &node.admin_addr] {
        let output = pki.s_client(address, host, "-brief", "");
        let is_verified = output.stderr.contains("Verification: OK");
        assert!(is_verified && output.stderr.contains("TLSv1.3"), "{output:#?}");
        let has_tls12 = pki.s_client(address, host, "-tls1_2", "").exit_code == 0;
        assert_eq!(has_tls12, *address == node.admin_addr);
    }
    let output = pki.s_client(&node.admin_addr, host, "-quiet", "GET /v1/health HTTP/1.0\r\n\r\n");
    assert!(output.exit_code == 0 && output.stdout.contains("\"ready\":true"), "{output:#?}");
}
