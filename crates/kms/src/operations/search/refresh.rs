//! Fills the catalog in the background, so that no search has to decrypt all keys.

use std::collections::BTreeSet;

use conclave_store::{Kind, RecordId, View};

use crate::engine::catalog::{Allowance, Refresh};
use crate::engine::context::RequestContext;
use crate::engine::reads::Reads;
use crate::model::key_ref::KeyId;

/// The ids that are listed at once.
const KEYS_PER_BATCH: usize = 256;

/// Runs one turn of a pass over the keys of all accounts, and returns whether the pass needs another.
/// `version` must change whenever [`refresh_written_keys`] has missed a write. No pass begins while it
/// stays the same.
pub fn refresh_catalog(ctx: &RequestContext<'_>, version: u64) -> bool {
    let catalog = &ctx.cache.catalog;
    let refresh = catalog.read().refresh;
    let (version, mut after) = match refresh {
        Refresh::Complete { version: known } if known == version => return false,
        Refresh::NotBegun | Refresh::Complete { .. } => (version, None),
        Refresh::Running { version, after } => (version, Some(after)),
    };
    let reads = Reads::new(ctx.view, ctx.keyring, ctx.cache, &ctx.domain.account);
    let mut allowance = Allowance::of_turn();
    loop {
        let batch = ctx.view.list(Kind::Key, after.as_ref(), KEYS_PER_BATCH);
        if batch.is_empty() {
            let mut catalog = catalog.write();
            catalog.remove_between(after, None);
            catalog.remove_unused_policies();
            catalog.refresh = Refresh::Complete { version };
            return false;
        }
        for key in batch {
            catalog.write().remove_between(after, Some(key));
            // An unreadable key stays out of the catalog, and a search reports the error.
            let _ = reads.refresh_outline(KeyId::new(*key.id()), &mut allowance);
            after = Some(key);
            if allowance.is_spent() {
                catalog.write().refresh = Refresh::Running { version, after: key };
                return true;
            }
        }
    }
}

/// Runs one turn over written or deleted records, and removes those that are done.
pub fn refresh_written_keys(ctx: &RequestContext<'_>, records: &mut BTreeSet<RecordId>) {
    let catalog = &ctx.cache.catalog;
    let reads = Reads::new(ctx.view, ctx.keyring, ctx.cache, &ctx.domain.account);
    let mut allowance = Allowance::of_turn();
    while !allowance.is_spent()
        && let Some(record) = records.pop_first()
    {
        allowance.spend(Allowance::LOOKUP);
        match find_key(ctx.view, record) {
            Some(key) if ctx.view.digest(&key).is_none() => catalog.write().remove(&key),
            // A search reports an unreadable key.
            Some(key) => drop(reads.refresh_outline(KeyId::new(*key.id()), &mut allowance)),
            None => {}
        }
    }
    if records.is_empty() {
        catalog.write().remove_unused_policies();
    }
}

/// An alias does not lead to its former key, whose outline is left to the next search.
fn find_key(view: &dyn View, record: RecordId) -> Option<RecordId> {
    match record.kind() {
        Kind::Alias => view.parent(&record),
        _ => Some(RecordId::new(Kind::Key, *record.id())),
    }
}
