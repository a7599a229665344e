//! Calls to another domain, which seals a node or serves as a key store, and the domains that it needs.

#![expect(clippy::disallowed_methods, reason = "sends the seal's data key to another cluster")]

use std::collections::{BTreeMap, BTreeSet};
use std::sync::atomic::{AtomicUsize, Ordering};
use std::time::{Duration, SystemTime};

use conclave_client::{Client, ClientConfig, ClientError};
use conclave_crypto::{Key, Secret};
use conclave_pki::{Expiry, IdentityKind, Lifetime, TlsMaterial};
use conclave_proto::v1::{
    DecryptRequest, EncryptRequest, GenerateMacRequest, StatusRequest, StatusResponse,
};
use conclave_seal::DomainId;
use conclave_seal::kms::{KmsContext, KmsKeyArn};
use conclave_transport::Resolver;

use crate::error::{CallError, KmsError};
use crate::files::blocking;
use crate::settings::ConclaveSettings;

/// Covers an election in the sealing domain.
const CALL_TIMEOUT: Duration = Duration::from_secs(4);
/// Keeps the status small, whatever the sealing domain reports.
const NEEDED_DOMAINS_MAX: usize = 16;

/// What the other domain is for.
#[derive(Clone, Copy)]
pub(crate) enum Purpose {
    Seal,
    KeyStore,
}

/// The connections to the nodes of the other domain.
pub(crate) struct ConclaveSession {
    purpose: Purpose,
    key: KmsKeyArn,
    client: Client,
    tls: TlsMaterial,
}

impl ConclaveSession {
    pub(crate) async fn open(
        purpose: Purpose,
        key: &KmsKeyArn,
        settings: &ConclaveSettings,
        resolver: &Resolver,
    ) -> Result<Self, KmsError> {
        let tls = load_tls(purpose, settings).await?;
        // Each session begins at another endpoint, so silent nodes cannot use up every timeout.
        static SESSIONS: AtomicUsize = AtomicUsize::new(0);
        let mut endpoints = settings.endpoints.clone();
        let first = SESSIONS.fetch_add(1, Ordering::Relaxed).checked_rem(endpoints.len());
        endpoints.rotate_left(first.unwrap_or(0));
        let domain = Some(settings.domain);
        let config = ClientConfig { endpoints, domain, tls: tls.clone(), timeout: CALL_TIMEOUT };
        let client = Client::with_resolver(config, resolver).map_err(KmsError::new)?.only_open();
        Ok(Self { purpose, key: key.clone(), client, tls })
    }

    /// Reads the TLS files again. The connections stay, unless the certificate has changed.
    pub(crate) async fn reload_tls(&self, settings: &ConclaveSettings) -> Result<(), KmsError> {
        self.client.replace_tls(&load_tls(self.purpose, settings).await?).map_err(KmsError::new)
    }

    /// The certificate and the principal. All certificates of a principal have the same rights.
    pub(crate) fn credential_names(&self) -> Vec<String> {
        let (identity, key) = (self.tls.identity(), &self.key);
        vec![
            format!("certificate {identity} {}", identity.serial()),
            format!("principal {identity} {} {}", key.region(), key.account()),
        ]
    }

    /// The end of the client certificate, or of an issuer that ends earlier.
    pub(crate) fn expiry(&self) -> Expiry {
        self.tls.expiry().and(self.tls.issuer_expiry())
    }

    /// The lifetime that has this end.
    pub(crate) fn lifetime(&self) -> Lifetime {
        self.tls.first_to_end()
    }

    pub(crate) async fn encrypt(
        &self,
        key: &Key,
        context: &KmsContext,
    ) -> Result<Vec<u8>, KmsError> {
        let request = EncryptRequest {
            key_id: self.key.to_string(),
            plaintext: key.expose().to_vec(),
            encryption_context: context.pairs().clone(),
            ..EncryptRequest::default()
        };
        let reply =
            self.client.encrypt(request).await.map_err(|it| self.describe("Encrypt", &it))?;
        Ok(reply.value.ciphertext_blob)
    }

