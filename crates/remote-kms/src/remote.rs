//! The operations of a node at its KMS, and their last outcome.

use std::time::Duration;

use conclave_crypto::{Key, Secret, SystemEntropy, sha256};
use conclave_proto::v1::KmsSealStatus;
use conclave_seal::kms::{EncryptedDataKey, KMS_CIPHERTEXT_LEN_MAX, KmsContext};
use conclave_transport::Resolver;
use parking_lot::{Mutex, MutexGuard};

use crate::aws::AwsSession;
use crate::conclave::{ConclaveSession, Purpose};
use crate::error::KmsError;
use crate::settings::{KmsSettings, Provider};

/// Covers the credentials and all calls of an operation, and begins again after a slow DNS lookup. A
/// dealer waits 20 s for a member.
const OPERATION_TIMEOUT: Duration = Duration::from_secs(15);

/// A key in another KMS, as one node uses the key.
pub struct RemoteKms {
    settings: KmsSettings,
    node: String,
    resolver: Resolver,
    status: Mutex<KmsSealStatus>,
}

enum Session {
    Aws(Box<AwsSession>),
    Conclave(Box<ConclaveSession>),
}

impl RemoteKms {
    /// Reads no file, and calls nobody.
    pub fn new(settings: KmsSettings, node: &str) -> Self {
        Self::with_resolver(settings, node, Resolver::system())
    }

    pub(crate) fn with_resolver(settings: KmsSettings, node: &str, resolver: Resolver) -> Self {
        let status = KmsSealStatus {
            key_arn: settings.key.to_string(),
            needed_domains: settings.sealing_domain().iter().map(|id| id.0.to_vec()).collect(),
            ..KmsSealStatus::default()
        };
        Self { settings, node: node.to_owned(), resolver, status: Mutex::new(status) }
    }

    /// The key, and the way to its KMS.
    pub fn settings(&self) -> &KmsSettings {
        &self.settings
    }

    /// The result of the last operations. The caller adds the facts about its disk and its domain.
    pub fn status(&self) -> KmsSealStatus {
        self.lock().clone()
    }

    /// Generates a data key, and has the KMS encrypt and decrypt the key. Credentials that may only
    /// encrypt would otherwise make a share that no start can open.
    ///
    /// # Errors
    /// If the credentials or the KMS fail.
    pub async fn new_data_key(
        &self,
        context: &KmsContext,
    ) -> Result<(Key, EncryptedDataKey), KmsError> {
        self.record(&self.resolver, |resolver| self.make_data_key(resolver, context)).await
    }

    /// Decrypts a data key with the configured key, and with no other key. Uses no kept address,
    /// because the share check predicts a restart with this call.
    ///
    /// # Errors
    /// If the credentials or the KMS fail, or the ciphertext is for another key or context.
    pub async fn decrypt(&self, ciphertext: &[u8], context: &KmsContext) -> Result<Key, KmsError> {
        self.record(&self.resolver.without_kept_addresses(), |resolver| async move {
            let plaintext = self.open(&resolver).await?.decrypt(ciphertext, context).await?;
            Key::from_secret(&plaintext)
                .map_err(|_| KmsError::new("the KMS returned no data key; check the share file"))
        })
        .await
    }

    /// Tests the credentials, DNS, the network and the rights on the key.
    ///
    /// # Errors
    /// If the node could not wrap or unwrap a share now.
    pub async fn test(&self) -> Result<(), KmsError> {
        let context = KmsContext::of_test(&self.node);
        let resolver = self.resolver.without_kept_addresses();
        self.record(&resolver, |resolver| self.make_data_key(resolver, &context)).await.map(drop)
    }

    /// Asks a sealing domain which domains it needs to open, for [`Self::status`]. A success ends no
    /// problem, because the call does not use the key.
    pub async fn refresh_needed_domains(&self) {
        let Provider::Conclave(settings) = &self.settings.provider else { return };
        let needed = run(&self.resolver, |resolver| async move {
            let session =
                ConclaveSession::open(Purpose::Seal, &self.settings.key, settings, &resolver)
                    .await?;
            self.note_expiry(&session);
            session.needed_domains().await
        });
        match needed.await {
            Ok(ids) => self.lock().needed_domains = ids.iter().map(|id| id.0.to_vec()).collect(),
            Err(error) => self.lock().problem = error.to_string(),
        }
    }

