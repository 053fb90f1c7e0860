//! Deterministic replacements for the C library's randomness and clock.
//!
//! They cover code that doesn't receive these as parameters: keys of hash maps, openraft's random timeouts,
//! tokio's choice between ready branches, and `std::time::Instant`.
//!
//! The linker prefers these two functions to those of the C library. Both are global, because a process
//! simulates only one seed. Before [`begin`], they call the kernel, as the originals do.

#![allow(unsafe_code)]

use parking_lot::Mutex;
use std::sync::atomic::{AtomicBool, AtomicU64, Ordering};

use rand::{Rng, SeedableRng, rngs::StdRng};

static SIMULATING: AtomicBool = AtomicBool::new(false);
static NOW_NS: AtomicU64 = AtomicU64::new(0);
static RANDOM: Mutex<Option<StdRng>> = Mutex::new(None);

/// Monotonic time at the start of a simulation. Large enough that durations can be subtracted from it.
const EPOCH_NS: u64 = 1_000_000 * 1_000_000_000;

/// Makes `seed` the source of this process's randomness, and [`set_now`] the source of its time.
pub fn begin(seed: u64) {
    *RANDOM.lock() = Some(StdRng::seed_from_u64(seed));
    SIMULATING.store(true, Ordering::SeqCst);
}

/// Sets the simulated time, in nanoseconds since the simulation began.
pub fn set_now(ns: u64) {
    NOW_NS.store(ns, Ordering::SeqCst);
}

#[unsafe(no_mangle)]
unsafe extern "C" fn getrandom(buffer: *mut u8, length: usize, flags: u32) -> isize {
    if SIMULATING.load(Ordering::SeqCst) && !buffer.is_null() {
        // SAFETY: the caller owns `length` bytes from `buffer` on.
        let bytes = unsafe { std::slice::from_raw_parts_mut(buffer, length) };
        let mut random = RANDOM.lock();
        if let Some(random) = random.as_mut() {
            random.fill_bytes(bytes);
            return length as isize;
        }
    }
    // SAFETY: the kernel checks the pointer.
    unsafe { libc::syscall(libc::SYS_getrandom, buffer, length, flags) as isize }
}

#[unsafe(no_mangle)]
unsafe extern "C" fn clock_gettime(clock: libc::clockid_t, time: *mut libc::timespec) -> libc::c_int {
    if SIMULATING.load(Ordering::SeqCst) && !time.is_null() {
        let ns = EPOCH_NS + NOW_NS.load(Ordering::SeqCst);
        // SAFETY: the caller owns `time`.
        unsafe {
            (*time).tv_sec = (ns / 1_000_000_000) as libc::time_t;
            (*time).tv_nsec = (ns % 1_000_000_000) as libc::c_long;
        }
        return 0;
    }
    // SAFETY: the kernel checks the pointer.
    unsafe { libc::syscall(libc::SYS_clock_gettime, clock, time) as libc::c_int }
}
