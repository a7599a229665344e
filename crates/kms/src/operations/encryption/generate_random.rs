//! GenerateRandom: returns random bytes.

#![expect(clippy::disallowed_methods, reason = "returns the random bytes")]

use conclave_crypto::Secret;

use crate::operations::prelude::*;
use crate::params::RandomBytes;

#[derive(Debug)]
pub(crate) struct GenerateRandom {
    bytes: RandomBytes,
}

impl GenerateRandom {
    pub(crate) fn parse(request: v1::GenerateRandomRequest) -> Result<Self, Refusal> {
        if request.recipient.is_some() {
            return Err(Refusal::unsupported("Recipient"));
        }
        if !request.custom_key_store_id.is_empty() {
            return Err(Refusal::unsupported("Random bytes from a key store"));
        }
        Ok(Self { bytes: RandomBytes::parse(request.number_of_bytes)? })
    }
}

impl Operation for GenerateRandom {
    fn action(&self) -> Action {
        Action::GenerateRandom
    }

    fn describe(&self, audit: &mut AuditFields<'_>) {
        audit.put("NumberOfBytes", &self.bytes.get().to_string());
    }
}

impl ReadOperation for GenerateRandom {
    fn perform(&self, txn: &mut TxnBuilder<'_>) -> Result<Response, Abort> {
        let random = generate_secret(txn, self.bytes.get());
        Ok(Response::GenerateRandom(v1::GenerateRandomResponse {
            plaintext: random.expose().to_vec(),
        }))
    }
}

pub(crate) fn generate_secret(txn: &mut TxnBuilder<'_>, bytes: u32) -> Secret {
    Secret::generate(bytes as usize, txn.entropy)
}
