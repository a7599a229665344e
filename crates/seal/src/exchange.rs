//! The share exchange between members. A request is signed, and the response is encrypted to an
//! ephemeral key.
//!
//! After a start, a node (the *requester*) has only its own Shamir share of the root key, and asks
//! other members (the *releasers*) for their shares. Both sides store the *dealing*: the public
//! list of the members with a share (*holders*), numbered by an epoch. The dealing has a
//! *verification key* for each holder, an Ed25519 public key derived from the holder's share.
//!
//! 1. The requester gets a nonce from the releaser ([`ShareReleaser::challenge`]).
//! 2. The requester signs the request with a key derived from the requester's own share
//!    ([`request_share`]). The signature proves that the requester has the share, which
//!    only its HSM or the operators can decrypt.
//! 3. The releaser checks the signature against the stored dealing ([`ShareReleaser::check`]), and
//!    responds ([`Release::respond`]).
//! 4. The requester checks the response against the releaser's verification key
//!    ([`ShareRequest::receive`]).
//!
//! The exchange does not need Raft, so a domain can open after a restart of all nodes.
//!
//! | attack | defence |
//! |---|---|
//! | a replayed or relayed request | Only the requester's new private key opens the response. A nonce is valid for a minute, for one requester. |
//! | a stolen share | The certificate of the connection must name the requesting member. |
//! | a former member | Only a holder in the newest dealing that the releaser knows gets a share. |
//! | a stolen TLS key, to keep the member sealed | The releaser stores no nonces, so new challenges displace nothing. Valid requests have no rate limit. |
//! | a flood of refusals, each with an audit entry | A requester gets 60 refusals at once, and then one a second. |

use conclave_crypto::ed25519::VerifyingKey;
use conclave_crypto::entropy::Entropy;
use conclave_crypto::hmac_sha256;
use conclave_crypto::hpke::{self, HpkePrivateKey, HpkePublicKey};
use conclave_crypto::secret::{Key, Secret};
use conclave_crypto::sharing::Share;
use conclave_proto::peer::{ReleaseShareRequest, ReleaseShareResponse};

use crate::ids::{DomainId, EpochNumber, RaftId};
use crate::labels;
use crate::node::NodeSeal;
use crate::rules;
use crate::shares::epoch::ShareEpoch;

/// The validity of a nonce, in milliseconds.
pub const NONCE_VALID_MS: u64 = 60 * 1000;

/// The first field of the signed request: names the requester's side of the exchange. The bytes are
/// part of the wire format.
const ROLE: &[u8] = b"asker";

/// 8 bytes of time, followed by the releaser's MAC, truncated to 24 bytes.
pub type Nonce = [u8; 32];

/// The state of a requester that waits for a response.
#[derive(Debug)]
pub struct ShareRequest {
    domain: DomainId,
    epoch: EpochNumber,
    releaser: RaftId,
    hpke: HpkePrivateKey,
    info: Vec<u8>,
}

/// The two nodes of an exchange.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub struct Participants {
    /// The node that needs a share.
    pub requester: RaftId,
    /// The node that sends its own share.
    pub releaser: RaftId,
}

/// Builds a request for the releaser's share of `epoch`. The request proves possession of `own`.
pub fn request_share(
    own: &Share,
    domain: DomainId,
    epoch: EpochNumber,
    participants: Participants,
    nonce: &Nonce,
    entropy: &mut dyn Entropy,
) -> (ShareRequest, ReleaseShareRequest) {
    let hpke = HpkePrivateKey::generate(entropy);
    let message =
        share_request_message(domain, epoch, participants, nonce, hpke.public().as_bytes());
    let signature = labels::share_signing_key(&own.y, domain, epoch, own.x).sign(&message);
    let request = ReleaseShareRequest {
        requester: participants.requester.0,
        epoch: epoch.0,
        nonce: nonce.to_vec(),
        hpke_key: hpke.public().as_bytes().to_vec(),
        signature: signature.to_vec(),
        escrowed_share: None,
    };
    let info = labels::share_response_info(&message);
    (ShareRequest { domain, epoch, releaser: participants.releaser, hpke, info }, request)
}

