//! Lists the key stores that a recovered domain will need. No device takes part.

use conclave_proto::v1::KeyStoreObject;
use zeroize::Zeroizing;

use crate::recovery::error::RecoverError;
use crate::recovery::source::{LockedSource, OpenedSource, RecoveryInput};

/// A key store in the records of a source, without its PIN.
#[derive(Clone, Debug, PartialEq)]
pub struct NeededStore {
    /// As in `[key_stores.NAME]`.
    pub name: String,
    /// Whether its keys are usable.
    pub is_connected: bool,
    /// The number of its keys.
    pub keys: u32,
    /// The objects in use.
    pub objects: Vec<KeyStoreObject>,
}

/// The stores, or why their records are unreadable. The list is advice, and must not stop a recovery.
pub type NeededStores = Result<Vec<NeededStore>, String>;

/// The stores of a source that no key journal continues.
///
/// # Errors
/// If the source is unusable, or the shares do not open it.
pub async fn read_needed_stores(
    from: &RecoveryInput,
    shares: &[Zeroizing<String>],
) -> Result<NeededStores, RecoverError> {
    let locked = LockedSource::open(from)?;
    let contents = locked.read(false).await?;
    Ok(list_needed_stores(&locked.authenticate(contents, shares)?))
}

pub(super) fn list_needed_stores(opened: &OpenedSource) -> NeededStores {
    if !opened.summary.has_key_stores {
        return Ok(Vec::new());
    }
    let keyring = opened.keyring().map_err(|error| error.to_string())?;
    let stores = conclave_kms::key_stores::read_key_stores(&opened.contents.keys, &keyring);
    let stores = stores.map_err(|_| "a record of a key store is unreadable".to_owned())?;
    let needed = stores.into_iter().map(|(store, keys)| NeededStore {
        name: store.name.to_string(),
        is_connected: store.is_connected,
        keys,
        objects: store.objects.iter().map(|used| used.describe()).collect(),
    });
    Ok(needed.collect())
}
