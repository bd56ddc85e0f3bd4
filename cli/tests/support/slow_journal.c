// For LD_PRELOAD. While the working directory has the file `slow`, each write of the journal's thread takes 100 ms. While
// it has the file `held`, no such write begins, so killing the node loses them as a power cut would.
// While it has the file `slow-flushes`, each flush of that thread takes two seconds.
// While it has the file `history-held`, no write of the recorder's thread begins.
#define _GNU_SOURCE
#include <string.h>
#include <sys/prctl.h>
#include <sys/syscall.h>
#include <unistd.h>

ssize_t pwrite64(int fd, const void *data, size_t size, off64_t offset) {
    char thread[16] = "";
    prctl(PR_GET_NAME, thread);
    if (strcmp(thread, "journal") == 0) {
        if (access("slow", F_OK) == 0) usleep(100000);
        while (access("held", F_OK) == 0) usleep(10000);
    }
    return syscall(SYS_pwrite64, fd, data, size, offset);
}

ssize_t write(int fd, const void *data, size_t size) {
    char thread[16] = "";
    prctl(PR_GET_NAME, thread);
    while (strcmp(thread, "history") == 0 && access("history-held", F_OK) == 0) usleep(10000);
    return syscall(SYS_write, fd, data, size);
}

int fsync(int fd) {
    char thread[16] = "";
    prctl(PR_GET_NAME, thread);
    if (strcmp(thread, "journal") == 0 && access("slow-flushes", F_OK) == 0) sleep(2);
    return syscall(SYS_fsync, fd);
}

int fdatasync(int fd) { return fsync(fd); }
