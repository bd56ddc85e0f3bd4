//! Tests `zookeeper config`. Each result must pass `server --check`.

use super::tls::key_stores::{PASSWORD, store};
use super::tls::pki::{KeyStore, SelfSigned};
use crate::cli_support::{RunOutput, run_with_input, to_run_output, zabkeeper_command};
use serde_json::{Value, json};
use std::fs;
use tempfile::TempDir;

const ENSEMBLE: &str = "\
dataDir=/var/lib/zk
clientPort=2181
server.1=a:2888:3888
server.2=b:2888:3888
server.3=c:2888:3888:observer
";

/// A working directory with a `zoo.cfg`.
struct ConfigDir(TempDir);

impl ConfigDir {
    fn new(zoo_cfg: impl AsRef<[u8]>) -> Self {
        Self(tempfile::tempdir().unwrap()).with_file("zoo.cfg", zoo_cfg)
    }

    fn with_file(self, name: &str, content: impl AsRef<[u8]>) -> Self {
        fs::write(self.0.path().join(name), content).unwrap();
        self
    }

    fn run(&self, args: &[&str]) -> RunOutput {
        to_run_output(&run_with_input(zabkeeper_command(args).current_dir(&self.0), b""))
    }

    /// Returns the configuration and the remarks.
    fn convert(&self, options: &[&str]) -> (Value, String) {
        let output = self.run(&[&["zookeeper", "config", "zoo.cfg"], options].concat());
        assert_eq!(output.exit_code, 0, "{output:#?}");
        fs::write(self.0.path().join("node.json"), &output.stdout).unwrap();
        let check = self.run(&["server", "--check", "--config", "node.json"]);
        assert_eq!(check.exit_code, 0, "{check:#?}");
        (serde_json::from_str(&output.stdout).unwrap(), output.stderr)
    }

    fn error(&self, options: &[&str]) -> String {
        let output = self.run(&[&["zookeeper", "config", "zoo.cfg"], options].concat());
        assert_eq!((output.exit_code, output.stdout.as_str()), (2, ""), "{output:#?}");
        output.stderr
    }
}

fn node(id: u32, host: &str) -> Value {
    json!({
        "Id": id,
        "ElectionAddr": format!("{host}:3888"),
        "MessageAddr": format!("{host}:2888"),
        "RequestAddr": format!("{host}:5003"),
    })
}

#[test]
fn settings_carry_over_and_the_others_are_listed() {
    let settings = "tickTime=2000\ninitLimit=10\nmaxClientCnxns=100\n4lw.commands.whitelist=mntr";
    let (config, remarks) = ConfigDir::new(format!("{ENSEMBLE}{settings}")).convert(&["--id", "2"]);
    let expected = json!({
        "Host": node(2, "b"),
        "Peer": [node(1, "a")],
        "DataDir": "/var/lib/zk/zabkeeper",
        "History": {"Hours": 24},
        "AdminAddr": "127.0.0.1:5004",
        "ZooKeeperAddr": "[::]:2181",
        "ZooKeeper": {"MinSessionMs": 4000, "MaxSessionMs": 40000, "Words": ["mntr", "srvr"]},
        "Limits": {"ClientsPerAddress": 100},
    });
    assert_eq!(config, expected);
    for remark in ["ignored keys: initLimit\n", "zoo.cfg:5: this observer", "3888 now uses UDP"] {
        assert!(remarks.contains(remark), "{remarks}");
    }
}

#[test]
fn absent_and_unlimited_settings_are_kept_or_remarked() {
    let (config, remarks) = ConfigDir::new("dataDir=/d\nclientPort=5004").convert(&[]);
    assert_eq!(config["AdminAddr"], "127.0.0.1:5014");
    for remark in ["needs stat", "accepts 4096 connections", "is a new port for metrics"] {
        assert!(remarks.contains(remark), "{remarks}");
    }
    let dir = ConfigDir::new("dataDir=/d\nserver.1=a:2888:3888;0.0.0.0:2181\nmaxCnxns=9000");
    let (config, _) = dir.convert(&[]);
    assert_eq!(config["ZooKeeperAddr"], "[::]:2181");
    assert_eq!(config["Limits"], json!({"Clients": 9000}));
}

