//! The memory that sled adds to an embedded node.

use super::support::{forgetful, handle, metrics_text, start};
use crate::cli_support::{TestProcess, wait_within};
use crate::memory::{MAX_SLED_KIB, status_kib};
use crate::support::filler;
use serde::{Deserialize, Serialize};
use serde_json::json;
use std::process::Command;
use std::time::Duration;
use std::{env, io};
use zabkeeper_machine::{EntryMeta, Machine};
use zabkeeper_runtime_mio::Node;
use zabkeeper_runtime_mio::config::ServerOptions;

const CONFIG_VARIABLE: &str = "ZABKEEPER_TEST_CHILD_CONFIG";
const TEST_NAME: &str = "embedded::memory::sled_adds_little_memory_to_a_full_copy_of_a_machine";
/// Each wait spans several checkpoints or loads of 75 MB, by code that is not optimised.
const TIME_LIMIT: Duration = Duration::from_mins(10);

#[derive(Clone, Default, Debug, Serialize, Deserialize)]
struct Documents(Vec<String>);

impl Machine for Documents {
    const NAME: &'static str = "documents";
    type Command = Change;
    type Response = ();

    fn apply(&mut self, _: EntryMeta, change: Change) {
        if let Change::Fill(letter) = change {
            self.0 = vec![letter.to_string().repeat(100_000); 750];
        }
    }
}

#[derive(Clone, Debug, Serialize, Deserialize)]
enum Change {
    Fill(char),
    /// Only takes space in the journal.
    Pad(String),
}

/// Runs a node until its state has the letter, and then until the parent has measured it.
fn run_child(config_file: &str, letter: char) {
    let node =
        Node::<Documents>::start(ServerOptions::load(config_file.as_ref()).unwrap()).unwrap();
    wait_within(TIME_LIMIT, "the node has the new state", || {
        let read = handle(&node).read(move |state| state.0.iter().any(|it| it.starts_with(letter)));
        read.wait().unwrap_or(false)
    });
    assert!(metrics_text(&node).contains(r#"zabkeeper_events_total{event="installed"} 1"#));
    println!("\ncaught up");
    io::stdin().lines().for_each(drop);
}

#[test]
#[ignore = "needs minutes"]
fn sled_adds_little_memory_to_a_full_copy_of_a_machine() {
    if let Ok(text) = env::var(CONFIG_VARIABLE) {
        return run_child(&text[1..], text.chars().next().unwrap());
    }
    let mut ensemble = forgetful(3).config(json!({"Storage": "tables"})).build();
    let mut nodes: Vec<Node<Documents>> = (0..3).map(|node| start(&ensemble[node])).collect();
    handle(&nodes[0]).propose(Change::Pad(String::new())).wait().unwrap();
    handle(&nodes[2]).read(|_| ()).wait().unwrap();
    drop(nodes.pop());
    // The first copy only gives the child a state, which the others must replace.
    let rounds = [('a', "tables"), ('b', "tables"), ('c', "sled")];
    let [_, tables_kib, sled_kib] = rounds.map(|(letter, engine)| {
        let handle = handle(&nodes[0]);
        handle.propose(Change::Fill(letter)).wait().unwrap();
        let pad = |bytes| handle.propose(Change::Pad(filler(0, bytes))).wait().unwrap();
        // These exceed two segments, so that the child cannot catch up from the journal.
        (0..20).for_each(|_| pad(900_000));
        wait_within(TIME_LIMIT, "no journal has the command", || {
            pad(0);
            let kept_bytes =
                |node| ["journal-", "past-"].map(|it| ensemble[node].segment_bytes(it));
            (0..2).all(|node: usize| kept_bytes(node).iter().sum::<u64>() <= 16 << 20)
        });
        ensemble[2].configure(json!({"Storage": engine}));
        let mut command = Command::new(env::current_exe().unwrap());
        command.args(["--ignored", "--nocapture", "--exact", TEST_NAME]);
        command.env(CONFIG_VARIABLE, format!("{letter}{}", ensemble[2].config_file));
        let child = TestProcess::start(&mut command);
        child.wait_for_line_within(TIME_LIMIT, |line| line == "caught up");
        status_kib(child.child.id(), "VmHWM")
    });
    println!("{tables_kib} KiB with tables, {sled_kib} KiB with sled");
    assert!(sled_kib < tables_kib + MAX_SLED_KIB);
}
