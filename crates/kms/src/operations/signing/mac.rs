//! Parameters and the key lookup shared by GenerateMac and VerifyMac.

use conclave_crypto::hmac::MacKey;

use crate::model::algorithm::MacAlgorithm;
use crate::operations::prelude::*;
use crate::params::SignedMessage;

/// The parameters of GenerateMac and VerifyMac.
#[derive(Debug)]
pub(super) struct MacParams {
    key: KeyRef,
    pub(super) message: SignedMessage,
    pub(super) algorithm: MacAlgorithm,
    dry_run: bool,
}

impl MacParams {
    pub(super) fn parse(
        key: &str,
        message: Vec<u8>,
        algorithm: &str,
        grant_tokens: &[String],
        dry_run: bool,
    ) -> Result<Self, Refusal> {
        GrantTokens::parse(grant_tokens)?;
        if algorithm.is_empty() {
            return Err(Invalid::Missing { field: "macAlgorithm" }.into());
        }
        let algorithm = MacAlgorithm::parse("macAlgorithm", algorithm)?;
        let message = SignedMessage::parse(message)?;
        Ok(Self { key: KeyRef::parse(key)?, message, algorithm, dry_run })
    }

    pub(super) fn describe(&self, audit: &mut AuditFields<'_>) {
        audit.add_key(&self.key);
        audit.put("MacAlgorithm", self.algorithm.name());
        audit.put_dry_run(self.dry_run);
    }

    /// Passes the MAC key to `use_key`. Returns the result and the key's ARN.
    pub(super) fn with_key<T>(
        &self,
        txn: &mut TxnBuilder<'_>,
        action: Action,
        use_key: impl FnOnce(&MacKey) -> Result<T, Refusal>,
    ) -> Result<(T, String), Abort> {
        let key = txn.find_usable_key(&self.key, KeyUsage::GenerateVerifyMac, action)?;
        let incompatible = || Refusal::IncompatibleAlgorithm {
            algorithm: self.algorithm.name(),
            spec: key.spec.name(),
        };
        if !key.spec.mac_algorithms().contains(&self.algorithm) {
            return Err(incompatible().into());
        }
        let (_, current) = txn.current_version(&key)?;
        let mac_key = current.material.as_ref().and_then(|material| material.mac());
        let output = use_key(mac_key.ok_or_else(incompatible)?)?;
        txn.check_dry_run(self.dry_run)?;
        Ok((output, txn.key_arn(&key)))
    }
}
