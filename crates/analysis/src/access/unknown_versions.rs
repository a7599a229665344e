//! The past decryptions that a replay cannot judge, because their entries lack the key's version.

use std::collections::BTreeMap;

use conclave_audit::action::AuditAction;
use conclave_audit::parameters::{KEY_VERSION, SOURCE_KEY_VERSION, parameter};
use conclave_proto::audit::{AccessCheck, Entry, Outcome};

use crate::text::{escaped, utc};

/// The requests without a version, by principal, action and key.
#[derive(Default)]
pub(super) struct UnknownVersions(BTreeMap<String, Requests>);

#[derive(Default)]
struct Requests {
    count: u64,
    last_ms: u64,
}

impl UnknownVersions {
    pub(super) fn add(&mut self, entry: &Entry, check: &AccessCheck) {
        let group = format!("{} {} {}", entry.principal, check.action, check.resource);
        let requests = self.0.entry(group).or_default();
        requests.count += 1;
        requests.last_ms = requests.last_ms.max(entry.time_ms);
    }

    pub(super) fn into_warnings(self) -> impl Iterator<Item = String> {
        self.0.into_iter().map(|(group, Requests { count, last_ms })| {
            format!(
                "{}: the entries of {count} requests, the last at {}, lack the key version. They were replayed without conclave:KeyVersion, and may need any version",
                escaped(&group),
                utc(last_ms)
            )
        })
    }
}

/// The check of the old key, if `entry` is a successful symmetric decryption without a version.
pub(super) fn find_check_without_version(entry: &Entry) -> Option<&AccessCheck> {
    let (version, algorithm) = match AuditAction::of(entry)? {
        AuditAction::Decrypt => (KEY_VERSION, "EncryptionAlgorithm"),
        AuditAction::ReEncrypt => (SOURCE_KEY_VERSION, "SourceEncryptionAlgorithm"),
        _ => return None,
    };
    // A call of XKS has no algorithm.
    let is_symmetric = parameter(entry, algorithm).is_none_or(|name| name == "SYMMETRIC_DEFAULT");
    let is_unknown =
        entry.outcome() == Outcome::Success && is_symmetric && parameter(entry, version).is_none();
    let is_of_old_key =
        |check: &&AccessCheck| matches!(check.action.as_str(), "kms:Decrypt" | "kms:ReEncryptFrom");
    entry.checks.iter().find(is_of_old_key).filter(|_| is_unknown)
}
