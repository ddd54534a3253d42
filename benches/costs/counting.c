/* Counts what a process allocates and copies. `benches/costs/budget.py` builds it and loads it into all processes of a cluster
 * by LD_PRELOAD. The counts are in a file that is mapped, since nodes may end without notice. */

#define _GNU_SOURCE
#include <dlfcn.h>
#include <fcntl.h>
#include <pthread.h>
#include <stdio.h>
#include <stdlib.h>
#include <sys/mman.h>
#include <unistd.h>

/* Shorter copies cost less than to count them. */
#define COPY_COUNTED 64

struct counts {
    unsigned long allocations, allocated, copies, copied;
};

static struct counts nowhere;
static struct counts *counts = &nowhere;

extern void *__libc_malloc(size_t);
extern void *__libc_calloc(size_t, size_t);
extern void *__libc_realloc(void *, size_t);
static void *(*move)(void *, const void *, size_t);

static void add(unsigned long *number, unsigned long *bytes, size_t size) {
    __atomic_fetch_add(number, 1, __ATOMIC_RELAXED);
    __atomic_fetch_add(bytes, size, __ATOMIC_RELAXED);
}

static void begin(void) {
    char path[4096];
    const char *folder = getenv("BUDGET_COUNTS");
    counts = &nowhere;
    if (!folder) return;
    snprintf(path, sizeof path, "%s/%d", folder, (int)getpid());
    int file = open(path, O_RDWR | O_CREAT | O_CLOEXEC, 0600);
    if (file < 0 || ftruncate(file, sizeof *counts)) return;
    void *mapped = mmap(NULL, sizeof *counts, PROT_READ | PROT_WRITE, MAP_SHARED, file, 0);
    if (mapped != MAP_FAILED) counts = mapped;
    close(file);
}

__attribute__((constructor)) static void load(void) {
    begin();
    pthread_atfork(NULL, NULL, begin);
}

void *malloc(size_t size) {
    add(&counts->allocations, &counts->allocated, size);
    return __libc_malloc(size);
}

void *calloc(size_t number, size_t size) {
    add(&counts->allocations, &counts->allocated, number * size);
    return __libc_calloc(number, size);
}

void *realloc(void *old, size_t size) {
    add(&counts->allocations, &counts->allocated, size);
    return __libc_realloc(old, size);
}

void *memmove(void *to, const void *from, size_t size) {
    if (!move) move = dlsym(RTLD_NEXT, "memmove");
    if (size >= COPY_COUNTED) add(&counts->copies, &counts->copied, size);
    return move(to, from, size);
}

void *memcpy(void *to, const void *from, size_t size) {
    return memmove(to, from, size);
}
