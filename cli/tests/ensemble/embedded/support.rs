//! A machine, and nodes for it that run in the test's process.

use crate::cli_support::wait_until;
use crate::support::{TestEnsemble, TestEnsembleBuilder, TestNode};
use serde::{Deserialize, Serialize};
use std::time::Duration;
use zabkeeper_machine::{EntryMeta, Machine};
use zabkeeper_runtime_mio::Node;
use zabkeeper_runtime_mio::config::ServerOptions;
use zabkeeper_runtime_mio::embedded::NodeHandle;

/// The words that were sent, in their order and without surrounding spaces.
#[derive(Clone, Default, Debug, PartialEq, Serialize, Deserialize)]
pub(super) struct Words {
    pub(super) list: Vec<String>,
}

impl Machine for Words {
    const NAME: &'static str = "words";
    type Command = String;
    /// The number of words.
    type Response = usize;

    fn apply(&mut self, _: EntryMeta, word: String) -> usize {
        assert_ne!(word, "poison");
        // What follows a tab only takes space in the journal.
        self.list.push(word.split_once('\t').map_or(word.as_str(), |(kept, _)| kept).to_owned());
        self.list.len()
    }
}

pub(super) fn forgetful(count: usize) -> TestEnsembleBuilder {
    TestEnsemble::builder().nodes(count).forgetful()
}

pub(super) fn options(node: &TestNode) -> ServerOptions {
    ServerOptions::load(node.config_file.as_ref()).unwrap()
}

pub(super) fn start<M: Machine>(node: &TestNode) -> Node<M> {
    Node::start(options(node)).unwrap_or_else(|error| panic!("{error}"))
}

/// A handle that outlasts the elections of a busy machine.
pub(super) fn handle<M: Machine>(node: &Node<M>) -> NodeHandle<M> {
    node.handle().with_timeout(Duration::from_secs(60))
}

/// Waits for the event loop, because the gauges are missing if it does not answer in time.
pub(super) fn metrics_text<M: Machine>(node: &Node<M>) -> String {
    let mut text = String::new();
    wait_until("the node answers", || {
        text = node.handle().metrics_text();
        text.contains("zabkeeper_up 1\n")
    });
    text
}

pub(super) fn words(node: &Node<Words>) -> Vec<String> {
    handle(node).read(|words| words.list.clone()).wait().unwrap()
}

/// Proposes enough words for several checkpoints, and waits for one of them.
pub(super) fn fill(node: &Node<Words>) {
    (0..30).for_each(|number| _ = handle(node).propose(number.to_string()).wait().unwrap());
    wait_until("the log is pruned", || node.handle().status().unwrap().base.counter() > 10);
}
