//! The allocator mimalloc, and its options.
//!
//! Servers need many small allocations, which are often freed by another thread. With glibc's allocator, they keep several
//! times the memory that they use. With mimalloc's defaults, a region node still keeps up to three times as much, because
//! its threads for blocking work rarely collect what others have freed.

#![allow(unsafe_code)]

mod spare;

use mimalloc::MiMalloc;
use spare::Class;
use std::{
    alloc::{GlobalAlloc, Layout},
    ffi::{c_int, c_long, c_void},
    ptr::NonNull,
    sync::Once,
    time::Duration,
};

#[global_allocator]
static ALLOCATOR: Allocator = Allocator;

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
    safe fn mi_malloc(bytes: usize) -> *mut c_void;
    safe fn mi_zalloc(bytes: usize) -> *mut c_void;
    fn mi_free(block: *mut c_void);
}

/// mimalloc, behind each thread's [`spare`] blocks.
struct Allocator;

/// Returns `true` if C's `malloc` guarantees the alignment. mimalloc's functions for aligned blocks take longer, and often
/// choose a larger block.
fn is_plain(layout: Layout) -> bool {
    layout.align() <= 2 * size_of::<usize>() && layout.align() <= layout.size()
}

// SAFETY: all blocks come from mimalloc, whose plain and aligned functions accept each other's blocks. A block whose
// layout has a class has that class's size, and so its alignment. The callers' obligations are those of `MiMalloc`.
unsafe impl GlobalAlloc for Allocator {
    #[inline]
    unsafe fn alloc(&self, layout: Layout) -> *mut u8 {
        match Class::of(layout.size(), layout.align()) {
            Some(class) => class.take().map_or_else(|| mi_malloc(class.bytes()).cast(), NonNull::as_ptr),
            None if is_plain(layout) => mi_malloc(layout.size()).cast(),
            None => unsafe { MiMalloc.alloc(layout) },
        }
    }

    #[inline]
    unsafe fn alloc_zeroed(&self, layout: Layout) -> *mut u8 {
        match Class::of(layout.size(), layout.align()) {
            Some(class) => mi_zalloc(class.bytes()).cast(),
            None if is_plain(layout) => mi_zalloc(layout.size()).cast(),
            None => unsafe { MiMalloc.alloc_zeroed(layout) },
        }
    }

    #[inline]
    unsafe fn realloc(&self, block: *mut u8, layout: Layout, bytes: usize) -> *mut u8 {
        match (Class::of(layout.size(), layout.align()), Class::of(bytes, layout.align())) {
            (None, None) => unsafe { MiMalloc.realloc(block, layout, bytes) },
            (old, new) if old == new => block,
            _ => unsafe {
                let moved = self.alloc(Layout::from_size_align_unchecked(bytes, layout.align()));
                if !moved.is_null() {
                    moved.copy_from_nonoverlapping(block, bytes.min(layout.size()));
                    self.dealloc(block, layout);
                }
                moved
            },
        }
    }

    #[inline]
    unsafe fn dealloc(&self, block: *mut u8, layout: Layout) {
        if !Class::of(layout.size(), layout.align()).is_some_and(|class| unsafe { class.keep(block) }) {
            unsafe { mi_free(block.cast()) };
        }
    }
}

/// Lets the threads of a runtime keep [`spare`] blocks.
pub(crate) fn keep_spare_blocks(runtime: &mut tokio::runtime::Builder) {
    // SAFETY: each spare block has come from mimalloc, and is passed on once.
    runtime
        .on_thread_start(spare::open)
        .on_thread_stop(|| spare::close(|block| unsafe { mi_free(block.as_ptr().cast()) }));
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
    use std::ffi::{CStr, c_char};

    unsafe extern "C" {
        fn mi_options_print_out(out: unsafe extern "C" fn(*const c_char, *mut c_void), text: *mut c_void);
    }

    #[test]
    fn blocks_keep_their_alignment_and_content_when_they_grow_and_shrink() {
        spare::open();
        for (align, bytes) in [1, 8, 16, 32, 4_096].into_iter().flat_map(|a| (1..4_200).map(move |b| (a, b)))
        {
            let layout = |bytes| Layout::from_size_align(bytes, align).unwrap();
            let check = |block: *mut u8, bytes, value| {
                assert_eq!(block.addr() % align, 0, "{bytes} bytes at a multiple of {align}");
                // SAFETY: these bytes were written.
                assert!(unsafe { std::slice::from_raw_parts(block, bytes) } == vec![value; bytes]);
            };
            // SAFETY: no size is zero, and each block is passed on with its current layout.
            unsafe {
                let (plain, zeroed) = (ALLOCATOR.alloc(layout(bytes)), ALLOCATOR.alloc_zeroed(layout(bytes)));
                plain.write_bytes(1, bytes);
                check(zeroed, bytes, 0);
                zeroed.write_bytes(2, bytes);
                let grown = ALLOCATOR.realloc(zeroed, layout(bytes), 3 * bytes);
                check(grown, bytes, 2);
                grown.write_bytes(3, 3 * bytes);
                let shrunk = ALLOCATOR.realloc(grown, layout(3 * bytes), bytes.div_ceil(4));
                check(shrunk, bytes.div_ceil(4), 3);
                check(plain, bytes, 1);
                ALLOCATOR.dealloc(plain, layout(bytes));
                ALLOCATOR.dealloc(shrunk, layout(bytes.div_ceil(4)));
            }
        }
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
