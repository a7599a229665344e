// A preloaded library that slows all clocks of a node by SLOWDOWN, to match the node's speed under callgrind.
//
// The file SLOW_CLOCK_FILE has two counts of nanoseconds: the wall clock and the monotonic clock at which the slowdown
// begins. They are 0 until then. libfaketime would add many instructions to each reading of a clock.

#define _GNU_SOURCE
#include <dlfcn.h>
#include <fcntl.h>
#include <linux/futex.h>
#include <stdint.h>
#include <stdlib.h>
#include <sys/epoll.h>
#include <sys/mman.h>
#include <sys/syscall.h>
#include <time.h>

#define SECOND 1000000000

static const volatile int64_t *begins;
static long (*real_syscall)(long, ...);

static int is_slow(void) { return begins && begins[CLOCK_MONOTONIC]; }
static int64_t to_nanos(const struct timespec *time) { return time->tv_sec * SECOND + time->tv_nsec; }
static struct timespec from_nanos(int64_t nanos) { return (struct timespec){nanos / SECOND, nanos % SECOND}; }

__attribute__((constructor)) static void map_file(void) {
    begins = mmap(NULL, 2 * sizeof *begins, PROT_READ, MAP_SHARED, open(SLOW_CLOCK_FILE, O_RDONLY | O_CLOEXEC), 0);
    if (begins == MAP_FAILED) abort();
}

// Rust's standard library waits until an absolute time of the monotonic clock.
long syscall(long number, long a, long b, long c, long d, long e, long f) {
    struct timespec deadline;
    if (!real_syscall) real_syscall = dlsym(RTLD_NEXT, "syscall");
    if (number == SYS_futex && (b & ~FUTEX_PRIVATE_FLAG) == FUTEX_WAIT_BITSET && d && is_slow()) {
        int64_t begin = begins[CLOCK_MONOTONIC];
        deadline = from_nanos(begin + (to_nanos((struct timespec *)d) - begin) * SLOWDOWN);
        d = (long)&deadline;
    }
    return real_syscall(number, a, b, c, d, e, f);
}

int clock_gettime(clockid_t clock, struct timespec *time) {
    int result = syscall(SYS_clock_gettime, clock, (long)time, 0, 0, 0, 0);
    if (result == 0 && (clock == CLOCK_REALTIME || clock == CLOCK_MONOTONIC) && is_slow()) {
        int64_t elapsed = to_nanos(time) - begins[clock];
        if (elapsed > 0) *time = from_nanos(begins[clock] + elapsed / SLOWDOWN);
    }
    return result;
}

int epoll_wait(int epoll, struct epoll_event *events, int events_max, int timeout_ms) {
    if (timeout_ms > 0 && timeout_ms < INT32_MAX / SLOWDOWN && is_slow()) timeout_ms *= SLOWDOWN;
    return epoll_pwait(epoll, events, events_max, timeout_ms, NULL);
}
