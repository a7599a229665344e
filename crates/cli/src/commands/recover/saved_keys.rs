//! The statement of what the key journal brings back in a restore, a recovery, a promotion or an import.

use std::collections::{BTreeMap, BTreeSet};

use conclave_analysis::change_list::{ChangeList, needs_review};
use conclave_analysis::key_stores::StoreObject;
use conclave_backup::JournalFault;
use conclave_history::{JournalSummary, KeySummary, ReplaySummary};
use conclave_kms::journal::{JournalMode, LostName, StoredKeySummary};
use conclave_server::recovery::SourceSummary;
use serde_json::{Value, json};

use crate::output::printable;
use crate::time::utc;

/// The lines of each list in the text. The JSON has all.
const SHOWN_MAX: usize = 20;

/// The statement for a disk or a snapshot. `journal` is `None` if nothing was read.
pub(crate) fn describe_for_disk(
    source: &SourceSummary,
    journal: Option<&JournalSummary>,
) -> String {
    match journal {
        Some(journal) => match list_left_out(journal).to_text() {
            lost if lost.is_empty() => describe(journal),
            lost => format!("{}\nThese saved changes are undone:\n{lost}", describe(journal)),
        },
        None if source.terms.has_journal() => {
            "\nThe key journal is on, and may have later changes. \
            `conclave recover begin` reads it from the new node's [backup], and from --keys-from.\n"
                .to_owned()
        }
        None => String::new(),
    }
}

/// The statement for a backup. Empty if the domain has no journal.
pub(crate) fn to_text(journal: &JournalSummary) -> String {
    if *journal == JournalSummary::default() { String::new() } else { describe(journal) }
}

/// The statement for `conclave backup import-keys`.
pub(crate) fn describe_import(journal: &JournalSummary) -> String {
    let elsewhere = journal.unread_location.as_ref();
    let journal = &JournalSummary { unread_location: None, ..journal.clone() };
    let mut lines = Vec::from_iter(elsewhere.map(|it| format!("The cluster keeps its key journal in another repository, {it}, which may have further keys.")));
    lines.push(format!("To add: {}", describe_gains(journal)));
    add_list(&mut lines, journal.keys.iter().map(name_key).collect());
    if journal.keys.iter().any(|key| !key.aliases.is_empty()) {
        lines.push("An alias returns only if no other key has it by now.".into());
    }
    if !journal.from_other_history.is_empty() {
        lines.push("WARNING: These keys come back as they were in a history that a restore has abandoned, so their policies, tags and aliases may be rejected ones:".into());
        add_list(&mut lines, journal.from_other_history.clone());
    }
    if !journal.not_found.is_empty() {
        lines.push("No backup and no file of the journal in this location has these keys. An older copy of the repository may have them:".into());
        add_list(&mut lines, journal.not_found.clone());
    }
    describe_salvage(&mut lines, journal);
    describe_faults(&mut lines, journal);
    describe_erased(&mut lines, journal);
    join(&lines)
}

fn describe_erased(lines: &mut Vec<String>, journal: &JournalSummary) {
    let name_keys = |keys: &BTreeMap<String, u64>| {
        Vec::from_iter(keys.iter().map(|(id, time_ms)| format!("{id}  erased {}", utc(*time_ms))))
    };
    if !journal.erased_left_out.is_empty() {
        lines.push("These keys of the account were erased, and stay out. To revive one, name it with --key instead of --account:".into());
        add_list(lines, name_keys(&journal.erased_left_out));
    }
    if !journal.erased_revived.is_empty() {
        lines.push("WARNING: These keys were erased, and somebody may rely on a receipt for that. Their revival undoes the erasure, and the audit log says so:".into());
        // The confirmation covers each of them, so the list is never cut.
        lines.extend(name_keys(&journal.erased_revived).iter().map(|key| format!("  {key}")));
    }
}

fn erased_json(keys: &BTreeMap<String, u64>) -> Value {
    keys.iter().map(|(id, time_ms)| json!({ "key_id": id, "erased_ms": time_ms })).collect()
}

