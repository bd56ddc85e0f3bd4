//! Writes and checks the directory of a node that a program has embedded with the library of a
//! release. The node remembers the ids of proposals, both in its checkpoint and in its journal.

use crate::archive;
use crate::data::fixtures;
use crate::support::TestNode;
use crate::v0_5_0::machine;
use std::fs;
use std::path::Path;

const RELEASES: [&str; 2] = ["0.5.0", "0.6.0"];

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
