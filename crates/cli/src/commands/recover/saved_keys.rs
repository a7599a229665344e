//! The key journal in a restore, a recovery and a promotion: the flags, and the statement of what
//! comes back.

use clap::Args;
use conclave_backup::{Location, Repository};
use conclave_kms::journal::{JournalMode, LostName, StoredKeySummary};
use conclave_server::recovery::{JournalOptions, JournalSummary, RecoveryOptions, SourceSummary};
use serde_json::{Value, json};

use crate::error::CliError;
use crate::output::printable;
use crate::time::{PastTime, utc};

/// The lines of each list in the text. The JSON has all.
const SHOWN_MAX: usize = 20;

/// The journal for a source that is a disk or a snapshot.
#[derive(Debug, Args)]
pub(crate) struct JournalFlags {
    /// Add the newer keys from the key journal in this backup repository: a directory, or
    /// s3://BUCKET/PREFIX.
    #[arg(long, value_name = "LOCATION")]
    keys_from: Option<Location>,
    /// Ignore the keys that the key journal has saved after this time, such as the time of a theft.
    #[arg(long, value_name = "TIME", requires = "keys_from")]
    keys_until: Option<PastTime>,
}

/// The repository of `--keys-from`.
pub(crate) struct JournalSource {
    pub(crate) repository: Repository,
    pub(crate) options: JournalOptions,
}

impl JournalFlags {
    /// `None` without `--keys-from`.
    ///
    /// # Errors
    /// If the repository cannot be listed, or is not the domain's. Either would look like a journal
    /// without newer keys.
    pub(crate) async fn open(
        &self,
        source: &SourceSummary,
        recovery: &RecoveryOptions,
    ) -> Result<Option<JournalSource>, CliError> {
        let Some(location) = &self.keys_from else { return Ok(None) };
        let options = options(self.keys_until, recovery)?;
        let repository = Repository::open(location)?;
        let catalog = repository.catalog().await?;
        let mut manifests = catalog.backups().iter().filter_map(|it| it.manifest.as_ref().ok());
        let has_backup = manifests.any(|it| it.unauthenticated().domain.0 == source.domain_id);
        if repository.journal_names().await?.is_empty() && !has_backup {
            return Err(CliError::NotDone(format!(
                "{location} has neither a backup of this domain nor a key journal; give the value of `to` in the nodes' section [backup]"
            )));
        }
        Ok(Some(JournalSource { repository, options }))
    }
}

pub(crate) fn options(
    keys_until: Option<PastTime>,
    recovery: &RecoveryOptions,
) -> Result<JournalOptions, CliError> {
    let until_ms = keys_until.map(|time| time.checked_ms("--keys-until")).transpose()?;
    Ok(JournalOptions { until_ms, add_region: recovery.add_region.clone() })
}

/// The statement for a disk or a snapshot. `journal` is `None` without `--keys-from`.
pub(crate) fn describe_for_disk(
    source: &SourceSummary,
    journal: Option<&JournalSummary>,
) -> String {
    match journal {
        Some(journal) => describe(journal),
        None if source.terms.has_journal() => format!(
            "\nThe key journal is on. It may have newer keys, which come back only with \
             --keys-from and the backup repository.\n{}\n",
            describe_mode(source.terms.journal_mode)
        ),
        None => String::new(),
    }
}

/// The statement for a backup. Empty if the domain has no journal.
pub(crate) fn to_text(journal: &JournalSummary) -> String {
    if *journal == JournalSummary::default() { String::new() } else { describe(journal) }
}