fn describe(journal: &JournalSummary) -> String {
    let mut lines = vec![String::new(), format!("journal:  {}", describe_gains(journal))];
    if let Some(replay) = &journal.replay {
        describe_replay(&mut lines, replay, &journal.locations);
    }
    let new_keys = journal.keys.iter().filter(|key| key.is_new && !key.is_replayed);
    add_list(&mut lines, new_keys.map(|key| format!("salvaged: {}", name_key(key))).collect());
    describe_salvage(&mut lines, journal);
    if journal.ignored_objects > 0 {
        let ignored = count(journal.ignored_objects, "later object");
        lines.push(format!("The time limit rejects {ignored}. To get their keys, run `conclave backup import-keys` afterwards."));
    }
    lines.extend(journal.late_source_ms.map(|source_ms| {
        format!("WARNING: The backup or the disk is from {}, after the time limit. It keeps all its own changes, and nothing is replayed.", utc(source_ms))
    }));
    lines.extend(journal.later_history.iter().map(|backup| {
        format!("WARNING: The domain was recovered or restored after this source. The changes since then are undone, revocations too, unless you restore backup {backup} instead.")
    }));
    lines.extend(journal.empty_location.iter().map(|location| {
        format!("The location in [backup], {location}, has no backup of this domain. If the old nodes have used it, mount it first, because it may have later changes.")
    }));
    if journal.has_rejected {
        lines.push("The changes that an earlier restore or recovery has rejected stay out.".into());
    }
    let unlisted = journal.left_out.values().filter(|entry| entry.is_none()).count();
    if unlisted > 0 {
        lines.push(format!(
            "The journal also has {} under later audit keys, which only a newer backup or an export can list.",
            count(unlisted, "undone change")
        ));
    }
    if let Some(level) = journal.raised_level {
        lines.push(format!(
            "These keys need feature level {level}. The domain gets that level, and older versions can never run again."
        ));
    }
    if journal.replay.as_ref().is_none_or(|replay| replay.gap.is_some()) {
        lines.push(describe_mode(journal.mode));
    }
    if journal.holds_clients {
        lines.push("Clients will be held until `conclave recover admit-clients`.".into());
    }
    describe_faults(&mut lines, journal);
    let mut text = join(&lines);
    let reviewed = journal.replay.as_ref().map(|it| list_for_review(it).to_text_without_advice());
    if let Some(reviewed) = reviewed.filter(|it| !it.is_empty()) {
        text += "\nThe replay repeats these destructions and changes of rights. To stop before one, use --until:\n";
        text += &reviewed;
    }
    text
}

fn name_key(key: &KeySummary) -> String {
    [std::slice::from_ref(&key.key_id), &key.aliases].concat().join("  ")
}

fn describe_replay(lines: &mut Vec<String>, replay: &ReplaySummary, locations: &[String]) {
    lines.extend(locations.iter().map(|location| format!("read:     {location}")));
    let changes = count(replay.changes.len(), "change");
    lines.push(format!("replay:   {changes}; restorable until {}", utc(replay.time_ms)));
    if replay.replaced_entries > 0 {
        lines.push(format!("The journal shows that the last {} log entries of this disk were never committed, so they are dropped.", replay.replaced_entries));
    }
    lines.extend(replay.gap.iter().map(|gap| {
        format!("WARNING: The replay stops early, because {gap}. Later changes are undone, and only their key material is salvaged.")
    }));
}

fn list_for_review(replay: &ReplaySummary) -> ChangeList {
    let mut list = ChangeList::default();
    replay.changes.values().flatten().filter(|it| needs_review(it)).for_each(|it| list.add(it));
    list
}

fn list_left_out(journal: &JournalSummary) -> ChangeList {
    let mut list = ChangeList::default();
    journal.left_out.values().flatten().for_each(|entry| list.add(entry));
    drop_salvaged(&mut list, journal);
    list
}

/// Drops the creations, rotations, imports and changes of stored keys that the salvage brings back.
pub(crate) fn drop_salvaged(list: &mut ChangeList, journal: &JournalSummary) {
    list.drop_saved(&journal.change_times_ms);
    list.drop_saved_stored_keys(&journal.stored_keys.changed_until_ms);
    list.has_importable_keys = journal.ignored_objects > 0;
}

