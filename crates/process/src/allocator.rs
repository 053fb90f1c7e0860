//! The allocator mimalloc, and its options.
//!
//! Servers need many small allocations, which are often freed by another thread. With glibc's allocator, they keep several
//! times the memory that they use. With mimalloc's defaults, a region node still keeps up to three times as much, because
//! its threads for blocking work rarely collect what others have freed.

#![allow(unsafe_code)]

use std::{
    ffi::{c_int, c_long},
    sync::Once,
    time::Duration,
};

#[global_allocator]
static ALLOCATOR: mimalloc::MiMalloc = mimalloc::MiMalloc;

/// Numbers in `mi_option_t` of mimalloc 3, for which its crates have no names.
const PURGE_DELAY: c_int = 15;
const GENERIC_COLLECT: c_int = 34;
const PAGE_MAX_RECLAIM: c_int = 41;
/// Interval between two forced purges.
const PURGE_EVERY: Duration = Duration::from_secs(1);

unsafe extern "C" {
    safe fn mi_version() -> c_int;
    safe fn mi_thread_init();
    safe fn mi_collect(force: bool);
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
        // A thread gives up a page when it is full, and reclaims it when it frees a block in it. With this limit, it does
        // not reclaim if it owns more than four pages of that size class, so any thread can reuse the page. By default,
        // the process's memory approaches the sum of all threads' peaks.
        mi_option_set_default(PAGE_MAX_RECLAIM, 4);
    }
    static PURGER: Once = Once::new();
    // The server works without this thread.
    PURGER.call_once(|| drop(std::thread::Builder::new().name("purger".to_owned()).spawn(purge_regularly)));
}

/// Returns free pages to the system. Never returns.
///
/// mimalloc 3.3 purges only during allocator calls, and a race can stop its purges permanently: a thread that finds nothing to
/// purge clears the process's timer, although another thread has just set an arena's timer. The process's timer is not set again
/// until a forced purge clears the arena's timer.
fn purge_regularly() {
    mi_thread_init();
    loop {
        std::thread::sleep(PURGE_EVERY);
        mi_collect(true);
    }
}

#[cfg(all(test, target_os = "linux"))]
mod tests {
    use super::*;
    use afdg_runtime::resident_bytes;
    use std::ffi::{CStr, c_char, c_void};

    unsafe extern "C" {
        fn mi_options_print_out(out: unsafe extern "C" fn(*const c_char, *mut c_void), text: *mut c_void);
    }

    #[test]
    fn the_numbers_of_options_are_those_of_this_mimalloc() {
        unsafe extern "C" fn append(line: *const c_char, text: *mut c_void) {
            // SAFETY: mimalloc passes a terminated string, and the pointer that it was given.
            unsafe { (*text.cast::<String>()).push_str(&CStr::from_ptr(line).to_string_lossy()) }
        }
        return_memory_sooner();
        let mut text = String::new();
        // SAFETY: `text` outlives the call.
        unsafe { mi_options_print_out(append, (&raw mut text).cast()) };
        for option in ["'purge_delay': 100 ", "'generic_collect': 1000 ", "'page_max_reclaim': 4 "] {
            assert!(text.contains(option), "{option} is not in {text}");
        }
    }

    #[test]
    fn freed_memory_returns_although_no_thread_triggers_a_purge() {
        const BYTES: usize = 256 << 20;
        return_memory_sooner();
        let block = std::hint::black_box(vec![1_u8; BYTES]);
        let wanted = resident_bytes("self") - BYTES as u64 / 2;
        drop(block);
        let has_returned = |_| {
            std::thread::sleep(PURGE_EVERY);
            resident_bytes("self") < wanted
        };
        assert!((0..20).any(has_returned));
    }
}
