//! The node's PKCS#11 token, which wraps the node's Shamir share of the root key. Each *share
//! epoch* (one numbered sharing of a root key) has a separate wrapping key in the token, so the
//! destruction of the key makes all copies of the share file useless, unless a copy of the key
//! survives (`docs/reference/hsms.md`). `unseal::own_share` is the caller.
//!
//! Key labels have the form `conclave/<domain>/<Raft id>/<epoch>`, so several nodes can share an
//! HSM token.

use conclave_crypto::Secret;
use conclave_crypto::sharing::Share;
use conclave_hsm::{Hsm, HsmError, HsmState, KeyLabel, Settings};
use conclave_seal::{DomainId, EpochNumber, RaftId, WrappedShare};

/// The connection to the HSM for a node in a domain.
pub(crate) struct HsmToken {
    hsm: Hsm,
    domain: DomainId,
    raft_id: RaftId,
    /// The node's name, part of the associated data of a wrapped share.
    name: String,
}

impl HsmToken {
    /// Starts connecting, in the background.
    pub(crate) fn start(
        settings: Settings,
        domain: DomainId,
        raft_id: RaftId,
        name: String,
    ) -> Self {
        Self { hsm: Hsm::start(settings), domain, raft_id, name }
    }

    /// Wraps a share of this node. Generates the key for the epoch on first use.
    pub(crate) async fn wrap(
        &self,
        epoch: EpochNumber,
        share: &Share,
    ) -> Result<WrappedShare, HsmError> {
        let aad = WrappedShare::hsm_aad(self.domain, epoch, share.x, &self.name);
        let plaintext = share.y.as_secret().duplicate();
        let wrapped = self.hsm.wrap(self.label(epoch), aad, plaintext).await?;
        Ok(WrappedShare::from_hsm(self.domain, epoch, share.x, wrapped))
    }

    /// Decrypts a wrapped share of this node.
    pub(crate) async fn unwrap(&self, share: &WrappedShare) -> Result<Secret, HsmError> {
        let aad = WrappedShare::hsm_aad(self.domain, share.epoch, share.x, &self.name);
        self.hsm.unwrap(self.label(share.epoch), aad, share.wrapped().to_vec()).await
    }

    /// Destroys the keys of the epochs selected by `is_gone`. Returns the number of destroyed keys.
    pub(crate) async fn destroy_keys(
        &self,
        is_gone: impl Fn(EpochNumber) -> bool,
    ) -> Result<usize, HsmError> {
        let prefix = self.prefix();
        let mut destroyed = 0;
        for label in self.hsm.list(prefix.clone()).await? {
            let number = label.as_str().strip_prefix(&prefix).and_then(|rest| rest.parse().ok());
            if number.is_some_and(|number| is_gone(EpochNumber(number))) {
                destroyed += usize::from(self.hsm.destroy(label).await?);
            }
        }
        Ok(destroyed)
    }

    /// Closes the session at shutdown. Returns false if a call still hangs.
    pub(crate) async fn stop(&self) -> bool {
        self.hsm.stop().await
    }

    /// The state of the connection, for `conclave status`.
    pub(crate) fn status(&self) -> String {
        self.hsm.status().to_string()
    }

    /// Whether the node is logged in, and no call hangs.
    pub(crate) fn is_ready(&self) -> bool {
        self.hsm.status().state == HsmState::Ready
    }

    fn prefix(&self) -> String {
        format!("conclave/{}/{}/", self.domain, self.raft_id)
    }

    fn label(&self, epoch: EpochNumber) -> KeyLabel {
        let label = format!("{}{epoch}", self.prefix());
        label.parse().expect("hexadecimal digits and two numbers of at most 20 digits fit")
    }
}
