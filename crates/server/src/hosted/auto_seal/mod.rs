//! The *automatic seals* of a node: the seals that unwrap the node's share without people.
//!
//! A stored share names its seal. A node that changes its seal needs the old seal and the new seal,
//! so the node runs every configured seal.

use conclave_crypto::Secret;
use conclave_crypto::sharing::Share;
use conclave_hsm::PinSource;
use conclave_seal::{DomainId, EpochNumber, RaftId, WrappedShare};

use super::hsm_token::HsmToken;
use super::status_texts::{HSM_FAILED, NO_HSM};
use crate::config::Config;

/// Why an automatic seal has not wrapped or unwrapped a share. The text is the node's status.
#[derive(Debug, thiserror::Error)]
pub(crate) enum AutoSealError {
    #[error("{NO_HSM}")]
    NoHsm,
    #[error("{HSM_FAILED}: {0}")]
    Hsm(String),
}

/// The configured automatic seals of a node in a domain.
pub(crate) struct AutoSeals {
    hsm: Option<(HsmToken, PinSource)>,
}

impl AutoSeals {
    /// Starts connecting to the HSM, in the background.
    pub(crate) fn start(config: &Config, domain: DomainId, raft_id: RaftId, name: &str) -> Self {
        let hsm = config.seal.pkcs11.clone().map(|settings| {
            let pin = settings.pin.clone();
            (HsmToken::start(settings, domain, raft_id, name.to_owned()), pin)
        });
        Self { hsm }
    }

    /// The node's HSM, if configured.
    pub(crate) fn hsm(&self) -> Option<&HsmToken> {
        self.hsm.as_ref().map(|(token, _)| token)
    }

    /// Decrypts a wrapped share of this node. The caller must verify the result.
    pub(crate) async fn unwrap(&self, share: &WrappedShare) -> Result<Secret, AutoSealError> {
        let unwrapped = self.hsm().ok_or(AutoSealError::NoHsm)?.unwrap(share).await;
        unwrapped.map_err(|error| AutoSealError::Hsm(error.to_string()))
    }

    /// Like [`Self::unwrap`], but also needs everything that a new process would need.
    pub(crate) async fn unwrap_as_at_start(&self, share: &WrappedShare) -> Result<Secret, String> {
        let no_hsm = "the configuration has no [seal.pkcs11] section";
        let (token, pin) = self.hsm.as_ref().ok_or(no_hsm)?;
        // The session outlives a deleted PIN file, but a restart needs the PIN.
        pin.read().map_err(|error| error.to_string())?;
        token.unwrap(share).await.map_err(|error| error.to_string())
    }

    /// Encrypts a share of this node.
    pub(crate) async fn wrap(
        &self,
        epoch: EpochNumber,
        share: &Share,
    ) -> Result<WrappedShare, AutoSealError> {
        let wrapped = self.hsm().ok_or(AutoSealError::NoHsm)?.wrap(epoch, share).await;
        wrapped.map_err(|error| AutoSealError::Hsm(error.to_string()))
    }

    /// Whether each seal is usable, as far as the node knows without a call.
    pub(crate) fn readiness(&self) -> Vec<bool> {
        self.hsm().map(HsmToken::is_ready).into_iter().collect()
    }

    /// Closes the session with the HSM. Returns false if a call still hangs.
    pub(crate) async fn stop(&self) -> bool {
        match self.hsm() {
            Some(token) => token.stop().await,
            None => true,
        }
    }
}
