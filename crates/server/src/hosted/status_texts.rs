//! Texts for `conclave status`, shared by several modules.

use conclave_api::error::{RequestError, unavailable};
use conclave_proto::RefusalCause;
use conclave_proto::v1::SealedCause;

/// Why an open node cannot commit, for `/readyz`, `status` and refused requests.
pub(crate) const NO_QUORUM: &str =
    "no quorum: this node reaches no leader with a majority of the voters";

/// The status of a removed node.
pub(crate) const REMOVED: &str = "removed from its domain; if `conclave node list` at another node agrees, stop this node and empty its data directory";

/// The status of a node from the old group after a recovery.
pub(crate) const LEFT_BEHIND: &str = "operators recovered the domain on another node after a loss of quorum; if `conclave status` there agrees, stop this node, and keep its disk for `conclave standby lost-changes` before you empty its data directory";

/// The status of a member that got no share of the newest root key.
pub(crate) const EXCLUDED: &str = "excluded from the newest root key; `conclave node replace` brings it back with an empty data directory";

/// The status of a recovered node before `conclave recover finish`.
pub(crate) const RECOVERY_PENDING: &str = "recovered, and not opened yet: `conclave recover finish` with k operator shares \
     opens it and makes it the only member";

/// The status of a recovered node that adds the saved key versions.
pub(crate) const RESTORING_KEYS: &str = "restoring the keys of the journal, and serves afterwards";

/// The refusal of a recovered node before `conclave recover finish`.
pub(crate) fn recovery_pending() -> RequestError {
    unavailable(format!("this node is {RECOVERY_PENDING}")).because(RefusalCause::RecoveryPending)
}

/// The status of a node that stores a share of an uncommitted root key with a lower threshold than
/// the committed root key.
pub(crate) const LOWER_THRESHOLD: &str = "an unfinished removal has lowered the share threshold; repeat `conclave node remove`, or run `conclave operator rotate-root`";

/// The start of the status of a sealed node whose HSM fails.
pub(crate) const HSM_FAILED: &str = "its HSM cannot unwrap its share";

/// The status of a sealed node that needs an HSM and has none.
pub(crate) const NO_HSM: &str =
    "its share is under an HSM, and its configuration has no [seal.pkcs11] section";

/// The start of the status of a sealed node whose KMS fails.
pub(crate) const KMS_FAILED: &str = "its KMS cannot unwrap its share";

/// The start of the status of a sealed node whose key file fails.
pub(crate) const KEY_FILE_FAILED: &str = "its key file cannot unwrap its share";

/// Why a node cannot use the seal `file`.
pub(crate) const NO_KEY_FILE: &str = "the configuration has no [seal.file] section; keep that section until the share has another seal";

/// Why a KMS must not open the node.
pub(crate) const NO_DOMAIN_ID: &str = "the seal kms needs the id of the node's own domain; add the line domain_id = \"…\" from `conclave operator init` at the top of the configuration";

/// Why the node is not open: a cause for programs, and a text for people.
#[derive(Clone, Debug, Default)]
pub(crate) struct SealedReason {
    /// `Unspecified`: the text only tells the progress of the opening.
    pub(super) cause: SealedCause,
    pub(super) text: String,
}

impl SealedReason {
    /// The reason that keeps a process sealed until it ends, from the failures of its start.
    pub(crate) fn at_start(self_test: Option<String>, region: Option<String>) -> Option<Self> {
        let self_test = self_test.map(|text| Self { cause: SealedCause::SelfTestFailed, text });
        self_test.or(region.map(|text| Self { cause: SealedCause::OtherRegion, text }))
    }
}
