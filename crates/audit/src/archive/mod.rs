//! The formats of the *archive*, where the leader keeps the whole log for the years.
//!
//! ```text
//! entries/date=YYYY-MM-DD/FIRST-END-HASHBEFORE-HASHAFTER.jsonl.gz   an ordinary export
//! summaries/date=YYYY-MM-DD/FIRST-END-SHA256.pb.gz                  its signed summary
//! identity/ID                                                       tells the archive from an empty directory
//! ```
//!
//! A *summary* has the digest of its file, an *extract* of the entries, and *links* to the summaries
//! before it. A reader therefore trusts one summary for its signature, and all earlier files for
//! their digests, whichever key has signed them.

mod extract;
mod file;
mod link;
mod memory;
mod request_queue;
mod summary;

pub use extract::{Extractor, network, to_archived};
pub use file::{FileFacts, FileName, FileWriter};
pub use link::{LINKS_CARRIED_OVER, Link, LinkWalk, append_link};
#[doc(hidden)]
pub use memory::MemoryArchive;
pub use summary::Summary;

use crate::{Finding, Utc};

/// The archive's name among the shipping targets. No configured target can have an underscore.
pub const ARCHIVE_TARGET: &str = "archive_to";
/// The folder with a subfolder of exports for each day.
pub const ENTRIES_FOLDER: &str = "entries";
/// The folder with a subfolder of summaries for each day.
pub const SUMMARIES_FOLDER: &str = "summaries";
/// The folder with the ids of the archive.
pub const IDENTITY_FOLDER: &str = "identity";
/// The limit for a file of either kind, before and after decompression.
pub const FILE_BYTES_MAX: u64 = 320 << 20;
/// The entries of a file are all from one hour.
pub const HOUR_MS: u64 = 3_600_000;

/// The subfolder of `folder` for the day of `time_ms`. The names sort by time.
pub fn day_folder(folder: &str, time_ms: u64) -> String {
    let time = Utc(time_ms).to_string();
    format!("{folder}/date={}", time.split(['T', ' ']).next().unwrap_or_default())
}

/// What is wrong with a file of the archive. Each message continues the file's name.
#[derive(Debug, Clone, PartialEq, Eq, thiserror::Error)]
#[expect(missing_docs, reason = "the messages explain the variants and fields")]
pub enum ArchiveDefect {
    #[error("is missing")]
    Missing,
    #[error("is damaged: it is no complete gzip file within the limit of {} bytes", FILE_BYTES_MAX)]
    Compression,
    #[error("is damaged: it cannot be decoded")]
    Malformed,
    #[error("has format {0}; use a newer version of conclave")]
    Format(u32),
    #[error("was altered: it differs from its signed digest")]
    Digest,
    #[error("was altered: {0}")]
    Export(Box<Finding>),
    #[error("is false: it does not match the entries of its file")]
    FalseSummary,
}

impl From<Finding> for ArchiveDefect {
    fn from(finding: Finding) -> Self {
        Self::Export(Box::new(finding))
    }
}

/// Tells the reader of an answer what it rests on.
pub const SUMMARIES_NOTE: &str = "Archived entries were read from their signed summaries; `conclave audit verify` checks those against every entry.";
