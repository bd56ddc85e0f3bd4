//! Tunes glibc's allocator, so that unused tables of the database library sled take no memory.
//!
//! When sled opens its first database, it allocates about 40 zeroed tables of 512 KiB that it never
//! uses. In the heap, these tables would occupy memory, because the heap consists of huge pages. If
//! each table has its own mapping, the kernel provides no memory until the table is used.
#![allow(unsafe_code)]

#[cfg(all(target_os = "linux", target_env = "gnu"))]
pub(crate) use glibc::with_large_buffers_apart;

#[cfg(not(all(target_os = "linux", target_env = "gnu")))]
pub(crate) fn with_large_buffers_apart<T>(open: impl FnOnce() -> T) -> T {
    open()
}

#[cfg(all(target_os = "linux", target_env = "gnu"))]
mod glibc {
    use std::alloc::{GlobalAlloc, Layout, System};
    use std::sync::atomic::{AtomicBool, Ordering};

    /// Size of sled's tables in bytes.
    const TABLE: usize = 512 << 10;
    /// After the databases are open, buffers of at least this size get their own mapping. The limit
    /// is higher than [`TABLE`], because a separate mapping for each large value would be slow.
    /// Without `mallopt`, glibc would raise the limit to a similar size by itself.
    const LATER: usize = 8 << 20;

    /// Number of tables that fill the free space of a new heap.
    const ATTEMPTS: usize = 5;

    static OPENING: AtomicBool = AtomicBool::new(false);

    #[global_allocator]
    static ALLOCATOR: Allocator = Allocator;

    /// Calls `open`, which opens the databases. During this call, large zeroed buffers take no
    /// memory until they are used.
    pub(crate) fn with_large_buffers_apart<T>(open: impl FnOnce() -> T) -> T {
        set(libc::M_MMAP_THRESHOLD, TABLE);
        OPENING.store(true, Ordering::Relaxed);
        let opened = open();
        OPENING.store(false, Ordering::Relaxed);
        set(libc::M_MMAP_THRESHOLD, LATER);
        set(libc::M_TRIM_THRESHOLD, 2 * LATER);
        opened
    }

    fn set(parameter: libc::c_int, value: usize) {
        // SAFETY: `mallopt` takes two numbers, may be called at any time, and only changes where
        // later buffers are allocated.
        let _ = unsafe { libc::mallopt(parameter, value as libc::c_int) };
    }

    /// The system's allocator, with one addition: it keeps sled's tables out of the heap.
    struct Allocator;

    // SAFETY: all buffers come from `System`, with the layout that the caller has passed.
    unsafe impl GlobalAlloc for Allocator {
        unsafe fn alloc(&self, layout: Layout) -> *mut u8 {
            unsafe { System.alloc(layout) }
        }

        unsafe fn dealloc(&self, start: *mut u8, layout: Layout) {
            unsafe { System.dealloc(start, layout) }
        }

        unsafe fn realloc(&self, start: *mut u8, layout: Layout, size: usize) -> *mut u8 {
            unsafe { System.realloc(start, layout, size) }
        }

        unsafe fn alloc_zeroed(&self, layout: Layout) -> *mut u8 {
            let is_table = layout.size() >= TABLE && OPENING.load(Ordering::Relaxed);
            unsafe { zeroed_apart(layout, if is_table { ATTEMPTS } else { 0 }) }
        }
    }

    /// Allocates a zeroed buffer. glibc creates a mapping only if the heap has no room, so this
    /// function fills the heap with up to `attempts` buffers, and frees them afterwards.
    ///
    /// # Safety
    /// The size of `layout` must not be zero.
    unsafe fn zeroed_apart(layout: Layout, attempts: usize) -> *mut u8 {
        let start = unsafe { System.alloc_zeroed(layout) };
        if attempts == 0 || start.is_null() {
            return start;
        }
        // SAFETY: `sbrk(0)` only returns the end of the heap.
        if start >= unsafe { libc::sbrk(0) }.cast() {
            // Without this advice, the kernel would soon replace the used page with a huge one.
            // SAFETY: `sysconf` only reads a setting of the system.
            let page = unsafe { libc::sysconf(libc::_SC_PAGESIZE) }.max(1) as usize;
            let header = start.addr() % page;
            let (first, length) = (start.wrapping_sub(header).cast(), header + layout.size());
            // SAFETY: the advice does not change the content of any memory.
            unsafe { libc::madvise(first, length, libc::MADV_NOHUGEPAGE) };
            return start;
        }
        let apart = unsafe { zeroed_apart(layout, attempts - 1) };
        unsafe { System.dealloc(start, layout) };
        apart
    }
}