#[test]
fn client_ports_in_the_lines_cause_one_remark_about_curator() {
    let with_ports = "dataDir=/d\nserver.1=a:2888:3888;2181\nserver.2=b:2888:3888;2181\n";
    for (lines, setting, count) in [
        (with_ports, "", 1),
        (with_ports, "reconfigEnabled=false", 1),
        (with_ports, "reconfigEnabled=true", 1),
        (ENSEMBLE, "", 0),
    ] {
        let (_, remarks) = ConfigDir::new(format!("{lines}{setting}")).convert(&["--id", "1"]);
        assert_eq!(remarks.matches("Curator does not learn").count(), count, "{remarks}");
    }
}

#[test]
fn file_from_windows_gives_the_same_configuration() {
    let text = format!("\u{feff}# Zürich\n{}", ENSEMBLE.replace('=', " = ")).replace('\n', " \r\n");
    let utf16: Vec<u8> = text.encode_utf16().flat_map(u16::to_le_bytes).collect();
    let (expected, _) = ConfigDir::new(ENSEMBLE).convert(&["--id", "1"]);
    assert_eq!(ConfigDir::new(text).convert(&["--id", "1"]).0, expected);
    assert_eq!(ConfigDir::new(utf16).convert(&["--id", "1"]).0, expected);

    let (config, remarks) = ConfigDir::new("dataDir=C:\\\\zk\nclientPort=2181").convert(&[]);
    assert_eq!(config.get("DataDir"), None);
    assert!(remarks.contains("zoo.cfg:1: dataDir is a path of Windows"), "{remarks}");
}

#[test]
fn myid_selects_the_server() {
    let dir = ConfigDir::new(format!("{ENSEMBLE}dataDir=."));
    let error = dir.error(&[]);
    assert!(error.contains("zoo.cfg:6: cannot read ./myid") && error.contains("--id"), "{error}");
    let dir = dir.with_file("myid", "2\r\n");
    let (config, _) = dir.convert(&[]);
    assert_eq!(config["Host"], node(2, "b"));
    assert_eq!(config["DataDir"], json!(dir.0.path().canonicalize().unwrap().join("zabkeeper")));
    assert_eq!(dir.convert(&["--id", "1"]).0["Host"], node(1, "a"));
    assert!(dir.error(&["--id", "4"]).contains("there is no line server.4"));
}

#[test]
fn observer_and_joining_voter_list_the_other_voters() {
    let dir = ConfigDir::new(ENSEMBLE);
    let (observer, remarks) = dir.convert(&["--id", "3"]);
    assert_eq!((&observer["Join"], observer.get("Peer")), (&json!(["a:5003", "b:5003"]), None));
    assert!(remarks.contains("--learner"), "{remarks}");
    let (voter, remarks) = dir.convert(&["--id", "2", "--join"]);
    assert_eq!(voter["Join"], json!(["a:5003"]));
    assert!(remarks.contains("zabkeeper member add b:5003"), "{remarks}");
}

#[test]
fn standalone_server_opens_only_its_client_port_to_others() {
    let dir = ConfigDir::new("dataDir=/d\nclientPort=2182\nmaxClientCnxns=0");
    let (config, _) = dir.convert(&[]);
    assert_eq!(config["Host"]["RequestAddr"], "127.0.0.1:5003");
    assert_eq!(config["ZooKeeperAddr"], "[::]:2182");
    assert_eq!((&config["Peer"], config.get("Limits")), (&json!([]), None));
    assert_eq!(dir.convert(&["--host", "a"]).0["Host"]["RequestAddr"], "a:5003");
    assert!(dir.error(&["--join"]).contains("leave out --join"));
}

#[test]
fn dynamic_file_is_also_found_next_to_a_copied_file() {
    let dir = ConfigDir::new("dataDir=/d\ndynamicConfigFile=/nonexistent/zoo.cfg.dynamic.1");
    assert!(dir.error(&[]).contains("zoo.cfg:2: /nonexistent/zoo.cfg.dynamic.1 does not exist"));
    let servers = "server.0=[fd00::1]:2888:3888:participant;2181\n\
                   server.1=[fd00::2]:2888:3888|b:2889:3889;[fd00::2]:2182\nversion=1";
    let dir = dir.with_file("zoo.cfg.dynamic.1", servers);
    let (config, _) = dir.convert(&["--id", "0"]);
    assert_eq!(config["Host"], node(1, "[fd00::1]"));
    assert_eq!(config["Peer"], json!([node(2, "[fd00::2]")]));
    assert_eq!(config["ZooKeeperAddr"], "[::]:2181");
    assert_eq!(dir.convert(&["--id", "1"]).0["ZooKeeperAddr"], "[fd00::2]:2182");
}

