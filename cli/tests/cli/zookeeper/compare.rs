//! `zookeeper compare` and `probe`, and `zookeeper convert` from a running server.

use crate::cli_support::{
    DevEnsemble, RunOutput, closed_pipe, run, run_with_input, to_run_output, wait_until,
    zabkeeper_command,
};
use crate::support::{Port, TestNode};
use crate::zookeeper_client::{ZkClient, create_request, send_word, set_request};
use serde_json::{Value, json};
use std::collections::BTreeSet;
use std::fs;
use std::io::{self, Read, Write};
use std::net::{Shutdown, TcpListener, TcpStream};
use std::path::Path;
use std::thread;
use zabkeeper_tree::api::Permissions;
use zabkeeper_zookeeper::client::{AclItem, Create, CreateFlags, Request, Response};
use zabkeeper_zookeeper::digest_id;

const SUPER_LOGIN: &str = "super:first password";
const SASL_LOGIN: &str = "bob:second-password";

/// The only node of an ensemble, with a super user and a SASL user.
struct Node {
    addr: String,
    client: ZkClient,
    _node: TestNode,
}

impl Node {
    fn start(backup: Option<&str>) -> Self {
        let files = json!({"SuperDigestFile": "super", "SaslUsersFile": "users"});
        let mut node = TestNode::new().with_port(Port::ZooKeeper).with(json!({"ZooKeeper": files}));
        node.write("super", &digest_id(SUPER_LOGIN.as_bytes()));
        node.write("users", SASL_LOGIN);
        if let Some(backup) = backup {
            node.restore(backup);
        }
        node.restart();
        let addr = node.addr(Port::ZooKeeper);
        wait_until("the node serves", || send_word(&addr, "isro") == "rw");
        Self { client: ZkClient::connect(&addr), addr, _node: node }
    }

    fn write(&mut self, request: &Request) {
        let response = self.client.call(request);
        assert!(!matches!(response, Response::Error(_)), "{response:?}");
    }

    fn create(&mut self, paths: &[&str]) {
        for path in paths {
            self.client.create(path, b"", CreateFlags::Persistent);
        }
    }

    fn set_acl(&mut self, path: &str, acl: &[AclItem]) {
        self.write(&Request::SetAcl { path: path.into(), acl: acl.to_vec(), version: -1 });
    }

    fn create_sequential(&mut self, prefix: &str) -> Response {
        self.client.call(&create_request(prefix, b"", CreateFlags::PersistentSequential))
    }
}

fn digest_entry(login: &str) -> AclItem {
    AclItem::new(Permissions::ALL, "digest", &digest_id(login.as_bytes()))
}

fn read_only_entry() -> AclItem {
    AclItem::new(Permissions::READ, "world", "anyone")
}

fn run_zookeeper(args: &[&str], variables: &[(&str, &str)]) -> RunOutput {
    let mut command = zabkeeper_command(&[&["zookeeper"], args].concat());
    to_run_output(&run_with_input(command.envs(variables.iter().copied()), b""))
}

fn run_as_super(args: &[&str]) -> RunOutput {
    run_zookeeper(args, &[("ZABKEEPER_ZOOKEEPER_DIGEST", SUPER_LOGIN)])
}

fn summary(output: &RunOutput) -> Value {
    serde_json::from_str(output.stdout.lines().last().unwrap_or_default()).expect(&output.stderr)
}

/// Forwards one connection, and calls `interrupt` before it forwards a request for `path`.
fn proxy(target: &str, path: &'static str, interrupt: impl FnOnce() + Send + 'static) -> String {
    let listener = TcpListener::bind("127.0.0.1:0").unwrap();
    let addr = listener.local_addr().unwrap().to_string();
    let target = target.to_owned();
    thread::spawn(move || {
        let (mut client, _) = listener.accept().unwrap();
        let mut server = TcpStream::connect(target).unwrap();
        let [mut from_server, mut to_client] = [&server, &client].map(|it| it.try_clone().unwrap());
        thread::spawn(move || io::copy(&mut from_server, &mut to_client));
        let mut interrupt = Some(interrupt);
        let mut length = [0; 4];
        while client.read_exact(&mut length).is_ok() {
            let mut packet = vec![0; u32::from_be_bytes(length) as usize];
            client.read_exact(&mut packet).unwrap();
            let has_path = packet.windows(path.len()).any(|bytes| bytes == path.as_bytes());
            if has_path && let Some(interrupt) = interrupt.take() {
                interrupt();
            }
            server.write_all(&[&length[..], &packet].concat()).unwrap();
        }
        let _ = server.shutdown(Shutdown::Both);
    });
    addr
}

