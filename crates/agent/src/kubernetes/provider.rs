//! The three calls of a provider, and the cache of its health check.

use std::collections::BTreeMap;
use std::sync::Arc;
use std::time::Duration;

use conclave_kms::Exception;
use conclave_kms::ciphertext::{Envelope, Header, SALT_LEN};
use conclave_proto::v1;
use tokio::sync::{Mutex, watch};
use tokio::time::Instant;
use tonic::{Code, Request, Response, Status};

use super::key::ProviderKey;
use super::v2::{self, key_management_service_server::KeyManagementService};
use crate::cluster::{CallError, Cluster};

/// The only name in the encryption context. So the socket decrypts no other data of the key.
const PURPOSE: &str = "kubernetes:purpose";
const SEED: &str = "seed";
const HEALTH_CHECK: &str = "health-check";
/// How long a failed check counts. An unhealthy API server asks at this interval.
const FAILURE_LIFETIME: Duration = Duration::from_secs(10);
/// The longest ciphertext that Kubernetes stores.
const CIPHERTEXT_BYTES_MAX: usize = 1_024;
/// An ordinary key adds 64 bytes, and a key of a store also its salt.
const PLAINTEXT_BYTES_MAX: usize = CIPHERTEXT_BYTES_MAX - 64;

/// Encrypts and decrypts the seeds of an API server under one key.
#[derive(Clone)]
pub struct Provider {
    cluster: Arc<dyn Cluster>,
    key: ProviderKey,
    check_interval: Duration,
    /// Locked during a check, so that concurrent calls share one check.
    last_check: Arc<Mutex<Option<HealthCheck>>>,
    report: watch::Sender<KeyReport>,
}

/// The result of the last check, for the log.
#[derive(PartialEq, Eq)]
pub(super) enum KeyReport {
    Unchecked,
    Usable {
        key_id: String,
    },
    /// With the warning.
    Failing(String),
}

struct HealthCheck {
    result: Result<Header, CallError>,
    valid_until: Instant,
}

impl Provider {
    /// A successful health check counts for `check_interval`.
    pub fn new(cluster: Arc<dyn Cluster>, key: ProviderKey, check_interval: Duration) -> Self {
        Self {
            cluster,
            key,
            check_interval,
            last_check: Arc::default(),
            report: watch::Sender::new(KeyReport::Unchecked),
        }
    }

    /// Why the key cannot be used now, if so.
    pub async fn check(&self) -> Option<String> {
        self.check_round_trip().await.err().map(|error| self.describe_failure(&error))
    }

    fn describe_failure(&self, error: &CallError) -> String {
        format!("kubernetes cannot use the key {}: {error}", self.key.0)
    }

    /// Reports each change of the key's health or of the key id.
    pub(super) fn subscribe(&self) -> watch::Receiver<KeyReport> {
        self.report.subscribe()
    }

    /// Checks without a call, so that the log shows the state before an API server depends on it.
    pub(super) async fn check_until_usable(self) {
        while self.clone().check_if_due().await.is_err() {
            tokio::time::sleep(FAILURE_LIFETIME).await;
        }
    }

    async fn check_if_due(self) -> Result<Header, CallError> {
        let mut last = self.last_check.lock().await;
        if let Some(check) = last.as_ref().filter(|check| Instant::now() < check.valid_until) {
            return check.result.clone();
        }
        let result = self.check_round_trip().await;
        let (lifetime, report) = match &result {
            Ok(header) => (self.check_interval, KeyReport::Usable { key_id: key_id(*header) }),
            Err(error) => (
                self.check_interval.min(FAILURE_LIFETIME),
                KeyReport::Failing(format!("warning: {}", self.describe_failure(error))),
            ),
        };
        if *self.report.borrow() != report {
            self.report.send_replace(report);
        }
        *last =
            Some(HealthCheck { result: result.clone(), valid_until: Instant::now() + lifetime });
        result
    }

    /// Also decrypts. Otherwise a missing permission would show only at the API server's restart.
    async fn check_round_trip(&self) -> Result<Header, CallError> {
        let (header, ciphertext) = self.encrypt_for(HEALTH_CHECK, HEALTH_CHECK.into()).await?;
        let plaintext = self.decrypt_for(HEALTH_CHECK, ciphertext).await?;
        (plaintext == HEALTH_CHECK.as_bytes()).then_some(header).ok_or_else(CallError::malformed)
    }

