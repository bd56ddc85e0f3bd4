//! Tests `top`, `GET /v1/top`, and the console's view of the load.

use super::fixtures::{
    RESTRICTED_USER, ensemble, json_lines, restored_ensemble, save_backup, secured_ensemble,
    zoo_cfg_node, zookeeper_client,
};
use crate::cli_support::{TEST_TIMEOUT, run, wait_until};
use crate::console::browser::Browser;
use crate::http::event_reader::EventReader;
use crate::security::{expect_failure, expect_success};
use crate::support::{Connection, Port, TestNode, key, read_node_token};
use crate::zookeeper::acls;
use crate::zookeeper_client::ZkClient;
use serde_json::{Value, json};
use std::net::TcpStream;
use std::sync::OnceLock;
use std::sync::mpsc::{TryRecvError, channel};
use std::{fs, thread};
use zabkeeper_client::{Client, Operations, kv};
use zabkeeper_core::types::ReadLevel;
use zabkeeper_zookeeper::client::{CreateFlags, Request};

const BUSY_KEY: &str = "/app/jobs/7";
const LARGE_VALUE_BYTES: usize = 8 << 20;

fn top(node: &TestNode, args: &[&str]) -> Vec<Value> {
    let command = ["top", "--seconds", "1", "-o", "json", "--config", &node.config_file];
    json_lines(&node.succeed(&[&command, args].concat()))
}

fn rate(row: &Value, name: &str) -> f64 {
    row[format!("{name}_per_second")].as_f64().unwrap()
}

/// Repeats `load` while `observe` runs.
fn under_load<T>(mut load: impl FnMut() + Send, observe: impl FnOnce() -> T) -> T {
    thread::scope(|scope| {
        let (_stop_on_drop, stop) = channel::<()>();
        scope.spawn(move || {
            while stop.try_recv() == Err(TryRecvError::Empty) {
                load();
            }
        });
        observe()
    })
}

/// On a busy machine, a sample can miss the load. So this measures until the rows together have
/// more than `minimum` of the rate `name`, and returns the first row.
fn busiest(node: &TestNode, args: &[&str], name: &str, minimum: f64) -> Value {
    let mut rows = Vec::new();
    wait_until("a sample contains the load", || {
        rows = top(node, args);
        rows.iter().map(|row| rate(row, name)).sum::<f64>() > minimum
    });
    rows.remove(0)
}

fn read(client: &mut ZkClient, path: &str) {
    client.call(&Request::GetData { path: path.to_owned(), watch: false });
}

fn log_in(client: &mut ZkClient) {
    client.call(&Request::Auth { scheme: "digest".into(), credentials: b"ann:secret".to_vec() });
}

/// Checks that a client ranks first among 100, with one connection, and with one for each request.
/// Returns its rows in both cases.
fn assert_ranks_first<C: Send>(
    node: &TestNode,
    protocol: &str,
    connect: impl Fn() -> C + Sync,
    read_busy_key: impl Fn(&mut C) + Sync,
) -> [Value; 2] {
    let open = |_| Client::open(node.client_options(&node.endpoint)).unwrap();
    let mut others: Vec<Client> = (0..99).map(open).collect();
    let read_other_key =
        |client: &mut Client| drop(client.get(&key("other"), ReadLevel::Linearizable).unwrap());
    others.iter_mut().for_each(read_other_key);
    let mut busy = connect();
    [false, true].map(|reconnects| {
        let load = || {
            for _ in 0..3 {
                if reconnects {
                    busy = connect();
                }
                read_busy_key(&mut busy);
            }
            others.rotate_left(1);
            read_other_key(&mut others[0]);
        };
        let row = under_load(load, || busiest(node, &[], "reads", 12.0));
        assert_eq!([&row["protocol"], &row["busiest_prefix"]], [protocol, "/app/jobs"], "{row}");
        assert!(!reconnects || row["connections"].as_u64() > Some(1), "{row}");
        row
    })
}

#[test]
#[ignore = "needs time"]
fn a_busy_native_client_ranks_first() {
    let ensemble = ensemble(1, json!({}));
    let options = ensemble.client_options();
    let connect = || kv::Client::open(options.clone()).unwrap();
    assert_ranks_first(&ensemble[0], "native", connect, |client| {
        drop(client.get(BUSY_KEY).unwrap())
    });
}

