/* With LD_PRELOAD, blocks each flush while the working directory has the file `stall`. */
#include <sys/syscall.h>
#include <unistd.h>

#define POLL_MICROSECONDS 10000

static int flush(long call, int fd) {
    while (access("stall", F_OK) == 0) usleep(POLL_MICROSECONDS);
    return (int)syscall(call, fd);
}

int fsync(int fd) { return flush(SYS_fsync, fd); }

int fdatasync(int fd) { return flush(SYS_fdatasync, fd); }
