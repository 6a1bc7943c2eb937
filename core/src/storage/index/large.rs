//! Vectors whose memory returns to the operating system when they are dropped.
//!
//! The allocator of glibc keeps a freed block of up to 32 MiB for the thread that allocated it. Any thread can lead
//! the commit or the search that needs a large part of an index, so each thread would end up with the memory of a
//! whole one. A larger block gets its own mapping, and keeps that when it shrinks or grows. With other allocators,
//! asking for such a block first only costs an allocation that is never touched.

use alloc::vec::Vec;

/// The size from which a vector is worth its own mapping.
const LARGE_BYTES: usize = 256 << 10;
/// The size from which the allocator makes one.
const MAPPED_BYTES: usize = 33 << 20;

/// Works like [`Vec::with_capacity`].
#[must_use]
pub fn with_capacity<T>(capacity: usize) -> Vec<T> {
    let mut items = Vec::new();
    if is_large::<T>(capacity) {
        // Under a limit on the address space, an ordinary block has to do.
        _ = items.try_reserve_exact(MAPPED_BYTES / size_of::<T>());
        items.shrink_to(capacity);
    }
    items.reserve_exact(capacity);
    items
}

/// Works like `vec![0; len]`.
#[must_use]
pub fn zeros<T: Clone + Default>(len: usize) -> Vec<T> {
    let mut items = with_capacity(len);
    items.resize(len, T::default());
    items
}

/// Works like [`Vec::reserve`].
#[inline]
pub(super) fn reserve<T>(items: &mut Vec<T>, more: usize) {
    if items.capacity() - items.len() < more {
        grow(items, more);
    }
}

#[cold]
fn grow<T>(items: &mut Vec<T>, more: usize) {
    let was_large = is_large::<T>(items.capacity());
    items.reserve(more);
    if !was_large && is_large::<T>(items.capacity()) {
        let mut mapped = with_capacity(items.capacity());
        mapped.append(items);
        *items = mapped;
    }
}

const fn is_large<T>(capacity: usize) -> bool {
    capacity.saturating_mul(size_of::<T>()) >= LARGE_BYTES
}
