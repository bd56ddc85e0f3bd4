/* With LD_PRELOAD, makes each flush take 300 ms longer. */
#include <sys/syscall.h>
#include <unistd.h>

#define DELAY_MICROSECONDS 300000

int fsync(int fd) {
    usleep(DELAY_MICROSECONDS);
    return (int)syscall(SYS_fsync, fd);
}

int fdatasync(int fd) {
    usleep(DELAY_MICROSECONDS);
    return (int)syscall(SYS_fdatasync, fd);
}
