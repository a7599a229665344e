//! [`SecretBox`], a value in the arena.

#![expect(unsafe_code, reason = "places a value in a slot of mapped memory")]
#![expect(clippy::disallowed_methods, reason = "places a value in secret memory")]

use std::fmt;
use std::marker::PhantomData;
use std::ops::Deref;
use std::ptr::NonNull;

use crate::bytes::SecretBytes;

/// An immutable value on protected pages, wiped on drop, such as a library's expanded key.
///
/// Only the bytes of the value itself are protected, not what the value points to. The value passes
/// through the stack, so create the box inside [`with_wiped_stack`](crate::with_wiped_stack).
pub struct SecretBox<T> {
    /// Holds a `T` from `offset` on, and so is never read as bytes.
    bytes: SecretBytes,
    offset: usize,
    value: PhantomData<T>,
}

impl<T> SecretBox<T> {
    /// Moves `value` into secret memory.
    pub fn new(value: T) -> Self {
        // The arena's fallback to the heap promises no alignment.
        let bytes = SecretBytes::zeroed(size_of::<T>() + align_of::<T>());
        let address = bytes.start().addr().get();
        let offset = address.next_multiple_of(align_of::<T>()) - address;
        let boxed = Self { bytes, offset, value: PhantomData };
        // SAFETY: the place is aligned, has room for a `T`, and belongs to `boxed` alone.
        unsafe { boxed.place().write(value) };
        boxed
    }

    fn place(&self) -> NonNull<T> {
        // SAFETY: `offset` is below the alignment, and so within the allocation.
        unsafe { self.bytes.start().add(self.offset) }.cast()
    }
}

impl<T> Deref for SecretBox<T> {
    type Target = T;

    fn deref(&self) -> &T {
        // SAFETY: `new` has written a `T` to the place, where it stays until the drop.
        unsafe { self.place().as_ref() }
    }
}

impl<T> Drop for SecretBox<T> {
    fn drop(&mut self) {
        let place = self.place();
        // SAFETY: the place holds a `T` that is never used again. The zeros initialize its padding,
        // because the drop of `bytes` treats the allocation as a slice.
        unsafe {
            place.drop_in_place();
            place.write_bytes(0, 1);
        }
    }
}

impl<T> fmt::Debug for SecretBox<T> {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.write_str("[secret]")
    }
}
