//! 503 means that a write was not executed, and 504 that it may have been.

use crate::cli_support::{DevEnsemble, send_signal, wait_until};
use crate::support::Http;
use serde_json::json;

/// Stops processes until it is dropped, so that they can end even if the test fails.
struct Pause(Vec<u32>);

impl Pause {
    fn begin(pids: Vec<u32>) -> Self {
        pids.iter().for_each(|pid| send_signal(*pid, "STOP"));
        Self(pids)
    }
}

impl Drop for Pause {
    fn drop(&mut self) {
        self.0.iter().for_each(|pid| send_signal(*pid, "CONT"));
    }
}

#[test]
#[ignore = "needs time"]
fn a_write_without_a_quorum_is_unknown_only_if_the_leader_has_proposed_it() {
    // The leader must keep its role until the first writes have reached it.
    let dev = DevEnsemble::start(&["--set", "Timeouts.SyncMs=3000"]);
    let leader = dev.run_json(&["status"])["leader"].clone();
    let nodes = dev.ready_event["nodes"].as_array().unwrap();
    let leader = nodes.iter().position(|node| node["node"] == leader).unwrap();
    let http = Http::new(dev.admin_addr(leader));
    let append = |parent: &str| {
        let steps = json!({"then": [["next", parent, "", ""]]}).to_string();
        http.send("POST", "/v1/txn", steps.as_bytes()).unwrap()
    };
    http.put("/v1/kv/unknown", "").expect(201);
    let mut followers = dev.pids();
    followers.remove(leader);
    let pause = Pause::begin(followers);

    let proposed = [append("unknown"), http.send("PUT", "/v1/kv/a", b"").unwrap()];
    for write in proposed {
        write.finish().unwrap().expect_error(504, "unknown");
    }
    wait_until("the leader has stepped down", || http.get("/readyz").status == 503);
    let requests =
        [("PUT", "refused"), ("PUT", "refused?ttl=1h"), ("DELETE", "unknown"), ("GET", "a")];
    let pending = requests.map(|(method, key)| http.send(method, &format!("/v1/kv/{key}"), b""));
    let txn = append("refused");
    http.get("/livez").expect(200);
    for request in pending.map(Result::unwrap).into_iter().chain([txn]) {
        request.finish().unwrap().expect_error(503, "no_leader");
    }

    drop(pause);
    wait_until("writes work again", || http.put("/v1/kv/later", "").status < 300);
    let mut listed = None;
    wait_until("reads work again", || listed.insert(http.get("/v1/kv/?list")).status == 200);
    let listed = listed.unwrap().json();
    let find = |key: &str| listed["keys"].as_array().unwrap().iter().find(|it| it["key"] == key);
    assert_eq!(find("/refused"), None);
    assert!(find("/unknown").unwrap()["children"].as_u64().unwrap() <= 1, "{listed}");
}