    async fn make_data_key(
        &self,
        resolver: Resolver,
        context: &KmsContext,
    ) -> Result<(Key, EncryptedDataKey), KmsError> {
        let data_key = Key::generate(&mut SystemEntropy);
        let session = self.open(&resolver).await?;
        let ciphertext = session.encrypt(&data_key, context).await?;
        let fits = (1..=KMS_CIPHERTEXT_LEN_MAX).contains(&ciphertext.len());
        if !fits || !session.decrypt(&ciphertext, context).await?.ct_eq_secret(data_key.as_secret())
        {
            return Err(KmsError::new(
                "the KMS does not return what it has encrypted; check the endpoint",
            ));
        }
        Ok((data_key, EncryptedDataKey { key: self.settings.key.clone(), ciphertext }))
    }

    async fn open(&self, resolver: &Resolver) -> Result<Session, KmsError> {
        let key = &self.settings.key;
        let (names, session) = match &self.settings.provider {
            Provider::Aws(settings) => {
                let session = AwsSession::open(key, settings, &self.node, resolver).await?;
                (session.credential_names(), Session::Aws(Box::new(session)))
            }
            Provider::Conclave(settings) => {
                let session = ConclaveSession::open(Purpose::Seal, key, settings, resolver).await?;
                self.note_expiry(&session);
                (session.credential_names(), Session::Conclave(Box::new(session)))
            }
        };
        let hash =
            |name: &String| sha256(&[b"conclave/seal-credentials/v1", name.as_bytes()]).to_vec();
        self.lock().credential_ids = names.iter().map(hash).collect();
        Ok(session)
    }

    fn note_expiry(&self, session: &ConclaveSession) {
        let (mut status, expiry) = (self.lock(), session.expiry());
        status.certificate_not_before = session.lifetime().start;
        status.certificate_not_after = expiry.not_after;
        status.certificate_renew_after = expiry.renew_after;
    }

    /// Runs an operation with the key, and keeps its outcome for the status.
    async fn record<T, F: Future<Output = Result<T, KmsError>>>(
        &self,
        resolver: &Resolver,
        operation: impl Fn(Resolver) -> F,
    ) -> Result<T, KmsError> {
        let outcome = run(resolver, operation).await;
        self.lock().problem = outcome.as_ref().err().map(ToString::to_string).unwrap_or_default();
        outcome
    }

    fn lock(&self) -> MutexGuard<'_, KmsSealStatus> {
        self.status.lock()
    }
}

impl Session {
    async fn encrypt(&self, key: &Key, context: &KmsContext) -> Result<Vec<u8>, KmsError> {
        match self {
            Self::Aws(session) => session.encrypt(key, context).await,
            Self::Conclave(session) => session.encrypt(key, context).await,
        }
    }

    async fn decrypt(&self, ciphertext: &[u8], context: &KmsContext) -> Result<Secret, KmsError> {
        match self {
            Self::Aws(session) => session.decrypt(ciphertext, context).await,
            Self::Conclave(session) => session.decrypt(ciphertext, context).await,
        }
    }
}

pub(crate) async fn run<T, F: Future<Output = Result<T, KmsError>>>(
    resolver: &Resolver,
    operation: impl Fn(Resolver) -> F,
) -> Result<T, KmsError> {
    let scope = resolver.scope();
    // The box keeps the futures of the callers small.
    scope.repeat_after_slow_lookups(|| with_timeout(Box::pin(operation(scope.clone())))).await
}

async fn with_timeout<T>(
    operation: impl Future<Output = Result<T, KmsError>>,
) -> Result<T, KmsError> {
    tokio::time::timeout(OPERATION_TIMEOUT, operation).await.unwrap_or_else(|_| {
        let seconds = OPERATION_TIMEOUT.as_secs();
        Err(KmsError::new(format!("no answer within {seconds} s; check the KMS and the network")))
    })
}
