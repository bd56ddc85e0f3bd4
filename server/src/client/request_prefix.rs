//! Finds the prefix under which `top` counts a request.

use zabkeeper_tree::api::{Command, Op, Path, Query, Step, ZkOp, ZkRead, ZkRequest};

const MAX_PREFIX_BYTES: usize = 256;

/// The first `depth` levels of the request's first path. `None` if it has no path.
pub(super) fn request_prefix(op: &Op, depth: usize) -> Option<String> {
    let (path, child) = match op {
        Op::Write(command) => (command_path(command)?, None),
        Op::Read { query, .. } => (query_path(query)?, None),
        Op::ZooKeeper(ZkRequest::Write(ops)) => ops.iter().find_map(zookeeper_write_path)?,
        Op::ZooKeeper(ZkRequest::Read { read, .. }) => (zookeeper_read_path(read)?, None),
        Op::ZooKeeper(ZkRequest::AddWatch(watch)) => (&watch.path, None),
        Op::ZooKeeper(ZkRequest::CheckWatches(path, _) | ZkRequest::RemoveWatches(path, _)) => {
            (path, None)
        }
        _ => return None,
    };
    let segments: Vec<&str> = path.segments().chain(child).take(depth).collect();
    let text = segments.join("/");
    Some(format!("/{}", &text[..text.floor_char_boundary(MAX_PREFIX_BYTES - 1)]))
}

fn command_path(command: &Command) -> Option<&Path> {
    match command {
        Command::Sequenced(_, command) => command_path(command),
        Command::Txn(txn) => {
            txn.checks.iter().map(|check| &check.path).chain(txn.steps().map(Step::path)).next()
        }
        command => command.paths().first().copied(),
    }
}

const fn query_path(query: &Query) -> Option<&Path> {
    match query {
        Query::Get { path } | Query::List { path, .. } | Query::PartialList { path, .. } => {
            Some(path)
        }
        Query::Watch { watch, .. } => Some(&watch.path),
        _ => None,
    }
}

/// A path, and the name of its child if the operation concerns that.
fn zookeeper_write_path(op: &ZkOp) -> Option<(&Path, Option<&str>)> {
    match op {
        ZkOp::Create { parent, is_sequential: true, .. } => Some((parent, None)),
        ZkOp::Create { parent, name, .. } | ZkOp::Delete { parent, name, .. } => {
            Some((parent, Some(name)))
        }
        ZkOp::SetData { path, .. } | ZkOp::SetAcl { path, .. } | ZkOp::Check { path, .. } => {
            Some((path, None))
        }
        _ => None,
    }
}

fn zookeeper_read_path(read: &ZkRead) -> Option<&Path> {
    match read {
        ZkRead::Exists(path)
        | ZkRead::GetData(path)
        | ZkRead::GetChildren(path)
        | ZkRead::GetAcl(path)
        | ZkRead::GetAllChildrenNumber(path) => Some(path),
        ZkRead::Multi(reads) => reads.iter().find_map(zookeeper_read_path),
        ZkRead::SetWatches { watches, .. } => watches.first().map(|watch| &watch.path),
        _ => None,
    }
}
