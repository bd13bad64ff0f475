/* The system calls of a process with their times, for `timeline.py`: reads, writes, waits and fsyncs.
 *
 * At its exit the process writes to the file $TIMELINE/<process id> one line for each call: its name, begin and end in
 * nanoseconds of the monotonic clock, the file descriptor, and the result.
 */
#define _GNU_SOURCE
#include <dlfcn.h>
#include <stdio.h>
#include <stdlib.h>
#include <sys/epoll.h>
#include <sys/socket.h>
#include <sys/uio.h>
#include <time.h>
#include <unistd.h>

#define CALLS_MAX 1000000

struct call {
    const char *name;
    long long began, ended;
    int descriptor;
    long result;
};

static struct call *calls;
static long count;

static long long now(void) {
    struct timespec time;
    clock_gettime(CLOCK_MONOTONIC, &time);
    return time.tv_sec * 1000000000LL + time.tv_nsec;
}

static long noted(const char *name, long long began, int descriptor, long result) {
    long number = calls == NULL ? CALLS_MAX : __sync_fetch_and_add(&count, 1);
    if (number < CALLS_MAX)
        calls[number] = (struct call){name, began, now(), descriptor, result};
    return result;
}

static void save(void) {
    char path[4096];
    snprintf(path, sizeof path, "%s/%d", getenv("TIMELINE"), getpid());
    FILE *file = fopen(path, "w");
    for (long number = 0; file != NULL && number < count && number < CALLS_MAX; number++) {
        struct call *call = &calls[number];
        fprintf(file, "%s %lld %lld %d %ld\n", call->name, call->began, call->ended, call->descriptor, call->result);
    }
    if (file != NULL)
        fclose(file);
}

__attribute__((constructor)) static void begin(void) {
    if (getenv("TIMELINE") != NULL && (calls = calloc(CALLS_MAX, sizeof *calls)) != NULL)
        atexit(save);
}

#define TIMED(kind, type, name, descriptor, parameters, ...)                                                           \
    type name parameters {                                                                                             \
        static type(*real) parameters;                                                                                 \
        if (real == NULL)                                                                                              \
            real = (type(*) parameters)dlsym(RTLD_NEXT, #name);                                                        \
        long long began = now();                                                                                       \
        return noted(kind, began, descriptor, real(__VA_ARGS__));                                                      \
    }

TIMED("read", ssize_t, read, fd, (int fd, void *data, size_t size), fd, data, size)
TIMED("read", ssize_t, recv, fd, (int fd, void *data, size_t size, int flags), fd, data, size, flags)
TIMED("read", ssize_t, recvmsg, fd, (int fd, struct msghdr *message, int flags), fd, message, flags)
TIMED("write", ssize_t, write, fd, (int fd, const void *data, size_t size), fd, data, size)
TIMED("write", ssize_t, send, fd, (int fd, const void *data, size_t size, int flags), fd, data, size, flags)
TIMED("write", ssize_t, writev, fd, (int fd, const struct iovec *parts, int count), fd, parts, count)
TIMED("write", ssize_t, sendmsg, fd, (int fd, const struct msghdr *message, int flags), fd, message, flags)
TIMED("wait", int, epoll_wait, fd, (int fd, struct epoll_event *events, int size, int ms), fd, events, size, ms)
TIMED("wait", int, epoll_pwait, fd,
      (int fd, struct epoll_event *events, int size, int ms, const sigset_t *signals), fd, events, size, ms, signals)
TIMED("fsync", int, fsync, fd, (int fd), fd)
TIMED("fsync", int, fdatasync, fd, (int fd), fd)
