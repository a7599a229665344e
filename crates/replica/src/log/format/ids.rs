//! The identifiers of a log and of its segments.

const SUFFIX: &str = ".seg";

/// The replica that a log belongs to. Files of another owner are refused.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub struct LogOwner {
    /// The domain's id.
    pub domain: [u8; 16],
    /// The node's Raft id in the domain.
    pub raft_id: u64,
}

/// Numbers the segments of a log, from 1, without gaps.
#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord)]
pub(crate) struct SegmentNumber(pub(crate) u32);

impl SegmentNumber {
    pub(crate) const FIRST: Self = Self(1);

    pub(crate) fn next(self) -> Self {
        Self(self.0.saturating_add(1))
    }

    pub(crate) fn file_name(self) -> String {
        format!("{:08x}{SUFFIX}", self.0)
    }

    pub(crate) fn from_file_name(name: &str) -> Option<Self> {
        let stem = name.strip_suffix(SUFFIX)?;
        let number = Self(u32::from_str_radix(stem, 16).ok()?);
        (number.file_name() == name).then_some(number)
    }
}
