//! The part of a restore drill that tests the key stores.
//!
//! The restored node gets only the stores of `--key-stores`, so it cannot log in to any other. It
//! checks the fingerprint of every object, as each node does.

use std::collections::{BTreeMap, BTreeSet};
use std::path::Path;
use std::time::Duration;

use conclave_analysis::key_stores::{describe_faults, find_checked};
use conclave_client::Client;
use conclave_history::JournalSummary;
use conclave_inspect::{calls::describe_key, first_items};
use conclave_kms::{AwsEnum, KeyId, KeySpec};
use conclave_proto::v1::{ConnectCustomKeyStoreRequest, ListKeysRequest};
use conclave_proto::{Exception, RefusalCause};
use conclave_server::recovery::NeededStore;

use super::probe::Probe;
use crate::commands::hsm::node_checks::await_checks;
use crate::error::CliError;

/// A TPM needs about this long for the most objects that a store can have.
const CHECK_TIME_MAX: Duration = Duration::from_secs(120);
/// The search for a key of each store ends after so many ids, and so many audited attempts.
const LISTED_KEYS_MAX: usize = 10_000;
const ATTEMPTS_MAX: usize = 20;

/// The stores that the drill may use, with a live ciphertext under a key of each.
#[derive(Default)]
pub(super) struct StoreTests {
    named: BTreeSet<String>,
    /// The id of the key and its ciphertext, by store.
    probes: BTreeMap<String, (String, Probe)>,
}

/// The stores of the backup, and those that only the salvaged keys bring back.
pub(super) fn list_stores(
    in_backup: &[NeededStore],
    journal: &JournalSummary,
) -> BTreeMap<String, bool> {
    let labels = journal.store_objects.iter().filter_map(|object| object.label.split_once('.'));
    let salvaged = labels.map(|(store, _)| (store.to_owned(), false));
    let recorded = in_backup.iter().filter(|store| !store.objects.is_empty());
    salvaged.chain(recorded.map(|store| (store.name.clone(), store.is_connected))).collect()
}

impl StoreTests {
    pub(super) fn read(file: Option<&Path>) -> Result<Self, CliError> {
        let Some(file) = file else { return Ok(Self::default()) };
        let stores = conclave_server::read_key_stores_file(file)
            .map_err(|error| CliError::Usage(error.to_string()))?;
        if stores.is_empty() {
            let problem = format!("{} has no section [key_stores.NAME]", file.display());
            return Err(CliError::Usage(problem));
        }
        let named = stores.iter().map(|store| store.name.to_string()).collect();
        Ok(Self { named, probes: BTreeMap::new() })
    }

    /// Whether the restored node will have the store `name`.
    pub(super) fn covers(&self, name: &str) -> bool {
        self.named.contains(name)
    }

    /// Refuses a file that names none of the backup's `stores`, which is probably a typo.
    pub(super) fn check_names(&self, stores: &BTreeMap<String, bool>) -> Result<(), CliError> {
        if self.named.is_empty() || stores.is_empty() || stores.keys().any(|name| self.covers(name))
        {
            return Ok(());
        }
        Err(CliError::NotDone(format!(
            "--key-stores has sections for {}, but the backup's stores are {}",
            Vec::from_iter(self.named.iter().cloned()).join(", "),
            Vec::from_iter(stores.keys().cloned()).join(", "),
        )))
    }

    /// The detail for the preflight.
    pub(super) fn announce(&self, name: &str) -> String {
        match self.covers(name) {
            true => "--key-stores names it, so the drill tests its objects".to_owned(),
            false => "NOT TESTED: its keys need objects that no backup contains. Name a token with them in --key-stores".to_owned(),
        }
    }

    /// Encrypts under one key of each named store that the restored node has too. The drill's own
    /// `key` comes first, and needs no right to list keys.
    pub(super) async fn prepare(
        &mut self,
        live: &Client,
        key: String,
        restored_ms: u64,
        plaintext: &str,
    ) {
        if self.named.is_empty() {
            return;
        }
        let request = ListKeysRequest { limit: Some(1000), ..Default::default() };
        let listed = first_items(live, request, LISTED_KEYS_MAX).await;
        let listed = listed.map(|it| it.items).unwrap_or_default();
        let ids = listed.into_iter().map(|key| key.key_id).filter(|id| needs_store(id));
        for id in [key].into_iter().chain(ids.take(ATTEMPTS_MAX)) {
            let Ok(key) = describe_key(live, &id).await else { continue };
            let fits = self.covers(&key.key_store)
                && !self.probes.contains_key(&key.key_store)
                && key.key_spec == KeySpec::SymmetricDefault.name()
                && key.creation_date_ms <= restored_ms;
            if fits && let Ok(probe) = Probe::encrypt(live, &id, plaintext).await {
                self.probes.insert(key.key_store, (key.key_id, probe));
            }
            if self.probes.len() == self.named.len() {
                break;
            }
        }
    }

    /// Tests the named store `name` on the restored node, and returns the detail for the report.
    ///
    /// # Errors
    /// If a real restore onto this device would lose keys.
    pub(super) async fn run(
        &self,
        restored: &Client,
        name: &str,
        is_connected: bool,
    ) -> Result<String, CliError> {
        let failed = |problem: String| CliError::NotDone(format!("key store {name}: {problem}"));
        if !is_connected {
            let request = ConnectCustomKeyStoreRequest { custom_key_store_id: name.to_owned() };
            if let Err(error) = restored.connect_custom_key_store(request).await {
                let lacks_right = [Exception::AccessDenied, Exception::CustomKeyStoreNotFound]
                    .iter()
                    .any(|exception| error.name() == exception.name());
                return match lacks_right || error.cause() == Some(RefusalCause::WrongPin) {
                    true => Ok(format!(
                        "NOT TESTED: it comes back disconnected, and the drill cannot connect it: {error}"
                    )),
                    false => Err(failed(error.to_string())),
                };
            }
        }
        let nodes = await_checks(restored, Some(name), CHECK_TIME_MAX).await;
        let checked = nodes.first().and_then(|node| find_checked(node, name));
        let checked =
            checked.ok_or_else(|| failed("the check has not ended in time".to_owned()))?;
        let faults = describe_faults("the restored node", checked);
        if !faults.is_empty() {
            return Err(failed(faults.join("; ")));
        }
        let objects = format!("objects with the right fingerprint: {}", checked.objects);
        let Some((key_id, probe)) = self.probes.get(name) else {
            return Ok(format!(
                "{objects}; found no symmetric key of the store that you may list and use"
            ));
        };
        match probe.decrypt(restored).await {
            Ok(true) => Ok(format!("{objects}; the key {key_id} decrypts")),
            Ok(false) => Err(failed(format!("the key {key_id} returned a wrong plaintext"))),
            Err(error) if error.is_outage() => Err(failed(error.to_string())),
            // The backup may be older than the key's version, its state or the caller's right.
            Err(error) => Ok(format!(
                "{objects}; the key {key_id} is NOT TESTED, because the restored node refuses: {error}"
            )),
        }
    }
}

/// Whether the key with this id is in a key store.
pub(super) fn needs_store(key_id: &str) -> bool {
    KeyId::parse(key_id).is_some_and(|id| id.needs_key_store())
}
