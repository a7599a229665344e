//! The record of a key policy, a child of the key's record. The record id reuses the key id.

use conclave_crypto::Secret;
use conclave_policy::{Policy, PolicyKind};
use conclave_proto::record;
use prost::Message;

use super::encoding::RecordError;

#[derive(Debug)]
pub(crate) struct KeyPolicyRecord {
    /// The original text.
    pub(crate) text: String,
    pub(crate) policy: Policy,
}

impl KeyPolicyRecord {
    pub(crate) fn decode(plaintext: &Secret) -> Result<Self, RecordError> {
        Self::parse(record::KeyPolicy::decode(plaintext.expose())?.policy)
    }

    pub(crate) fn parse(text: String) -> Result<Self, RecordError> {
        Ok(Self { policy: Policy::parse(&text, PolicyKind::Key)?, text })
    }

    pub(crate) fn encode(text: &str) -> Secret {
        Secret::from_vec(record::KeyPolicy { policy: text.to_owned() }.encode_to_vec())
    }
}
