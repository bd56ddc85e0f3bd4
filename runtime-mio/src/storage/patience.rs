//! Waits for disk space and file descriptors if none are left. Other programs may release some at
//! any time, so the node retries instead of failing. All other errors are returned immediately.

use super::place::is_full;
use super::reserve::{self, Use};
use rustix::io::Errno;
use std::cell::{Cell, RefCell};
use std::io;
use std::path::{Path, PathBuf};
use std::sync::Arc;
use std::sync::atomic::{AtomicBool, Ordering};
use std::thread::sleep;
use std::time::{Duration, Instant};

const PAUSE: Duration = Duration::from_millis(20);
/// Maximum time that a thread without a [`Scope`] waits for a descriptor.
const OUTSIDE: Duration = Duration::from_secs(60);

thread_local! {
    // The current scope of this thread. It is thread-local, so that it need not be passed to each
    // storage function.
    static SCOPE: RefCell<Option<Scope>> = const { RefCell::new(None) };
    static GAVE_UP: Cell<bool> = const { Cell::new(false) };
}

/// Determines how long a thread that uses a data directory waits for disk space or file
/// descriptors.
#[derive(Clone)]
pub(crate) struct Scope {
    /// The data directory. The thread uses up its share of the directory's reserve before it waits.
    dir: PathBuf,
    by: Use,
    /// Set when the node stops, so that the thread stops waiting.
    stop: Arc<AtomicBool>,
    /// Called before each pause between two attempts. If the function returns false, the thread
    /// gives up.
    waiting: Arc<dyn Fn() -> bool + Send + Sync>,
}

impl Scope {
    pub(crate) fn new(
        dir: &Path,
        by: Use,
        stop: Arc<AtomicBool>,
        waiting: impl Fn() -> bool + Send + Sync + 'static,
    ) -> Self {
        Self { dir: dir.to_path_buf(), by, stop, waiting: Arc::new(waiting) }
    }

    /// Runs `work`. This scope determines how long the operations in `work` wait for disk space or
    /// file descriptors.
    pub(crate) fn run<T>(self, work: impl FnOnce() -> T) -> T {
        struct Restore(Option<Scope>);
        impl Drop for Restore {
            fn drop(&mut self) {
                SCOPE.set(self.0.take());
            }
        }
        let _restore = Restore(SCOPE.replace(Some(self)));
        work()
    }
}

/// Runs `open`. Retries while the process or the system has no free descriptor.
pub(crate) fn patiently<T>(open: impl FnMut() -> io::Result<T>) -> io::Result<T> {
    retry(lacks_descriptor, open)
}

/// Runs `write`. If the disk is full, first frees space from the directory's reserve file, and then
/// waits for space. A thread without a [`Scope`] fails instead. The caller must ensure that `write`
/// can be repeated after a partial write.
pub(crate) fn insist<T>(mut write: impl FnMut() -> io::Result<T>) -> io::Result<T> {
    let in_scope = SCOPE.with_borrow(Option::is_some);
    retry(|error| in_scope && is_full(error), || with_reserve(&mut write))
}

/// Like [`insist`], but fails instead of waiting once the reserve is used up.
pub(crate) fn with_reserve<T>(mut write: impl FnMut() -> io::Result<T>) -> io::Result<T> {
    loop {
        match write() {
            Err(error) if is_full(&error) && SCOPE.with_borrow(spend) => {}
            other => return other,
        }
    }
}

/// Refills the reserve after files were removed.
pub(crate) fn refill() {
    SCOPE.with_borrow(|scope| scope.iter().for_each(|scope| reserve::refill(&scope.dir)));
}

/// True if this thread stopped waiting because the node is stopping. The thread's error then does
/// not mean that the disk has failed.
pub(crate) fn gave_up() -> bool {
    GAVE_UP.get()
}

fn spend(scope: &Option<Scope>) -> bool {
    scope.as_ref().is_some_and(|scope| reserve::spend(&scope.dir, scope.by))
}

fn retry<T>(
    passes: impl Fn(&io::Error) -> bool,
    mut attempt: impl FnMut() -> io::Result<T>,
) -> io::Result<T> {
    let begun = Instant::now();
    let mut told = false;
    loop {
        let error = match attempt() {
            Err(error) if passes(&error) => error,
            other => return other,
        };
        let scope = SCOPE.with_borrow(Clone::clone);
        let stops = scope.as_ref().is_some_and(|scope| scope.stop.load(Ordering::Relaxed));
        if stops || scope.is_none() && begun.elapsed() >= OUTSIDE {
            GAVE_UP.set(stops);
            return Err(error);
        }
        if !std::mem::replace(&mut told, true) {
            log::warn!("a disk operation failed, and will be retried: {error}");
        }
        if scope.is_some_and(|scope| !(scope.waiting)()) {
            return Err(error);
        }
        sleep(PAUSE);
    }
}

fn lacks_descriptor(error: &io::Error) -> bool {
    [Errno::MFILE, Errno::NFILE].iter().any(|it| error.raw_os_error() == Some(it.raw_os_error()))
}

#[cfg(test)]
mod tests {
    use super::*;

    /// An operation that fails `times` times with the error `code`, and then succeeds.
    fn failing(code: Errno, times: u32) -> impl FnMut() -> io::Result<u32> {
        let mut tried = 0;
        move || {
            tried += 1;
            if tried > times { Ok(tried) } else { Err(code.into()) }
        }
    }

    fn scope(stop_after: u32) -> (tempfile::TempDir, Scope) {
        let dir = tempfile::tempdir().unwrap();
        let stop = Arc::new(AtomicBool::new(false));
        let (stops, waits) = (Arc::clone(&stop), std::sync::atomic::AtomicU32::new(1));
        let waiting = move || {
            stops.store(waits.fetch_add(1, Ordering::Relaxed) >= stop_after, Ordering::Relaxed);
            true
        };
        let scope = Scope::new(dir.path(), Use::State, stop, waiting);
        (dir, scope)
    }

    #[test]
    fn descriptors_are_awaited_and_other_errors_are_not() {
        assert_eq!(patiently(failing(Errno::MFILE, 2)).unwrap(), 3);
        assert_eq!(patiently(failing(Errno::NFILE, 1)).unwrap(), 2);
        assert!(patiently(failing(Errno::NOSPC, 1)).is_err());
        assert!(patiently(failing(Errno::IO, 1)).is_err());
    }

    #[test]
    fn space_is_awaited_until_the_node_stops() {
        assert!(insist(failing(Errno::NOSPC, 1)).is_err(), "there is no directory to wait for");
        for full in [Errno::NOSPC, Errno::DQUOT] {
            let (_dir, scope) = scope(3);
            scope.run(|| {
                assert_eq!(insist(failing(full, 2)).unwrap(), 3);
                assert!(insist(failing(Errno::IO, 1)).is_err());
                GAVE_UP.set(false);
                assert!(insist(failing(full, 9)).is_err() && gave_up());
            });
        }
    }
}
