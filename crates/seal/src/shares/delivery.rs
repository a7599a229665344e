//! The delivery of a new root key to a member, encrypted to the member's *enrolment key*: the
//! X25519 key of the member's data directory.
//!
//! In a *dealing*, one node generates a root key and splits the key among the members. The node
//! sends each member a `Delivery` with the *plan*, the signed public description of the dealing.
//! The member calls `decrypt_store_request`.
//!
//! The member derives its Shamir share from the root key, and stores only the share, wrapped by an
//! HSM or for the operators. The delivery carries the whole root key because Raft peers must prove
//! a common root key to each other. After the commit of the dealing, peers may accept only the new
//! root key.

use conclave_crypto::entropy::Entropy;
use conclave_crypto::hpke::{self, HpkeError, HpkePrivateKey};
use conclave_crypto::secret::Key;
use conclave_proto::peer;

use crate::ids::{DomainId, RaftId};
use crate::labels;
use crate::shares::epoch::{HolderSecrets, ShareError};
use crate::shares::members::Recipient;
use crate::shares::stored::{Plan, PlanParseError};

/// The root key of a dealing, encrypted to one member.
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct Delivery {
    /// The recipient.
    pub to: RaftId,
    /// The HPKE ciphertext.
    encrypted: Vec<u8>,
}

impl Delivery {
    /// Encrypts the root key of `plan` to a member. The ciphertext is bound to the plan, so an
    /// attacker cannot forward the key with a different plan.
    ///
    /// # Errors
    /// [`HpkeError::WeakPublicKey`] if the enrolment key is weak. Honest nodes never generate weak
    /// keys.
    pub fn new(
        to: &Recipient,
        domain: DomainId,
        plan: &Plan,
        root: &Key,
        entropy: &mut dyn Entropy,
    ) -> Result<Self, HpkeError> {
        let info = labels::delivery_info(domain, plan.dealing.number, to.raft_id);
        let encrypted = hpke::hpke_seal_secret(
            &to.enrolment_key,
            &info,
            &plan.digest(domain),
            root.as_secret(),
            entropy,
        )?;
        Ok(Self { to: to.raft_id, encrypted })
    }

    /// The request that carries the delivery and the plan.
    pub fn to_request(&self, plan: &Plan) -> peer::StoreShareRequest {
        let (encrypted, operator) = (self.encrypted.clone(), plan.operator.encode());
        let (dealing, proof) = (plan.dealing.encode(), plan.proof().to_vec());
        peer::StoreShareRequest { encrypted, plan: dealing, operator, proof }
    }
}

/// Extracts the share and the plan from a request. The inverse of [`Delivery::to_request`].
///
/// # Errors
/// [`DeliveryError`].
pub fn decrypt_store_request(
    request: &peer::StoreShareRequest,
    own_key: &HpkePrivateKey,
    domain: DomainId,
    me: RaftId,
) -> Result<(HolderSecrets, Plan), DeliveryError> {
    let plan = Plan::parse(&request.plan, &request.operator, &request.proof)?;
    let share = decrypt_delivery(own_key, domain, &plan, me, &request.encrypted)?;
    Ok((share, plan))
}

/// Decrypts the root key of `plan`, and derives this node's share.
///
/// # Errors
/// [`DeliveryError`].
pub fn decrypt_delivery(
    enrolment: &HpkePrivateKey,
    domain: DomainId,
    plan: &Plan,
    me: RaftId,
    encrypted: &[u8],
) -> Result<HolderSecrets, DeliveryError> {
    let info = labels::delivery_info(domain, plan.dealing.number, me);
    let opened = hpke::hpke_open(enrolment, &info, &plan.digest(domain), encrypted)
        .map_err(|_| DeliveryError::WrongRecipient)?;
    match Key::from_secret(&opened) {
        Ok(root) if plan.dealing.is_root(domain, &root) => {
            Ok(plan.dealing.derive_holder_secrets(domain, &root, me)?)
        }
        _ => Err(DeliveryError::Mismatch),
    }
}

/// A delivery was refused.
#[derive(Debug, Clone, Copy, PartialEq, Eq, thiserror::Error)]
#[expect(missing_docs, reason = "the error messages are the documentation")]
pub enum DeliveryError {
    /// The delivery is for a different key, domain, epoch or Raft id.
    #[error(
        "the share was not encrypted to this node's enrolment key; fetch the node's current key and repeat the command"
    )]
    WrongRecipient,
    #[error(transparent)]
    Share(#[from] ShareError),
    #[error(transparent)]
    Plan(#[from] PlanParseError),
    #[error("the delivered root key does not match the delivered share epoch")]
    Mismatch,
}
