//! Detects that a client is used in a forked child of the process that has created it.

use std::io;

/// Fails if this process is not `owner_pid`.
pub(crate) fn check_not_forked(owner_pid: u32) -> io::Result<()> {
    if owner_pid == std::process::id() {
        return Ok(());
    }
    let reason = "this client belongs to the parent process; create a new one after a fork";
    Err(io::Error::other(reason))
}