#[test]
fn compare_reports_each_difference_and_never_takes_an_unread_node_for_equal() {
    let dir = tempfile::tempdir().unwrap();
    let [mut a, mut b] = [(); 2].map(|()| Node::start(None));
    for node in [&mut a, &mut b] {
        node.create(&["/d", "/d/data", "/d/null", "/d/acl", "/d/counter", "/d/tree", "/d/owner"]);
        node.create(&["/locked", "/locked/masked", "/locked/sasl", "/locked/sasl/child"]);
        node.set_acl("/locked/masked", &[digest_entry("ann:secret"), read_only_entry()]);
        node.set_acl("/locked/sasl", &[AclItem::new(Permissions::ALL, "sasl", "bob")]);
    }
    check_planted_differences(&mut a, &mut b);
    check_credentials(&a, &b, dir.path());
    check_failures_and_changes(&a, &b);
}

fn check_planted_differences(a: &mut Node, b: &mut Node) {
    a.write(&set_request("/d/data", b"\x1b[2J\xff\n"));
    a.write(&Request::SetData { path: "/d/null".into(), data: None, version: 0 });
    b.write(&set_request("/d/null", b""));
    a.set_acl("/d/acl", &[read_only_entry()]);
    a.create(&["/d/counter/x", "/d/tree/a", "/d/tree/a/b", "/d/owner/x"]);
    a.write(&Request::Delete { path: "/d/counter/x".into(), version: 0 });
    b.client.create("/d/owner/x", b"", CreateFlags::Ephemeral);
    let compare = ["compare", &a.addr, &b.addr, "--path", "/d"];

    let output = run_zookeeper(&[&compare[..], &["--ignore", "zxids,times"]].concat(), &[]);
    assert_eq!((output.exit_code, output.stderr.as_str()), (1, ""));
    let mut lines: Vec<_> = output.stdout.lines().collect();
    assert!(lines.pop().unwrap().starts_with("10 nodes, 12 differences, "), "{output:#?}");
    lines.sort_unstable();
    let owner = format!("/d/owner/x\tephemeralOwner\t0x0\t{:#x}", b.client.session.session_id);
    let expected = [
        "/d/acl\tacl\tworld:anyone:r\tworld:anyone:cdrwa",
        "/d/acl\taversion\t1\t0",
        "/d/counter\tcversion\t2\t0",
        "/d/data\tdata\t\"\\u{1b}[2J\\xff\\n\"\t\"\"",
        "/d/data\tdataLength\t6\t0",
        "/d/data\tversion\t1\t0",
        "/d/null\tdata\tnull\t\"\"",
        &owner,
        "/d/tree\tcversion\t1\t0",
        "/d/tree\tnumChildren\t1\t0",
        "/d/tree/a\texists\tyes\tno",
        "/d/tree/a/b\texists\tyes\tno",
    ];
    assert_eq!(lines, expected);

    let output = run_zookeeper(&[&compare[..], &["--output", "json"]].concat(), &[]);
    let events = output.stdout.lines().map(|line| serde_json::from_str::<Value>(line).unwrap());
    let owners = events.clone().find(|it| it["field"] == "ephemeralOwner").unwrap();
    assert_eq!(owners["a_session_id"], Value::Null);
    assert_eq!(owners["b_session_id"], b.client.session.session_id.to_string());
    let fields: BTreeSet<_> =
        events.filter_map(|it| it["field"].as_str().map(String::from)).collect();
    for field in ["czxid", "mzxid", "pzxid", "ctime", "mtime"] {
        assert!(fields.contains(field), "{field}: {output:#?}");
    }
    assert_eq!(summary(&output)["equal"], false);

    let mut into_closed_pipe = zabkeeper_command(&[&["zookeeper"], &compare[..]].concat());
    assert_eq!(into_closed_pipe.stdout(closed_pipe()).status().unwrap().code(), Some(1));
}

fn check_credentials(a: &Node, b: &Node, dir: &Path) {
    let compare = |args: &[&str], variables: &[(&str, &str)]| {
        let common = ["compare", &a.addr, &b.addr, "--ignore", "zxids,times"];
        run_zookeeper(&[&common[..], args].concat(), variables)
    };
    let file = dir.join("login").to_str().unwrap().to_owned();
    fs::write(&file, format!("{SUPER_LOGIN}\n")).unwrap();

    let output = compare(&["--path", "/locked", "--a-digest-file", &file], &[]);
    let expected = "/locked/masked\tunreadable\t-\tmasked ACL\n\
                    /locked/sasl\tunreadable\t-\tpermission denied\n\
                    4 nodes, 0 differences, 2 unreadable";
    assert!(output.stdout.starts_with(expected), "{output:#?}");
    assert!(output.exit_code == 3 && output.stderr.contains("--digest-file"), "{output:#?}");
    assert_eq!(compare(&["--path", "/locked", "--digest-file", &file], &[]).exit_code, 0);

    let with_sasl = |login| {
        let args = ["--path", "/locked/sasl", "--a-digest-file", &file];
        compare(&args, &[("ZABKEEPER_ZOOKEEPER_SASL_B", login)])
    };
    assert_eq!(with_sasl(SASL_LOGIN).exit_code, 0);
    let refused = with_sasl("bob:hunter2");
    assert!(refused.exit_code == 5 && refused.stderr.contains("SASL"), "{refused:#?}");
    assert!(!refused.stderr.contains("hunter2"), "{refused:#?}");
}