#[test]
fn servers_on_one_machine_get_different_request_ports() {
    let dir = ConfigDir::new("dataDir=/d\nserver.1=localhost:2888:3888\nserver.2=127.0.0.1:5013:1");
    let (first, _) = dir.convert(&["--id", "1"]);
    let (second, _) = dir.convert(&["--id", "2"]);
    assert_eq!(first["Host"]["RequestAddr"], "localhost:5003");
    assert_eq!(second["Host"]["RequestAddr"], "127.0.0.1:5023");
    assert_ne!(first["AdminAddr"], second["AdminAddr"]);
    assert_eq!((&first["Peer"][0], &second["Peer"][0]), (&second["Host"], &first["Host"]));
}

#[test]
fn wildcard_in_the_own_line_needs_a_host() {
    let dir = ConfigDir::new(ENSEMBLE.replace("=a:", "=0.0.0.0:"));
    let error = dir.error(&["--id", "1"]);
    assert!(error.contains("zoo.cfg:3: ") && error.contains("--host"), "{error}");
    let mut expected = node(1, "a");
    expected["ListenIp"] = json!("0.0.0.0");
    assert_eq!(dir.convert(&["--id", "1", "--host", "a"]).0["Host"], expected);
}

#[test]
fn pem_stores_and_sasl_carry_over_without_opening_a_plain_port() {
    let dir = ConfigDir::new(
        "dataDir=/d\nsecureClientPort=2281\nssl.clientAuth=Want\njaasLoginRenew=3600000\n\
         ssl.keyStore.location=node.pem\nssl.trustStore.location=ca.crt\nssl.trustStore.type=PEM\n\
         authProvider.1=org.apache.zookeeper.server.auth.SASLAuthenticationProvider",
    );
    let rcgen::CertifiedKey { cert, signing_key } =
        rcgen::generate_simple_self_signed(["zk1".to_owned()]).unwrap();
    let key_store = signing_key.serialize_pem() + &cert.pem();
    let dir = dir.with_file("node.pem", key_store).with_file("ca.crt", cert.pem());
    let dir = dir.with_file("sasl-users", "kafka:password");
    let (config, remarks) = dir.convert(&[]);
    let base = dir.0.path().canonicalize().unwrap();
    let tls = json!({
        "Addr": "[::]:2281",
        "Cert": base.join("node.pem"),
        "Ca": base.join("ca.crt"),
        "ClientAuth": "want",
    });
    assert_eq!((&config["ZooKeeper"]["Tls"], config.get("ZooKeeperAddr")), (&tls, None));
    assert_eq!(config["ZooKeeper"]["SaslUsersFile"], "sasl-users");
    assert!(remarks.contains("zoo.cfg:8: create sasl-users"), "{remarks}");
    assert!(remarks.contains("during a rehearsal"), "{remarks}");
}

#[test]
fn stores_carry_over_with_files_for_their_passwords() {
    let dir = ConfigDir::new(
        "dataDir=/d\nsecureClientPort=2281\nssl.keyStore.location=k.jks\n\
         ssl.keyStore.password=store-secret\nssl.trustStore.location=t.p12\n\
         ssl.trustStore.password=unused-secret\nssl.trustStore.passwordPath=t.txt",
    );
    let dir = dir.with_file("k.jks", store("keytool.jks")).with_file("t.p12", store("trust.p12"));
    let dir = dir.with_file("key-store-password", PASSWORD).with_file("t.txt", PASSWORD);
    let (config, remarks) = dir.convert(&[]);
    let base = dir.0.path().canonicalize().unwrap();
    let tls = json!({
        "Addr": "[::]:2281",
        "Cert": base.join("k.jks"),
        "CertPasswordFile": "key-store-password",
        "Ca": base.join("t.p12"),
        "CaPasswordFile": base.join("t.txt"),
        "ClientAuth": "need",
    });
    assert_eq!(config["ZooKeeper"]["Tls"], tls);
    assert!(remarks.contains("zoo.cfg:3: save the store's password as key-store-password"));
    assert!(!format!("{config}{remarks}").contains("-secret"), "{config}{remarks}");
}

