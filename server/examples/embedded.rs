//! Runs an ensemble of three nodes in one program, on free loopback ports. Writes through one node,
//! reads through another, and stops all nodes.
//!
//! Run it with `cargo run -p zabkeeper-server --example embedded`.

use std::collections::BTreeMap;
use std::error::Error;
use std::path::Path as DirPath;
use std::sync::Arc;
use std::time::Duration;
use zabkeeper_core::types::{NodeId, ReadLevel};
use zabkeeper_core::zab::{Member, Membership};
use zabkeeper_runtime_mio::config::ServerOptions;
use zabkeeper_server::{ExitReason, Server, Settings, Sockets};
use zabkeeper_tree::api::{Command, Op, Path, Query, RequestResult, Response};

fn main() -> Result<(), Box<dyn Error>> {
    let dir = tempfile::tempdir()?;
    println!("read back: {}", run(dir.path())?);
    Ok(())
}

/// Runs an ensemble with its data below `dir`. Returns the value that was written and read back.
pub(crate) fn run(dir: &DirPath) -> Result<String, Box<dyn Error>> {
    let servers = start_ensemble(dir, 3)?;
    let timeout = Duration::from_secs(20);
    let key = Path::parse("greeting")?;

    // Any node accepts writes. If there is no leader yet, the node waits for one until the timeout.
    let write =
        Op::Write(Command::Set { path: key.clone(), value: b"hello, ensemble".as_slice().into() });
    match servers[0].handle().execute(write, timeout) {
        RequestResult::Done { revision, response: Response::Written(outcome) } => {
            println!("written at revision {revision}: {outcome:?}")
        }
        other => return Err(format!("the write ended as {other:?}").into()),
    }

    // A linearizable read through another node returns the written value.
    let read = Op::Read { query: Query::Get { path: key }, level: ReadLevel::Linearizable };
    let text = match servers[2].handle().execute(read, timeout) {
        RequestResult::Done { response: Response::KeyValue(Some(entry)), .. } => {
            let value = entry.value.ok_or("the response has no value")?;
            String::from_utf8(value.to_vec())?
        }
        other => return Err(format!("the read ended as {other:?}").into()),
    };

    for server in &servers {
        server.stop();
    }
    for server in servers {
        match server.wait() {
            ExitReason::Stopped => {}
            other => return Err(other.to_string().into()),
        }
    }
    Ok(text)
}

/// Starts `count` nodes with their data below `dir`.
fn start_ensemble(dir: &DirPath, count: u32) -> Result<Vec<Server>, Box<dyn Error>> {
    let mut sockets = Vec::new();
    let mut members = BTreeMap::new();
    for id in 1..=count {
        let node_sockets = Sockets::loopback()?;
        let member = Member::initial(
            node_sockets.election_addr()?.to_string(),
            node_sockets.message_addr()?.to_string(),
        );
        members.insert(NodeId::new(id), member);
        sockets.push((NodeId::new(id), node_sockets));
    }
    let membership = Arc::new(Membership::initial(members));
    let mut servers = Vec::new();
    for (id, node_sockets) in sockets {
        let request_addr = node_sockets.request_addr()?.to_string();
        let data_dir = dir.join(id.to_string());
        let options = ServerOptions::new(id, Arc::clone(&membership), request_addr, data_dir);
        servers.push(Server::start_bound(Settings::from(options), node_sockets)?);
    }
    Ok(servers)
}