fn check_failures_and_changes(a: &Node, b: &Node) {
    let missing = run_as_super(&["compare", &a.addr, &b.addr, "--path", "/none"]);
    assert!(missing.exit_code == 2 && missing.stderr.contains("neither side"), "{missing:#?}");

    let silent_server = TcpListener::bind("127.0.0.1:0").unwrap();
    let silent = silent_server.local_addr().unwrap().to_string();
    let timed_out = run_as_super(&["compare", &silent, &b.addr, "--timeout", "50ms"]);
    assert!(timed_out.exit_code == 3 && timed_out.stderr.contains("in time"), "{timed_out:#?}");

    let closing_server = TcpListener::bind("127.0.0.1:0").unwrap();
    let second_host = format!("{},{}/locked", closing_server.local_addr().unwrap(), a.addr);
    thread::spawn(move || closing_server.accept().map(drop));
    let mut writer = ZkClient::connect(&b.addr);
    let changing = proxy(&b.addr, "/locked/sasl", move || {
        writer.create("/elsewhere", b"", CreateFlags::Persistent);
    });
    let chrooted = format!("{changing}/locked");
    let args = ["compare", &second_host, &chrooted, "--ignore", "zxids,times", "-o", "json"];
    let output = run_as_super(&args);
    assert!(output.exit_code == 0 && output.stderr.contains("B changed"), "{output:#?}");
    assert_eq!(summary(&output)["changed"], json!(["b"]));
    assert_eq!(summary(&output)["nodes"], 4);
}

#[test]
#[ignore = "needs time"]
fn a_copy_from_a_server_lacks_only_its_ephemeral_nodes() {
    let dir = tempfile::tempdir().unwrap();
    let file = dir.path().join("copy.zkb").to_str().unwrap().to_owned();
    let mut source = Node::start(None);
    fill(&mut source);

    let refused = run_zookeeper(&["convert", &source.addr, &file], &[]);
    for expected in ["/app/masked (masked ACL)", "/app/secret (permission denied)", "super user"] {
        assert!(refused.exit_code == 1 && refused.stderr.contains(expected), "{refused:#?}");
    }
    assert!(!Path::new(&file).exists());
    let converted = run_as_super(&["convert", &source.addr, &file]);
    assert!(converted.stdout.contains("all sessions, and 1 ephemeral node"), "{converted:#?}");

    let mut copy = Node::start(Some(&file));
    let output = run_as_super(&["compare", &source.addr, &copy.addr]);
    let expected = "/app/queue\tnumChildren\t2\t1\n/app/queue\tcversion\t4\t5\n\
                    /app/queue/lock\texists\tyes\tno\n310 nodes, 3 differences\n";
    assert_eq!((output.exit_code, output.stdout.as_str()), (1, expected), "{output:#?}");
    let output = run_as_super(&["compare", &source.addr, &copy.addr, "--ignore", "ephemeral"]);
    assert_eq!(
        (output.exit_code, output.stdout.as_str()),
        (0, "310 nodes, 0 differences, 3 ignored\n")
    );
    for prefix in ["/", "/app/queue/"] {
        assert_eq!(source.create_sequential(prefix), copy.create_sequential(prefix));
    }
    check_copy_of_a_changing_chroot(&source, dir.path());
}

fn fill(node: &mut Node) {
    node.write(&set_request("/", b"root"));
    node.create(&["/app", "/app/masked", "/app/secret", "/app/queue", "/app/queue/gone"]);
    node.create(&["/app/queue/kept", "/wide"]);
    node.write(&Request::Delete { path: "/app/queue/gone".into(), version: 0 });
    node.client.create("/app/queue/lock", b"", CreateFlags::Ephemeral);
    node.write(&create_request("/app/container", b"\xff", CreateFlags::Container));
    node.write(&Request::Create(Create::new("/app/null", None, CreateFlags::Persistent)));
    node.set_acl("/app/masked", &[digest_entry("ann:secret"), read_only_entry()]);
    node.set_acl("/app/secret", &[digest_entry("ann:secret")]);
    // More children than a walk requests at once, whose list exceeds 1 MiB.
    let create_child = |number: usize| {
        create_request(&format!("/wide/{number:04000}"), b"", CreateFlags::Persistent)
    };
    for first in [0, 100, 200] {
        node.write(&Request::Multi((first..first + 100).map(create_child).collect()));
    }
}

