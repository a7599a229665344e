//! A substitute on the heap, because Miri lacks the system calls. Miri then checks the arena's
//! pointer arithmetic.

use std::alloc::{self, Layout};
use std::ptr::NonNull;

pub(crate) fn page_len() -> usize {
    4_096
}

pub(super) fn map_locked(len: usize) -> Option<NonNull<u8>> {
    // SAFETY: the layout has a size above zero.
    NonNull::new(unsafe { alloc::alloc_zeroed(layout(len)) })
}

/// # Safety
/// The range must be a whole mapping, into which no reference remains.
pub(super) unsafe fn unmap(start: NonNull<u8>, len: usize) {
    // SAFETY: `map_locked` allocated the memory with the same layout, and it is unused.
    unsafe { alloc::dealloc(start.as_ptr(), layout(len)) };
}

fn layout(len: usize) -> Layout {
    Layout::from_size_align(len, page_len()).expect("pages are far below isize")
}