    /// Takes the version from the ciphertext, because a second call would race with a rotation.
    async fn encrypt_for(
        &self,
        purpose: &str,
        plaintext: Vec<u8>,
    ) -> Result<(Header, Vec<u8>), CallError> {
        let request = v1::EncryptRequest {
            key_id: self.key.0.clone(),
            plaintext,
            encryption_context: context(purpose),
            ..Default::default()
        };
        let ciphertext = self.cluster.call(request).await?.ciphertext_blob;
        Ok((Envelope::parse(&ciphertext).ok_or_else(CallError::malformed)?.header, ciphertext))
    }

    async fn decrypt_for(
        &self,
        purpose: &str,
        ciphertext_blob: Vec<u8>,
    ) -> Result<Vec<u8>, CallError> {
        let request = v1::DecryptRequest {
            key_id: self.key.0.clone(),
            ciphertext_blob,
            encryption_context: context(purpose),
            ..Default::default()
        };
        Ok(self.cluster.call(request).await?.plaintext)
    }
}

#[tonic::async_trait]
impl KeyManagementService for Provider {
    async fn status(
        &self,
        _: Request<v2::StatusRequest>,
    ) -> Result<Response<v2::StatusResponse>, Status> {
        // The task outlives the caller's deadline, so a slow check still serves the next call.
        let checked = tokio::spawn(self.clone().check_if_due()).await;
        let (healthz, key_id) =
            match checked.map_err(|error| Status::internal(error.to_string()))? {
                Ok(header) => ("ok".to_owned(), key_id(header)),
                Err(error) => (error.to_string(), String::new()),
            };
        Ok(Response::new(v2::StatusResponse { version: "v2".to_owned(), healthz, key_id }))
    }

    async fn encrypt(
        &self,
        request: Request<v2::EncryptRequest>,
    ) -> Result<Response<v2::EncryptResponse>, Status> {
        let plaintext = request.into_inner().plaintext;
        if !(1..=PLAINTEXT_BYTES_MAX).contains(&plaintext.len()) {
            return Err(Status::invalid_argument(format!(
                "the plaintext must have 1 to {PLAINTEXT_BYTES_MAX} bytes"
            )));
        }
        let (header, ciphertext) = self.encrypt_for(SEED, plaintext).await.map_err(to_status)?;
        if ciphertext.len() > CIPHERTEXT_BYTES_MAX {
            return Err(Status::invalid_argument(format!(
                "under a key of a key store, the plaintext may have {} bytes",
                PLAINTEXT_BYTES_MAX - SALT_LEN
            )));
        }
        // The API server discards a seed whose key id differs from the key id of `Status`.
        self.last_check
            .lock()
            .await
            .take_if(|check| check.result.as_ref().is_ok_and(|checked| *checked != header));
        Ok(Response::new(v2::EncryptResponse {
            ciphertext,
            key_id: key_id(header),
            ..Default::default()
        }))
    }

    async fn decrypt(
        &self,
        request: Request<v2::DecryptRequest>,
    ) -> Result<Response<v2::DecryptResponse>, Status> {
        let request = request.into_inner();
        let is_ours = Envelope::parse(&request.ciphertext)
            .is_some_and(|parsed| key_id(parsed.header) == request.key_id);
        if !is_ours || !request.annotations.is_empty() {
            return Err(Status::invalid_argument(
                "the seed is damaged, or from another provider; give each provider its own name in the EncryptionConfiguration",
            ));
        }
        let plaintext = self.decrypt_for(SEED, request.ciphertext).await.map_err(to_status)?;
        Ok(Response::new(v2::DecryptResponse { plaintext }))
    }
}

/// Names no domain, so that a replica of the key opens the same seeds.
fn key_id(header: Header) -> String {
    format!("{}/v{}", header.key, header.version)
}

fn context(purpose: &str) -> BTreeMap<String, String> {
    BTreeMap::from([(PURPOSE.to_owned(), purpose.to_owned())])
}

fn to_status(error: CallError) -> Status {
    let code = match error {
        _ if error.is_outage() => Code::Unavailable,
        _ if error.is(Exception::AccessDenied) => Code::PermissionDenied,
        _ if error.is(Exception::InvalidCiphertext) || error.is(Exception::IncorrectKey) => {
            Code::InvalidArgument
        }
        _ => Code::FailedPrecondition,
    };
    Status::new(code, error.to_string())
}
