//! Brings an object into use. A majority of the voters must have it, so that one node with a wrong
//! or planted object cannot make keys that the others are unable to use.

use std::collections::BTreeMap;
use std::sync::Arc;

use super::common::record_object;
use crate::engine::store_question::Survey;
use crate::model::key_store::{
    DeviceError, Fingerprint, KeyStore, OBJECTS_MAX, ObjectFacts, ObjectInUse, ObjectLabel,
    StoreObject, own_object_key_id,
};
use crate::model::refusal::bounds::foreign_text;
use crate::operations::prelude::*;

/// The answers of the voters that fit into a refusal.
const SUMMARY_CHARS_MAX: usize = 1_200;
/// Keeps the record small, whatever a voter reports.
const WEAKNESSES: [&str; 2] = ["extractable", "modifiable"];

/// Why the voters agree on no object.
pub(super) struct Disagreement {
    /// What each of them has answered.
    pub(super) summary: String,
    /// The errors that a majority has, if any.
    pub(super) common: Option<DeviceError>,
}

/// What a majority of the voters has under `label`.
pub(super) fn survey_object(
    txn: &mut TxnBuilder<'_>,
    store: &Arc<KeyStore>,
    label: &ObjectLabel,
) -> Result<Result<ObjectFacts, Disagreement>, Abort> {
    Ok(find_majority(&txn.answers().of_survey(store, label)?))
}

/// `store`, with the secret `label` as its default secret. A label in use keeps its fingerprint,
/// unless `may_replace` and the store has no keys.
pub(super) fn with_default_secret(
    txn: &mut TxnBuilder<'_>,
    store: &Arc<KeyStore>,
    label: ObjectLabel,
    may_replace: bool,
) -> Result<KeyStore, Abort> {
    let unfit = |reason: String| KeyStoreRefusal::UnfitDefault { label: label.to_string(), reason };
    let facts = survey_object(txn, store, &label)?.map_err(|it| match it.common {
        Some(DeviceError::Pin(_)) => {
            KeyStoreRefusal::WrongPin { name: store.name.to_string(), reason: it.summary }
        }
        _ => unfit(format!("no majority of the voters has it: {}", it.summary)),
    })?;
    if facts.public_key.is_some() {
        return Err(unfit("it is a key pair, and no HMAC secret".to_owned()).into());
    }
    let object = StoreObject { label: label.clone(), fingerprint: facts.fingerprint };
    // A key of another account may have taken a copy of the present secret since.
    if store.default_secret.as_ref() != Some(&object)
        && let Some(key) = find_owner(txn, &facts.fingerprint)?
    {
        return Err(unfit(format!("it {key}")).into());
    }
    let mut changed = KeyStore::clone(store);
    // The guard on the count would conflict with every new key of a busy store.
    if may_replace && txn.reads.unguarded_keys_in(store.id) == 0 && txn.reads.keys_in(store.id) == 0
    {
        changed.objects.clear();
    }
    if changed.objects.iter().all(|used| used.object != object) {
        if let Some(used) = changed.labelled(&label) {
            let reason = format!(
                "the voters have the fingerprint {}, but the store's record has {}; restore that \
                 secret in the HSM, or name another one with --hsm-key",
                hex::encode(object.fingerprint),
                hex::encode(used.object.fingerprint),
            );
            return Err(unfit(reason).into());
        }
        let weaknesses = facts.weaknesses;
        let used = ObjectInUse { object: object.clone(), key: None, is_pair: false, weaknesses };
        add_object(&mut changed, used)?;
    }
    record_object(txn, &object);
    changed.default_secret = Some(object);
    Ok(changed)
}

pub(super) fn add_object(store: &mut KeyStore, used: ObjectInUse) -> Result<(), KeyStoreRefusal> {
    if store.objects.len() >= OBJECTS_MAX {
        let name = store.name.to_string();
        return Err(KeyStoreRefusal::ObjectLimit { name, max: OBJECTS_MAX });
    }
    store.objects.push(used);
    Ok(())
}

/// Says which key has or had this object as its own. A key of another account stays unnamed.
pub(super) fn find_owner(
    txn: &mut TxnBuilder<'_>,
    fingerprint: &Fingerprint,
) -> Result<Option<String>, DecideError> {
    let id = own_object_key_id(txn.keyring.domain(), fingerprint);
    let own_account = txn.account().to_stored();
    let (account, verb) = match txn.reads.key(id)? {
        Some(key) => (key.account.to_stored(), "belongs"),
        None => match txn.reads.tombstone(id)? {
            Some(tombstone) => (tombstone.account, "belonged"),
            None => return Ok(None),
        },
    };
    Ok(Some(match account == own_account {
        true => format!("{verb} to {}", txn.domain.key_arn(id)),
        false => "is not available to this account".to_owned(),
    }))
}

fn find_majority(survey: &Survey) -> Result<ObjectFacts, Disagreement> {
    let is_majority = |count: usize| 2 * count > survey.len();
    let found: Vec<_> = survey.iter().filter_map(|(_, answer)| answer.as_ref().ok()).collect();
    for candidate in &found {
        let is_equal = |it: &&&ObjectFacts| {
            it.fingerprint == candidate.fingerprint && it.public_key == candidate.public_key
        };
        let agreeing: Vec<_> = found.iter().filter(is_equal).collect();
        if is_majority(agreeing.len()) {
            let is_claimed = |name: &&str| {
                agreeing.iter().any(|facts| facts.weaknesses.iter().any(|it| it == name))
            };
            let weaknesses = WEAKNESSES.into_iter().filter(is_claimed).map(str::to_owned).collect();
            return Ok(ObjectFacts { weaknesses, ..(*candidate).clone() });
        }
    }
    let errors: Vec<_> = survey.iter().filter_map(|(_, answer)| answer.as_ref().err()).collect();
    let is_common = |error: &&&DeviceError| {
        let kind = std::mem::discriminant(**error);
        is_majority(errors.iter().filter(|it| std::mem::discriminant(**it) == kind).count())
    };
    let common = errors.iter().find(is_common).map(|error| (*error).clone());
    Err(Disagreement { summary: summarize(survey), common })
}

/// Each answer once, after the voters that have given it.
fn summarize(survey: &Survey) -> String {
    let mut voters: BTreeMap<String, Vec<&str>> = BTreeMap::new();
    for (voter, answer) in survey {
        let text = match answer {
            Ok(facts) => format!("fingerprint {}", hex::encode(facts.fingerprint)),
            Err(error) => foreign_text(&error.to_string()),
        };
        voters.entry(text).or_default().push(voter);
    }
    let parts = voters.iter().map(|(text, names)| format!("at {}: {text}", names.join(", ")));
    parts.collect::<Vec<_>>().join("; ").chars().take(SUMMARY_CHARS_MAX).collect()
}
