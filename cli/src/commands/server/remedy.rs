//! What to do if a node that runs from `zoo.cfg` cannot use its data.

use crate::config::drop_in::load_history_dir;
use crate::exit::Failure;
use zabkeeper_core::zab::HaltReason;
use zabkeeper_runtime_mio::exit_code::DATA_DAMAGED;
use zabkeeper_runtime_mio::storage::{Corruption, OpenError, StorageFailure};
use zabkeeper_server::recorder::History;
use zabkeeper_server::takeover::ServerPaths;
use zabkeeper_server::{ExitReason, StartError};

pub(super) fn start_failure(error: &StartError, paths: &ServerPaths) -> Failure {
    let code = error.exit_code();
    match error {
        StartError::Storage(OpenError::Damaged(corruption)) => {
            Failure::new(code, describe_corruption(corruption, paths))
        }
        StartError::State { .. } | StartError::StateDigest { .. } | StartError::Restore(_)
            if code == DATA_DAMAGED =>
        {
            Failure::new(code, format!("{error}. {}", describe_repair(paths)))
        }
        _ => Failure::new(code, error),
    }
}

pub(super) fn describe_exit(reason: &ExitReason, paths: &ServerPaths) -> String {
    let text = reason.describe_for_zoo_cfg();
    match reason {
        ExitReason::StorageFailed(StorageFailure::Damaged(corruption)) => {
            describe_corruption(corruption, paths)
        }
        ExitReason::Halted(HaltReason::CommittedLost { .. } | HaltReason::Diverged { .. }) => {
            format!(
                "{text}. This happens if the others have started from old copies. To keep this \
             server's writes instead of theirs, stop all nodes, run {}, and start this node first. \
             To give its writes up, run {}, and start it again",
                paths.recover_command(),
                paths.move_command()
            )
        }
        _ => text,
    }
}

fn describe_corruption(corruption: &Corruption, paths: &ServerPaths) -> String {
    format!("the store is damaged: {corruption}. {}", describe_repair(paths))
}

fn describe_repair(paths: &ServerPaths) -> String {
    let mut text = format!(
        "Check the disk, unless this is a copy of a running node, which is often incomplete. If \
         other servers have the data, run {}, keep myid, and start the node again",
        paths.move_command()
    );
    let history = load_history_dir(&paths.zoo_cfg).ok().and_then(|dir| History::open(&dir).ok());
    if let Some(range) = history.as_ref().and_then(|history| history.ranges().last()) {
        // `backup` would overwrite the file of an earlier incident that has the same name.
        let revision = range.end.revision.get();
        let backup = paths.command(&format!("backup rescued-{revision}.zkb --at {revision}"));
        let restore = paths.command(&format!("restore rescued-{revision}.zkb"));
        text += &format!(
            ". If none has, use this node's history, which gives up the writes after revision \
             {revision}: run {backup}, then move the data as above, and run {restore}"
        );
    }
    text + ". Otherwise, move the data and restore a backup, which gives up the writes since then"
}
