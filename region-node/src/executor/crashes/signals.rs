//! Handles the signals that end a process, on the thread that has caused them.
//!
//! If that thread runs a handler, the signal handler marks its note, wakes the reporter's thread and waits for it. Then the
//! signal takes its usual course. The crashed thread may hold any lock, so the signal handler only uses atomics and system
//! calls.

#![allow(unsafe_code)]

use super::notes::{Note, Notes};
use afdg_types::holds::Cause;
use libc::{c_int, c_void, siginfo_t};
use std::{
    cell::Cell,
    io::Write,
    mem::MaybeUninit,
    os::unix::net::UnixStream,
    ptr,
    sync::{Arc, Once, OnceLock},
    time::{Duration, Instant},
};

const SIGNALS: [c_int; 5] = [libc::SIGABRT, libc::SIGSEGV, libc::SIGBUS, libc::SIGILL, libc::SIGFPE];
/// Longest delay of the process's end.
pub const REPORT_LIMIT: Duration = Duration::from_secs(2);
/// The stack that Rust provides for signals may be too small for two of them, which a stack overflow raises.
const SIGNAL_STACK_BYTES: usize = 128 * 1024;
/// The process is out of memory if it can't map this much.
const PROBE_BYTES: usize = 64 * 1024 * 1024;
/// A handler that has run alone for this long when the memory is exhausted has used it up itself.
const EXHAUSTING: Duration = Duration::from_millis(50);

type SignalHandler = extern "C" fn(c_int, *mut siginfo_t, *mut c_void);

/// The earlier action of each of [`SIGNALS`].
static PREVIOUS: OnceLock<[libc::sigaction; SIGNALS.len()]> = OnceLock::new();

// The first three have no destructor, so a signal handler may use them.
thread_local! {
    static CURRENT: Cell<Option<Current>> = const { Cell::new(None) };
    /// Set while the earlier action handles a fault. Rust's action aborts if the fault is a stack overflow.
    static IS_IN_FAULT: Cell<bool> = const { Cell::new(false) };
    /// Threads that keep their slots don't share cache lines.
    static LAST_SLOT: Cell<usize> = const { Cell::new(0) };
    static SIGNAL_STACK: SignalStack = SignalStack::install();
}

/// The handler that runs on this thread.
#[derive(Clone, Copy)]
struct Current {
    witness: *const Witness,
    slot: usize,
    since: Instant,
}

/// Notes the running handlers of one node.
pub struct Witness {
    notes: Arc<Notes>,
    /// A byte wakes the reporter.
    alarm: UnixStream,
}

impl Witness {
    /// The first witness of a process installs the signal handlers.
    pub fn new(notes: Arc<Notes>, alarm: UnixStream) -> Self {
        static INSTALL: Once = Once::new();
        INSTALL.call_once(install);
        Self { notes, alarm }
    }

    /// Runs `work` under the note, so that a crash of this thread is attributed to it.
    pub fn watch<T>(&self, note: &Note, work: impl FnOnce() -> T) -> T {
        struct Excuse;
        impl Drop for Excuse {
            fn drop(&mut self) {
                excuse_handler();
            }
        }
        let _ = SIGNAL_STACK.try_with(|_| ());
        let Some(slot) = self.notes.write(note, LAST_SLOT.get()) else { return work() };
        LAST_SLOT.set(slot);
        // A handler may poll another one, for example by blocking on a grid of its own.
        excuse_handler();
        CURRENT.set(Some(Current { witness: self, slot, since: Instant::now() }));
        let _excuse = Excuse;
        work()
    }
}

/// Erases the note of the handler on this thread, so that it is not blamed for the end of the process.
pub fn excuse_handler() {
    if let Some(Current { witness, slot, .. }) = CURRENT.take() {
        // SAFETY: `CURRENT` is only set while `Witness::watch` borrows the witness on this thread.
        unsafe { &*witness }.notes.erase(slot);
    }
}

fn install() {
    PREVIOUS.get_or_init(|| SIGNALS.map(action_of));
    for signal in SIGNALS {
        let mut action = action_of(signal);
        action.sa_sigaction = own_action();
        action.sa_flags = libc::SA_SIGINFO | libc::SA_ONSTACK;
        // SAFETY: the function has the signature that `SA_SIGINFO` requires.
        unsafe { libc::sigaction(signal, &action, ptr::null_mut()) };
    }
}

fn own_action() -> libc::sighandler_t {
    on_signal as SignalHandler as libc::sighandler_t
}