fn describe_salvage(lines: &mut Vec<String>, journal: &JournalSummary) {
    let salvaged = || journal.keys.iter().filter(|key| !key.is_replayed);
    if salvaged().any(|key| key.is_disabled) {
        lines.push(
            "Salvaged new keys come back disabled. Check their policies, and enable them.".into(),
        );
    }
    if salvaged().any(|key| !key.is_rotation_undone) {
        lines.push("Each salvaged key that is symmetric and has generated material also rotates, because restored versions only decrypt.".into());
    }
    let undone = salvaged().filter(|key| key.is_rotation_undone);
    let undone: Vec<_> = undone.map(|key| key.key_id.clone()).collect();
    if !undone.is_empty() {
        lines.push("Restored versions only decrypt, and these keys cannot rotate by themselves. To encrypt with the newest version, import its material again, or add their links. If the primary has dropped a replica, replicate the key again:".into());
        add_list(lines, undone);
    }
    if !journal.undeleted.is_empty() {
        lines.push("WARNING: These keys, or some of their material, come back although somebody has deleted them. If that was on purpose, delete them again:".into());
        add_list(lines, journal.undeleted.clone());
    }
    if !journal.missing_rules.is_empty() {
        lines.push("WARNING: These keys were pinned by residency rules that this domain lacks, or that no longer pin them. Put the pins back first, so that they can keep the keys out of other regions:".into());
        let line = |(key, rules): (&String, &BTreeSet<String>)| {
            format!("{key}: {}", Vec::from_iter(rules.iter().cloned()).join(", "))
        };
        add_list(lines, journal.missing_rules.iter().map(line).collect());
    }
    if !journal.destroyed.is_empty() {
        lines.push("These saved keys were destroyed here, and stay destroyed unless you revive them with `conclave backup import-keys --key`:".into());
        add_list(lines, journal.destroyed.clone());
    }
    if !journal.withheld.is_empty() {
        lines.push("The saved material of these keys stays out, because it was deleted here, or never imported into this replica. If you need it, run `conclave key import` again:".into());
        add_list(lines, journal.withheld.clone());
    }
    if !journal.store_objects.is_empty() {
        lines.push("The added keys need these objects. A key store that the domain lacks comes back disconnected; run `conclave hsm connect NAME --pin-file FILE`:".into());
        let objects = StoreObject::list(&journal.store_objects);
        add_list(lines, objects.iter().map(StoreObject::describe).collect());
    }
    describe_stored_keys(lines, &journal.stored_keys);
    if !journal.missing_accounts.is_empty() {
        lines.push("These accounts come back without principals. Find their names with `conclave account list`, and run `conclave account add-operator NAME`:".into());
        add_list(lines, journal.missing_accounts.iter().cloned().collect());
    }
}

fn describe_faults(lines: &mut Vec<String>, journal: &JournalSummary) {
    if let Some(location) = &journal.unread_location {
        lines.push(format!(
            "WARNING: The nodes kept the key journal in {location}, and that repository was not read. Use it or a copy of it if you can, because later keys are left behind, and later revocations are undone. Afterwards, `conclave backup import-keys` can still add the keys."
        ));
    }
    if journal.was_interrupted {
        lines.push("WARNING: The key journal was off or in another location for a time, and may lack the keys of that time. Only a newer backup has them.".into());
    }
    if let Some(error) = &journal.listing_error {
        lines.push(format!("WARNING: A location of the key journal was not read, and may have later changes and keys: {error}"));
    }
    if !journal.hidden.is_empty() {
        lines.push("WARNING: Delete markers hide these files, and their old versions are used. Find out who has deleted them:".into());
        add_list(lines, journal.hidden.clone());
    }
    lines.extend(journal.unseen.iter().map(|unseen| format!("WARNING: {unseen}.")));
    if journal.problems.iter().any(|it| matches!(it.fault, JournalFault::Unreachable(_))) {
        lines.push("WARNING: The store has failed to deliver files that may be intact. Try again before you go on without them.".into());
    }
    if !journal.problems.is_empty() {
        lines.push("WARNING: The keys in these objects of the journal may be lost:".into());
        add_list(lines, journal.problems.iter().map(ToString::to_string).collect());
    }
    if !journal.skipped.is_empty() {
        lines.push("WARNING: These keys are skipped, and stay in the journal:".into());
        let skipped = journal.skipped.iter().map(|key| format!("{}: {}", key.key_id, key.reason));
        add_list(lines, skipped.collect());
    }
}

