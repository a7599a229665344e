use conclave_crypto::hmac::MacKey;
use conclave_proto::v1;

use crate::action::Action;
use crate::audit_entry::AuditFields;
use crate::fields::{BinaryParam, GrantTokens, SignedMessage};
use crate::invalid::Invalid;
use crate::key_ref::KeyRef;
use crate::operation::{Operation, ReadOperation};
use crate::refusal::Refusal;
use crate::response::Response;
use crate::spec::{KeyUsage, MacAlgorithm};
use crate::work::{Abort, TxnBuilder};

/// The parameters of GenerateMac and VerifyMac.
#[derive(Debug)]
struct MacParams {
    key: KeyRef,
    message: SignedMessage,
    algorithm: MacAlgorithm,
    dry_run: bool,
}

impl MacParams {
    fn parse(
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

    fn describe(&self, audit: &mut AuditFields<'_>) {
        audit.add_key(&self.key);
        audit.put("MacAlgorithm", self.algorithm.name());
        audit.put_dry_run(self.dry_run);
    }

    /// Passes the MAC key to `use_key`. Returns the result and the key's ARN.
    fn with_key<T>(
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
        Ok((output, txn.domain.key_arn(key.id)))
    }
}

#[derive(Debug)]
pub(crate) struct GenerateMac(MacParams);

impl TryFrom<v1::GenerateMacRequest> for GenerateMac {
    type Error = Refusal;

    fn try_from(request: v1::GenerateMacRequest) -> Result<Self, Refusal> {
        let v1::GenerateMacRequest { message, key_id, mac_algorithm, grant_tokens, dry_run } =
            request;
        MacParams::parse(&key_id, message, &mac_algorithm, &grant_tokens, dry_run).map(Self)
    }
}

impl Operation for GenerateMac {
    fn action(&self) -> Action {
        Action::GenerateMac
    }

    fn describe(&self, audit: &mut AuditFields<'_>) {
        self.0.describe(audit);
    }
}

impl ReadOperation for GenerateMac {
    fn perform(&self, txn: &mut TxnBuilder<'_>) -> Result<Response, Abort> {
        let message = self.0.message.bytes();
        let (mac, key_id) = self.0.with_key(txn, self.action(), |key| Ok(key.mac(message)))?;
        let mac_algorithm = self.0.algorithm.name().to_owned();
        Ok(v1::GenerateMacResponse { mac, mac_algorithm, key_id }.into())
    }
}

#[derive(Debug)]
pub(crate) struct VerifyMac {
    params: MacParams,
    mac: BinaryParam,
}

impl TryFrom<v1::VerifyMacRequest> for VerifyMac {
    type Error = Refusal;

    fn try_from(request: v1::VerifyMacRequest) -> Result<Self, Refusal> {
        let v1::VerifyMacRequest { message, key_id, mac_algorithm, mac, grant_tokens, dry_run } =
            request;
        let params = MacParams::parse(&key_id, message, &mac_algorithm, &grant_tokens, dry_run)?;
        Ok(Self { params, mac: BinaryParam::parse("mac", mac)? })
    }
}

impl Operation for VerifyMac {
    fn action(&self) -> Action {
        Action::VerifyMac
    }

    fn describe(&self, audit: &mut AuditFields<'_>) {
        self.params.describe(audit);
    }
}

impl ReadOperation for VerifyMac {
    fn perform(&self, txn: &mut TxnBuilder<'_>) -> Result<Response, Abort> {
        let (message, mac) = (self.params.message.bytes(), self.mac.bytes());
        let ((), key_id) = self.params.with_key(txn, self.action(), |key| {
            key.verify(message, mac).map_err(|_| Refusal::InvalidMac)
        })?;
        let mac_algorithm = self.params.algorithm.name().to_owned();
        Ok(v1::VerifyMacResponse { key_id, mac_valid: true, mac_algorithm }.into())
    }
}
