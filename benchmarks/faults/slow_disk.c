/* A slower disk for any benchmark: each fsync takes FSYNC_US microseconds more, and each pread PREAD_US.
 * RocksDB reads its tables and blob files with pread, so that is a disk without a page cache.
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

static ssize_t (*real_pread)(int, void *, size_t, off64_t);
static useconds_t pread_us;

__attribute__((constructor)) static void prepare(void) {
    const char *delay_us = getenv("PREAD_US");
    real_pread = (ssize_t (*)(int, void *, size_t, off64_t))dlsym(RTLD_NEXT, "pread64");
    pread_us = delay_us != NULL ? (useconds_t)atoi(delay_us) : 0;
}

ssize_t pread64(int descriptor, void *buffer, size_t count, off64_t offset) {
    if (pread_us != 0)
        usleep(pread_us);
    return real_pread(descriptor, buffer, count, offset);
}

ssize_t pread(int descriptor, void *buffer, size_t count, off_t offset) {
    return pread64(descriptor, buffer, count, offset);
}
