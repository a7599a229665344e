//! The blocks that a run covers.

use std::ops::Range;

/// Each level multiplies the blocks of a run by 16.
const BITS_PER_LEVEL: u32 = 4;
/// The largest run has 65,536 blocks. A larger run would make a merge or a rebuild too long.
const LEVEL_MAX: u8 = 4;
/// Beyond every real log, and far from overflow.
const NUMBER_MAX: u64 = 1 << 36;

/// An aligned range of 16^level blocks. Two spans are disjoint, or one span contains the other.
#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord)]
pub struct Span {
    pub(super) level: u8,
    /// The position among the spans of the level, from 0.
    pub(super) number: u64,
}

impl Span {
    /// The name of the run's file.
    pub fn file_name(self) -> String {
        format!("{}-{:016x}.run", self.level, self.number)
    }

    /// The inverse of [`Self::file_name`]. `None` for the name of a foreign file.
    pub fn from_file_name(name: &str) -> Option<Self> {
        let (level, number) = name.strip_suffix(".run")?.split_once('-')?;
        let level = level.parse().ok()?;
        let span = Self { level, number: u64::from_str_radix(number, 16).ok()? };
        let is_valid = (1..=LEVEL_MAX).contains(&level) && span.number < NUMBER_MAX;
        (is_valid && span.file_name() == name).then_some(span)
    }

    pub(super) fn of_block(block: u64) -> Self {
        Self { level: 0, number: block }
    }

    /// The bits of a block's position in the span.
    pub(super) fn block_bits(self) -> u32 {
        BITS_PER_LEVEL * u32::from(self.level)
    }

    pub(super) fn block_count(self) -> usize {
        1 << self.block_bits()
    }

    pub(super) fn blocks(self) -> Range<u64> {
        (self.number << self.block_bits())..((self.number + 1) << self.block_bits())
    }

    pub(super) fn contains(self, other: Self) -> bool {
        self.level >= other.level && self.blocks().contains(&other.blocks().start)
    }

    /// The span of the next level that ends where this span ends.
    pub(super) fn completed_parent(self) -> Option<Self> {
        let parent = Self { level: self.level + 1, number: self.number >> BITS_PER_LEVEL };
        (self.level < LEVEL_MAX && parent.blocks().end == self.blocks().end).then_some(parent)
    }

    /// The 16 spans of the level below. The level must not be 0.
    pub(super) fn children(self) -> impl Iterator<Item = Self> {
        let numbers = (self.number << BITS_PER_LEVEL)..((self.number + 1) << BITS_PER_LEVEL);
        numbers.map(move |number| Self { level: self.level - 1, number })
    }
}
