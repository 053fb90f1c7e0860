// Preloaded into servers by lockstep.py. Lets it control their clocks and callgrind, and counts the bytes that they copy.

#define _GNU_SOURCE
#include <dlfcn.h>
#include <errno.h>
#include <fcntl.h>
#include <linux/futex.h>
#include <stdarg.h>
#include <stdint.h>
#include <stdio.h>
#include <stdlib.h>
#include <string.h>
#include <sys/epoll.h>
#include <sys/mman.h>
#include <sys/syscall.h>
#include <time.h>
#include <unistd.h>
#include <valgrind/callgrind.h>

#define NS_PER_S 1000000000
// The least time between two reads of a clock. openraft sleeps if less has passed between two syncs.
#define READ_NS 1000
#define WAITS_MAX 1024
#define REAL(name) \
    static __typeof__(name) *real; \
    if (!real) real = dlsym(RTLD_NEXT, #name)

// The content of the file that all servers share.
static const volatile struct {
    // The times of CLOCK_REALTIME and CLOCK_MONOTONIC in nanoseconds. 0 while the clocks run freely.
    int64_t fixed_ns[2];
    int64_t should_count;
} *shared;
static int64_t is_counting;
// The monotonic time of the last read of a clock.
static int64_t read_ns;
// The threads that wait for a futex with a timeout.
static struct {
    long futex;
    int64_t deadline_ns;
} waits[WAITS_MAX];
// Not atomic, because valgrind runs one thread at a time.
static uint64_t copied_bytes;

static int is_fixed(void) { return shared && shared->fixed_ns[CLOCK_MONOTONIC]; }

static int64_t ns_of(const struct timespec *time) { return time->tv_sec * NS_PER_S + time->tv_nsec; }

static struct timespec time_of(int64_t ns) { return (struct timespec){ns / NS_PER_S, ns % NS_PER_S}; }

static int real_time(clockid_t clock, struct timespec *time) {
    REAL(clock_gettime);
    return real(clock, time);
}

static long real_syscall(long number, const long *words) {
    REAL(syscall);
    return real(number, words[0], words[1], words[2], words[3], words[4], words[5]);
}

static void end_due_waits(void) {
    static int64_t checked_ns;
    if (checked_ns == shared->fixed_ns[CLOCK_MONOTONIC]) return;
    checked_ns = shared->fixed_ns[CLOCK_MONOTONIC];
    for (int place = 0; place < WAITS_MAX; place++)
        if (waits[place].futex && waits[place].deadline_ns <= checked_ns)
            real_syscall(SYS_futex, (long[6]){waits[place].futex, FUTEX_WAKE_PRIVATE, INT32_MAX});
}

static void switch_counting(void) {
    is_counting = !is_counting;
    if (is_counting) {
        CALLGRIND_START_INSTRUMENTATION;
        CALLGRIND_ZERO_STATS;
        copied_bytes = 0;
    } else {
        char title[40];
        snprintf(title, sizeof title, "copied_bytes=%llu", (unsigned long long)copied_bytes);
        CALLGRIND_DUMP_STATS_AT(title);
    }
}

// A server reads the clock whenever it continues.
int clock_gettime(clockid_t clock, struct timespec *time) {
    if (!is_fixed() || (clock != CLOCK_REALTIME && clock != CLOCK_MONOTONIC)) return real_time(clock, time);
    int64_t fixed_ns = shared->fixed_ns[CLOCK_MONOTONIC];
    read_ns = read_ns + READ_NS > fixed_ns ? read_ns + READ_NS : fixed_ns;
    *time = time_of(shared->fixed_ns[clock] + read_ns - fixed_ns);
    if (is_counting != shared->should_count) switch_counting();
    end_due_waits();
    return 0;
}

// A fixed clock moves only while the process is stopped, and the wait ends when it continues.
int epoll_wait(int epoll, struct epoll_event *events, int count, int timeout_ms) {
    REAL(epoll_wait);
    return real(epoll, events, count, is_fixed() && timeout_ms > 0 ? -1 : timeout_ms);
}

// Waits for a futex until a time of the fixed clock.
static long wait_until(long *words, int64_t deadline_ns) {
    if (shared->fixed_ns[CLOCK_MONOTONIC] < deadline_ns) {
        int place = 0;
        while (!__sync_bool_compare_and_swap(&waits[place].futex, 0, words[0]))
            if (++place == WAITS_MAX) abort();
        waits[place].deadline_ns = deadline_ns;
        words[3] = 0;
        long result = real_syscall(SYS_futex, words);
        waits[place].futex = 0;
        if (shared->fixed_ns[CLOCK_MONOTONIC] < deadline_ns) return result;
    }
    errno = ETIMEDOUT;
    return -1;
}

long syscall(long number, ...) {
    long words[6];
    va_list list;
    va_start(list, number);
    for (int index = 0; index < 6; index++) words[index] = va_arg(list, long);
    va_end(list);
    int operation = words[1] & FUTEX_CMD_MASK;
    int is_wait = number == SYS_futex && (operation == FUTEX_WAIT || operation == FUTEX_WAIT_BITSET);
    const struct timespec *time = (void *)words[3];
    if (!is_wait || !time || !is_fixed()) return real_syscall(number, words);
    int64_t from_ns = operation == FUTEX_WAIT ? shared->fixed_ns[CLOCK_MONOTONIC] : 0;
    return wait_until(words, from_ns + ns_of(time));
}

int clock_nanosleep(clockid_t clock, int flags, const struct timespec *time, struct timespec *left) {
    REAL(clock_nanosleep);
    if (!is_fixed()) return real(clock, flags, time, left);
    int64_t deadline_ns = (flags & TIMER_ABSTIME ? 0 : shared->fixed_ns[CLOCK_MONOTONIC]) + ns_of(time);
    uint32_t futex = 0;
    while (shared->fixed_ns[CLOCK_MONOTONIC] < deadline_ns)
        wait_until((long[6]){(long)&futex, FUTEX_WAIT_PRIVATE}, deadline_ns);
    return 0;
}

int nanosleep(const struct timespec *time, struct timespec *left) {
    int error = clock_nanosleep(CLOCK_MONOTONIC, 0, time, left);
    if (error) errno = error;
    return error ? -1 : 0;
}

void *memmove(void *to, const void *from, size_t bytes) {
    REAL(memmove);
    copied_bytes += bytes;
    return real(to, from, bytes);
}

void *memcpy(void *to, const void *from, size_t bytes) __attribute__((alias("memmove")));

__attribute__((constructor)) static void start(void) {
    void *file = mmap(NULL, sizeof *shared, PROT_READ, MAP_SHARED, open(getenv("LOCKSTEP_FILE"), O_RDONLY | O_CLOEXEC), 0);
    if (file == MAP_FAILED) abort();
    shared = file;
    // Workers keep their own clocks.
    if (strcmp(program_invocation_name, getenv("LOCKSTEP_PROGRAM")) == 0) unsetenv("LD_PRELOAD");
}
