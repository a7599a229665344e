//! Replaces the key that signs the audit log, as the last step of new operator shares.
//!
//! The old key does not vouch for the new one, because an attacker may have it. The share holders get
//! the new key through the channel of the start key, and pass it on to the auditors.

use std::time::Instant;

use conclave_api::error::{RequestError, internal, unavailable};
use conclave_audit::VerifierKey;
use conclave_audit::action::AuditAction;
use conclave_crypto::SystemEntropy;
use conclave_proto::record::PublicKeys;
use conclave_store::{Kind, RecordId, View, Write, public};
use prost::Message;

use crate::admin::procedure::{AdminProcedure, STEP_TIMEOUT};
use crate::audit::signer::AuditSigner;
use crate::execute::commit::read_barrier;
use crate::execute::system_events::{SystemEvent, commit_event_without_retry};
use crate::hosted::records::Guards;

/// The re-encryption under the new domain key changes the same records, each of them once.
const ATTEMPTS: usize = 4;

impl AdminProcedure<'_> {
    /// Returns the new verifier key. The caller must have rotated the domain key, so that no former
    /// holder can decrypt the new secret.
    pub(crate) async fn replace_audit_key(&self) -> Result<String, RequestError> {
        for _ in 1..ATTEMPTS {
            if let Ok(key) = self.commit_audit_key().await {
                return Ok(key);
            }
        }
        self.commit_audit_key().await
    }

    async fn commit_audit_key(&self) -> Result<String, RequestError> {
        let hosted = self.hosted;
        read_barrier(hosted, Instant::now() + STEP_TIMEOUT).await?;
        hosted.refresh_keyring().map_err(|error| unavailable(error.to_string()))?;
        let secret_id = RecordId::singleton(Kind::AuditSigningKey);
        let ids = [secret_id, public::PUBLIC_KEYS.id];
        let mut guards = Guards::from(ids.map(|id| (id, hosted.replica.view().guard(&id))));
        let generated = hosted.with_keyring(|keyring| {
            guards.extend([keyring?.domain_keys_guard()]);
            Some(keyring?.generate_audit_signing_key(&mut SystemEntropy))
        });
        let (public_half, secret) =
            generated.ok_or_else(|| unavailable("this node was sealed meanwhile"))?;
        // An attacker may have spoilt the old record, so the name does not come from there.
        let origin = conclave_audit::Origin::new(self.node.cluster.as_ref(), &hosted.domain_name());
        let origin = origin.map_err(|error| internal(error.to_string()))?;
        let key = VerifierKey::new(origin.as_str(), public_half);
        let key = key.map_err(|error| internal(error.to_string()))?.to_string();
        let record = PublicKeys { audit_verifier: key.clone() };
        let writes = [
            Write::put(secret_id, secret),
            Write::put(public::PUBLIC_KEYS.id, record.encode_to_vec()),
        ];
        let mut parameters = vec![("auditKey", key.clone())];
        parameters.extend(
            AuditSigner::current(hosted).map(|old| ("replacedAuditKey", old.key.to_string())),
        );
        let event =
            SystemEvent { action: AuditAction::ReplaceAuditKey.name(), ..self.event(parameters) };
        commit_event_without_retry(hosted, &event, &writes, guards).await?;
        Ok(key)
    }
}
