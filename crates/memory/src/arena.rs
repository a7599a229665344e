//! A slab allocator that packs secrets onto as few protected pages as possible.
//!
//! Pages are mapped a *chunk* at a time and divided into *blocks*. A block holds slots of a single
//! size *class*, a power of two from 32 bytes to a whole block. An empty block can be reused for a
//! different class. A secret longer than a block gets a dedicated mapping.
//!
//! Chunks are never unmapped. The system limits locked memory (`RLIMIT_MEMLOCK`), so mapping a
//! chunk again at the next peak might fail.
//!
//! `SecretBytes` calls `allocate` and `deallocate`. If the system refuses more protected pages,
//! `allocate` falls back to the ordinary heap.
//!
//! Invariant: all free memory is zero. New pages are zero, and a slot is wiped before release.

#![expect(unsafe_code, reason = "hands out slots of mapped memory")]

use std::ptr::NonNull;

use parking_lot::Mutex;

use crate::pages::{PageKind, Pages, page_len};

/// The size of a block, and so of the largest slot. Plaintexts and decoded records have a few KiB
/// at most.
const BLOCK_LEN: usize = 64 * 1024;
/// The number of blocks mapped at a time. A single chunk is enough for a node with few keys.
const CHUNK_BLOCKS: usize = 4;
/// The smallest slot fits a 256-bit key.
const SLOT_MIN: usize = 32;
/// The number of size classes: 32, 64, … 65,536 bytes.
const CLASSES: usize = (BLOCK_LEN / SLOT_MIN).ilog2() as usize + 1;
/// After a refusal, this many secrets go to the heap before the arena asks for pages again. A
/// refused `memfd_secret` mapping costs up to a page fault for each page, under the arena's lock.
const RETRY_AFTER_SECRETS: u32 = 1_024;

static ARENA: Mutex<Arena> = Mutex::new(Arena::new());

/// Statistics about the secret memory of the process.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub struct Usage {
    /// The kind of the most recently mapped pages, or the preferred kind before the first mapping.
    pub kind: PageKind,
    /// Bytes mapped for secrets.
    pub mapped: usize,
    /// The number of live secrets, in any kind of memory.
    pub secrets: usize,
    /// The number of secrets on the heap because the system refused more protected pages.
    pub on_heap: usize,
    /// The number of secrets that were ever put on the heap. Most secrets live only for a request,
    /// so a look at `on_heap` misses them.
    pub on_heap_total: u64,
    /// Whether `mlock` pages were ever mapped because the system refused `memfd_secret` pages.
    pub has_weaker_pages: bool,
}

/// The origin of an allocation, needed to free the allocation.
#[derive(Clone, Copy)]
pub(crate) enum Backing {
    /// A slot in the given block.
    Slot { block: u32 },
    /// A dedicated mapping.
    Pages,
    /// A boxed slice.
    Heap,
}

/// Limits new pages to the kind `best` or weaker, maps the first pages, and returns the kind
/// obtained. Existing mappings stay.
///
/// The result shows the level of protection before any secret exists. Without this call, the limit is
/// [`PageKind::Locked`], because `memfd_secret` pages would keep a laptop from hibernating.
pub fn prepare(best: PageKind) -> PageKind {
    let mut arena = ARENA.lock();
    arena.best = best;
    arena.retry_after = 0;
    if arena.empty.is_empty() {
        arena.grow();
    }
    arena.newest.unwrap_or(PageKind::Heap)
}

/// Returns the current statistics.
pub fn usage() -> Usage {
    let arena = ARENA.lock();
    Usage {
        kind: arena.newest.unwrap_or(arena.best),
        mapped: arena.mapped,
        secrets: arena.secrets,
        on_heap: arena.on_heap,
        on_heap_total: arena.on_heap_total,
        has_weaker_pages: arena.has_weaker_pages,
    }
}

/// Allocates `len` zero bytes. `len` must not be 0.
pub(crate) fn allocate(len: usize) -> (NonNull<u8>, Backing) {
    let mut arena = ARENA.lock();
    arena.secrets += 1;
    let found = match len {
        ..=BLOCK_LEN => arena.allocate_slot(class_of(len)),
        _ => arena.map_pages(len).map(|start| (start, Backing::Pages)),
    };
    found.unwrap_or_else(|| {
        arena.on_heap += 1;
        arena.on_heap_total += 1;
        let heap = NonNull::from(Box::leak(vec![0_u8; len].into_boxed_slice()));
        (heap.cast(), Backing::Heap)
    })
}

/// Frees memory from [`allocate`].
///
/// # Safety
/// `start` and `backing` must come from a single call of [`allocate`] with this `len`, and must not
/// have been freed. The bytes must be zero again, and no reference to the bytes may remain.
pub(crate) unsafe fn deallocate(start: NonNull<u8>, len: usize, backing: Backing) {
    let mut arena = ARENA.lock();
    arena.secrets -= 1;
    match backing {
        Backing::Slot { block } => arena.free(start, block),
        Backing::Pages => {
            let len = len.next_multiple_of(page_len());
            arena.mapped -= len;
            // SAFETY: `allocate` mapped exactly this range, and no reference into the range
            // remains.
            unsafe { Pages { start, len }.unmap() };
        }
        Backing::Heap => {
            arena.on_heap -= 1;
            let slice = NonNull::slice_from_raw_parts(start, len);
            // SAFETY: `allocate` leaked a box of exactly this length, and no reference to the box
            // remains.
            drop(unsafe { Box::from_raw(slice.as_ptr()) });
        }
    }
}