impl ShareRequest {
    /// Decrypts and verifies the share in the releaser's response.
    ///
    /// # Errors
    /// [`ShareResponseError`] unless the response has the releaser's share of the requested epoch.
    pub fn receive(
        self,
        response: &ReleaseShareResponse,
        epoch: &ShareEpoch,
    ) -> Result<Share, ShareResponseError> {
        if response.epoch != self.epoch.0 || epoch.number != self.epoch {
            return Err(ShareResponseError::OtherEpoch);
        }
        let y = hpke::hpke_open(&self.hpke, &self.info, &[], &response.encrypted)
            .map_err(|_| ShareResponseError::NotAuthentic)?;
        let y = Key::from_secret(&y).map_err(|_| ShareResponseError::NotAuthentic)?;
        let holder = epoch.holder(self.releaser).ok_or(ShareResponseError::WrongShare)?;
        let share = Share { x: holder.x, y };
        epoch
            .check_share(self.domain, self.releaser, &share)
            .map_err(|_| ShareResponseError::WrongShare)?;
        Ok(share)
    }
}

/// The releasing side of the exchange.
///
/// The releaser stores no nonces: a nonce contains a timestamp and a MAC. With one stored nonce per
/// requester, an attacker with the requester's TLS key could block the exchange by requesting new nonces
/// again and again. A replayed request is harmless, because the response is encrypted to a key that
/// only the first sender has.
#[derive(Debug)]
pub struct ShareReleaser {
    domain: DomainId,
    me: RaftId,
    key: Key,
}

impl ShareReleaser {
    /// Creates the releaser of the node `me`. `key` authenticates the nonces, and must be a new
    /// random key at every start.
    pub fn new(domain: DomainId, me: RaftId, key: Key) -> Self {
        Self { domain, me, key }
    }

    /// Issues a nonce to a requester that holds a share. `now_ms` may come from any clock, as long
    /// as [`ShareReleaser::check`] uses the same clock.
    ///
    /// # Errors
    /// [`ReleaseError::NotAHolder`].
    pub fn challenge(
        &self,
        requester: RaftId,
        seal: &NodeSeal,
        now_ms: u64,
    ) -> Result<Nonce, ReleaseError> {
        if requester == self.me || !seal.is_holder(requester) {
            return Err(ReleaseError::NotAHolder { raft_id: requester });
        }
        Ok(self.nonce(requester, now_ms))
    }

    /// Issues a nonce to a requester that brings this node's escrowed share. The requester may be a
    /// new member, which the node's own share files do not list.
    pub fn challenge_for_escrow(&self, requester: RaftId, now_ms: u64) -> Nonce {
        self.nonce(requester, now_ms)
    }

    fn nonce(&self, requester: RaftId, issued_ms: u64) -> Nonce {
        let time = issued_ms.to_be_bytes();
        let mut nonce = hmac_sha256(&self.key, &[&requester.bytes(), &time]);
        nonce[..time.len()].copy_from_slice(&time);
        nonce
    }

    /// Verifies a request against the dealings stored with this node's shares.
    ///
    /// # Errors
    /// [`ReleaseError`].
    pub fn check(
        &self,
        request: &ReleaseShareRequest,
        seal: &NodeSeal,
        now_ms: u64,
    ) -> Result<Release, ReleaseError> {
        self.check_against(request, seal, seal.dealing(EpochNumber(request.epoch)), now_ms)
    }

    /// Verifies a request against `dealing`, which must come from a share file or from
    /// [`open_offer`](crate::pending_wraps::open_offer).
    ///
    /// # Errors
    /// [`ReleaseError`].
    pub fn check_against(
        &self,
        request: &ReleaseShareRequest,
        seal: &NodeSeal,
        dealing: Option<&ShareEpoch>,
        now_ms: u64,
    ) -> Result<Release, ReleaseError> {
        let requester = RaftId(request.requester);
        let nonce = self.check_nonce(requester, &request.nonce, now_ms)?;
        let requested = EpochNumber(request.epoch);
        if !rules::may_release(seal, requester, requested) {
            return Err(ReleaseError::NotAHolder { raft_id: requester });
        }
        let epoch = dealing.filter(|dealing| dealing.number == requested);
        let epoch = epoch.ok_or(ReleaseError::OtherEpoch { requested })?;
        let verification_key = self.requester_key(requester, epoch)?;
        let own = epoch.holder(self.me).ok_or(ReleaseError::NotAHolder { raft_id: self.me })?;
        let hpke =
            HpkePublicKey::from_bytes(&request.hpke_key).map_err(|_| ReleaseError::Malformed)?;
        let participants = Participants { requester, releaser: self.me };
        let message =
            share_request_message(self.domain, epoch.number, participants, &nonce, hpke.as_bytes());
        verification_key.verify(&message, &request.signature).map_err(|_| ReleaseError::Proof)?;
        Ok(Release {
            domain: self.domain,
            epoch: epoch.number,
            participants,
            hpke,
            info: labels::share_response_info(&message),
            own_key: own.verification_key,
        })
    }

