// A model of a network disk, for LD_PRELOAD. It stores 125 MB/s for each process, in the order of the writes. A flush
// waits for all earlier writes, and 1 ms more. While the working directory has the file `slow-disk`, it waits 100 ms.
// Reads that miss the page cache share that queue. The file system's own writes, such as its journal, cost nothing.
#define _GNU_SOURCE
#include <dlfcn.h>
#include <errno.h>
#include <fcntl.h>
#include <stdatomic.h>
#include <stdio.h>
#include <sys/resource.h>
#include <sys/stat.h>
#include <sys/uio.h>
#include <time.h>
#include <unistd.h>

#ifndef FLUSH_NANOS
#define FLUSH_NANOS 1000000
#endif
enum { NANOS_PER_BYTE = 8, SLOW_FLUSH_NANOS = 100000000, SECOND_NANOS = 1000000000 };
// Most smaller reads and writes go to sockets, and an fstat for each would distort the CPU time.
enum { MIN_CHARGED_BYTES = 1024 };
enum { SECTOR_BYTES = 512 };

#define FIND_REAL(name)        \
    static typeof(name) *real; \
    if (!real) real = dlsym(RTLD_NEXT, #name)

static _Atomic long busy_until_nanos;

// Adds work to the disk's queue, and returns the time at which it is done.
static long occupy(long nanos) {
    struct timespec time;
    clock_gettime(CLOCK_MONOTONIC, &time);
    long now = time.tv_sec * SECOND_NANOS + time.tv_nsec, old = busy_until_nanos, end;
    do {
        end = (old > now ? old : now) + nanos;
    } while (!atomic_compare_exchange_weak(&busy_until_nanos, &old, end));
    return end;
}

static void sleep_until(long nanos) {
    struct timespec time = {nanos / SECOND_NANOS, nanos % SECOND_NANOS};
    while (clock_nanosleep(CLOCK_MONOTONIC, TIMER_ABSTIME, &time, NULL) == EINTR) {}
}

static int is_charged(int fd, ssize_t bytes) {
    struct stat file;
    return bytes >= MIN_CHARGED_BYTES && fstat(fd, &file) == 0 && S_ISREG(file.st_mode);
}

static ssize_t charge_write(int fd, ssize_t bytes) {
    if (is_charged(fd, bytes)) occupy(bytes * NANOS_PER_BYTE);
    return bytes;
}

// Only the kernel knows what the page cache lacked. It counts the sectors that each thread has read from the device,
// so this also pays for readahead, and for the thread's smaller reads since the last charge.
static ssize_t charge_read(int fd, ssize_t bytes) {
    static _Thread_local long charged_sectors;
    struct rusage usage;
    if (!is_charged(fd, bytes) || getrusage(RUSAGE_THREAD, &usage) != 0) return bytes;
    long sectors = usage.ru_inblock - charged_sectors;
    charged_sectors = usage.ru_inblock;
    if (sectors > 0) sleep_until(occupy(sectors * SECTOR_BYTES * NANOS_PER_BYTE));
    return bytes;
}

// Each slow flush adds a byte to the file, so that a test can prove that the disk was slow.
static long flush_nanos(void) {
    int marker = open("slow-disk", O_WRONLY | O_APPEND | O_CLOEXEC);
    if (marker < 0) return FLUSH_NANOS;
    dprintf(marker, ".");
    close(marker);
    return SLOW_FLUSH_NANOS;
}

static int flush(int (*real)(int), int fd) {
    long end = occupy(0) + flush_nanos();
    int result = real(fd);
    sleep_until(end);
    return result;
}

ssize_t write(int fd, const void *data, size_t size) {
    FIND_REAL(write);
    return charge_write(fd, real(fd, data, size));
}

ssize_t writev(int fd, const struct iovec *parts, int count) {
    FIND_REAL(writev);
    return charge_write(fd, real(fd, parts, count));
}

ssize_t pwrite64(int fd, const void *data, size_t size, off64_t offset) {
    FIND_REAL(pwrite64);
    return charge_write(fd, real(fd, data, size, offset));
}

ssize_t read(int fd, void *data, size_t size) {
    FIND_REAL(read);
    return charge_read(fd, real(fd, data, size));
}

ssize_t pread64(int fd, void *data, size_t size, off64_t offset) {
    FIND_REAL(pread64);
    return charge_read(fd, real(fd, data, size, offset));
}

int fsync(int fd) {
    FIND_REAL(fsync);
    return flush(real, fd);
}

int fdatasync(int fd) {
    FIND_REAL(fdatasync);
    return flush(real, fd);
}
