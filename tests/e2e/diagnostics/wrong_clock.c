// A library for LD_PRELOAD that shifts the wall clock of one process by $CLOCK_OFFSET_HOURS. Time namespaces cannot
// shift that clock, and libfaketime deadlocks with jemalloc.

#include <stdlib.h>
#include <sys/syscall.h>
#include <time.h>
#include <unistd.h>

int clock_gettime(clockid_t clock, struct timespec *time) {
    int result = syscall(SYS_clock_gettime, clock, time);
    const char *hours = getenv("CLOCK_OFFSET_HOURS");
    if (result == 0 && clock == CLOCK_REALTIME && hours) {
        time->tv_sec += atol(hours) * 3600;
    }
    return result;
}
