// A library for LD_PRELOAD that shifts the wall clock. The target of the symbolic link $CLOCK_OFFSET_LINK is the number of
// hours. Time namespaces cannot shift that clock, and libfaketime deadlocks with jemalloc.

#include <stdlib.h>
#include <sys/syscall.h>
#include <time.h>
#include <unistd.h>

int clock_gettime(clockid_t clock, struct timespec *time) {
    int result = syscall(SYS_clock_gettime, clock, time);
    const char *link = getenv("CLOCK_OFFSET_LINK");
    char hours[16] = {0};
    if (result == 0 && clock == CLOCK_REALTIME && link && readlink(link, hours, sizeof hours - 1) > 0) {
        time->tv_sec += atol(hours) * 3600;
    }
    return result;
}
