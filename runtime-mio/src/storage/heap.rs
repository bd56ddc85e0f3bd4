//! Returns the memory of a replaced state, and of the buffers that have loaded a new one.

use std::sync::atomic::{AtomicBool, Ordering};

static IS_TRIM_ENABLED: AtomicBool = AtomicBool::new(false);

/// Lets the nodes of this process trim its heap. That blocks the allocations of all threads for a
/// time that grows with the heap, so only the program that owns the process may decide it.
#[doc(hidden)]
pub fn enable_heap_trim() {
    IS_TRIM_ENABLED.store(true, Ordering::Relaxed);
}

/// Returns the allocator's free pages to the system. By itself, glibc returns only those at the end
/// of a heap. This visits all free blocks, so call it only after a whole state was dropped or loaded.
pub(crate) fn trim_heap() {
    if IS_TRIM_ENABLED.load(Ordering::Relaxed) {
        #[cfg(all(target_os = "linux", target_env = "gnu"))]
        #[allow(
            unsafe_code,
            reason = "the standard library has no access to the allocator's heaps"
        )]
        // SAFETY: The function has no preconditions, and takes the allocator's locks.
        unsafe {
            libc::malloc_trim(0);
        }
    }
}
