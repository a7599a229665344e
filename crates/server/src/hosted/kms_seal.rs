//! The rules for the seal `kms` that depend on the records of the domain, and the seal's status.

use conclave_api::error::{RequestError, precondition};
use conclave_pki::domain::SIGNED_KEY_LEN;
use conclave_proto::v1::KmsSealStatus;
use conclave_remote_kms::RemoteKms;
use conclave_seal::{DomainId, SealId};
use conclave_store::ReadError;

use crate::hosted::HostedDomain;
use crate::hosted::records::OrOmit;
use crate::hosted::status_texts::NO_DOMAIN_ID;

impl HostedDomain {
    /// Refuses a seal that an older member could not read, and a key in this domain itself. Before
    /// init, the dealer has checked the versions of all members.
    pub(crate) fn check_seal_allowed(&self, seal: &SealId) -> Result<(), RequestError> {
        let (kind, level) = (seal.kind(), self.feature_level());
        if self.is_initialized() && level < kind.feature_level() {
            return Err(precondition(format!(
                "the seal {} needs feature level {}, and the domain has level {level}; give {} another seal until `conclave upgrade finalize`",
                kind.as_str(),
                kind.feature_level(),
                self.name
            )));
        }
        let sealing = self.kms_of(seal).and_then(|kms| kms.settings().sealing_domain());
        if let Some(id) = sealing
            && self.all_ids()?.contains(&id)
        {
            return Err(precondition(
                "seal.kms.domain is the node's own domain, which is closed when the node needs the key; use a key in another domain",
            ));
        }
        Ok(())
    }

    /// The configured KMS of `seal`, if the seal is a KMS key.
    pub(crate) fn kms_of(&self, seal: &SealId) -> Option<&RemoteKms> {
        self.auto_seals.kms(seal.kms_key()?).ok()
    }

    /// The status of the KMS key that wraps the newest share. `None` with another seal.
    pub(crate) fn kms_seal_status(&self) -> Option<KmsSealStatus> {
        let seal = self.seal().newest_seal()?;
        let key = seal.kms_key()?;
        let kms = match self.auto_seals.kms(key) {
            Ok(kms) => kms,
            Err(error) => {
                let (key_arn, problem) = (key.to_string(), error.to_string());
                return Some(KmsSealStatus { key_arn, problem, ..KmsSealStatus::default() });
            }
        };
        let mut status = kms.status();
        if self.auto_seals.lacks_domain_id() {
            status.problem = NO_DOMAIN_ID.to_owned();
        }
        status.credentials_on_data_disk = self.auto_seals.has_secret_on_data_disk(kms);
        let is_needed = |id: &DomainId| status.needed_domains.contains(&id.0.to_vec());
        status.needs_own_domain = self.all_ids().or_omit().iter().any(is_needed);
        Some(status)
    }

    /// Every id that the domain has had. New operator shares bring a new id.
    fn all_ids(&self) -> Result<Vec<DomainId>, ReadError> {
        let Some(operator) = self.operator_key()? else { return Ok(vec![self.domain_id()]) };
        let keys = operator.identity.as_bytes().chunks(SIGNED_KEY_LEN);
        Ok(keys.filter_map(|signed| signed.first_chunk().map(DomainId::from_public_key)).collect())
    }
}