fn check_copy_of_a_changing_chroot(source: &Node, dir: &Path) {
    let file = dir.join("changed.zkb").to_str().unwrap().to_owned();
    let convert_while_deleting = |path: &'static str, args: &[&str]| {
        let mut writer = ZkClient::connect(&source.addr);
        let addr = proxy(&source.addr, path, move || {
            writer.call(&set_request("/app/queue/kept", path.as_bytes()));
            writer.call(&Request::Delete { path: path.into(), version: -1 });
        });
        run_as_super(&[&["convert", &format!("{addr}/app"), &file], args].concat())
    };
    let refused = convert_while_deleting("/app/null", &[]);
    assert!(refused.exit_code == 1 && refused.stderr.contains("--allow-changes"), "{refused:#?}");
    let allowed = convert_while_deleting("/app/container", &["--allow-changes"]);
    assert!(allowed.stdout.contains("the zxid advanced"), "{allowed:#?}");
    let listed = run(&["inspect", &file, "--values"]).stdout;
    assert!(listed.contains("\n/queue/kept\t/app/container\n"), "{listed}");
    assert!(!listed.contains("\n/container\t") && !listed.contains("/wide"), "{listed}");
}

#[test]
fn each_side_has_its_own_tls_settings() {
    let dev = DevEnsemble::start(&["--nodes", "1", "--tls"]);
    assert_eq!(dev.run(&["set", "app/key", "value"]).exit_code, 0);
    let [addr, dir] = ["zookeeper_tls", "tls"].map(|name| dev.ready_event[name].as_str().unwrap());
    let [ca, cert, key] = ["ca.crt", "client.crt", "client.key"].map(|it| format!("{dir}/{it}"));
    let compare = |args: &[&str]| {
        let common = ["compare", addr, addr, "--tls-cert", &cert, "--tls-key", &key];
        run_zookeeper(&[&common[..], args].concat(), &[])
    };
    let output = compare(&["--tls-ca", &ca]);
    assert_eq!(output.stdout, "3 nodes, 0 differences\n", "{output:#?}");
    // A bundle from PowerShell, in which a former CA is commented out.
    let (pem, bundle) = (fs::read_to_string(&ca).unwrap(), format!("{dir}/bundle.pem"));
    let text = format!("\u{feff}#{}\n{pem}", pem.replace('\n', "\n#")).replace('\n', "\r\n");
    fs::write(&bundle, text.encode_utf16().flat_map(u16::to_le_bytes).collect::<Vec<_>>()).unwrap();
    assert_eq!(compare(&["--tls-ca", &bundle]).stdout, output.stdout);
    for (args, exit_code, message) in [
        (&["--a-tls-ca", &ca][..], 2, "need --tls-ca"),
        (&["--tls-ca", &key], 2, "no certificate"),
        (&["--tls-ca", &ca, "--b-tls-ca", &cert], 5, "invalid peer certificate"),
        (&["--tls-ca", &ca, "--b-tls-server-name", "other.invalid"], 5, "not valid for name"),
    ] {
        let output = compare(args);
        assert!(output.exit_code == exit_code && output.stderr.contains(message), "{output:#?}");
    }
}

#[test]
fn probe_needs_the_right_to_write_and_leaves_no_node() {
    let mut node = Node::start(None);
    node.create(&["/app"]);
    let expect_success = |output: RunOutput, parent: &str| {
        let path = output.stdout.trim().strip_prefix("wrote and read ").expect(&output.stderr);
        assert!(path.starts_with(&format!("{parent}/zabkeeper-probe-")), "{path}");
        let exists = Request::Exists { path: path.into(), watch: false };
        assert_eq!(ZkClient::connect(&node.addr).call(&exists), Response::Error(-101));
    };
    let app = format!("{}/app", node.addr);
    expect_success(run_zookeeper(&["probe", &node.addr], &[]), "");
    expect_success(run_zookeeper(&["probe", &app], &[]), "/app");

    node.set_acl("/app", &[read_only_entry()]);
    for (servers, remedy) in [(app.clone(), "--digest-file"), (format!("{app}/no"), "chroot")] {
        let output = run_zookeeper(&["probe", &servers], &[]);
        assert!(output.exit_code == 1 && output.stderr.contains(remedy), "{}", output.stderr);
    }
    assert_eq!(run_as_super(&["probe", &app]).exit_code, 0);
}
