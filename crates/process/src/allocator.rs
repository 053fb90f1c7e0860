//! The allocator mimalloc, and its options.
//!
//! Servers need many small allocations, which are often freed by another thread. With glibc's allocator, they keep several
//! times the memory that they use. With mimalloc's defaults, a region node still keeps up to three times as much, because
//! its many threads for blocking work rarely collect what others have freed.

#![allow(unsafe_code)]

use std::ffi::{c_int, c_long};

#[global_allocator]
static ALLOCATOR: mimalloc::MiMalloc = mimalloc::MiMalloc;

/// Numbers in `mi_option_t` of mimalloc 3, for which its crates have no names.
const PURGE_DELAY: c_int = 15;
const GENERIC_COLLECT: c_int = 34;

unsafe extern "C" {
    safe fn mi_version() -> c_int;
    fn mi_option_set_default(option: c_int, value: c_long);
}

/// Lets the allocator return unused memory ten times sooner. Its variables `MIMALLOC_*` take precedence.
pub(crate) fn return_memory_sooner() {
    // A program's own manifest can select another major version.
    if mi_version() / 10_000 != 3 {
        return;
    }
    // SAFETY: each call stores one word, which other threads only read. Both its old and its new value are valid.
    unsafe {
        // Milliseconds until free pages go back to the system.
        mi_option_set_default(PURGE_DELAY, 100);
        // Slow allocations of a thread between its collections.
        mi_option_set_default(GENERIC_COLLECT, 1_000);
    }
}
