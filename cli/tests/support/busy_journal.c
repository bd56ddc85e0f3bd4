// For LD_PRELOAD. Each large write of the journal's thread takes twice as long as the pause before it, so large values
// saturate the journal on a machine of any speed. Shortly after a large write of the history, it takes much longer.
#define _GNU_SOURCE
#include <stdatomic.h>
#include <string.h>
#include <sys/prctl.h>
#include <sys/syscall.h>
#include <time.h>
#include <unistd.h>

enum { MIN_LARGE_BYTES = 128 << 10, MAX_PAUSE_MICROS = 200000 };

static long now_micros(void) {
    struct timespec time;
    clock_gettime(CLOCK_MONOTONIC, &time);
    return time.tv_sec * 1000000 + time.tv_nsec / 1000;
}

static _Atomic long history_written_at;

static int is_large_write_of(const char *name, size_t size) {
    char thread[16] = "";
    prctl(PR_GET_NAME, thread);
    return size >= MIN_LARGE_BYTES && strcmp(thread, name) == 0;
}

ssize_t write(int fd, const void *data, size_t size) {
    if (is_large_write_of("history", size)) history_written_at = now_micros();
    return syscall(SYS_write, fd, data, size);
}

ssize_t pwrite64(int fd, const void *data, size_t size, off64_t offset) {
    static long resumed_at;
    if (is_large_write_of("journal", size)) {
        long pause = now_micros() - resumed_at;
        long factor = history_written_at > resumed_at - MAX_PAUSE_MICROS ? 8 : 2;
        usleep(factor * (pause < MAX_PAUSE_MICROS ? pause : MAX_PAUSE_MICROS));
        resumed_at = now_micros();
    }
    return syscall(SYS_pwrite64, fd, data, size, offset);
}
