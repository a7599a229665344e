//! The record of a key policy, a child of the key's record. The record id reuses the key id.

use conclave_crypto::Secret;
use conclave_policy::Policy;
use conclave_proto::record;
use prost::Message;

use super::encoding::RecordError;

#[derive(Debug)]
pub(crate) struct KeyPolicyRecord {
    /// The original text.
    pub(crate) text: String,
    /// Not enforced yet.
    #[expect(dead_code, reason = "not enforced yet, but parsing detects damage")]
    pub(crate) policy: Policy,
}

impl KeyPolicyRecord {
    pub(crate) fn decode(plaintext: &Secret) -> Result<Self, RecordError> {
        let text = record::KeyPolicy::decode(plaintext.expose())?.policy;
        Ok(Self { policy: Policy::parse(&text)?, text })
    }

    pub(crate) fn encode(text: &str) -> Secret {
        Secret::from_vec(record::KeyPolicy { policy: text.to_owned() }.encode_to_vec())
    }
}
