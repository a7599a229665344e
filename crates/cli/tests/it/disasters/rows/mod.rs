//! The rows of the table.

#[path = "../../../../../kms/tests/it/credentials/base32.rs"]
mod base32;
mod credentials;
mod followed_issuer;
mod jobs;
mod key_stores;
#[path = "../../../../../kms/tests/it/credentials/kinds.rs"]
mod kinds;
mod late_changes;
mod probes;
mod records;
mod remedies;

use conclave_store::Kind;

pub(super) use self::jobs::jobs;
use self::kinds::CredentialKind;
use super::row::Row;

/// The rows under each title of the manual.
pub(super) fn sections() -> [(&'static str, Vec<Row>); 4] {
    let of_requests = CredentialKind::ALL.iter().copied().map(credentials::row);
    [
        ("Records", Kind::ALL.map(records::row).into()),
        ("Credentials", of_requests.chain(credentials::further_rows()).collect()),
        ("Background jobs", jobs().into_iter().map(|job| job.row).collect()),
        ("Changes that the backup or the surviving disk lacks", late_changes::rows()),
    ]
}

pub(super) fn all() -> impl Iterator<Item = Row> {
    sections().into_iter().flat_map(|(_, rows)| rows)
}