#[test]
#[ignore = "needs time"]
fn a_busy_zookeeper_client_ranks_first_with_its_login() {
    let ensemble = ensemble(1, json!({}));
    let addr = ensemble[0].addr(Port::ZooKeeper);
    let connect = || {
        let mut client = ZkClient::connect(&addr);
        log_in(&mut client);
        client
    };
    let rows = assert_ranks_first(&ensemble[0], "zookeeper", connect, |it| read(it, BUSY_KEY));
    assert_eq!(rows.map(|mut row| row["user"].take()), ["digest:ann"; 2]);
}

#[test]
#[ignore = "needs time"]
fn a_busy_http_client_ranks_first_with_its_own_address() {
    let ensemble = ensemble(1, json!({}));
    let admin_addr = &ensemble[0].admin_addr;
    let first_addr = OnceLock::new();
    let connect = || {
        let socket = TcpStream::connect(admin_addr).unwrap();
        first_addr.get_or_init(|| socket.local_addr().unwrap());
        Connection::over(socket)
    };
    let get = |client: &mut Connection| assert_eq!(client.get(&format!("/v1/kv{BUSY_KEY}")).0, 404);
    let [steady, reconnecting] = assert_ranks_first(&ensemble[0], "http", connect, get);
    let addr = first_addr.get().unwrap();
    assert_eq!(steady["client"], addr.to_string());
    assert_eq!(reconnecting["client"], addr.ip().to_string());
}

#[test]
#[ignore = "needs time"]
fn idle_clients_are_listed_with_their_watches_and_found_by_session() {
    let ensemble = ensemble(1, json!({}));
    let node = &ensemble[0];
    let native = kv::Client::open(ensemble.client_options()).unwrap();
    let _watches = ["x", "y"].map(|key| {
        native.set(key, "1").unwrap();
        let mut watch = native.watch(key).unwrap();
        // A watch begins with its first use.
        assert!(watch.next_within(TEST_TIMEOUT).unwrap().is_some());
        watch
    });
    let _stream = EventReader::open(&node.admin_addr, "a?watch", None);
    let mut client = zookeeper_client(node);
    for path in ["/a", "/b", "/c"] {
        client.call(&Request::Exists { path: path.to_owned(), watch: true });
    }
    let (id, addr) = (client.session.session_id, client.stream.local_addr().unwrap());
    under_load(
        || drop(client.call(&Request::Ping)),
        || {
            let rows = top(node, &[]);
            let watches = ["http", "native", "zookeeper"].map(|protocol| {
                let rows = rows.iter().filter(|row| row["protocol"] == protocol);
                rows.map(|row| row["watches"].as_u64().unwrap()).sum::<u64>()
            });
            assert_eq!(watches, [1, 2, 3], "{rows:#?}");
            assert_eq!(top(node, &["--by", "address"])[0]["watches"], 6);
            let rows = top(node, &["--session", &format!("{id:#x}")]);
            let [row] = rows.as_slice() else { panic!("{rows:#?}") };
            assert_eq!(
                json!([row["client"], row["session"], row["node"]]),
                json!([addr, id, "n1"])
            );
            assert_eq!(rate(row, "reads"), 0.0, "pings are no reads");
        },
    );
}

#[test]
#[ignore = "needs time"]
fn several_nodes_are_measured_and_the_others_are_named() {
    let mut ensemble = ensemble(3, json!({}));
    let follower = ensemble.others(ensemble.leader())[0];
    ensemble.kill(follower);
    let running = ensemble.others(follower);
    let open = |node: &usize| ensemble[*node].client_options(&ensemble.endpoint(*node));
    let clients: Vec<_> = running.iter().map(|it| kv::Client::open(open(it)).unwrap()).collect();
    let load = || {
        for client in &clients {
            client.transaction().set("a/\u{1b}[2J/c/d", "1").set("second", "2").commit().unwrap();
        }
    };
    let admin = [0, 1, 2].map(|node| ensemble[node].admin_addr.as_str()).join(",");
    let top = |by| run(&["top", "--seconds", "1", "--depth", "3", "--admin", &admin, "--by", by]);
    under_load(load, || {
        wait_until("both clients are listed", || {
            top("client").stdout.matches("[2J/c\n").count() == 2
        });
        wait_until("the prefix has one row", || {
            let output = top("prefix");
            expect_failure(
                &output,
                0,
                &format!("cannot measure {}", ensemble[follower].admin_addr),
            );
            expect_failure(&output, 0, &format!("of n{} were not measured", follower + 1));
            assert!(!output.stdout.contains('\u{1b}'), "{output:#?}");
            output.stdout.lines().count() == 2 && output.stdout.ends_with("[2J/c\n")
        });
    });
}

