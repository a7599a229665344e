//! A new root key on its way to an open member, encrypted to the member's enrolment key.
//!
//! The member derives its share from the root key, and stores only the share, encrypted with the member's seal. The member
//! needs the root key before the dealing is committed, because the old root key then proves nothing any more.

use conclave_crypto::entropy::Entropy;
use conclave_crypto::hpke::{self, HpkeError, HpkePrivateKey};
use conclave_crypto::secret::Key;
use conclave_proto::peer;

use crate::epoch::{DealtShare, ShareError};
use crate::ids::{DomainId, RaftId};
use crate::labels;
use crate::members::Recipient;
use crate::stored::{Plan, PlanError};

/// The root key of a dealing, encrypted to one member.
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct Delivery {
    /// To whom.
    pub to: RaftId,
    /// HPKE.
    encrypted: Vec<u8>,
}

impl Delivery {
    /// Encrypts the root key of `plan` to a member. Nobody can send the key on with another plan.
    ///
    /// # Errors
    /// [`HpkeError::WeakPublicKey`] if the enrolment key is none that an honest node makes.
    pub fn new(
        to: &Recipient,
        domain: DomainId,
        plan: &Plan,
        root: &Key,
        entropy: &mut dyn Entropy,
    ) -> Result<Self, HpkeError> {
        let info = labels::delivery_info(domain, plan.dealing.number, to.raft_id);
        let encrypted = hpke::hpke_seal(
            &to.enrolment_key,
            &info,
            &plan.digest(domain),
            root.expose(),
            entropy,
        )?;
        Ok(Self { to: to.raft_id, encrypted })
    }

    /// The call that brings it.
    pub fn to_request(&self, plan: &Plan) -> peer::StoreShareRequest {
        let (encrypted, operator) = (self.encrypted.clone(), plan.operator.encode());
        let (dealing, proof) = (plan.dealing.encode(), plan.proof().to_vec());
        peer::StoreShareRequest { encrypted, plan: dealing, operator, proof }
    }
}

/// The share and the plan that a call brought; the receiver's side of [`Delivery::to_request`].
///
/// # Errors
/// [`DeliveryError`].
pub fn open_request(
    request: &peer::StoreShareRequest,
    own_key: &HpkePrivateKey,
    domain: DomainId,
    me: RaftId,
) -> Result<(DealtShare, Plan), DeliveryError> {
    let plan = Plan::parse(&request.plan, &request.operator, &request.proof)?;
    let share = open_delivery(own_key, domain, &plan, me, &request.encrypted)?;
    Ok((share, plan))
}

/// The share of `plan` that was encrypted to this node.
///
/// # Errors
/// [`DeliveryError`].
pub fn open_delivery(
    enrolment: &HpkePrivateKey,
    domain: DomainId,
    plan: &Plan,
    me: RaftId,
    encrypted: &[u8],
) -> Result<DealtShare, DeliveryError> {
    let info = labels::delivery_info(domain, plan.dealing.number, me);
    let opened = hpke::hpke_open(enrolment, &info, &plan.digest(domain), encrypted)
        .map_err(|_| DeliveryError::NotForMe)?;
    match Key::from_slice(opened.expose()) {
        Ok(root) if plan.dealing.is_root(domain, &root) => {
            Ok(plan.dealing.dealt_to(domain, &root, me)?)
        }
        _ => Err(DeliveryError::Mismatch),
    }
}

/// Why a delivered share was not taken.
#[derive(Debug, Clone, Copy, PartialEq, Eq, thiserror::Error)]
pub enum DeliveryError {
    /// It is encrypted to another key, or for another domain, epoch or Raft id.
    #[error(
        "the share was not encrypted to this node's enrolment key; take the key from the node again and deal anew"
    )]
    NotForMe,
    /// What came out is not this node's share.
    #[error(transparent)]
    Share(#[from] ShareError),
    /// The plan is not readable.
    #[error(transparent)]
    Plan(#[from] PlanError),
    /// The root key belongs to another dealing.
    #[error("the root key does not belong to the share epoch it came with")]
    Mismatch,
}
