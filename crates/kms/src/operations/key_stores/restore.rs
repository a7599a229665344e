//! Lets a key store know about a key that comes back from the journal or a backup.

use conclave_audit::parameters::KEY_STORE;

use crate::model::key_store::{KeyStore, OBJECTS_MAX, ObjectInUse};
use crate::operations::prelude::*;

/// Adds the `objects` of `key` to its store, so that the nodes check them. A missing store comes
/// back disconnected and without a PIN. No limit is worth a key, so nothing here refuses it.
pub(crate) fn restore_objects(
    txn: &mut TxnBuilder<'_>,
    key: &KeyRecord,
    objects: &[ObjectInUse],
) -> Result<(), Abort> {
    let Some(of_key) = &key.store else { return Ok(()) };
    txn.require(Feature::KeyStores)?;
    txn.add_parameter(KEY_STORE, of_key.name.to_string());
    let existing = txn.reads.key_store(of_key.id)?;
    let mut store = match &existing {
        // The configuration has given the name to another account, whose record this key must not touch.
        Some(store) if store.account != key.account => return Ok(()),
        Some(store) => KeyStore::clone(store),
        None => KeyStore::new(of_key.name.clone(), key.account, txn.now_ms),
    };
    for used in objects {
        let is_known = store.objects.iter().any(|known| known.object == used.object);
        if !is_known && store.objects.len() < OBJECTS_MAX {
            store.objects.push(used.clone());
        }
    }
    // Otherwise the next connection would ask for the secret with the usual name.
    if store.default_secret.is_none() {
        let newest = objects.last().filter(|used| used.key.is_none());
        store.default_secret = newest.map(|used| used.object.clone());
    }
    if existing.is_none_or(|existing| existing.objects != store.objects) {
        txn.put_key_store(&store);
    }
    Ok(())
}
