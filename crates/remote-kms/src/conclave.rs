//! Encrypt and Decrypt in a sealing domain, and the domains that the sealing domain needs to open.

use std::collections::{BTreeMap, BTreeSet};
use std::sync::atomic::{AtomicUsize, Ordering};
use std::time::{Duration, SystemTime};

use conclave_client::{Client, ClientConfig, ClientError};
use conclave_crypto::{Key, Secret};
use conclave_pki::{Expiry, IdentityKind, Lifetime, TlsMaterial};
use conclave_proto::v1::{DecryptRequest, EncryptRequest, StatusRequest, StatusResponse};
use conclave_seal::DomainId;
use conclave_seal::kms::{KmsContext, KmsKeyArn};
use conclave_transport::Resolver;

use crate::error::KmsError;
use crate::files::blocking;
use crate::settings::ConclaveSettings;

/// Covers an election in the sealing domain.
const CALL_TIMEOUT: Duration = Duration::from_secs(4);
/// Keeps the status small, whatever the sealing domain reports.
const NEEDED_DOMAINS_MAX: usize = 16;

/// The connection for one operation.
pub(crate) struct ConclaveSession {
    key: KmsKeyArn,
    client: Client,
    tls: TlsMaterial,
}

impl ConclaveSession {
    pub(crate) async fn open(
        key: &KmsKeyArn,
        settings: &ConclaveSettings,
        resolver: &Resolver,
    ) -> Result<Self, KmsError> {
        // A node's certificate is refused: the thief of a node's TLS key and disk must get no share.
        let files = settings.tls.clone();
        let tls = blocking(&settings.tls.cert, move || {
            TlsMaterial::load(&files, &[IdentityKind::Client], SystemTime::now()).map_err(|error| {
                KmsError::new(format!("the seal's TLS files are unusable: {error}"))
            })
        })
        .await?;
        // Each session begins at another endpoint, so silent nodes cannot use up every timeout.
        static SESSIONS: AtomicUsize = AtomicUsize::new(0);
        let mut endpoints = settings.endpoints.clone();
        let first = SESSIONS.fetch_add(1, Ordering::Relaxed).checked_rem(endpoints.len());
        endpoints.rotate_left(first.unwrap_or(0));
        let domain = Some(settings.domain);
        let config = ClientConfig { endpoints, domain, tls: tls.clone(), timeout: CALL_TIMEOUT };
        let client = Client::with_resolver(config, resolver).map_err(KmsError::new)?.only_open();
        Ok(Self { key: key.clone(), client, tls })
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
        let reply = self.client.encrypt(request).await.map_err(|it| describe("Encrypt", &it))?;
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
        let reply = self.client.decrypt(request).await.map_err(|it| describe("Decrypt", &it))?;
        Ok(Secret::from_vec(reply.value.plaintext))
    }

    /// See [`needed_domains`].
    pub(crate) async fn needed_domains(&self) -> Result<Vec<DomainId>, KmsError> {
        let reply = self.client.status(StatusRequest { local_only: false }).await;
        Ok(needed_domains(&reply.map_err(|error| describe("Status", &error))?.value))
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

fn describe(operation: &str, error: &ClientError) -> KmsError {
    KmsError::new(match error {
        ClientError::Refused(refusal) => {
            format!("the sealing domain refused {operation}: {refusal}")
        }
        ClientError::Unreachable { failures, .. }
        | ClientError::OutcomeUnknown { failures, .. } => {
            let failures: Vec<String> = failures.iter().map(ToString::to_string).collect();
            format!("cannot reach the sealing domain: {}", failures.join("; "))
        }
        error => error.to_string(),
    })
}
