//! Stored data outlives its version. The compatibility gate opens the data of every release.

use std::path::Path;

use crate::harness::{conclave, json};

/// The directory has a backup of version 0.1, with throw-away shares.
#[test]
fn a_backup_of_the_first_format_stays_readable() {
    let golden = Path::new(env!("CARGO_MANIFEST_DIR")).join("tests/golden-backup");
    let mut restore = conclave();
    restore.args(["--output", "json", "backup", "restore"]).arg(&golden);
    for number in 1..=3 {
        restore.arg("--share-file").arg(golden.join(format!("operator-share-0{number}")));
    }
    let report = json(restore.arg("--dry-run")).unwrap();
    assert_eq!(report["backup"]["audit_origin"], "conclave/dev/local");
    assert!(report["journal"]["problems"].as_array().is_none_or(Vec::is_empty), "{report}");
}
