// A model of a network disk, for LD_PRELOAD. It stores 125 MB/s for each process, in the order of the writes. A flush
// waits for all earlier writes, and 1 ms more. While the working directory has the file `slow-disk`, it waits 100 ms.
#define _GNU_SOURCE
#include <dlfcn.h>
#include <errno.h>
#include <fcntl.h>
#include <stdatomic.h>
#include <stdio.h>
#include <sys/stat.h>
#include <sys/uio.h>
#include <time.h>
#include <unistd.h>

#ifndef FLUSH_NANOS
#define FLUSH_NANOS 1000000
#endif
enum { NANOS_PER_BYTE = 8, SLOW_FLUSH_NANOS = 100000000, SECOND_NANOS = 1000000000 };
// Most smaller writes go to sockets, and an fstat for each would distort the CPU time.
enum { MIN_CHARGED_BYTES = 1024 };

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

static ssize_t charge(int fd, ssize_t bytes) {
    struct stat file;
    if (bytes >= MIN_CHARGED_BYTES && fstat(fd, &file) == 0 && S_ISREG(file.st_mode)) occupy(bytes * NANOS_PER_BYTE);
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
    struct timespec time = {end / SECOND_NANOS, end % SECOND_NANOS};
    while (clock_nanosleep(CLOCK_MONOTONIC, TIMER_ABSTIME, &time, NULL) == EINTR) {}
    return result;
}

ssize_t write(int fd, const void *data, size_t size) {
    FIND_REAL(write);
    return charge(fd, real(fd, data, size));
}

ssize_t writev(int fd, const struct iovec *parts, int count) {
    FIND_REAL(writev);
    return charge(fd, real(fd, parts, count));
}

ssize_t pwrite64(int fd, const void *data, size_t size, off64_t offset) {
    FIND_REAL(pwrite64);
    return charge(fd, real(fd, data, size, offset));
}

int fsync(int fd) {
    FIND_REAL(fsync);
    return flush(real, fd);
}

int fdatasync(int fd) {
    FIND_REAL(fdatasync);
    return flush(real, fd);
}
