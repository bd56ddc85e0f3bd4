//! Makes sled's flush durable.
//!
//! On Linux, sled 0.34 ends every flush with `sync_file_range`. That call neither empties the
//! drive's cache nor records the file's new size. After a power cut, acknowledged data may be lost,
//! or it may be impossible to open the store.
//!
//! This module defines the C symbol that sled calls, so the linker binds sled's call to it. The
//! replacement calls `fdatasync`. Whenever a store is opened, a test flush must increase the count
//! that [`flush_count`] returns. Otherwise, sled does not call the replacement, and opening the
//! store fails.
//!
//! The symbol also replaces the function for all other code in the process. Such calls are passed
//! on to the C library.
#![allow(unsafe_code)]

use libc::{c_int, c_uint, off64_t};
use std::fs;
use std::os::unix::ffi::OsStrExt;
use std::sync::LazyLock;
use std::sync::atomic::{AtomicU64, Ordering};

const SLED_SYNC_RANGE_FLAGS: c_uint = libc::SYNC_FILE_RANGE_WAIT_BEFORE
    | libc::SYNC_FILE_RANGE_WRITE
    | libc::SYNC_FILE_RANGE_WAIT_AFTER;
/// The only file for which sled calls `sync_file_range`.
const SLED_FILE_NAME: &[u8] = b"db";

type SyncFileRange = unsafe extern "C" fn(c_int, off64_t, off64_t, c_uint) -> c_int;

/// The C library's function. `None` in a statically linked program.
static LIBC_SYNC_FILE_RANGE: LazyLock<Option<SyncFileRange>> = LazyLock::new(|| {
    // SAFETY: the name is a C string. The result is null, which becomes `None`, or the address of a
    // function with this signature.
    unsafe {
        let address = libc::dlsym(libc::RTLD_NEXT, c"sync_file_range".as_ptr());
        std::mem::transmute::<*mut libc::c_void, Option<SyncFileRange>>(address)
    }
});

static FLUSH_COUNT: AtomicU64 = AtomicU64::new(0);
static FAILED_FLUSH_COUNT: AtomicU64 = AtomicU64::new(0);

/// Number of flushes for which sled has called the replacement.
#[inline(never)]
pub(crate) fn flush_count() -> u64 {
    FLUSH_COUNT.load(Ordering::SeqCst)
}

pub(crate) fn failed_flush_count() -> u64 {
    FAILED_FLUSH_COUNT.load(Ordering::SeqCst)
}

/// Replaces the system's `sync_file_range` in the whole program. For sled, returns 0 once
/// everything written to `fd` is on stable storage. On failure, returns -1 and sets `errno` like
/// the original.
// SAFETY: name and signature match the replaced C function, and a full flush guarantees at least as
// much as the original. No other crate defines this symbol. The C library defines it in a shared
// object, over which the program's own definition takes precedence.
#[unsafe(no_mangle)]
pub(crate) extern "C" fn sync_file_range(
    fd: c_int,
    offset: off64_t,
    count: off64_t,
    flags: c_uint,
) -> c_int {
    if !may_be_sled_call(fd, flags)
        && let Some(system_function) = *LIBC_SYNC_FILE_RANGE
    {
        // SAFETY: the call takes only numbers, and accesses no memory of this process.
        return unsafe { system_function(fd, offset, count, flags) };
    }
    fdatasync_counted(fd)
}

/// In doubt, a call counts as sled's: a needless flush only costs time.
fn may_be_sled_call(fd: c_int, flags: c_uint) -> bool {
    if flags != SLED_SYNC_RANGE_FLAGS {
        return false;
    }
    let Ok(path) = fs::read_link(format!("/proc/self/fd/{fd}")) else { return true };
    let Some(name) = path.file_name().map(OsStrExt::as_bytes) else { return true };
    // The kernel appends this remark to the name of a deleted file.
    name.trim_suffix(b" (deleted)") == SLED_FILE_NAME
}

fn fdatasync_counted(fd: c_int) -> c_int {
    FLUSH_COUNT.fetch_add(1, Ordering::SeqCst);
    loop {
        // SAFETY: the call takes a number and accesses no memory of this process. An invalid
        // descriptor causes an error.
        let result = unsafe { libc::fdatasync(fd) };
        if result == 0 {
            return result;
        }
        // A signal may interrupt the call. That is not a disk error, so retry.
        if std::io::Error::last_os_error().kind() != std::io::ErrorKind::Interrupted {
            FAILED_FLUSH_COUNT.fetch_add(1, Ordering::SeqCst);
            return result;
        }
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use std::fs::File;
    use std::os::fd::AsRawFd;

    #[test]
    fn non_sled_calls_are_forwarded_to_libc() {
        let dir = tempfile::tempdir().unwrap();
        let [sled, other] =
            ["db", "db-of-another-engine"].map(|name| File::create(dir.path().join(name)).unwrap());
        // The system refuses a negative offset, but a full flush ignores it.
        let is_flushed = |file: &File, flags| sync_file_range(file.as_raw_fd(), -1, 0, flags) == 0;
        assert!(is_flushed(&sled, SLED_SYNC_RANGE_FLAGS));
        assert!(!is_flushed(&sled, libc::SYNC_FILE_RANGE_WRITE));
        assert!(!is_flushed(&other, SLED_SYNC_RANGE_FLAGS));
        fs::remove_file(dir.path().join("db")).unwrap();
        assert!(is_flushed(&sled, SLED_SYNC_RANGE_FLAGS));
    }
}
