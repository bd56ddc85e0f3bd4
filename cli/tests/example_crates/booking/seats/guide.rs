//! The guide's example of a retry, and a test with real nodes, to which the guide links.

use super::{Command, Seats};
use std::error::Error;
use zabkeeper_runtime_mio::Node;
use zabkeeper_runtime_mio::config::ServerOptions;
use zabkeeper_runtime_mio::embedded::NodeHandle;

fn cancel_once(seats: &NodeHandle<Seats>) -> Result<bool, Box<dyn Error>> {
    let id = seats.new_proposal_id().wait()?;
    let mut attempts = 1;
    let was_booked = loop {
        match seats.propose_once(id, Command::Cancel(7)).wait() {
            Err(error) if error.is_temporary() && attempts < 3 => attempts += 1,
            result => break result?,
        }
    };
    Ok(was_booked)
}

#[test]
fn booking_is_cancelled_once() -> Result<(), Box<dyn Error>> {
    let dir = tempfile::tempdir()?;
    let node = Node::<Seats>::start(ServerOptions::local(1, dir.path())?.remove(0))?;
    node.handle().propose(Command::Book(7, "Ada".into())).wait()?;
    assert!(cancel_once(&node.handle())?);
    Ok(())
}

#[test]
fn restarted_node_and_new_node_know_the_booking() -> Result<(), Box<dyn Error>> {
    let dir = tempfile::tempdir()?;
    let options = ServerOptions::local(3, dir.path())?;
    let start = |index: usize| Node::<Seats>::start(options[index].clone());
    let (first, second, _third) = (start(0)?, start(1)?, start(2)?);
    assert!(first.handle().propose(Command::Book(7, "Ada".into())).wait()?);
    drop(first);
    let first = start(0)?;

    let joining = ServerOptions::local(1, &dir.path().join("new"))?.remove(0);
    let addition = second.handle().add_member(&joining.node().request_addr);
    let endpoints = vec![options[1].node().request_addr.clone()];
    let fourth = Node::<Seats>::start(joining.with_join_endpoints(endpoints))?;
    addition.wait()?;

    for node in [&first, &fourth] {
        assert_eq!(node.handle().read(|seats| seats.owners[&7].clone()).wait()?, "Ada");
    }
    Ok(())
}

#[test]
fn guide_shows_the_retry() {
    let without_indentation = |code: &str| code.lines().map(str::trim).collect::<String>();
    let guide = include_str!("../../../../../docs/embedding.md");
    let (_, sections) = guide.split_once("\n## Calls\n").unwrap();
    let blocks: Vec<&str> = sections.split("```rust\n").skip(1).collect();
    assert_eq!(blocks.len(), 1);
    for block in blocks {
        let code = without_indentation(block.split_once("```").unwrap().0);
        assert!(without_indentation(include_str!("guide.rs")).contains(&code), "{block}");
    }
}
