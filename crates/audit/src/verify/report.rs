//! The report on a verified export of the audit log. The wording must not promise more than the
//! verification proves: the log may have entries after the export's signed checkpoint.

use std::fmt;

use crate::Head;
use crate::checkpoint::Checkpoint;
use crate::note::VerifierKey;
use crate::utc::Utc;

/// The result of a successful verification.
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct Report {
    /// The signed checkpoint, which matches the entries.
    pub checkpoint: Checkpoint,
    /// The index of the first verified entry.
    pub first: u64,
    /// The chain at the checkpoint, where the next export begins.
    pub end: Head,
    /// Cluster time of the first entry, milliseconds since the Unix epoch.
    pub first_ms: Option<u64>,
    /// Cluster time of the last entry.
    pub last_ms: Option<u64>,
    /// The auditor's key, which verified the checkpoint.
    pub signed_by: VerifierKey,
    /// The number of expectations (sizes and hashes that the auditor noted earlier), all of them
    /// met.
    pub expectations_met: usize,
    /// A caller has read only the archive's summaries of the entries before this index.
    pub summarized: u64,
}

impl fmt::Display for Report {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        let Checkpoint { origin, size, root, head, time_ms } = &self.checkpoint;
        let (root, head, time) = (hex::encode(root), hex::encode(head), Utc(*time_ms));
        let (first, count) = (self.first, size - self.first);
        writeln!(f, "{origin}: {count} entries, all as they were committed")?;
        if first > 0 {
            writeln!(f, "  partial    begins at entry {first}; earlier entries were not checked")?;
        }
        if let (Some(first), Some(last)) = (self.first_ms, self.last_ms) {
            writeln!(f, "  entries    {} to {}", Utc(first), Utc(last))?;
        }
        writeln!(f, "  root       {root}")?;
        writeln!(f, "  head       {head}")?;
        writeln!(f, "  checkpoint {time}, signed by {}", self.signed_by)?;
        match self.expectations_met {
            0 if first > 0 => write!(f, "Keep {size}:{root} and pass it as --expect next time."),
            0 => write!(
                f,
                "The first {size} entries are verified, as of {time}. Later entries may \
                 exist. Keep {size}:{root} and pass it as --expect next time."
            ),
            1 => write!(f, "It contains the log as it was expected. Next time: {size}:{root}"),
            n => write!(f, "It contains all {n} expected states. Next time: {size}:{root}"),
        }
    }
}