    fn check_nonce(
        &self,
        requester: RaftId,
        nonce: &[u8],
        now_ms: u64,
    ) -> Result<Nonce, ReleaseError> {
        let (time, _) = nonce.split_first_chunk().ok_or(ReleaseError::Nonce)?;
        let issued_ms = u64::from_be_bytes(*time);
        let expected = self.nonce(requester, issued_ms);
        let is_own = Secret::copy_from(&expected).ct_eq(nonce);
        let is_valid = is_own && now_ms.saturating_sub(issued_ms) < NONCE_VALID_MS;
        if is_valid { Ok(expected) } else { Err(ReleaseError::Nonce) }
    }

    fn requester_key(
        &self,
        requester: RaftId,
        epoch: &ShareEpoch,
    ) -> Result<VerifyingKey, ReleaseError> {
        let holder = epoch.holder(requester).filter(|_| requester != self.me);
        Ok(holder.ok_or(ReleaseError::NotAHolder { raft_id: requester })?.verification_key)
    }
}

/// A verified request: the permission to release a share.
#[derive(Debug)]
pub struct Release {
    domain: DomainId,
    epoch: EpochNumber,
    participants: Participants,
    hpke: HpkePublicKey,
    info: Vec<u8>,
    own_key: VerifyingKey,
}

impl Release {
    /// The requester and the releaser.
    pub fn participants(&self) -> Participants {
        self.participants
    }

    /// The epoch of the requested share.
    pub fn epoch(&self) -> EpochNumber {
        self.epoch
    }

    /// Encrypts the releaser's share to the requester.
    ///
    /// # Errors
    /// [`ReleaseError::OwnShare`] if `own` does not belong to the requested epoch, because the
    /// epoch has changed since the check. [`ReleaseError::Malformed`] if the requester's key is
    /// weak.
    pub fn respond(
        self,
        own: &Share,
        entropy: &mut dyn Entropy,
    ) -> Result<ReleaseShareResponse, ReleaseError> {
        let key = labels::share_signing_key(&own.y, self.domain, self.epoch, own.x);
        if key.verifying_key() != self.own_key {
            return Err(ReleaseError::OwnShare);
        }
        let encrypted =
            hpke::hpke_seal_secret(&self.hpke, &self.info, &[], own.y.as_secret(), entropy)
                .map_err(|_| ReleaseError::Malformed)?;
        Ok(ReleaseShareResponse { epoch: self.epoch.0, encrypted })
    }
}

fn share_request_message(
    domain: DomainId,
    epoch: EpochNumber,
    participants: Participants,
    nonce: &Nonce,
    hpke_key: &[u8; 32],
) -> Vec<u8> {
    let (requester, releaser) = (participants.requester.bytes(), participants.releaser.bytes());
    labels::share_request_message([
        ROLE,
        &domain.0,
        &epoch.bytes(),
        &requester,
        &releaser,
        nonce,
        hpke_key,
    ])
}

/// The releaser refuses a request.
#[derive(Debug, Clone, Copy, PartialEq, Eq, thiserror::Error)]
#[expect(missing_docs, reason = "the error messages are the documentation")]
pub enum ReleaseError {
    /// The node holds no share, or the requester is the releaser itself.
    #[error(
        "the node with Raft id {raft_id} has no share of the newest root key; if it is a member, bring it back with `conclave node replace`"
    )]
    NotAHolder { raft_id: RaftId },
    /// The nonce has expired, or was issued by a different process or to a different requester.
    #[error("the nonce is expired or invalid; request a new nonce")]
    Nonce,
    #[error("this node has no share of root key {requested}")]
    OtherEpoch { requested: EpochNumber },
    #[error("the request for a share is malformed")]
    Malformed,
    /// The signature does not verify with the requester's verification key.
    #[error("the requester has not proven that it has unwrapped its own share")]
    Proof,
    #[error("this node's root key changed during the request; retry")]
    OwnShare,
}

/// A response does not contain the requested share.
#[derive(Debug, Clone, Copy, PartialEq, Eq, thiserror::Error)]
#[expect(missing_docs, reason = "the error messages are the documentation")]
pub enum ShareResponseError {
    #[error("the received share belongs to a different root key; retry")]
    OtherEpoch,
    #[error("the share response does not belong to this request")]
    NotAuthentic,
    #[error(
        "the received share does not match the sender's verification key; check the sending node"
    )]
    WrongShare,
}
