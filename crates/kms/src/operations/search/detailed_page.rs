//! A page of ListKeys with the answers of other operations about each key.
//!
//! Like a search, the page takes several turns. Each key is authorized and read within one turn,
//! and the page starts over when the caller's own rights change.

use std::collections::{BTreeMap, BTreeSet};
use std::fmt;

use parking_lot::Mutex;
use prost::Message;

use crate::engine::authorize::{DetailRights, KeyDetail};
use crate::engine::catalog::{Allowance, KeyOutline};
use crate::engine::reads::RecordGuards;
use crate::model::access::default_key_policy;
use crate::operations::grants::build_grant_page;
use crate::operations::keys::{describe_last_usage, describe_own_key};
use crate::operations::prelude::*;
use crate::operations::rotation::describe_rotation;

/// A page ends once its details and policies have this size.
const PAGE_BYTES_MAX: usize = 1 << 20;
/// A page of keys that are slow to read ends early, long before the deadline of its call.
const TURNS_MAX: usize = 50;
/// The grants that come with a key. Even the largest ones keep a page below a client's limit.
const GRANTS_PER_KEY_MAX: usize = 20;
/// Building a response costs so many steps for each of its bytes.
const STEPS_PER_BYTE: usize = 4;

pub(super) struct DetailedPage {
    wanted: BTreeSet<KeyDetail>,
    progress: Mutex<PageProgress>,
}

#[derive(Default)]
struct PageProgress {
    /// The caller's records when the page began.
    rights: RecordGuards,
    turns: usize,
    last_read: Option<KeyId>,
    /// The position of each policy in the page, by its digest. `None` is the default policy.
    policy_indexes: BTreeMap<Option<[u8; 32]>, u32>,
    /// For each detail, the number of keys that withhold it from the caller.
    withheld: BTreeMap<KeyDetail, usize>,
    bytes: usize,
    page: v1::ListKeysResponse,
}

/// The details that a request can name. The metadata includes the tags.
impl AwsEnum for KeyDetail {
    const ALL: &[Self] = &[
        Self::Metadata,
        Self::LastUse,
        Self::Policy,
        Self::Grants,
        Self::RotationStatus,
        Self::Rotations,
    ];

    fn name(self) -> &'static str {
        self.action().name()
    }
}

impl DetailedPage {
    /// Returns `None` for a plain listing.
    pub(super) fn parse(operations: &[String]) -> Result<Option<Self>, Refusal> {
        let wanted = operations.iter().map(|name| KeyDetail::parse("details", name));
        let wanted = wanted.collect::<Result<BTreeSet<_>, _>>()?;
        Ok((!wanted.is_empty()).then(|| Self { wanted, progress: Mutex::default() }))
    }

    pub(super) fn describe(&self, audit: &mut AuditFields<'_>) {
        let names: Vec<_> = self.wanted.iter().map(|detail| detail.name()).collect();
        audit.put("Details", &names.join(","));
    }

    /// Runs the next turn. The last one notes the range of keys in the audit entry.
    pub(super) fn read(
        &self,
        txn: &mut TxnBuilder<'_>,
        after: Option<KeyId>,
        limit: usize,
    ) -> Result<v1::ListKeysResponse, Abort> {
        let mut progress = self.progress.lock();
        let rights = txn.reads.guards_of_rights();
        if progress.rights != rights {
            *progress = PageProgress { rights, ..PageProgress::default() };
        }
        let truncated = txn.unguarded(|txn| self.fill(txn, &mut progress, after, limit))?;
        // After a conflict, the next decision starts over.
        let PageProgress { last_read, withheld, page, .. } = std::mem::take(&mut *progress);
        txn.annotations.add_result("KeyCount", page.keys.len().to_string());
        if let Some(id) = last_read {
            txn.annotations.add_result("LastKeyId", id.to_string());
        }
        for (detail, count) in withheld {
            txn.annotations.add_result(&format!("Withheld.{}", detail.name()), count.to_string());
        }
        Ok(v1::ListKeysResponse {
            next_marker: last_read.filter(|_| truncated).map(|id| id.to_string()),
            truncated,
            read_index: txn.reads.read_index(),
            ..page
        })
    }

