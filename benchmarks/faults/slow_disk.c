/* A slower disk for any benchmark: each fsync takes FSYNC_US microseconds more.
 *
 * cc -shared -fPIC -o slow_disk.so benchmarks/faults/slow_disk.c -ldl
 * FSYNC_US=800 LD_PRELOAD=$PWD/slow_disk.so python benchmarks one_datacenter --op put
 *
 * It has no effect on a nats-server, which calls the kernel without the C library.
 */
#define _GNU_SOURCE
#include <dlfcn.h>
#include <stdlib.h>
#include <unistd.h>

static int slowly(const char *name, int descriptor) {
    int (*sync)(int) = (int (*)(int))dlsym(RTLD_NEXT, name);
    const char *delay_us = getenv("FSYNC_US");
    int result = sync(descriptor);
    if (delay_us != NULL)
        usleep((useconds_t)atoi(delay_us));
    return result;
}

int fsync(int descriptor) { return slowly("fsync", descriptor); }
int fdatasync(int descriptor) { return slowly("fdatasync", descriptor); }