    pub(crate) async fn decrypt(
        &self,
        ciphertext: &[u8],
        context: &KmsContext,
    ) -> Result<Secret, KmsError> {
        let request = DecryptRequest {
            key_id: self.key.to_string(),
            ciphertext_blob: ciphertext.to_vec(),
            encryption_context: context.pairs().clone(),
            ..DecryptRequest::default()
        };
        let reply =
            self.client.decrypt(request).await.map_err(|it| self.describe("Decrypt", &it))?;
        Ok(Secret::from_vec(reply.value.plaintext))
    }

    pub(crate) async fn generate_mac(
        &self,
        key: &KmsKeyArn,
        message: &[u8],
    ) -> Result<Secret, CallError> {
        let request = GenerateMacRequest {
            key_id: key.to_string(),
            message: message.to_vec(),
            mac_algorithm: "HMAC_SHA_256".to_owned(),
            ..GenerateMacRequest::default()
        };
        let error = match self.client.generate_mac(request).await {
            Ok(mut reply) => return Ok(Secret::from_vec(std::mem::take(&mut reply.value.mac))),
            Err(error) => error,
        };
        let reason = self.describe("GenerateMac", &error);
        Err(match error {
            ClientError::Refused(_) if !error.is_throttled() => CallError::Refused(reason),
            _ => CallError::Failed(reason),
        })
    }

    /// See [`needed_domains`]. A key store also needs the domains that serve as its domain's stores.
    pub(crate) async fn needed_domains(&self) -> Result<Vec<DomainId>, KmsError> {
        let reply = self.client.status(StatusRequest { local_only: false }).await;
        let status = reply.map_err(|error| self.describe("Status", &error))?.value;
        let mut ids = needed_domains(&status);
        if let Purpose::KeyStore = self.purpose {
            for store in status.nodes.iter().flat_map(|node| &node.key_stores) {
                let id = store.domain_id.as_slice().try_into().ok().map(DomainId);
                ids.extend(id.filter(|id| !ids.contains(id) && ids.len() < NEEDED_DOMAINS_MAX));
            }
        }
        Ok(ids)
    }

    fn describe(&self, operation: &str, error: &ClientError) -> KmsError {
        let domain = match self.purpose {
            Purpose::Seal => "the sealing domain",
            Purpose::KeyStore => "the other domain",
        };
        KmsError::new(match error {
            ClientError::Refused(refusal) => format!("{domain} refused {operation}: {refusal}"),
            ClientError::Unreachable { failures, .. }
            | ClientError::OutcomeUnknown { failures, .. } => {
                let failures: Vec<String> = failures.iter().map(ToString::to_string).collect();
                format!("cannot reach {domain}: {}", failures.join("; "))
            }
            error => error.to_string(),
        })
    }
}

/// The domain of `status`, and then the domains without which too few of its nodes could open.
///
/// Each node reports the result for its own sealing domain, so the result covers chains of domains.
pub fn needed_domains(status: &StatusResponse) -> Vec<DomainId> {
    let voters = || status.nodes.iter().filter(|node| node.is_voter());
    let mut dependents: BTreeMap<&Vec<u8>, usize> = BTreeMap::new();
    for seal in voters().filter_map(|node| node.kms_seal.as_ref()) {
        for id in seal.needed_domains.iter().collect::<BTreeSet<_>>() {
            *dependents.entry(id).or_default() += 1;
        }
    }
    let count = voters().count();
    let nodes_needed = (status.share_threshold as usize).max(count / 2 + 1);
    dependents.retain(|id, nodes| count - *nodes < nodes_needed && **id != status.domain_id);
    let ids = [&status.domain_id].into_iter().chain(dependents.into_keys());
    let ids = ids.filter_map(|id| id.as_slice().try_into().ok().map(DomainId));
    ids.take(NEEDED_DOMAINS_MAX).collect()
}

async fn load_tls(purpose: Purpose, settings: &ConclaveSettings) -> Result<TlsMaterial, KmsError> {
    let owner = match purpose {
        Purpose::Seal => "the seal",
        Purpose::KeyStore => "the key store",
    };
    // A node's certificate is refused: the attacker with a node's TLS key and disk must get no share.
    let files = settings.tls.clone();
    blocking(&settings.tls.cert, move || {
        TlsMaterial::load(&files, &[IdentityKind::Client], SystemTime::now())
            .map_err(|error| KmsError::new(format!("{owner}'s TLS files are unusable: {error}")))
    })
    .await
}
