//! The memory that sled adds to an embedded node.

use super::support::{forgetful, handle, start};
use crate::cli_support::{TestProcess, wait_until};
use crate::memory::{MAX_SLED_KIB, status_kib};
use serde::{Deserialize, Serialize};
use serde_json::json;
use std::process::Command;
use std::{env, io};
use zabkeeper_machine::{EntryMeta, Machine};
use zabkeeper_runtime_mio::Node;
use zabkeeper_runtime_mio::config::ServerOptions;

const CONFIG_VARIABLE: &str = "ZABKEEPER_TEST_CHILD_CONFIG";
const TEST_NAME: &str = "embedded::memory::sled_adds_little_memory_to_a_full_copy_of_a_machine";

#[derive(Clone, Default, Debug, Serialize, Deserialize)]
struct Documents(Vec<String>);

impl Machine for Documents {
    const NAME: &'static str = "documents";
    /// The letter with which 75 MB are filled, or `None` to change nothing.
    type Command = Option<char>;
    type Response = ();

    fn apply(&mut self, _: EntryMeta, letter: Option<char>) {
        if let Some(letter) = letter {
            self.0 = vec![letter.to_string().repeat(100_000); 750];
        }
    }
}

/// Runs a node until its state has the letter, and then until the parent has measured it.
fn run_child(config_file: &str, letter: char) {
    let node =
        Node::<Documents>::start(ServerOptions::load(config_file.as_ref()).unwrap()).unwrap();
    wait_until("the node has the new state", || {
        let read = handle(&node).read(move |state| state.0.iter().any(|it| it.starts_with(letter)));
        read.wait().unwrap_or(false)
    });
    println!("\ncaught up");
    io::stdin().lines().for_each(drop);
}

#[test]
#[ignore = "needs time"]
fn sled_adds_little_memory_to_a_full_copy_of_a_machine() {
    if let Ok(text) = env::var(CONFIG_VARIABLE) {
        return run_child(&text[1..], text.chars().next().unwrap());
    }
    let mut ensemble = forgetful(3).config(json!({"Storage": "tables"})).build();
    let mut nodes: Vec<Node<Documents>> = (0..3).map(|node| start(&ensemble[node])).collect();
    handle(&nodes[0]).propose(None).wait().unwrap();
    handle(&nodes[2]).read(|_| ()).wait().unwrap();
    drop(nodes.pop());
    // The first copy only gives the child a state, which the others must replace.
    let rounds = [('a', "tables"), ('b', "tables"), ('c', "sled"), ('d', "sled")];
    let [_, tables_kib, _, sled_kib] = rounds.map(|(letter, engine)| {
        let changed = handle(&nodes[0]).propose(Some(letter)).wait();
        assert!(changed.is_ok(), "{changed:?}");
        let applied = nodes[0].handle().status().unwrap().applied;
        wait_until("no log has the command", || {
            let _ = handle(&nodes[0]).propose(None).wait();
            nodes.iter().all(|node| node.handle().status().unwrap().base > applied)
        });
        ensemble[2].configure(json!({"Storage": engine}));
        let mut command = Command::new(env::current_exe().unwrap());
        command.args(["--ignored", "--nocapture", "--exact", TEST_NAME]);
        command.env(CONFIG_VARIABLE, format!("{letter}{}", ensemble[2].config_file));
        let child = TestProcess::start(&mut command);
        child.wait_for_line(|line| line == "caught up");
        status_kib(child.child.id(), "VmHWM")
    });
    println!("{tables_kib} KiB with tables, {sled_kib} KiB with sled");
    assert!(sled_kib < tables_kib + MAX_SLED_KIB);
}
