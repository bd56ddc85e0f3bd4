//! Waits for disk space and file descriptors if none are left. Other programs may release some at
//! any time, so the node retries instead of failing. All other errors are returned immediately.

use super::io_error::is_disk_full;
use super::reserve::{self, DiskReservePurpose, RefillGuard};
use rustix::io::Errno;
use std::cell::{Cell, RefCell};
use std::io;
use std::mem::DropGuard;
use std::path::{Path, PathBuf};
use std::sync::Arc;
use std::sync::atomic::{AtomicBool, Ordering};
use std::thread::sleep;
use std::time::{Duration, Instant};

const RETRY_INTERVAL: Duration = Duration::from_millis(20);
/// Maximum time that a thread without a [`RetryScope`] waits for a descriptor.
const UNSCOPED_RETRY_TIMEOUT: Duration = Duration::from_secs(60);

thread_local! {
    // The current scope of this thread. It is thread-local, so that it need not be passed to each
    // storage function.
    static CURRENT_SCOPE: RefCell<Option<RetryScope>> = const { RefCell::new(None) };
    static STOPPED_BY_SHUTDOWN: Cell<bool> = const { Cell::new(false) };
}

/// Determines how long a thread that uses a data directory waits for disk space or file
/// descriptors.
#[derive(Clone)]
pub(crate) struct RetryScope {
    /// The data directory. The thread uses up its share of the directory's reserve before it waits.
    dir: PathBuf,
    reserve_purpose: DiskReservePurpose,
    /// Set when the node stops, so that the thread stops waiting.
    is_stopping: Arc<AtomicBool>,
    /// Called before each pause between two attempts. If the function returns false, the thread
    /// gives up.
    should_retry: Arc<dyn Fn() -> bool + Send + Sync>,
}

impl RetryScope {
    pub(crate) fn new(
        dir: &Path,
        reserve_use: DiskReservePurpose,
        is_stopping: Arc<AtomicBool>,
        should_retry: impl Fn() -> bool + Send + Sync + 'static,
    ) -> Self {
        Self {
            dir: dir.to_path_buf(),
            reserve_purpose: reserve_use,
            is_stopping,
            should_retry: Arc::new(should_retry),
        }
    }

    /// Runs `work`. This scope determines how long the operations in `work` wait for disk space or
    /// file descriptors.
    pub(crate) fn run<T>(self, work: impl FnOnce() -> T) -> T {
        let _guard =
            DropGuard::new(CURRENT_SCOPE.replace(Some(self)), |outer| CURRENT_SCOPE.set(outer));
        work()
    }
}

/// Runs `open`. Retries while the process or the system has no free descriptor.
pub(crate) fn retry_on_fd_limit<T>(open: impl FnMut() -> io::Result<T>) -> io::Result<T> {
    retry_while(is_fd_limit, open)
}

/// Runs `write`. If the disk is full, first frees space from the directory's reserve file, and then
/// waits for space. A thread without a [`RetryScope`] fails instead. The caller must ensure that
/// `write` can be repeated after a partial write.
pub(crate) fn retry_on_disk_full<T>(mut write: impl FnMut() -> io::Result<T>) -> io::Result<T> {
    let in_scope = CURRENT_SCOPE.with_borrow(Option::is_some);
    retry_while(|error| in_scope && is_disk_full(error), || retry_with_disk_reserve(&mut write))
}

/// Like [`retry_on_disk_full`], but fails instead of waiting once the reserve is used up.
pub(crate) fn retry_with_disk_reserve<T>(
    mut write: impl FnMut() -> io::Result<T>,
) -> io::Result<T> {
    let mut result = write();
    while result.as_ref().is_err_and(is_disk_full)
        && let Some(_guard) = CURRENT_SCOPE.with_borrow(release_disk_reserve)
    {
        result = write();
    }
    result
}

/// Refills the reserve after files were removed.
pub(crate) fn refill_disk_reserve() {
    CURRENT_SCOPE.with_borrow(|scope| {
        if let Some(scope) = scope {
            reserve::refill(&scope.dir);
        }
    });
}