#[test]
#[ignore = "needs time"]
fn large_and_protected_values_count_after_a_restore() {
    let original = ensemble(1, json!({}));
    let mut client = zookeeper_client(&original[0]);
    acls::create(&mut client, "/vault", acls::unreadable(), CreateFlags::Persistent);
    client.create("/vault/large", &vec![7; LARGE_VALUE_BYTES], CreateFlags::Persistent);
    let restored = restored_ensemble(&save_backup(&original[0], "backup"), json!({}));
    let node = &restored[0];
    let mut client = zookeeper_client(node);
    let row = under_load(|| read(&mut client, "/vault/large"), || busiest(node, &[], "reads", 1.0));
    assert_eq!(row["busiest_prefix"], "/vault/large");
    assert_eq!(row["session"], client.session.session_id);
    assert_eq!(row["session_id"], client.session.session_id.to_string());
    // Of at least two requests, only the last may lack its reply.
    let bytes_per_read = rate(&row, "bytes_out") / rate(&row, "reads");
    assert!(bytes_per_read > LARGE_VALUE_BYTES as f64 / 3.0, "{row}");
}

#[test]
fn only_an_admin_may_use_top_which_names_the_user() {
    let ensemble = secured_ensemble(1, json!({}));
    let node = &ensemble[0];
    let options = ensemble.client_options().tls(ensemble.tls(RESTRICTED_USER));
    let client = kv::Client::open(options).unwrap();
    let load = || assert!(client.set(BUSY_KEY, [7; 1000]).is_ok());
    let row = under_load(load, || busiest(node, &[], "writes", 4.0));
    assert_eq!([&row["user"], &row["busiest_prefix"]], [RESTRICTED_USER, "/app/jobs"]);
    assert!(rate(&row, "bytes_in") > rate(&row, "bytes_out"), "{row}");
    let args = ["top", "--admin", &node.admin_addr];
    let refused = node.run_as(ensemble.tls_dir(RESTRICTED_USER), &args);
    expect_failure(&refused, 3, "needs the permission admin");
    node.wait_for_log(&["audit:", "refused a measurement of the load", RESTRICTED_USER]);
    expect_failure(&run(&args), 3, "requires TLS");
}

#[test]
fn one_node_measures_all_members_unless_only_the_named_one_is_wanted() {
    let ensemble = ensemble(2, json!({}));
    let connect = |node: usize| kv::Client::connect(&ensemble.endpoint(node)).unwrap();
    let clients = [0, 1].map(connect);
    for client in &clients {
        client.get(BUSY_KEY).unwrap();
    }
    let measured_nodes = |options: &[&str]| {
        let command = ["top", "--seconds", "1", "-o", "json", "--admin", &ensemble[1].admin_addr];
        let output = run(&[&command, options].concat());
        assert_eq!((output.exit_code, output.stderr.as_str()), (0, ""));
        let rows = json_lines(&output.stdout);
        ["n1", "n2"].map(|node| rows.iter().any(|row| row["node"] == node))
    };
    assert_eq!(measured_nodes(&[]), [true, true]);
    assert_eq!(measured_nodes(&["--only-named"]), [false, true]);
}

#[test]
fn top_needs_the_token_of_a_node_that_has_one() {
    let node = TestNode::new().with_port(Port::Admin).with(json!({"AdminTokenFile": "token"}));
    node.write("token", "a long and random token");
    let node = node.start();
    expect_failure(&run(&["top", "--admin", &node.admin_addr]), 3, "--token-file");
    assert!(expect_success(run(&["top", "--config", &node.config_file])).starts_with("node"));
}

#[test]
fn top_accepts_zoo_cfg_and_explains_bad_input() {
    let node = zoo_cfg_node();
    let token = fs::read_to_string(node.path("zabkeeper/undelete-token")).unwrap();
    let owner = || node.http().with_token(token.trim());
    let top = |args: &[&str]| run(&[&["top", "--config", &node.config_file], args].concat());
    expect_failure(
        &top(&["--seconds", "1", "--session", "123456"]),
        1,
        "0x1e240 has no connection",
    );
    for (name, value) in
        [("seconds", "0"), ("seconds", "31"), ("seconds", "x"), ("depth", "0"), ("depth", "17")]
    {
        expect_failure(&top(&[&format!("--{name}"), value]), 2, name);
        owner().get(&format!("/v1/top?{name}={value}")).expect_error(400, "invalid");
    }
    owner().request("POST", "/v1/top", b"").expect(405);
    owner().with("X-Forwarded-For", "192.0.2.1").get("/v1/top").expect(403);
    let foreign_page = owner().with("Sec-Fetch-Site", "cross-site");
    foreign_page.get("/v1/top").expect_error(403, "cross_origin");
}

