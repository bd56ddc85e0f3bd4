/* With LD_PRELOAD, counts the bytes that a process has allocated and not freed. heap.py reads the counter. */
#define _GNU_SOURCE
#include <errno.h>
#include <malloc.h>
#include <stdatomic.h>
#include <stdint.h>
#include <stdlib.h>
#include <sys/mman.h>
#include <unistd.h>

void *__libc_malloc(size_t size);
void *__libc_calloc(size_t count, size_t size);
void *__libc_realloc(void *block, size_t size);
void *__libc_memalign(size_t alignment, size_t size);
void __libc_free(void *block);

/* Other libraries may allocate before the constructor runs. */
static _Atomic int64_t early_bytes;
static _Atomic int64_t *allocated_bytes = &early_bytes;

/* A page of a file on a disk could block all allocations while the kernel writes it. */
__attribute__((constructor)) static void share_counter(void) {
    int file = memfd_create("allocated-bytes", MFD_CLOEXEC);
    if (file < 0 || ftruncate(file, sizeof early_bytes) < 0) abort();
    _Atomic int64_t *shared = mmap(NULL, sizeof early_bytes, PROT_READ | PROT_WRITE, MAP_SHARED, file, 0);
    if (shared == MAP_FAILED) abort();
    *shared = early_bytes;
    allocated_bytes = shared;
}

static void *add_block(void *block) {
    *allocated_bytes += malloc_usable_size(block);
    return block;
}

void *malloc(size_t size) { return add_block(__libc_malloc(size)); }

void *calloc(size_t count, size_t size) { return add_block(__libc_calloc(count, size)); }

int posix_memalign(void **block, size_t alignment, size_t size) {
    *block = add_block(__libc_memalign(alignment, size));
    return *block ? 0 : ENOMEM;
}

void *realloc(void *block, size_t size) {
    int64_t old_size = malloc_usable_size(block);
    void *resized = __libc_realloc(block, size);
    /* After a failure, the old block remains. */
    if (resized || size == 0) *allocated_bytes += (int64_t)malloc_usable_size(resized) - old_size;
    return resized;
}

void free(void *block) {
    *allocated_bytes -= malloc_usable_size(block);
    __libc_free(block);
}
