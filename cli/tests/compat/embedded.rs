//! Writes and checks the directory of a node that a program has embedded with the library of a
//! release. The node remembers the ids of proposals in its checkpoint, and before 0.7.0, which
//! writes a checkpoint when it stops, also in its journal.

use crate::archive;
use crate::cli_support::TEST_TIMEOUT;
use crate::data::fixtures;
use crate::support::TestNode;
use crate::v0_5_0::machine;
use serde::{Deserialize, Serialize};
use serde_json::Value;
use std::collections::BTreeMap;
use std::fs;
use std::path::Path;
use zabkeeper_client::parts::Connector;
use zabkeeper_machine::{EntryMeta, Machine};
use zabkeeper_runtime_mio::Node;
use zabkeeper_runtime_mio::config::ServerOptions;

const RELEASES: [&str; 3] = ["0.5.0", "0.6.0", "0.7.0"];

const DATA: &str = "embedded-n1.data";
const PROPOSALS: &str = "embedded.json";

/// Saves the directory, and the proposals with their ids and responses.
pub(crate) fn record(to: &Path) {
    let node = TestNode::new();
    let proposals = machine::write(node.config_file.as_ref()).expect("every step works");
    fs::write(to.join(PROPOSALS), proposals).expect("it is written");
    fs::write(to.join(DATA), archive::pack(&node.data_dir())).expect("it is written");
}

#[test]
fn embedded_node_of_a_release_keeps_its_state_and_applies_no_proposal_twice() {
    for release in RELEASES {
        let (node, dir) = (TestNode::new(), fixtures().join(release));
        archive::unpack(&fs::read(dir.join(DATA)).expect("an archive"), &node.data_dir());
        let proposals = fs::read_to_string(dir.join(PROPOSALS)).expect("the proposals");
        machine::check(node.config_file.as_ref(), &proposals).expect("every step works");
    }
}

/// Reads the state of the recorded machine. It applies nothing, so its digest of responses can come
/// only from the checkpoint.
#[derive(Clone, Default, Debug, Serialize, Deserialize)]
struct SavedAccounts {
    balances: BTreeMap<String, u64>,
}

impl Machine for SavedAccounts {
    const NAME: &'static str = "accounts";
    type Command = Value;
    type Response = Value;

    fn apply(&mut self, _meta: EntryMeta, command: Value) -> Value {
        panic!("the checkpoint lacks {command}");
    }
}

#[test]
fn embedded_node_of_0_7_0_keeps_its_digest_of_responses() {
    const RECORDED_DIGEST: u64 = 0x67c9_18f8_4076_cb6b;
    let node = TestNode::new();
    let packed = fs::read(fixtures().join("0.7.0").join(DATA)).expect("an archive");
    archive::unpack(&packed, &node.data_dir());
    let options = ServerOptions::load(node.config_file.as_ref()).expect("valid options");
    let embedded = Node::<SavedAccounts>::start(options).expect("the node starts");
    let accounts = embedded.handle().with_timeout(TEST_TIMEOUT);
    assert_eq!(accounts.read(|accounts| accounts.balances["bob"]).wait().expect("a read"), 7);

    let status = Connector::default().request_status(&node.endpoint, TEST_TIMEOUT);
    let (_, details) = status.expect("the node answers");
    let digests: Vec<_> = details.response_digests.values().map(|digest| digest.get()).collect();
    assert_eq!(digests, [RECORDED_DIGEST]);
}
