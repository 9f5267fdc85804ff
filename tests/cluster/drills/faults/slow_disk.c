/* An LD_PRELOAD library that delays durable writes. The file $SLOW_DISK holds two native ints, which may change
   at any time: the delay in microseconds, and N to delay only every Nth write. A negative delay blocks them. */
#define _GNU_SOURCE
#include <dlfcn.h>
#include <fcntl.h>
#include <stdlib.h>
#include <sys/mman.h>
#include <unistd.h>

#define REAL(name) ({ static typeof(name) *real; real ? real : (real = dlsym(RTLD_NEXT, #name)); })

static volatile int *delay_us;

[[gnu::constructor]] static void map_delay(void) {
    int file = open(getenv("SLOW_DISK"), O_RDONLY);
    delay_us = mmap(nullptr, 2 * sizeof *delay_us, PROT_READ, MAP_SHARED, file, 0);
    if (delay_us == MAP_FAILED) abort();
    close(file);
}

static void wait_for_disk(void) {
    static thread_local unsigned writes;
    int delay, period = delay_us[1];
    if (period && ++writes % period) return;
    while ((delay = *delay_us) < 0) usleep(20000);
    if (delay) usleep(delay);
}

static void wait_if_durable(int file) {
    if (*delay_us && fcntl(file, F_GETFL) & O_DSYNC) wait_for_disk();
}

int fsync(int file) {
    wait_for_disk();
    return REAL(fsync)(file);
}

int fdatasync(int file) {
    wait_for_disk();
    return REAL(fdatasync)(file);
}

ssize_t pwrite(int file, const void *data, size_t size, off_t offset) {
    wait_if_durable(file);
    return REAL(pwrite)(file, data, size, offset);
}

ssize_t pwrite64(int file, const void *data, size_t size, off64_t offset) {
    wait_if_durable(file);
    return REAL(pwrite64)(file, data, size, offset);
}