fn join(lines: &[String]) -> String {
    lines.iter().fold(String::new(), |text, line| text + &printable(line) + "\n")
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
    if !stored.orphaned.is_empty() {
        lines.push("These stored keys stay out, because their parents were destroyed here:".into());
        add_list(lines, stored.orphaned.iter().map(ToString::to_string).collect());
    }
    if stored.unchecked > 0 {
        let unchecked = count(stored.unchecked, "stored key");
        lines.push(format!("Not checked: {unchecked}, whose parent needs a key store."));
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
            "aliases": key.aliases,
            "replayed": key.is_replayed,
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
        "unchecked": stored.unchecked,
        "lost_names": Vec::from_iter(lost_names),
        "maybe_deleted": Vec::from_iter(stored.maybe_deleted.iter().map(ToString::to_string)),
        "orphaned": Vec::from_iter(stored.orphaned.iter().map(ToString::to_string)),
        "unreadable": Vec::from_iter(stored.unreadable.iter().map(ToString::to_string)),
    });
    let replay = journal.replay.as_ref().map(|replay| {
        json!({
            "changes": replay.changes.len(),
            "log_index": replay.log_index,
            "restorable_until": utc(replay.time_ms),
            "replaced_entries": replay.replaced_entries,
            "gap": replay.gap,
            "to_review": list_for_review(replay).to_json(),
        })
    });
    json!({
        "mode": journal.mode.name(),
        "locations": journal.locations,
        "later_history": journal.later_history,
        "empty_location": journal.empty_location,
        "replay": replay,
        "undone": list_left_out(journal).to_json(),
        "new_keys": new_keys(journal),
        "new_versions": new_versions(journal),
        "unread_location": journal.unread_location,
        "hidden": journal.hidden,
        "unseen": journal.unseen,
        "last_saved": journal.last_ms.map(utc),
        "keys": Vec::from_iter(keys),
        "stored_keys": stored_keys,
        "key_store_objects": StoreObject::list(&journal.store_objects),
        "missing_accounts": journal.missing_accounts,
        "destroyed": journal.destroyed,
        "erased_left_out": erased_json(&journal.erased_left_out),
        "erased_revived": erased_json(&journal.erased_revived),
        "withheld": journal.withheld,
        "not_found": journal.not_found,
        "from_other_history": journal.from_other_history,
        "undeleted": journal.undeleted,
        "missing_rules": journal.missing_rules,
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
    use conclave_history::SkippedKey;
    use conclave_kms::stored_keys::StoredKeyId;

    use super::*;

    #[test]
    fn an_import_names_every_erased_key_that_comes_back_and_the_way_to_the_others() {
        let time_ms = 951_782_400_000;
        let journal = JournalSummary {
            erased_left_out: [("out".to_owned(), time_ms)].into(),
            erased_revived: (0..=SHOWN_MAX).map(|it| (format!("back-{it}"), time_ms)).collect(),
            ..JournalSummary::default()
        };
        let text = describe_import(&journal);
        assert!(text.contains("instead of --account:\n  out  erased 2000-02-29T"), "{text}");
        assert_eq!(text.matches("  back-").count(), SHOWN_MAX + 1, "{text}");
        let expected = json!([{ "key_id": "out", "erased_ms": time_ms }]);
        assert_eq!(to_json(&journal)["erased_left_out"], expected);
    }

    #[test]
    fn the_statement_counts_keys_and_versions_and_names_each_loss() {
        assert_eq!(to_text(&JournalSummary::default()), "");
        let key = |is_new, versions| KeySummary {
            key_id: "a".to_owned(),
            is_new,
            aliases: Vec::new(),
            is_replayed: false,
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
                unchecked: 1,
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
            "\njournal:  1 new key and 6 new versions, the last from 2000-02-29T00:00:00Z\n  \
             salvaged: a\n\
             Salvaged new keys come back disabled. Check their policies, and enable them.\n\
             Each salvaged key that is symmetric and has generated material also rotates, because restored versions only decrypt.\n\
             The journal also has 2 new stored keys and 1 changed stored key.\n\
             Two stored keys have had each of these names, and the newer one gets it:\n  \
             disk: 02020202020202020202020202020202, instead of 01010101010101010101010101010101\n\
             WARNING: These old stored keys come back, although they may have been deleted on purpose. If so, run `conclave stored-key destroy` again:\n  \
             04040404040404040404040404040404\n\
             Not checked: 1 stored key, whose parent needs a key store.\n\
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
