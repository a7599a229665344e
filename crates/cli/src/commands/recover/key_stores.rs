//! The statement of the key stores that a restored, recovered or promoted domain needs.

use conclave_analysis::key_stores::StoreObject;
use conclave_server::recovery::{NeededStore, NeededStores};
use serde_json::{Value, json};

use crate::output::printable;

/// Empty for a domain without stores.
pub(crate) fn to_text(stores: &NeededStores) -> String {
    let stores = match stores {
        Ok(stores) if stores.is_empty() => return String::new(),
        Ok(stores) => stores,
        Err(reason) => return format!("\nThe key stores are not listed: {}\n", printable(reason)),
    };
    let mut text = String::new();
    for store @ NeededStore { name, keys, objects, .. } in stores {
        text += &format!("\nkey store {name}: {}, keys: {keys}\n", state(store));
        for object in StoreObject::list(objects) {
            text += &format!("  {}\n", printable(&object.describe()));
        }
    }
    text + "No backup contains these objects, and no HSM was asked. Each new node needs [key_stores.NAME] and an HSM with the same objects.\n\
        Retired secrets are not listed, although ciphertexts of older versions need them; `conclave key describe` names them.\n\
        If a PIN has changed since, run `conclave hsm connect NAME --pin-file FILE` afterwards.\n"
}

/// Null if the records are unreadable.
pub(crate) fn to_json(stores: &NeededStores) -> Value {
    let describe = |store: &NeededStore| {
        let objects = StoreObject::list(&store.objects);
        json!({ "name": store.name, "state": state(store), "keys": store.keys, "objects": objects })
    };
    stores.as_ref().map_or(Value::Null, |stores| stores.iter().map(describe).collect())
}

fn state(store: &NeededStore) -> &'static str {
    if store.is_connected { "connected" } else { "disconnected" }
}