fn describe(journal: &JournalSummary) -> String {
    let mut lines = vec![format!("journal:  {}", describe_gains(journal))];
    if journal.keys.iter().any(|key| key.is_disabled) {
        lines
            .push("The new keys come back disabled. Check their policies, and enable them.".into());
    }
    if journal.keys.iter().any(|key| !key.is_rotation_undone) {
        lines.push("Each of these keys that is symmetric and has generated material also rotates, because restored versions only decrypt.".into());
    }
    let undone = journal.keys.iter().filter(|key| key.is_rotation_undone);
    let undone: Vec<_> = undone.map(|key| key.key_id.clone()).collect();
    if !undone.is_empty() {
        lines.push("Restored versions only decrypt, and these keys cannot rotate by themselves. Import their material again, or add their links:".into());
        add_list(&mut lines, undone);
    }
    describe_stored_keys(&mut lines, &journal.stored_keys);
    if !journal.missing_accounts.is_empty() {
        lines.push("These accounts come back without principals. Find their names with `conclave account list`, and run `conclave account add-operator NAME`:".into());
        add_list(&mut lines, journal.missing_accounts.iter().cloned().collect());
    }
    if journal.ignored_objects > 0 {
        let ignored = count(journal.ignored_objects, "later object");
        lines.push(format!("--keys-until leaves out {ignored}."));
    }
    if let Some(level) = journal.raised_level {
        lines.push(format!(
            "These keys need feature level {level}. The domain gets that level, and older versions can never run again."
        ));
    }
    lines.push(describe_mode(journal.mode));
    if let Some(location) = &journal.unread_location {
        lines.push(format!(
            "WARNING: The nodes kept the key journal in {location}, and this does not look like that repository. If it is not, newer keys are left behind: use that repository or a copy of it, if you can."
        ));
    }
    if journal.was_interrupted {
        lines.push("WARNING: The key journal was off or in another location for a time, and may lack the keys of that time. Only a newer backup has them.".into());
    }
    if let Some(error) = &journal.listing_error {
        lines.push(format!("WARNING: The key journal was not read, and adds no key: {error}"));
    }
    if !journal.problems.is_empty() {
        lines.push("WARNING: The keys in these objects of the journal may be lost:".into());
        add_list(&mut lines, journal.problems.iter().map(ToString::to_string).collect());
    }
    if !journal.skipped.is_empty() {
        lines.push("WARNING: These keys are skipped, and stay in the journal:".into());
        let skipped = journal.skipped.iter().map(|key| format!("{}: {}", key.key_id, key.reason));
        add_list(&mut lines, skipped.collect());
    }
    lines.iter().fold("\n".to_owned(), |text, line| text + &printable(line) + "\n")
}

fn describe_mode(mode: JournalMode) -> String {
    format!(
        "The journal's mode will be `{}`. If it was changed later, repeat `conclave backup journal set`.",
        mode.name()
    )
}

fn describe_gains(journal: &JournalSummary) -> String {
    match journal.keys.iter().map(|key| key.saved_ms).max() {
        None if journal.unread_location.is_some() || journal.listing_error.is_some() => {
            "not read".to_owned()
        }
        None => "no new keys and no new versions".to_owned(),
        Some(last_ms) => format!(
            "{} and {}, the last from {}",
            count(new_keys(journal), "new key"),
            count(new_versions(journal), "new version"),
            utc(last_ms)
        ),
    }
}

fn describe_stored_keys(lines: &mut Vec<String>, stored: &StoredKeySummary) {
    if stored.created + stored.changed > 0 {
        let created = count(stored.created, "new stored key");
        let changed = count(stored.changed, "changed stored key");
        lines.push(format!("The journal also has {created} and {changed}."));
    }
    if !stored.lost_names.is_empty() {
        lines.push(
            "Two stored keys have had each of these names, and the newer one gets it:".into(),
        );
        let line = |LostName { name, loser, winner }: &LostName| {
            format!("{name}: {winner}, instead of {loser}")
        };
        add_list(lines, stored.lost_names.iter().map(line).collect());
    }
    if !stored.maybe_deleted.is_empty() {
        lines.push("WARNING: These old stored keys come back, although they may have been deleted on purpose. If so, run `conclave stored-key destroy` again:".into());
        add_list(lines, stored.maybe_deleted.iter().map(ToString::to_string).collect());
    }
    if !stored.unreadable.is_empty() {
        lines.push("WARNING: These stored keys come back unreadable, because the journal lacks a version of their parent:".into());
        add_list(lines, stored.unreadable.iter().map(ToString::to_string).collect());
    }
}

fn add_list(lines: &mut Vec<String>, items: Vec<String>) {
    lines.extend(items.iter().take(SHOWN_MAX).map(|item| format!("  {item}")));
    if items.len() > SHOWN_MAX {
        lines.push("  … (--output json lists all)".to_owned());
    }
}

fn count(number: usize, noun: &str) -> String {
    format!("{number} {noun}{}", if number == 1 { "" } else { "s" })
}

fn new_keys(journal: &JournalSummary) -> usize {
    journal.keys.iter().filter(|key| key.is_new).count()
}

/// The versions that existing keys gain.
fn new_versions(journal: &JournalSummary) -> usize {
    journal.keys.iter().filter(|key| !key.is_new).map(|key| key.versions as usize).sum()
}

