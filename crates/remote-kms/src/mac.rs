//! GenerateMac for a key store, over kept connections.
//!
//! The client renews its credentials in the background, and soon after any failure, so a call waits
//! for them only at first and after a long pause.

use std::sync::Arc;
use std::time::{Duration, Instant};

use conclave_crypto::Secret;
use conclave_seal::DomainId;
use conclave_seal::kms::KmsKeyArn;
use conclave_transport::Resolver;
use parking_lot::Mutex;
use tokio::sync::OwnedMutexGuard;

use crate::aws::AwsSession;
use crate::conclave::{ConclaveSession, Purpose};
use crate::error::{CallError, KmsError};
use crate::remote::run;
use crate::settings::{KmsSettings, Provider};

const MAC_LEN: usize = 32;
/// Temporary AWS credentials last at least five minutes from their delivery.
const AWS_RENEWAL: Duration = Duration::from_secs(60);
/// Reading the TLS files is cheap, and keeps the connections.
const TLS_RENEWAL: Duration = Duration::from_secs(5);
/// After a pause of this length the credentials may have expired, so a call waits for new ones.
const PAUSE_MAX: Duration = Duration::from_secs(240);
/// Protects the source of credentials while all calls fail.
const RENEWAL_AFTER_FAILURE: Duration = Duration::from_secs(1);

/// The HMAC keys of another KMS. Dropping the last clone closes the connections.
#[derive(Clone)]
pub struct MacClient(Arc<Shared>);

struct Shared {
    settings: KmsSettings,
    node: String,
    resolver: Resolver,
    /// `None` before the first renewal has ended.
    last_renewal: Mutex<Option<Renewal>>,
    renewal_turn: Arc<tokio::sync::Mutex<()>>,
}

#[derive(Clone)]
struct Renewal {
    session: Result<Arc<Session>, KmsError>,
    /// The end of the last renewal, even of a failed one.
    renewed: Instant,
    renew_after: Duration,
}

enum Session {
    Aws(Box<AwsSession>),
    Conclave(Box<ConclaveSession>),
}

impl MacClient {
    /// Reads no file, and calls nobody.
    pub fn new(settings: KmsSettings, node: &str) -> Self {
        Self(Arc::new(Shared {
            settings,
            node: node.to_owned(),
            resolver: Resolver::system(),
            last_renewal: Mutex::default(),
            renewal_turn: Arc::default(),
        }))
    }

    /// The HMAC-SHA256 of `message` under `key`. Cancel-safe.
    ///
    /// # Errors
    /// If the KMS refuses, fails, or does not return exactly 32 bytes.
    pub async fn generate_mac(&self, key: &KmsKeyArn, message: &[u8]) -> Result<Secret, CallError> {
        let outcome = match &*self.session().await? {
            Session::Aws(session) => session.generate_mac(key, message).await,
            Session::Conclave(session) => session.generate_mac(key, message).await,
        };
        let mac = outcome.inspect_err(|_| {
            if let Some(last) = &mut *self.0.last_renewal.lock() {
                last.renew_after = RENEWAL_AFTER_FAILURE;
            }
        })?;
        match mac.len() {
            MAC_LEN => Ok(mac),
            len => Err(CallError::Refused(KmsError::new(format!(
                "the KMS returned a MAC of {len} bytes instead of {MAC_LEN}; check the endpoint"
            )))),
        }
    }

    /// The id of the other domain, and the domains that it needs for its seals or its own key
    /// stores. Empty for an AWS KMS endpoint.
    ///
    /// # Errors
    /// If the other domain does not return its status.
    pub async fn needed_domains(&self) -> Result<Vec<DomainId>, KmsError> {
        if let Provider::Aws(_) = self.0.settings.provider {
            return Ok(Vec::new());
        }
        match &*self.session().await? {
            Session::Aws(_) => Ok(Vec::new()),
            Session::Conclave(session) => session.needed_domains().await,
        }
    }

    async fn session(&self) -> Result<Arc<Session>, KmsError> {
        let turn = || Arc::clone(&self.0.renewal_turn);
        if let Some(Renewal { session: Ok(session), renewed, renew_after }) = self.last_renewal()
            && renewed.elapsed() < PAUSE_MAX
        {
            if renewed.elapsed() >= renew_after
                && let Ok(turn) = turn().try_lock_owned()
            {
                tokio::spawn(self.clone().renew(turn));
            }
            return Ok(session);
        }
        let turn = turn().lock_owned().await;
        if let Some(last) = self.last_renewal().filter(|it| it.renewed.elapsed() < it.renew_after) {
            return last.session;
        }
        // The task outlives a caller with a short deadline, so a slow source still succeeds.
        tokio::spawn(self.clone().renew(turn)).await.map_err(KmsError::new)?
    }

    /// After a failure, the old credentials stay in use, because they may still be valid.
    async fn renew(self, _turn: OwnedMutexGuard<()>) -> Result<Arc<Session>, KmsError> {
        let old = self.last_renewal().and_then(|last| last.session.ok());
        let opened = run(&self.0.resolver, |resolver| self.open(resolver, old.clone())).await;
        let renew_after = match opened.as_deref() {
            Ok(Session::Aws(_)) => AWS_RENEWAL,
            Ok(Session::Conclave(_)) => TLS_RENEWAL,
            Err(_) => RENEWAL_AFTER_FAILURE,
        };
        let session = opened.or_else(|error| old.ok_or(error));
        let last = Renewal { session: session.clone(), renewed: Instant::now(), renew_after };
        *self.0.last_renewal.lock() = Some(last);
        session
    }

    async fn open(
        &self,
        resolver: Resolver,
        old: Option<Arc<Session>>,
    ) -> Result<Arc<Session>, KmsError> {
        let KmsSettings { key, provider } = &self.0.settings;
        Ok(Arc::new(match provider {
            Provider::Aws(aws) => {
                Session::Aws(Box::new(AwsSession::open(key, aws, &self.0.node, &resolver).await?))
            }
            Provider::Conclave(settings) => {
                if let Some(old) = old
                    && let Session::Conclave(session) = &*old
                {
                    session.reload_tls(settings).await?;
                    return Ok(old);
                }
                let opened =
                    ConclaveSession::open(Purpose::KeyStore, key, settings, &self.0.resolver);
                Session::Conclave(Box::new(opened.await?))
            }
        }))
    }

    fn last_renewal(&self) -> Option<Renewal> {
        self.0.last_renewal.lock().clone()
    }
}
