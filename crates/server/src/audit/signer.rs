//! The key that signs checkpoints, which a theft or the share holders can replace.

use conclave_api::error::{RequestError, internal, unavailable};
use conclave_audit::{Checkpoint, Head, Origin, VerifierKey};
use conclave_crypto::SigningKey;
use conclave_store::public;

use crate::hosted::HostedDomain;

/// Signs with one audit key, and fails once that key is replaced. It holds no secret, so sealing
/// the node ends its use too.
#[derive(Clone)]
pub(crate) struct AuditSigner {
    pub(crate) key: VerifierKey,
    origin: Origin,
}

impl AuditSigner {
    /// The signer for the audit key in the applied records.
    pub(crate) fn current(hosted: &HostedDomain) -> Result<Self, RequestError> {
        let unreadable = || internal("the record of the audit key is unreadable");
        let keys = hosted.public_record(&public::PUBLIC_KEYS)?.unwrap_or_default();
        let key: VerifierKey = keys.audit_verifier.parse().map_err(|_| unreadable())?;
        Ok(Self { origin: key.name().parse().map_err(|_| unreadable())?, key })
    }

    /// The signed note for `head`.
    pub(crate) fn sign_checkpoint(
        &self,
        hosted: &HostedDomain,
        head: &Head,
        time_ms: u64,
    ) -> Result<String, RequestError> {
        self.sign(hosted, |key| Checkpoint::of(self.origin.clone(), head, time_ms).sign(key))
    }

    pub(crate) fn sign<T>(
        &self,
        hosted: &HostedDomain,
        work: impl FnOnce(&SigningKey) -> T,
    ) -> Result<T, RequestError> {
        hosted.refresh_keyring().map_err(|error| unavailable(error.to_string()))?;
        let key = hosted.with_keyring(|keyring| Some(keyring?.audit_signing_key()));
        let key = key.ok_or_else(|| unavailable("this node was sealed meanwhile"))?;
        if key.verifying_key() != *self.key.key() {
            return Err(unavailable("the audit key was replaced meanwhile; call again"));
        }
        Ok(work(&key))
    }
}