fn class_of(len: usize) -> usize {
    (len.next_power_of_two().max(SLOT_MIN) / SLOT_MIN).ilog2() as usize
}

fn slot_len(class: usize) -> usize {
    SLOT_MIN << class
}

struct Arena {
    /// The strongest kind of page to try; see `prepare`.
    best: PageKind,
    /// The kind of the most recently mapped pages. `None` before the first attempt.
    newest: Option<PageKind>,
    blocks: Vec<Block>,
    /// The blocks with a free slot, by class.
    open: [Vec<u32>; CLASSES],
    /// The blocks not assigned to a class.
    empty: Vec<u32>,
    mapped: usize,
    secrets: usize,
    on_heap: usize,
    on_heap_total: u64,
    has_weaker_pages: bool,
    /// The calls of `grow` to skip.
    retry_after: u32,
}

struct Block {
    start: NonNull<u8>,
    class: usize,
    /// The indexes of the free slots.
    free: Vec<u16>,
}

// SAFETY: a block's memory is not tied to a thread, and every slot has a single owner.
unsafe impl Send for Block {}

impl Arena {
    const fn new() -> Self {
        Self {
            best: PageKind::Locked,
            newest: None,
            blocks: Vec::new(),
            open: [const { Vec::new() }; CLASSES],
            empty: Vec::new(),
            mapped: 0,
            secrets: 0,
            on_heap: 0,
            on_heap_total: 0,
            has_weaker_pages: false,
            retry_after: 0,
        }
    }

    fn allocate_slot(&mut self, class: usize) -> Option<(NonNull<u8>, Backing)> {
        let block = match self.open[class].last() {
            Some(&block) => block,
            None => self.assign_block(class)?,
        };
        let found = &mut self.blocks[block as usize];
        let slot = found.free.pop()?;
        if found.free.is_empty() {
            self.open[class].pop();
        }
        // SAFETY: the block is BLOCK_LEN bytes long, and all slot indexes lie within the block.
        let start = unsafe { found.start.add(usize::from(slot) * slot_len(class)) };
        Some((start, Backing::Slot { block }))
    }

    fn free(&mut self, start: NonNull<u8>, number: u32) {
        let block = &mut self.blocks[number as usize];
        let class = block.class;
        let offset = start.addr().get() - block.start.addr().get();
        let slot =
            u16::try_from(offset / slot_len(class)).expect("a block has 2,048 slots at most");
        if block.free.is_empty() {
            self.open[class].push(number);
        }
        block.free.push(slot);
        // A class keeps its last block even when empty. Otherwise a series of short-lived secrets
        // would set up the block again every time.
        let is_empty = block.free.len() == BLOCK_LEN / slot_len(class);
        if is_empty && self.open[class].len() > 1 {
            self.open[class].retain(|open| *open != number);
            self.empty.push(number);
        }
    }

    /// Assigns an empty block to `class` and appends the block to `open[class]`.
    fn assign_block(&mut self, class: usize) -> Option<u32> {
        if self.empty.is_empty() {
            self.grow();
        }
        let number = self.empty.pop()?;
        let slots = u16::try_from(BLOCK_LEN / slot_len(class)).expect("2,048 at most");
        let block = &mut self.blocks[number as usize];
        block.class = class;
        block.free.clear();
        block.free.extend((0..slots).rev());
        self.open[class].push(number);
        Some(number)
    }

    /// Maps a new chunk, or a single block if a chunk is refused. Adds no block if both attempts
    /// fail or the block numbers are exhausted.
    fn grow(&mut self) {
        if self.retry_after > 0 {
            self.retry_after -= 1;
            return;
        }
        let (start, blocks) = if let Some(start) = self.map_pages(CHUNK_BLOCKS * BLOCK_LEN) {
            (start, CHUNK_BLOCKS)
        } else if let Some(start) = self.map_pages(BLOCK_LEN) {
            (start, 1)
        } else {
            self.retry_after = RETRY_AFTER_SECRETS;
            return;
        };
        for number in 0..blocks {
            let Ok(next) = u32::try_from(self.blocks.len()) else { return };
            // SAFETY: the new mapping holds `blocks` blocks, so the offset is in bounds.
            let start = unsafe { start.add(number * BLOCK_LEN) };
            self.blocks.push(Block { start, class: 0, free: Vec::new() });
            self.empty.push(next);
        }
    }

    /// Maps `len` bytes, rounded up to whole pages, of the best kind available.
    fn map_pages(&mut self, len: usize) -> Option<NonNull<u8>> {
        let len = len.next_multiple_of(page_len());
        for kind in [PageKind::Secret, PageKind::Locked] {
            // `PageKind` sorts from strongest to weakest, so `<` means stronger than allowed.
            if kind < self.best {
                continue;
            }
            if let Some(pages) = Pages::map(kind, len) {
                self.newest = Some(kind);
                self.has_weaker_pages |= kind > self.best;
                self.mapped += len;
                return Some(pages.start);
            }
        }
        // After an earlier success, a failure means that the lock limit is reached. The kind is
        // still supported, so keep reporting it.
        self.newest.get_or_insert(PageKind::Heap);
        None
    }
}
