//! Fills the catalog in the background, so that no search has to decrypt all keys.

use conclave_store::Kind;

use crate::engine::catalog::{Allowance, Refresh};
use crate::engine::context::RequestContext;
use crate::engine::reads::Reads;
use crate::model::key_ref::KeyId;

/// The ids that are listed at once.
const KEYS_PER_BATCH: usize = 256;

/// Runs one turn of a pass over the keys of all accounts, and returns whether the pass needs another.
/// `version` must change with every write of a key, an alias or a key policy. No pass begins while it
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