fn action_of(signal: c_int) -> libc::sigaction {
    let mut action = MaybeUninit::zeroed();
    // SAFETY: only reads the action, and zeros are a valid one.
    unsafe {
        libc::sigaction(signal, ptr::null(), action.as_mut_ptr());
        action.assume_init()
    }
}

extern "C" fn on_signal(signal: c_int, info: *mut siginfo_t, context: *mut c_void) {
    let index = SIGNALS.iter().position(|known| *known == signal);
    let Some(previous) = index.and_then(|index| PREVIOUS.get()?.get(index)) else { return };
    // SAFETY: the kernel passes a valid `siginfo_t`. Its sender is only used for signals that were sent.
    let (code, sender) = unsafe { ((*info).si_code, (*info).si_pid()) };
    // Faults have small positive codes, on Linux and on macOS.
    let is_fault = signal != libc::SIGABRT && (1..0x1_0000).contains(&code);
    let is_function = ![libc::SIG_DFL, libc::SIG_IGN].contains(&previous.sa_sigaction);
    if is_fault && is_function && previous.sa_flags & libc::SA_SIGINFO != 0 {
        // SAFETY: with `SA_SIGINFO`, the action is a function of this type.
        let earlier =
            unsafe { std::mem::transmute::<libc::sighandler_t, SignalHandler>(previous.sa_sigaction) };
        IS_IN_FAULT.set(true);
        earlier(signal, info, context);
        IS_IN_FAULT.set(false);
        // An action that can't handle a fault resets the signal. Others, such as that of a WebAssembly runtime, recover.
        if action_of(signal).sa_sigaction == own_action() {
            return;
        }
    }
    if is_fault || u32::try_from(sender) == Ok(std::process::id()) {
        report(signal);
    }
    // SAFETY: restores an action that the process had before. A fault occurs again when this function returns.
    unsafe {
        libc::sigaction(signal, previous, ptr::null_mut());
        if !is_fault {
            libc::raise(signal);
        }
    }
}

/// Marks the note of this thread's handler, and waits until the reporter has told the catalog.
fn report(signal: c_int) {
    let Some(Current { witness, slot, since }) = CURRENT.get() else { return };
    // SAFETY: see `excuse_handler`.
    let Witness { notes, alarm } = unsafe { &*witness };
    let cause = match signal {
        libc::SIGABRT if IS_IN_FAULT.get() => Cause::StackOverflow,
        libc::SIGABRT if is_out_of_memory() => Cause::OutOfMemory,
        libc::SIGABRT => Cause::Abort,
        _ => Cause::Fault,
    };
    // Once memory is exhausted, the allocation of any handler can be the one that fails.
    let is_guilty =
        cause != Cause::OutOfMemory || notes.count_running() == 1 && since.elapsed() >= EXHAUSTING;
    if !notes.mark_crashed(slot, cause, is_guilty) || (&*alarm).write(&[0]).is_err() {
        return;
    }
    let until = Instant::now() + REPORT_LIMIT;
    while !notes.is_dismissed(slot) && Instant::now() < until {
        std::thread::sleep(Duration::from_millis(1));
    }
}

fn is_out_of_memory() -> bool {
    let (access, flags) = (libc::PROT_READ | libc::PROT_WRITE, libc::MAP_PRIVATE | libc::MAP_ANON);
    // SAFETY: creates a new mapping, and removes it again.
    unsafe {
        let start = libc::mmap(ptr::null_mut(), PROBE_BYTES, access, flags, -1, 0);
        start == libc::MAP_FAILED || libc::munmap(start, PROBE_BYTES) != 0
    }
}

/// The stack on which a thread handles signals.
struct SignalStack {
    _memory: Vec<u8>,
}

impl SignalStack {
    fn install() -> Self {
        let mut memory = Vec::<u8>::with_capacity(SIGNAL_STACK_BYTES);
        let stack =
            libc::stack_t { ss_sp: memory.as_mut_ptr().cast(), ss_flags: 0, ss_size: SIGNAL_STACK_BYTES };
        // SAFETY: the memory is only freed after `drop` has disabled the stack.
        unsafe { libc::sigaltstack(&stack, ptr::null_mut()) };
        Self { _memory: memory }
    }
}

impl Drop for SignalStack {
    fn drop(&mut self) {
        let none =
            libc::stack_t { ss_sp: ptr::null_mut(), ss_flags: libc::SS_DISABLE, ss_size: SIGNAL_STACK_BYTES };
        // SAFETY: the thread ends, and does not run on this stack.
        unsafe { libc::sigaltstack(&none, ptr::null_mut()) };
    }
}
