//! The global allocator, which wipes memory on free.
//!
//! Released binaries use jemalloc (feature `jemalloc`), because the heap of the C library slows
//! down once many keys were created among short-lived buffers.
//! Development builds omit jemalloc, since the C code takes two minutes to compile.

use zeroizing_alloc::ZeroAlloc;

#[cfg(feature = "jemalloc")]
use tikv_jemallocator::Jemalloc as Allocator;

#[cfg(not(feature = "jemalloc"))]
use std::alloc::System as Allocator;

/// The type of [`HEAP`].
pub type Heap = ZeroAlloc<Allocator>;

/// An allocator that wipes all freed memory, because connection buffers and decoded messages may
/// hold copies of secrets. A binary installs the allocator with `#[global_allocator]`.
pub const HEAP: Heap = ZeroAlloc(Allocator);

/// The settings that jemalloc reads when it starts.
///
/// - `retain:false`: free memory goes back to the system by `munmap`. The other way, `madvise`, fails on
///   locked pages, so a node that locks its memory would never give any back.
/// - `dirty_decay_ms`: free memory may go back after a second, not ten. That happens only while its
///   arena allocates, because there is no background thread.
/// - `narenas`: four arenas, not four times the processors. Each arena keeps free memory of its own.
/// - `tcache_gc_incr_bytes`: a thread trims its cache after 16 MiB of allocations, not 64 KiB. With
///   few requests, the default empties the cache every 10 ms, which slows a single client by 2 %.
// SAFETY: jemalloc declares this symbol as a pointer to a C string. A reference to a NUL-terminated
// array is a valid value.
#[cfg(feature = "jemalloc")]
#[allow(unsafe_code, reason = "a C library is configured by a symbol of a given name")]
#[unsafe(export_name = "_rjem_malloc_conf")]
pub(crate) static CONFIGURATION: &[u8; 73] =
    b"retain:false,dirty_decay_ms:1000,narenas:4,tcache_gc_incr_bytes:16777216\0";