/// True if this thread stopped waiting because the node is stopping. The thread's error then does
/// not mean that the disk has failed.
pub(crate) fn was_stopped_by_shutdown() -> bool {
    STOPPED_BY_SHUTDOWN.get()
}

fn release_disk_reserve(scope: &Option<RetryScope>) -> Option<RefillGuard> {
    let scope = scope.as_ref()?;
    reserve::release_one_step(&scope.dir, scope.reserve_purpose)
        .then(|| RefillGuard::new(&scope.dir))
}

fn retry_while<T>(
    is_transient: impl Fn(&io::Error) -> bool,
    mut attempt: impl FnMut() -> io::Result<T>,
) -> io::Result<T> {
    let started_at = Instant::now();
    let mut has_warned = false;
    loop {
        let error = match attempt() {
            Err(error) if is_transient(&error) => error,
            other => return other,
        };
        let scope = CURRENT_SCOPE.with_borrow(Clone::clone);
        let is_stopping =
            scope.as_ref().is_some_and(|scope| scope.is_stopping.load(Ordering::Relaxed));
        let is_timed_out = scope.is_none() && started_at.elapsed() >= UNSCOPED_RETRY_TIMEOUT;
        if is_stopping || is_timed_out {
            STOPPED_BY_SHUTDOWN.set(is_stopping);
            return Err(error);
        }
        if !has_warned {
            has_warned = true;
            log::warn!("a disk operation failed, and will be retried: {error}");
        }
        if scope.is_some_and(|scope| !(scope.should_retry)()) {
            return Err(error);
        }
        sleep(RETRY_INTERVAL);
    }
}

fn is_fd_limit(error: &io::Error) -> bool {
    [Errno::MFILE, Errno::NFILE].iter().any(|it| error.raw_os_error() == Some(it.raw_os_error()))
}

#[cfg(test)]
mod tests {
    use super::*;

    /// An operation that fails `times` times with the error `code`, and then succeeds.
    fn fail_n_times(code: Errno, times: u32) -> impl FnMut() -> io::Result<u32> {
        let mut attempts = 0;
        move || {
            attempts += 1;
            if attempts > times { Ok(attempts) } else { Err(code.into()) }
        }
    }

    fn scope_stopping_after(stop_after: u32) -> (tempfile::TempDir, RetryScope) {
        let dir = tempfile::tempdir().unwrap();
        let is_stopping = Arc::new(AtomicBool::new(false));
        let stop_flag = Arc::clone(&is_stopping);
        let wait_count = std::sync::atomic::AtomicU32::new(1);
        let should_retry = move || {
            stop_flag
                .store(wait_count.fetch_add(1, Ordering::Relaxed) >= stop_after, Ordering::Relaxed);
            true
        };
        let scope =
            RetryScope::new(dir.path(), DiskReservePurpose::State, is_stopping, should_retry);
        (dir, scope)
    }

    #[test]
    fn only_fd_limit_errors_are_retried() {
        assert_eq!(retry_on_fd_limit(fail_n_times(Errno::MFILE, 2)).unwrap(), 3);
        assert_eq!(retry_on_fd_limit(fail_n_times(Errno::NFILE, 1)).unwrap(), 2);
        assert!(retry_on_fd_limit(fail_n_times(Errno::NOSPC, 1)).is_err());
        assert!(retry_on_fd_limit(fail_n_times(Errno::IO, 1)).is_err());
    }

    #[test]
    fn disk_full_is_retried_until_shutdown() {
        assert!(
            retry_on_disk_full(fail_n_times(Errno::NOSPC, 1)).is_err(),
            "there is no directory to wait for"
        );
        for errno in [Errno::NOSPC, Errno::DQUOT] {
            let (_dir, scope) = scope_stopping_after(3);
            scope.run(|| {
                assert_eq!(retry_on_disk_full(fail_n_times(errno, 2)).unwrap(), 3);
                assert!(retry_on_disk_full(fail_n_times(Errno::IO, 1)).is_err());
                STOPPED_BY_SHUTDOWN.set(false);
                assert!(
                    retry_on_disk_full(fail_n_times(errno, 9)).is_err()
                        && was_stopped_by_shutdown()
                );
            });
        }
    }
}
