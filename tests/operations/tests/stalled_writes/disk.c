/* While the file `stall` exists, each write to a file whose name begins with `disk.` hangs. */
#define _GNU_SOURCE
#include <stdio.h>
#include <string.h>
#include <sys/syscall.h>
#include <unistd.h>

static void hang(int fd) {
    char link[32], path[4096] = "";
    snprintf(link, sizeof link, "/proc/self/fd/%d", fd);
    if (readlink(link, path, sizeof path - 1) > 0 && strstr(path, "/disk."))
        while (access("stall", F_OK) == 0) usleep(10000);
}

ssize_t write(int fd, const void *bytes, size_t count) {
    hang(fd);
    return syscall(SYS_write, fd, bytes, count);
}

ssize_t pwrite64(int fd, const void *bytes, size_t count, off64_t offset) {
    hang(fd);
    return syscall(SYS_pwrite64, fd, bytes, count, offset);
}
