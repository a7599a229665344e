//! What the operations on key stores share: finding a store, and trying a PIN.

use std::sync::Arc;

use conclave_audit::parameters::{HSM_FINGERPRINT, HSM_KEY, KEY_STORE};
use conclave_crypto::Secret;

use crate::engine::store_question::PinTrial;
use crate::model::key_store::{
    DeviceError, KeyStore, KeyStoreId, Login, PIN_BYTES_MAX, StoreName, StoreObject,
};
use crate::model::refusal::bounds::{check_len, foreign_text};
use crate::operations::prelude::*;

/// As in AWS KMS.
const ID_BYTES_MAX: usize = 64;
pub(super) const NAME_BYTES_MAX: usize = 256;

/// The id or the name of a store, as a request has it.
#[derive(Debug)]
pub(super) struct StoreRef {
    given: String,
    /// `None` if no store can have this id or name.
    pub(super) id: Option<KeyStoreId>,
}

impl StoreRef {
    /// Parses the required field `CustomKeyStoreId`.
    pub(super) fn parse_id(given: String) -> Result<Self, Refusal> {
        let field = "customKeyStoreId";
        Self::parse(field, given, ID_BYTES_MAX)?.ok_or(Invalid::Missing { field }.into())
    }

    /// `None` for an empty text.
    pub(super) fn parse(
        field: &'static str,
        given: String,
        bytes_max: usize,
    ) -> Result<Option<Self>, Refusal> {
        check_len(field, given.len(), 0, bytes_max, "")?;
        Ok((!given.is_empty()).then(|| Self { id: KeyStoreId::parse(&given), given }))
    }

    pub(super) fn as_str(&self) -> &str {
        &self.given
    }

    pub(super) fn describe(&self, audit: &mut AuditFields<'_>) {
        audit.put("CustomKeyStoreId", &self.given);
    }

    /// The store, if the caller's account has it. Adds its name to the audit entry.
    pub(super) fn find(&self, txn: &mut TxnBuilder<'_>) -> Result<Arc<KeyStore>, Abort> {
        let found = match self.id {
            Some(id) if txn.reads.has(Feature::KeyStores)? => txn.reads.key_store(id)?,
            _ => None,
        };
        let store = found.filter(|store| store.account == txn.account());
        let store = store.ok_or_else(|| KeyStoreRefusal::Unknown { given: self.given.clone() })?;
        txn.add_parameter(KEY_STORE, store.name.to_string());
        Ok(store)
    }
}

/// Takes the PIN out of a request, before anything else can fail.
pub(super) fn parse_pin(pin: String) -> Result<Secret, Refusal> {
    let pin = Secret::from_vec(pin.into_bytes());
    check_len("keyStorePassword", pin.len(), 0, PIN_BYTES_MAX, "")?;
    Ok(pin)
}

/// Refuses the first of AWS's fields that is set.
pub(super) fn refuse_fields(fields: &[(&'static str, bool)]) -> Result<(), KeyStoreRefusal> {
    match fields.iter().find(|(_, is_set)| *is_set) {
        Some((field, _)) => Err(KeyStoreRefusal::ForeignField { field }),
        None => Ok(()),
    }
}

/// Has this node try `pin`, and returns it with whether the device is a KMS. `earlier_ms` is the
/// time of the store's present PIN.
pub(super) fn try_pin(
    txn: &mut TxnBuilder<'_>,
    name: &StoreName,
    pin: &Secret,
    earlier_ms: u64,
) -> Result<(Arc<Login>, bool), Abort> {
    let set_ms = txn.now_ms.max(earlier_ms + 1);
    let login = Arc::new(Login { pin: pin.duplicate(), set_ms });
    let trial = txn.answers().of_pin(name, txn.account(), &login)?;
    let node = txn.entry.node.clone();
    let name = name.to_string();
    let refusal = match trial {
        None => KeyStoreRefusal::NotConfigured { name, node },
        Some(PinTrial { is_kms, outcome: Some(Ok(())) }) => return Ok((login, is_kms)),
        Some(PinTrial { is_kms: true, outcome: None }) => KeyStoreRefusal::Parameters(
            "this store is another KMS, which takes no PIN; its credentials are in the configuration",
        ),
        Some(PinTrial { is_kms: false, outcome: None }) => {
            let reason = "the request has none; pass it as KeyStorePassword".to_owned();
            KeyStoreRefusal::WrongPin { name, reason }
        }
        Some(PinTrial { outcome: Some(Err(DeviceError::Pin(reason))), .. }) => {
            KeyStoreRefusal::WrongPin { name, reason: foreign_text(&reason) }
        }
        Some(PinTrial { outcome: Some(Err(error)), .. }) => KeyStoreRefusal::Failing {
            subject: format!("the key store {name}"),
            node,
            reason: foreign_text(&error.to_string()),
        },
    };
    Err(refusal.into())
}

/// Adds the label and the fingerprint to the audit entry.
pub(super) fn record_object(txn: &mut TxnBuilder<'_>, object: &StoreObject) {
    txn.add_parameter(HSM_KEY, object.label.to_string());
    txn.add_parameter(HSM_FINGERPRINT, hex::encode(object.fingerprint));
}