#[test]
fn files_that_are_converted_afterwards_replace_stores_without_password_files() {
    let ca = SelfSigned::ca("ca");
    let KeyStore { cert, key } = ca.issue("zk", &["localhost"]);
    let both = format!("{cert}{key}");
    for (name, converted, content) in
        [("k.p12", "zookeeper-tls.pem", both), ("k.pem", "zookeeper-tls.key", key)]
    {
        let dir = ConfigDir::new(format!(
            "dataDir=/d\nsecureClientPort=2281\nssl.keyStore.location={name}\n\
             ssl.keyStore.password=a\nssl.trustStore.location=t.jks\nssl.trustStore.password=b"
        ));
        let json = dir.run(&["zookeeper", "config", "zoo.cfg"]).stdout;
        let check = |dir: &ConfigDir| dir.run(&["server", "--check", "--config", "node.json"]);
        let dir = dir.with_file("node.json", json).with_file("k.pem", &cert);
        assert_eq!(check(&dir).exit_code, 2);
        let dir = dir.with_file(converted, content).with_file("zookeeper-ca.pem", &ca.store.cert);
        let output = check(&dir);
        assert!(output.exit_code == 0 && output.stderr.contains(converted), "{output:#?}");
        let output = check(&dir.with_file("trust-store-password", "b"));
        assert!(output.exit_code == 2 && output.stderr.contains("t.jks"), "{output:#?}");
    }
}

#[test]
fn remarks_name_the_files_that_replace_missing_stores() {
    let zoo_cfg = format!("{ENSEMBLE}secureClientPort=2281\nssl.keyStore.password=hunter2");
    let output = ConfigDir::new(zoo_cfg).run(&["zookeeper", "config", "zoo.cfg", "--id", "1"]);
    assert!(output.stderr.contains("zoo.cfg:6: ssl.keyStore.location is missing"), "{output:#?}");
    assert!(!format!("{output:?}").contains("hunter2"), "{output:#?}");
    let config: Value = serde_json::from_str(&output.stdout).unwrap();
    assert_eq!(config["ZooKeeperAddr"], "[::]:2181");
    assert_eq!(config["ZooKeeper"]["Tls"]["Ca"], "zookeeper-ca.pem");
    assert_eq!(config["ZooKeeper"]["Tls"]["ClientAuth"], "need");
}

#[test]
fn error_names_the_file_and_the_line() {
    for (extra_lines, expected) in [
        ("sslQuorum=true\nweight.1=2", "zoo.cfg:6: sslQuorum: nodes need"),
        ("sslQuorum=true\nweight.1=2", "zoo.cfg:7: weight.1: every voter"),
        ("server.1=a:2888", "zoo.cfg:6: server.1 is 'a:2888', but"),
        ("server.1=a:2888:3888;2182", "zoo.cfg:6: the client port is 2182"),
        ("server.2=a:2888:3888", "zoo.cfg:6: server.1 has the same"),
        ("clientPort=2888", "zoo.cfg: its equivalent is invalid"),
        ("clientPort='2181'", "remove the quotes"),
        ("dataDir=\nDATADIR=/d", "zoo.cfg:7: keys are case-sensitive"),
        ("dataDir=", "zoo.cfg: dataDir is missing"),
    ] {
        let error = ConfigDir::new(format!("{ENSEMBLE}{extra_lines}")).error(&["--id", "1"]);
        assert!(error.contains(expected), "{error}");
    }
}

#[test]
fn early_commits_can_be_turned_off() {
    let dir = |line: &str| ConfigDir::new(format!("{ENSEMBLE}{line}"));
    let setting = |line| dir(line).convert(&["--id", "1"]).0["EarlyCommit"].clone();
    assert_eq!(setting(""), Value::Null);
    assert_eq!(setting("zabkeeper.earlyCommit=false"), json!(false));
    assert_eq!(setting("zabkeeper.earlyCommit=True"), json!(true));
    let error = dir("zabkeeper.earlyCommit=0").error(&["--id", "1"]);
    assert!(error.contains("it must be true or false"), "{error}");
}
