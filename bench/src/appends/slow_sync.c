// With LD_PRELOAD, each successful sync takes 1 ms longer.
#define _GNU_SOURCE
#include <sys/syscall.h>
#include <unistd.h>

static int slowly(long call, int file) {
    int result = (int)syscall(call, file);
    if (result == 0) usleep(1000);
    return result;
}

int fsync(int file) { return slowly(SYS_fsync, file); }

int fdatasync(int file) { return slowly(SYS_fdatasync, file); }