pub(crate) fn to_json(journal: &JournalSummary) -> Value {
    let keys = journal.keys.iter().map(|key| {
        json!({
            "key_id": key.key_id,
            "new": key.is_new,
            "disabled": key.is_disabled,
            "rotation_undone": key.is_rotation_undone,
            "versions": key.versions,
            "saved": utc(key.saved_ms),
        })
    });
    let skipped =
        journal.skipped.iter().map(|key| json!({ "key_id": key.key_id, "reason": key.reason }));
    let problems = journal.problems.iter().map(
        |it| json!({ "object": it.object, "fault": it.fault.code(), "detail": it.to_string() }),
    );
    let stored = &journal.stored_keys;
    let lost_names = stored.lost_names.iter().map(|LostName { name, loser, winner }| {
        json!({ "name": name, "lost_by": loser.to_string(), "kept_by": winner.to_string() })
    });
    let stored_keys = json!({
        "new": stored.created,
        "changed": stored.changed,
        "lost_names": Vec::from_iter(lost_names),
        "maybe_deleted": Vec::from_iter(stored.maybe_deleted.iter().map(ToString::to_string)),
        "unreadable": Vec::from_iter(stored.unreadable.iter().map(ToString::to_string)),
    });
    json!({
        "mode": journal.mode.name(),
        "new_keys": new_keys(journal),
        "new_versions": new_versions(journal),
        "unread_location": journal.unread_location,
        "last_saved": journal.last_ms.map(utc),
        "keys": Vec::from_iter(keys),
        "stored_keys": stored_keys,
        "missing_accounts": journal.missing_accounts,
        "skipped": Vec::from_iter(skipped),
        "problems": Vec::from_iter(problems),
        "listing_error": journal.listing_error,
        "ignored_objects": journal.ignored_objects,
        "was_interrupted": journal.was_interrupted,
        "raised_feature_level": journal.raised_level,
    })
}

#[cfg(test)]
mod tests {
    use conclave_backup::JournalFault;
    use conclave_kms::stored_keys::StoredKeyId;
    use conclave_server::recovery::{KeySummary, SkippedKey};

    use super::*;

    #[test]
    fn the_statement_counts_keys_and_versions_and_names_each_loss() {
        assert_eq!(to_text(&JournalSummary::default()), "");
        let key = |is_new, versions| KeySummary {
            key_id: "a".to_owned(),
            is_new,
            is_disabled: is_new,
            is_rotation_undone: false,
            versions,
            saved_ms: 951_782_400_000,
        };
        let id = |byte| StoredKeyId::new([byte; 16]);
        let journal = JournalSummary {
            mode: JournalMode::Follow,
            missing_accounts: ["402817755310".to_owned()].into(),
            keys: vec![key(true, 3), key(false, 2), key(false, 4)],
            skipped: vec![SkippedKey { key_id: "b".to_owned(), reason: "kept out".to_owned() }],
            stored_keys: StoredKeySummary {
                created: 2,
                changed: 1,
                lost_names: vec![LostName { name: "disk".into(), loser: id(1), winner: id(2) }],
                maybe_deleted: vec![id(4)],
                unreadable: vec![id(3)],
                ..StoredKeySummary::default()
            },
            problems: vec![JournalFault::Altered("the name is invalid").of("keys/x.keys")],
            ..JournalSummary::default()
        };
        assert_eq!(
            to_text(&journal),
            "\njournal:  1 new key and 6 new versions, the last from 2000-02-29T00:00:00Z\n\
             The new keys come back disabled. Check their policies, and enable them.\n\
             Each of these keys that is symmetric and has generated material also rotates, because restored versions only decrypt.\n\
             The journal also has 2 new stored keys and 1 changed stored key.\n\
             Two stored keys have had each of these names, and the newer one gets it:\n  \
             disk: 02020202020202020202020202020202, instead of 01010101010101010101010101010101\n\
             WARNING: These old stored keys come back, although they may have been deleted on purpose. If so, run `conclave stored-key destroy` again:\n  \
             04040404040404040404040404040404\n\
             WARNING: These stored keys come back unreadable, because the journal lacks a version of their parent:\n  \
             03030303030303030303030303030303\n\
             These accounts come back without principals. Find their names with `conclave account list`, and run `conclave account add-operator NAME`:\n  \
             402817755310\n\
             The journal's mode will be `follow`. If it was changed later, repeat `conclave backup journal set`.\n\
             WARNING: The keys in these objects of the journal may be lost:\n  \
             keys/x.keys was altered: the name is invalid\n\
             WARNING: These keys are skipped, and stay in the journal:\n  b: kept out\n"
        );
    }
}
