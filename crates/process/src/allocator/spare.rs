//! Small blocks that a thread has freed, and reuses before it asks mimalloc.
//!
//! mimalloc hands out all free blocks of a page before it reuses the one that was freed last. So a short-lived value
//! usually gets a block that has left the processor's cache. Here, it gets the block that its thread has touched last.

use std::{cell::Cell, ptr::NonNull};

/// The sizes of blocks. They are mimalloc's own, so rounding up to them wastes nothing.
const SIZES: [usize; 28] = [
    16, 32, 48, 64, 80, 96, 112, 128, 160, 192, 224, 256, 320, 384, 448, 512, 640, 768, 896, 1_024, 1_280,
    1_536, 1_792, 2_048, 2_560, 3_072, 3_584, 4_096,
];
/// The alignment of all blocks, and a divisor of their sizes.
const ALIGN: usize = 16;
const BYTES_MAX: usize = SIZES[SIZES.len() - 1];
/// Limits on the blocks of one size that a thread keeps. Together, they allow less than 1 MiB.
const KEPT_BLOCKS_MAX: usize = 64;
const KEPT_BYTES_MAX: usize = 64 * 1024;

/// The position in [`SIZES`] for each multiple of [`ALIGN`].
const CLASSES: [u8; BYTES_MAX / ALIGN + 1] = {
    let (mut classes, mut units, mut class) = ([0; BYTES_MAX / ALIGN + 1], 0, 0);
    while units < classes.len() {
        class += (units * ALIGN > SIZES[class]) as usize;
        classes[units] = class as u8;
        units += 1;
    }
    classes
};

/// A stack of free blocks of one size. Each begins with the address of the next.
struct Stack {
    top: Cell<Option<NonNull<u8>>>,
    /// Number of further blocks that it takes.
    room: Cell<usize>,
}

thread_local! {
    // Has no destructor, because registering one can allocate. So a thread keeps blocks only between `open` and `close`.
    static STACKS: [Stack; SIZES.len()] =
        const { [const { Stack { top: Cell::new(None), room: Cell::new(0) } }; SIZES.len()] };
}

/// One of the [`SIZES`].
#[derive(Clone, Copy, PartialEq, Eq)]
pub(super) struct Class(usize);

impl Class {
    /// Returns the smallest size that fits, or `None` if such blocks are not kept.
    #[inline]
    pub(super) fn of(bytes: usize, align: usize) -> Option<Self> {
        (bytes <= BYTES_MAX && align <= ALIGN).then(|| Self(usize::from(CLASSES[bytes.div_ceil(ALIGN)])))
    }

    #[inline]
    pub(super) fn bytes(self) -> usize {
        SIZES[self.0]
    }

    /// Returns the block that this thread has kept last.
    #[inline]
    pub(super) fn take(self) -> Option<NonNull<u8>> {
        STACKS.with(|stacks| {
            let stack = &stacks[self.0];
            let block = stack.top.get()?;
            // SAFETY: `keep` has written this value, and the stack has owned the block since.
            stack.top.set(unsafe { block.cast().read() });
            stack.room.set(stack.room.get() + 1);
            Some(block)
        })
    }

    /// Takes over a block. Returns `false` if there is no room for it.
    ///
    /// # Safety
    ///
    /// The block must have this size and the alignment [`ALIGN`], and nobody may use it any more.
    #[inline]
    pub(super) unsafe fn keep(self, block: *mut u8) -> bool {
        STACKS.with(|stacks| {
            let stack = &stacks[self.0];
            let Some(room) = stack.room.get().checked_sub(1) else { return false };
            stack.room.set(room);
            // SAFETY: the smallest block has room for an address.
            unsafe { block.cast::<Option<NonNull<u8>>>().write(stack.top.replace(NonNull::new(block))) };
            true
        })
    }
}

/// Lets this thread keep blocks. It must call [`close`] before it ends.
pub(super) fn open() {
    STACKS.with(|stacks| {
        for (stack, bytes) in stacks.iter().zip(SIZES) {
            stack.room.set(KEPT_BLOCKS_MAX.min(KEPT_BYTES_MAX / bytes));
        }
    });
}

/// Passes this thread's blocks to `free`, and keeps no more.
pub(super) fn close(mut free: impl FnMut(NonNull<u8>)) {
    for class in (0..SIZES.len()).map(Class) {
        std::iter::from_fn(|| class.take()).for_each(&mut free);
        STACKS.with(|stacks| stacks[class.0].room.set(0));
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn each_request_gets_the_smallest_size_that_fits() {
        for bytes in 1..=BYTES_MAX + 1 {
            assert_eq!(Class::of(bytes, 8).map(Class::bytes), SIZES.into_iter().find(|size| *size >= bytes));
        }
        assert!(Class::of(64, 32).is_none());
    }

    #[test]
    fn an_open_thread_keeps_less_than_a_mebibyte_and_gives_all_of_it_back() {
        let free_many = || {
            let blocks = SIZES.into_iter().flat_map(|bytes| (0..500).map(move |_| vec![1_u8; bytes]));
            drop(blocks.collect::<Vec<_>>());
        };
        let kept = || {
            let mut blocks = 0;
            close(|block| {
                blocks += 1;
                // SAFETY: the block has come from the global allocator.
                unsafe { crate::allocator::mi_free(block.as_ptr().cast()) };
            });
            blocks
        };
        free_many();
        assert_eq!(kept(), 0, "the thread is not open");

        open();
        let limits = STACKS.with(|stacks| stacks.each_ref().map(|stack| stack.room.get()));
        assert!(limits.iter().zip(SIZES).map(|(blocks, bytes)| blocks * bytes).sum::<usize>() < 1 << 20);
        let address_of = |bytes| {
            let block = std::hint::black_box(vec![1_u8; bytes]);
            block.as_ptr().addr()
        };
        assert_eq!(address_of(100), address_of(110));
        free_many();
        assert_eq!(kept(), limits.iter().sum::<usize>());

        free_many();
        assert_eq!(kept(), 0, "the thread is closed");
    }
}
