//! The records of a run: the calls as the clients saw them, and the entries of the audit log.

use std::fs::File;
use std::io::{BufWriter, Write};
use std::path::Path;
use std::sync::LazyLock;
use std::time::Instant;

use anyhow::Result;
use serde::Serialize;

use crate::model::{Op, Output};

/// The AWS protocol accepts only UUIDs as request ids. The last group of digits is the number of the call.
const REQUEST_ID_PREFIX: &str = "00000000-0000-4000-8000-";

/// A log index, and a position in the log entry.
pub(crate) type Revision = (u64, u32);

#[derive(Clone, Debug, Serialize)]
pub(crate) struct Call {
    pub(crate) number: u64,
    pub(crate) client: usize,
    pub(crate) object: usize,
    pub(crate) op: Op,
    pub(crate) began_ns: i64,
    pub(crate) ended_ns: i64,
    pub(crate) outcome: Outcome,
}

#[derive(Clone, Debug, Serialize)]
#[serde(rename_all = "lowercase")]
pub(crate) enum Outcome {
    /// The cluster decided the call at this revision. An audited refusal is a decision too.
    Ok(Revision, Output),
    /// The call had no effect and never will.
    Fail(String),
    /// The call may take effect, also after its end.
    Unknown(String),
}

/// The audit entry of a call.
#[derive(Clone, Copy, Debug, Serialize)]
pub(crate) struct AuditEntry {
    pub(crate) revision: Revision,
    pub(crate) call: u64,
    pub(crate) succeeded: bool,
}

/// Nanoseconds on the one monotonic clock of all clients and faults.
pub(crate) fn now_ns() -> i64 {
    static START: LazyLock<Instant> = LazyLock::new(Instant::now);
    i64::try_from(START.elapsed().as_nanos()).expect("a run ends within centuries")
}

pub(crate) fn request_id(call: u64) -> String {
    format!("{REQUEST_ID_PREFIX}{call:012}")
}

/// The inverse of [`request_id`]. `None` for requests of operators and nodes.
pub(crate) fn call_number(request_id: &str) -> Option<u64> {
    request_id.strip_prefix(REQUEST_ID_PREFIX)?.parse().ok()
}

/// Writes one JSON value per line.
pub(crate) fn save(path: &Path, records: &[impl Serialize]) -> Result<()> {
    let mut file = BufWriter::new(File::create(path)?);
    for record in records {
        serde_json::to_writer(&mut file, record)?;
        writeln!(file)?;
    }
    Ok(file.flush()?)
}
