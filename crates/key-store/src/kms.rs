//! Another KMS as the device: each secret is an HMAC key there, under a pinned ARN.

#![expect(clippy::disallowed_methods, reason = "takes a remote MAC as a fingerprint")]

use std::collections::{BTreeMap, HashMap};
use std::sync::Arc;
use std::time::Duration;

use conclave_crypto::Secret;
use conclave_kms::key_stores::{
    DeviceCall, DeviceError, DeviceInput, FINGERPRINT_MESSAGE, Fingerprint, ObjectFacts,
    ObjectLabel, StoreName,
};
use conclave_remote_kms::{CallError, KmsSettings, MacClient};
use conclave_seal::DomainId;
use conclave_seal::kms::KmsKeyArn;
use parking_lot::Mutex;

use crate::settings::{Examination, KmsStoreSettings};

/// Covers new credentials and the retries of one call.
const LOOKUP_TIMEOUT: Duration = Duration::from_secs(20);

pub(crate) struct KmsDevice {
    name: StoreName,
    settings: KmsSettings,
    node: String,
    keys: BTreeMap<ObjectLabel, KmsKeyArn>,
    serving: Mutex<Option<Arc<Connection>>>,
}

struct Connection {
    client: MacClient,
    /// From the last lookups. An outage clears them, because another server may answer after it.
    fingerprints: Mutex<HashMap<ObjectLabel, Fingerprint>>,
}

impl KmsDevice {
    /// Each call spends most of its time on the network.
    pub(crate) const CALLS_MAX: usize = 64;

    pub(crate) fn new(name: StoreName, settings: KmsStoreSettings, node: &str) -> Self {
        let KmsStoreSettings { kms, other_keys: mut keys } = settings;
        keys.insert(ObjectLabel::default_of(&name), kms.key.clone());
        Self { name, settings: kms, node: node.to_owned(), keys, serving: Mutex::default() }
    }

    pub(crate) fn name(&self) -> &StoreName {
        &self.name
    }

    pub(crate) fn labels(&self) -> Vec<ObjectLabel> {
        self.keys.keys().cloned().collect()
    }

    pub(crate) async fn call(&self, call: &DeviceCall) -> Result<Secret, DeviceError> {
        let DeviceInput::Mac(challenge) = &call.input else {
            let text = "a store in another KMS serves only symmetric keys, and cannot sign";
            return Err(DeviceError::Unusable(text.to_owned()));
        };
        let label = &call.object.label;
        let connection = self.serving();
        let known = connection.fingerprints.lock().get(label).copied();
        let fingerprint = match known {
            Some(fingerprint) => fingerprint,
            None => self.look_up(&connection, label).await?,
        };
        if fingerprint != call.object.fingerprint {
            return Err(DeviceError::Differs);
        }
        self.generate_mac(&connection, label, challenge).await
    }

    pub(crate) async fn probe(&self, labels: &[ObjectLabel]) -> Result<Examination, DeviceError> {
        self.look_up_all(&self.serving(), labels).await
    }

    pub(crate) async fn examine(&self, labels: &[ObjectLabel]) -> Result<Examination, DeviceError> {
        self.look_up_all(&self.serving_or_temporary(), labels).await
    }

    pub(crate) async fn needed_domains(&self) -> Result<Vec<DomainId>, DeviceError> {
        let needed = self.serving_or_temporary().client.needed_domains().await;
        needed.map_err(|error| self.failure(error))
    }

    pub(crate) fn stop(&self) {
        *self.serving.lock() = None;
    }

    async fn look_up_all(
        &self,
        connection: &Connection,
        labels: &[ObjectLabel],
    ) -> Result<Examination, DeviceError> {
        let mut objects = Vec::new();
        for label in labels {
            let found = tokio::time::timeout(LOOKUP_TIMEOUT, self.look_up(connection, label)).await;
            match found.map_err(|_| self.failure("the KMS does not answer; check the network"))? {
                Err(failure @ DeviceError::Failed(_)) => return Err(failure),
                found => objects.push(found.map(|fingerprint| ObjectFacts {
                    fingerprint,
                    public_key: None,
                    weaknesses: Vec::new(),
                })),
            }
        }
        Ok(Examination { device: self.settings.key.to_string(), serial: None, objects })
    }

    async fn look_up(
        &self,
        connection: &Connection,
        label: &ObjectLabel,
    ) -> Result<Fingerprint, DeviceError> {
        let mac = self.generate_mac(connection, label, FINGERPRINT_MESSAGE).await?;
        let fingerprint = mac.expose().try_into().expect("the client checks the length");
        connection.fingerprints.lock().insert(label.clone(), fingerprint);
        Ok(fingerprint)
    }

    async fn generate_mac(
        &self,
        connection: &Connection,
        label: &ObjectLabel,
        message: &[u8],
    ) -> Result<Secret, DeviceError> {
        let key = self.keys.get(label).ok_or(DeviceError::Missing)?;
        connection.client.generate_mac(key, message).await.map_err(|error| match error {
            CallError::Refused(reason) => DeviceError::Unusable(reason.to_string()),
            CallError::Failed(reason) => {
                connection.fingerprints.lock().clear();
                self.failure(reason)
            }
        })
    }

    fn serving(&self) -> Arc<Connection> {
        Arc::clone(self.serving.lock().get_or_insert_with(|| self.connect()))
    }

    fn serving_or_temporary(&self) -> Arc<Connection> {
        self.serving.lock().clone().unwrap_or_else(|| self.connect())
    }

    fn connect(&self) -> Arc<Connection> {
        let client = MacClient::new(self.settings.clone(), &self.node);
        Arc::new(Connection { client, fingerprints: Mutex::default() })
    }

    fn failure(&self, reason: impl std::fmt::Display) -> DeviceError {
        DeviceError::Failed(format!("key_stores.{}: {reason}", self.name))
    }
}
