//! Joins the records of key stores with the devices of this node's configuration.

use conclave_api::error::{RequestError, unavailable};
use conclave_key_store::{DeviceSettings, Store};
use conclave_kms::key_stores::{DeviceError, KeyStore, StoreName, read_key_stores};
use conclave_kms::{Account, KeyId};
use conclave_proto::v1::KeyStoreStatus;
use conclave_store::{Kind, RecordId, View};
use tracing::error;

use super::HostedDomain;

impl HostedDomain {
    /// All stores in the applied records, each with its number of keys.
    pub(crate) fn key_store_records(&self) -> Result<Vec<(KeyStore, u32)>, RequestError> {
        self.with_keyring(|keyring| {
            let keyring = keyring.ok_or_else(|| unavailable("this node is sealed"))?;
            read_key_stores(&self.replica.view(), keyring).map_err(|error| {
                error!(%error, "cannot read the key stores");
                unavailable("cannot read the key stores; the node's log has the reason")
            })
        })
    }

    /// Empty on a sealed node. An unreadable record is a finding of the loop that probes the stores.
    pub(crate) fn key_store_status(&self) -> Vec<KeyStoreStatus> {
        let records = self.key_store_records();
        records.map(|records| self.key_stores.describe(&records)).unwrap_or_default()
    }

    /// The device `name`, if the configuration gives it to `account`.
    pub(crate) fn configured_store(&self, name: &StoreName, account: Account) -> Option<&Store> {
        let device = self.key_stores.device(name)?;
        let is_named = match (device.settings().account.as_deref(), account.further()) {
            (None, further) => further.is_none(),
            (Some(named), None) => self.info().is_some_and(|info| info.account == named),
            (Some(named), Some(id)) => {
                id.as_str() == named || self.accounts.number_of(named) == Some(id.number())
            }
        };
        is_named.then_some(device)
    }

    /// The device of a store, unless this node must not ask it.
    pub(crate) fn device_of(&self, store: &KeyStore) -> Result<&Store, DeviceError> {
        let name = &store.name;
        let device = self.configured_store(name, store.account).ok_or_else(|| {
            DeviceError::Failed(format!(
                "this node's configuration has no [key_stores.{name}] for the store's account"
            ))
        })?;
        self.check_device(device)?;
        Ok(device)
    }

    /// Refuses a sealed node, and an HMAC key of this very domain, whatever endpoint leads to it.
    pub(crate) fn check_device(&self, device: &Store) -> Result<(), DeviceError> {
        if !self.is_open() {
            return Err(DeviceError::Failed("this node is sealed".to_owned()));
        }
        let DeviceSettings::Kms(settings) = &device.settings().device else { return Ok(()) };
        for arn in [&settings.kms.key].into_iter().chain(settings.other_keys.values()) {
            let record = KeyId::parse(arn.key_id()).map(|id| RecordId::new(Kind::Key, *id.bytes()));
            if record.is_some_and(|record| self.replica.view().digest(&record).is_some()) {
                return Err(DeviceError::Failed(format!(
                    "{arn} is a key of this domain, so one node would have both halves of each key; name a key of another KMS"
                )));
            }
        }
        Ok(())
    }
}
