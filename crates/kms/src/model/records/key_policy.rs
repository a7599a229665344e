//! The record of a key policy, a child of the key's record. The record id reuses the key id.

use std::sync::OnceLock;

use conclave_audit::annotation::policy_digest;
use conclave_crypto::Secret;
use conclave_policy::{Policy, PolicyKind};
use conclave_proto::record;
use conclave_seal::SecretFree;
use prost::Message;

use super::encoding::RecordError;

#[derive(Debug)]
pub(crate) struct KeyPolicyRecord {
    /// The original text.
    pub(crate) text: String,
    pub(crate) policy: Policy,
    digest: OnceLock<String>,
}

impl KeyPolicyRecord {
    pub(crate) fn decode(plaintext: &Secret) -> Result<Self, RecordError> {
        Self::parse(record::KeyPolicy::from_plaintext(plaintext)?.policy)
    }

    pub(crate) fn parse(text: String) -> Result<Self, RecordError> {
        Ok(Self { policy: Policy::parse(&text, PolicyKind::Key)?, text, digest: OnceLock::new() })
    }

    /// The digest by which audit entries name the policy.
    pub(crate) fn digest(&self) -> &str {
        self.digest.get_or_init(|| policy_digest(&self.text))
    }

    pub(crate) fn encode(text: &str) -> Secret {
        Secret::from_vec(record::KeyPolicy { policy: text.to_owned() }.encode_to_vec())
    }
}
