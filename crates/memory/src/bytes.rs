//! [`SecretBytes`], the owner of an allocation in the arena.

#![expect(unsafe_code, reason = "owns a slot of mapped memory")]

use std::fmt;
use std::ops::{Deref, DerefMut};
use std::ptr::NonNull;
use std::slice;

use zeroize::Zeroize;

use crate::arena::{self, Backing};

/// A fixed-length buffer on protected pages, wiped on drop.
///
/// A move copies only a pointer, so no copy of the bytes stays behind. The type is not `Clone`, and
/// `Debug` hides the bytes.
pub struct SecretBytes {
    /// Dangling if `len` is 0.
    start: NonNull<u8>,
    len: usize,
    backing: Backing,
}

// SAFETY: the value is the sole owner of the bytes, like a boxed slice.
unsafe impl Send for SecretBytes {}
// SAFETY: as for `Send`, and a shared reference gives access to shared slices only.
unsafe impl Sync for SecretBytes {}

impl SecretBytes {
    /// Allocates `len` zero bytes to fill in place.
    pub fn zeroed(len: usize) -> Self {
        if len == 0 {
            return Self { start: NonNull::dangling(), len, backing: Backing::Heap };
        }
        let (start, backing) = arena::allocate(len);
        Self { start, len, backing }
    }

    pub(crate) fn start(&self) -> NonNull<u8> {
        self.start
    }
}

impl Deref for SecretBytes {
    type Target = [u8];

    fn deref(&self) -> &[u8] {
        // SAFETY: `start` points to `len` initialized bytes owned by `self`. If `start` dangles,
        // `len` is 0.
        unsafe { slice::from_raw_parts(self.start.as_ptr(), self.len) }
    }
}

impl DerefMut for SecretBytes {
    fn deref_mut(&mut self) -> &mut [u8] {
        // SAFETY: as in `deref`, and `&mut self` guarantees exclusive access.
        unsafe { slice::from_raw_parts_mut(self.start.as_ptr(), self.len) }
    }
}

impl Drop for SecretBytes {
    fn drop(&mut self) {
        if self.len == 0 {
            return;
        }
        self.zeroize();
        // SAFETY: the fields are unchanged since `allocate`, the bytes are zero, and `self` is
        // never used again.
        unsafe { arena::deallocate(self.start, self.len, self.backing) };
    }
}

impl fmt::Debug for SecretBytes {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.write_str("[secret]")
    }
}
