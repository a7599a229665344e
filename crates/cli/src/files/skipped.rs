//! Warns of the files and lines that a command goes on without, and collects all warnings for
//! JSON output that arise while a command runs.
//!
//! The list belongs to the process, like standard error, so that a reader needs no `App`.

use std::collections::BTreeSet;
use std::io::Write;

use parking_lot::{Mutex, MutexGuard};

use crate::output::{Format, stderr};

struct Skipped {
    /// JSON output has a single object on standard error, which `main` prints at the end.
    format: Format,
    warnings: BTreeSet<String>,
}

static SKIPPED: Mutex<Skipped> =
    Mutex::new(Skipped { format: Format::Json, warnings: BTreeSet::new() });

pub(crate) fn set_format(format: Format) {
    lock().format = format;
}

/// Reports `warning` once. People see the warning at once, and so before any confirmation.
pub(crate) fn warn(warning: &str) {
    let mut skipped = lock();
    if skipped.warnings.contains(warning) {
        return;
    }
    if skipped.format == Format::Table {
        // A failure of stderr cannot be reported anywhere.
        let _ = writeln!(stderr(), "warning: {warning}");
    }
    skipped.warnings.insert(warning.to_owned());
}

pub(crate) fn warnings() -> Vec<String> {
    lock().warnings.iter().cloned().collect()
}

fn lock() -> MutexGuard<'static, Skipped> {
    SKIPPED.lock()
}