    /// Adds keys until the page is complete, and returns whether more follow.
    fn fill(
        &self,
        txn: &mut TxnBuilder<'_>,
        progress: &mut PageProgress,
        after: Option<KeyId>,
        limit: usize,
    ) -> Result<bool, Abort> {
        let mut rights = DetailRights::read(txn)?;
        let mut allowance = Allowance::of_turn();
        progress.turns += 1;
        let room = limit - progress.page.keys.len();
        let (records, has_more) =
            txn.reads.unguarded_page_of_keys(progress.last_read.or(after), room);
        for record in records {
            if progress.bytes >= PAGE_BYTES_MAX || progress.turns > TURNS_MAX {
                return Ok(true);
            }
            if allowance.is_spent() {
                return Err(Abort::NeedsTurn);
            }
            let outline = txn.reads.unguarded_outline(KeyId::new(*record.id()), &mut allowance)?;
            let key = outline.ok_or(DecideError::Vanished { record })?;
            let mut allowed = Vec::new();
            for &detail in &self.wanted {
                match rights.allows(txn, detail, &key, &mut allowance)? {
                    true => allowed.push(detail),
                    false => *progress.withheld.entry(detail).or_default() += 1,
                }
            }
            progress.add_key(txn, &key, &allowed, &mut allowance)?;
        }
        Ok(has_more)
    }
}

/// The progress contains tags, aliases and policies.
impl fmt::Debug for DetailedPage {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.debug_struct("DetailedPage").field("wanted", &self.wanted).finish_non_exhaustive()
    }
}

impl PageProgress {
    fn add_key(
        &mut self,
        txn: &mut TxnBuilder<'_>,
        key: &KeyOutline,
        allowed: &[KeyDetail],
        allowance: &mut Allowance,
    ) -> Result<(), Abort> {
        let mut details = read_key_record(txn, key, allowed, allowance)?;
        if allowed.contains(&KeyDetail::Policy) {
            details.policy_index = Some(self.add_policy(txn, key, allowance)?);
        }
        if allowed.contains(&KeyDetail::Grants) {
            let records = txn.reads.unguarded_grants(key.id, None, GRANTS_PER_KEY_MAX + 1);
            allowance.spend(Allowance::DECRYPTION * records.len());
            let owner = txn.account();
            let grants = build_grant_page(txn, owner, &records, GRANTS_PER_KEY_MAX, |grant| {
                grant.key == key.id
            });
            details.grants = Some(grants?);
        }
        let bytes = details.encoded_len();
        allowance.spend(STEPS_PER_BYTE * bytes);
        self.bytes += bytes;
        self.page.details.push(details);
        let key_arn = txn.domain.key_arn(key.id);
        self.page.keys.push(v1::KeyListEntry { key_id: key.id.to_string(), key_arn });
        self.last_read = Some(key.id);
        Ok(())
    }

    /// Returns the position of the key's policy in the page.
    fn add_policy(
        &mut self,
        txn: &TxnBuilder<'_>,
        key: &KeyOutline,
        allowance: &mut Allowance,
    ) -> Result<u32, DecideError> {
        let digest = key.policy.as_ref().map(|policy| policy.digest);
        if let Some(index) = self.policy_indexes.get(&digest) {
            return Ok(*index);
        }
        let text = match digest {
            Some(_) => txn.reads.unguarded_policy_text(key.id, allowance)?,
            None => default_key_policy(txn.domain),
        };
        let index = u32::try_from(self.page.policies.len()).expect("a page has at most 1,000 keys");
        self.bytes += text.len();
        self.page.policies.push(text);
        self.policy_indexes.insert(digest, index);
        Ok(index)
    }
}

/// The `allowed` details that need the key's own record.
fn read_key_record(
    txn: &mut TxnBuilder<'_>,
    outline: &KeyOutline,
    allowed: &[KeyDetail],
    allowance: &mut Allowance,
) -> Result<v1::KeyDetails, DecideError> {
    let mut details = v1::KeyDetails::default();
    if allowed.iter().all(|detail| matches!(detail, KeyDetail::Policy | KeyDetail::Grants)) {
        return Ok(details);
    }
    let key = txn.reads.unguarded_key(outline.id, allowance)?;
    for detail in allowed {
        match detail {
            KeyDetail::Metadata => {
                details.key_metadata = Some(describe_own_key(txn, &key, outline.aliases.to_vec())?);
            }
            KeyDetail::LastUse => details.last_usage = Some(describe_last_usage(txn, &key)?),
            KeyDetail::RotationStatus => {
                details.rotation_status = Some(describe_rotation(txn, &key));
            }
            KeyDetail::Rotations => {
                let rotated = key.backing_keys.iter().filter(|it| it.rotation.is_some());
                details.last_rotation_ms = Some(rotated.map(|it| it.rotated_ms).max().unwrap_or(0));
            }
            KeyDetail::Tags | KeyDetail::Policy | KeyDetail::Grants => {}
        }
    }
    Ok(details)
}