#[test]
fn a_second_measurement_is_refused_and_the_first_does_not_delay_a_shutdown() {
    let mut ensemble = ensemble(1, json!({}));
    let (sender, replies) = channel();
    for sender in [sender.clone(), sender] {
        let request = ensemble[0].http_as_owner().send("GET", "/v1/top?seconds=30", b"").unwrap();
        thread::spawn(move || drop(sender.send(request.finish())));
    }
    let refusal = replies.recv().unwrap().unwrap().expect_error(503, "unavailable");
    assert!(refusal.contains("another measurement"), "{refusal}");
    ensemble.stop_all();
    assert!(!replies.recv().unwrap().is_ok_and(|reply| reply.status == 200));
}

#[test]
fn an_abandoned_measurement_gives_way_to_the_next() {
    let ensemble = ensemble(1, json!({}));
    let http = ensemble[0].http_as_owner();
    wait_until("the long measurement was first", || {
        let _abandoned = http.send("GET", "/v1/top?seconds=30", b"").unwrap();
        http.get("/v1/top?seconds=1").status == 503
    });
    wait_until("the node measures again", || {
        let reply = http.get("/v1/top?seconds=1");
        assert!(!reply.text().contains("again in 1 s"), "the abandoned one ran to its end");
        reply.status == 200
    });
}

#[test]
fn a_node_that_waits_to_join_says_so() {
    let mut ensemble = ensemble(1, json!({}));
    let node = ensemble.add_node();
    ensemble[node].spawn();
    let addr = &ensemble[node].admin_addr;
    wait_until("the admin port is open", || TcpStream::connect(addr).is_ok());
    expect_failure(&run(&["top", "--admin", addr]), 3, "not a member");
}

fn measure_until_first_row_has(browser: &Browser, text: &str) {
    wait_until("a sample contains the load", || {
        browser.wait_for_text("Measured for");
        let row = browser.evaluate("document.querySelector('#load tbody tr')?.innerText");
        let is_found = row.as_str().is_some_and(|row| row.contains(text));
        if !is_found {
            browser.activate("Measure");
        }
        is_found
    });
}

#[test]
#[ignore = "needs chromium"]
fn the_console_ranks_clients_and_prefixes_for_admins() {
    let ensemble = ensemble(1, json!({}));
    let node = &ensemble[0];
    let browser = Browser::open(&format!("http://{}/", node.admin_addr));
    let _stream = EventReader::open(&node.admin_addr, "app?watch", None);
    let native = kv::Client::open(ensemble.client_options()).unwrap();
    let mut busy = zookeeper_client(node);
    log_in(&mut busy);
    let addr = busy.stream.local_addr().unwrap();
    let load = || {
        (0..5).for_each(|_| read(&mut busy, BUSY_KEY));
        native.set("config/<b>limit", "8").unwrap();
    };
    under_load(load, || {
        browser.activate("Load");
        browser.wait_for_text(&node.data_dir().join("undelete-token").display().to_string());
        browser.fill("Token", &read_node_token(&node.data_dir()));
        browser.press_enter();
        measure_until_first_row_has(&browser, "/app/jobs");
        let page = browser.visible_text();
        for text in [&addr.to_string(), "digest:ann", "/config/<b>limit", "http"] {
            assert!(page.contains(text), "{text}: {page}");
        }
        browser.wait_for("document.querySelector('#load [data-label=Node]').innerText === 'n1'");
        browser.assert_fits_phone();
        browser.save_screenshot("load-by-client");
        browser.choose("Rows", "By address");
        browser.wait_for("document.querySelector('#load [data-label=Watches]').innerText === '1'");
        browser.choose("Rows", "By prefix");
        browser.choose("Depth of prefixes", "Depth 3");
        measure_until_first_row_has(&browser, BUSY_KEY);
        browser.save_screenshot("load-by-prefix");
    });

    let secured = secured_ensemble(1, json!({}));
    let token = fs::read_to_string(secured.tls_dir(RESTRICTED_USER).join("token")).unwrap();
    browser.navigate(&format!("https://{}/#/load", secured[0].admin_addr));
    browser.wait_for_text("Enter the token");
    browser.fill("Token", token.trim());
    browser.press_enter();
    browser.wait_for_text("No permission to measure the load");
    browser.save_screenshot("load-denied");
}
