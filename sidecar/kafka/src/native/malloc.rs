//! glibc allocator controls. They affect the whole process, including librdkafka.

use std::ffi::c_int;

#[cfg(target_env = "gnu")]
unsafe extern "C" {
    fn malloc_trim(pad: usize) -> c_int;
    fn mallopt(param: c_int, value: c_int) -> c_int;
}

/// From glibc's `malloc.h`: the largest block size that uses fastbins.
#[cfg(target_env = "gnu")]
const M_MXFAST: c_int = 1;
/// From glibc's `malloc.h`: the free space at a heap's top above which the heap shrinks.
#[cfg(target_env = "gnu")]
const M_TRIM_THRESHOLD: c_int = -1;
/// From glibc's `malloc.h`: the block size from which each block gets its own mapping.
#[cfg(target_env = "gnu")]
const M_MMAP_THRESHOLD: c_int = -3;
/// From glibc's `malloc.h`: the maximum number of arenas.
#[cfg(target_env = "gnu")]
const M_ARENA_MAX: c_int = -8;

/// Returns free pages to the kernel. By itself glibc trims only the top of each heap, so memory from a load
/// spike would never be released.
#[cfg(target_env = "gnu")]
pub(crate) fn trim() {
    // SAFETY: the function takes no pointers and is thread-safe.
    unsafe { malloc_trim(0) };
}

/// Disables fastbins. Every large allocation consolidates them, which accounts for a fifth of the cost of
/// sequential requests that each allocate a buffer. The per-thread cache serves the same purpose and stays
/// enabled.
#[cfg(target_env = "gnu")]
pub(crate) fn disable_fastbins() {
    // SAFETY: the function takes no pointers and is thread-safe.
    unsafe { mallopt(M_MXFAST, 0) };
}

/// Limits threads started from now on to one shared arena. By default glibc creates up to several arenas per
/// core, and their fragmentation adds up.
#[cfg(target_env = "gnu")]
pub(crate) fn use_single_arena() {
    // SAFETY: the function takes no pointers and is thread-safe.
    unsafe { mallopt(M_ARENA_MAX, 1) };
}

/// Keeps the threshold for separate mappings at glibc's initial value. By default it rises to the largest block that was
/// freed, and such blocks then fragment every arena.
#[cfg(target_env = "gnu")]
pub(crate) fn map_large_blocks() {
    // The other threshold no longer rises either, and at its initial value a busy heap would keep shrinking and growing.
    for (parameter, bytes) in [(M_MMAP_THRESHOLD, 128 << 10), (M_TRIM_THRESHOLD, 2 << 20)] {
        // SAFETY: the function takes no pointers and is thread-safe.
        unsafe { mallopt(parameter, bytes) };
    }
}

/// Other C libraries do not have these controls.
#[cfg(not(target_env = "gnu"))]
pub(crate) fn trim() {}

#[cfg(not(target_env = "gnu"))]
pub(crate) fn use_single_arena() {}

#[cfg(not(target_env = "gnu"))]
pub(crate) fn disable_fastbins() {}

#[cfg(not(target_env = "gnu"))]
pub(crate) fn map_large_blocks() {}
