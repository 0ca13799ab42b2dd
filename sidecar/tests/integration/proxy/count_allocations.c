/* For LD_PRELOAD: counts allocations and their bytes in the file $ALLOCATION_COUNTS, as two 64-bit numbers. */
#include <fcntl.h>
#include <stdatomic.h>
#include <stdint.h>
#include <stdlib.h>
#include <sys/mman.h>

void *__libc_malloc(size_t size);
void *__libc_calloc(size_t items, size_t size);
void *__libc_realloc(void *block, size_t size);

static struct {
  _Atomic uint64_t allocations;
  _Atomic uint64_t bytes;
} *counts;

__attribute__((constructor)) static void map_file(void) {
  int file = open(getenv("ALLOCATION_COUNTS"), O_RDWR | O_CLOEXEC);
  counts = mmap(NULL, sizeof *counts, PROT_READ | PROT_WRITE, MAP_SHARED, file, 0);
  if (counts == MAP_FAILED) {
    abort();
  }
}

static void count(size_t bytes) {
  if (counts) {
    atomic_fetch_add(&counts->allocations, 1);
    atomic_fetch_add(&counts->bytes, bytes);
  }
}

void *malloc(size_t size) {
  count(size);
  return __libc_malloc(size);
}

void *calloc(size_t items, size_t size) {
  count(items * size);
  return __libc_calloc(items, size);
}

void *realloc(void *block, size_t size) {
  count(size);
  return __libc_realloc(block, size);
}
