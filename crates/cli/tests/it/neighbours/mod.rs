//! Each neighbour of a node against each way to fail.
//!
//! A row is a test, whose cluster of three nodes meets the failures in turn; `trial` has the steps
//! of a cell. `CONCLAVE_FAILURES=hangs,fails,full,empty` selects columns.

mod load;
mod nodes;
mod page;
mod row;
mod rows;
mod trial;

use std::panic::{AssertUnwindSafe, catch_unwind};

use self::row::{Cell, Failure, Row};
use self::trial::Trial;
use crate::harness::faults;
use crate::harness::faults::namespaces::enter_namespaces;

macro_rules! test_rows {
    ($($(#[$condition:meta])* $test:ident: $row:path,)*) => {
        const ROWS: &[&Row] = &[$(&$row),*];

        mod table {
            use super::{Failure, rows, run_cells};
            $(
                #[test]
                #[ignore = "long: waits"]
                $(#[$condition])*
                fn $test() {
                    run_cells(&$row, &Failure::selected());
                }
            )*
        }
    };
}

test_rows! {
    backup_directory: rows::repository::DIRECTORY,
    #[cfg(feature = "s3")]
    s3: rows::repository::S3,
    audit_archive: rows::audit_archive::ROW,
    audit_files: rows::audit_targets::FILES,
    audit_syslog: rows::audit_targets::SYSLOG,
    standard_error: rows::standard_error::ROW,
    tls_files: rows::tls_files::ROW,
    credential_files: rows::credential_files::ROW,
    cache_directory: rows::cache_directory::ROW,
    name_server: rows::name_server::ROW,
    hsm: rows::seals::HSM,
    sealing_kms: rows::seals::KMS,
    key_file: rows::seals::KEY_FILE,
    key_store_token: rows::key_stores::TOKEN,
    key_store_module: rows::key_stores::CRASHING_MODULE,
    key_store_kms: rows::key_stores::KMS,
    issuer: rows::issuer::ROW,
    linked_domain: rows::linked_domain::ROW,
    time_source: rows::time_source::ROW,
}

#[test]
fn a_hanging_backup_directory_stops_only_new_keys() {
    run_cells(&rows::repository::DIRECTORY, &[Failure::Hangs]);
}

#[test]
#[ignore = "long: waits"]
fn a_stalled_standard_error_stops_only_the_log() {
    run_cells(&rows::standard_error::ROW, &[Failure::Hangs]);
}

/// After a failed cell, the next one gets a new cluster, so that one run reports all cells.
fn run_cells(row: &'static Row, failures: &[Failure]) {
    if !faults::ready() || !enter_namespaces() {
        return;
    }
    let mut reusable = None;
    let mut failed = Vec::new();
    for &failure in failures {
        let Cell::Tested(expectation) = row.cell(failure) else { continue };
        let outcome = catch_unwind(AssertUnwindSafe(|| {
            let mut trial = reusable.take().unwrap_or_else(|| Trial::start(row));
            trial.run(failure, expectation);
            reusable = Some(trial);
        }));
        if let Err(panic) = outcome {
            let reason =
                panic.downcast_ref::<String>().map_or("see its panic above", String::as_str);
            failed.push(format!("{} {}: {reason}", row.name, failure.heading()));
        }
    }
    drop(reusable);
    assert!(failed.is_empty(), "these cells differ from the table:\n{}", failed.join("\n"));
}
