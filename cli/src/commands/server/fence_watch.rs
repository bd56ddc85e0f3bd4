//! Stops a node if ZooKeeper writes behind its fence, because both systems then serve. Also restores
//! a fence that a job for old logs has deleted, and keeps `systemd-tmpfiles` out of `dataDir`.

use crate::exit::{Failure, OTHER_FAILURE};
use crate::files::fence::Fence;
use std::fs::File;
use std::path::PathBuf;
use std::sync::mpsc::{self, Receiver};
use std::thread;
use std::time::Duration;
use zabkeeper_server::Handle;

const CHECK_INTERVAL: Duration = Duration::from_secs(1);

/// The receiver has the error if the node was stopped. The check has its own thread, because
/// ZooKeeper's disk may hang.
pub(super) fn spawn(
    fence: Fence,
    data_dir: PathBuf,
    node: Handle,
) -> Result<Receiver<String>, Failure> {
    let (sender, receiver) = mpsc::channel();
    let watch = move || {
        let (mut checked_at, mut has_failed) = (None, false);
        let data_dir = File::open(data_dir);
        loop {
            // The cleaner skips a locked directory, in which it would otherwise delete `myid`. The
            // attempt is repeated, because it fails while the cleaner holds the lock itself.
            if let Ok(dir) = &data_dir {
                let _ = dir.try_lock_shared();
            }
            let changed_at = fence.log_changed_at();
            let is_deleted = fence.is_deleted();
            if (changed_at != checked_at || is_deleted && !has_failed)
                && let Some(error) = fence.find_later_writes()
            {
                let _ = sender.send(error);
                return node.stop();
            }
            checked_at = changed_at;
            if is_deleted {
                let file = fence.main_file();
                let result = fence.ensure(None);
                match &result {
                    Ok(()) => log::warn!(
                        "the fence {} was deleted, and has been created again; remove the job that \
                         deletes ZooKeeper's logs",
                        file.display()
                    ),
                    Err(_) if has_failed => {}
                    Err(error) => log::warn!(
                        "the fence {} was deleted, so ZooKeeper could start with outdated data: {error}",
                        file.display()
                    ),
                }
                has_failed = result.is_err();
            }
            thread::sleep(CHECK_INTERVAL);
        }
    };
    let spawned = thread::Builder::new().name("fence".to_owned()).spawn(watch);
    spawned.map_err(|error| {
        Failure::new(OTHER_FAILURE, format_args!("cannot start a thread: {error}"))
    })?;
    Ok(receiver)
}
