//! Reads of the public records, as applied on this node. The values may lag behind the leader.
//!
//! Public records are replicated without encryption, so a sealed node (without the root key) can
//! read them too. The records list the members, the *admitted* nodes that are not voters yet, the
//! operators' public keys, and the *share epochs*: the numbered Shamir sharings of a root key.
//!
//! A decision fails if it cannot read a record. Only a report may go on without it; see [`OrOmit`].

use std::collections::BTreeMap;
use std::sync::Arc;

use conclave_api::error::{RequestError, permission_denied, unavailable};
use conclave_kms::DomainInfo;
use conclave_proto::record::{Admissions, PendingWraps};
use conclave_seal::{DealingState, EpochNumber, OperatorKeyRecord, Roster, ShareEpochs};
use conclave_store::public::PublicRecord;
use conclave_store::{GuardDigest, Kind, ReadError, RecordId, View, public};

use crate::hosted::HostedDomain;
use crate::peer::credentials::PeerProof;

/// The records behind a membership check: the members and the valid root keys.
const MEMBERSHIP_RECORDS: [Kind; 3] = [Kind::Members, Kind::Admissions, Kind::ShareEpoch];

/// The guards of a transaction: the digest of each record as read, or `None` for an absent record.
/// The transaction has no effect if a record has changed since.
pub(crate) type Guards = BTreeMap<RecordId, Option<GuardDigest>>;

impl HostedDomain {
    /// A public record as applied here.
    pub(crate) fn public_record<T>(
        &self,
        record: &PublicRecord<T>,
    ) -> Result<Option<T>, ReadError> {
        record.read(&self.replica.view())
    }

    /// The share epochs as applied here.
    pub(crate) fn share_epochs(&self) -> Result<Option<ShareEpochs>, ReadError> {
        self.public_record(&ShareEpochs::RECORD)
    }

    /// The share epochs together with the share counter. `None` before init.
    pub(crate) fn dealings(&self) -> Result<Option<DealingState>, ReadError> {
        let view = self.replica.view();
        let Some(epochs) = ShareEpochs::RECORD.read(&view)? else { return Ok(None) };
        let Some(counter) = public::SHARE_COUNTER.read(&view)? else { return Ok(None) };
        let log_index = view.state().applied().0;
        Ok(Some(DealingState { epochs, last_dealt: EpochNumber(counter.last_dealt), log_index }))
    }

    /// The wraps of the pending dealing as applied here, if it has any.
    pub(crate) fn pending_wraps(&self) -> Result<Option<PendingWraps>, ReadError> {
        Ok(self.public_record(&public::DOMAIN_KEYS)?.and_then(|keys| keys.pending))
    }

    /// The operator key's public record as applied here.
    pub(crate) fn operator_key(&self) -> Result<Option<OperatorKeyRecord>, ReadError> {
        self.public_record(&OperatorKeyRecord::RECORD)
    }

    /// The members as applied here. `None` before init.
    pub(crate) fn known_roster(&self) -> Result<Option<Roster>, ReadError> {
        Roster::read(&self.replica.view())
    }

    /// The members as applied here. Empty before init.
    pub(crate) fn roster(&self) -> Result<Roster, ReadError> {
        Ok(self.known_roster()?.unwrap_or_default())
    }

    /// Whether this node is a member, as applied here.
    pub(crate) fn is_member(&self) -> Result<bool, ReadError> {
        Ok(self.roster()?.voter(self.raft_id().0).is_some())
    }

    /// Whether `conclave recover begin` built this data directory, and the node has yet to become
    /// the only member. With unreadable members, such a node cannot tell, and does not serve.
    pub(crate) fn is_recovery_pending(&self) -> bool {
        self.dir.recovered.is_some()
            && match self.known_roster() {
                Ok(roster) => roster.is_some_and(|it| it.voter(self.raft_id().0).is_none()),
                Err(_) => true,
            }
    }

    /// The feature level of the domain, as applied here.
    pub(crate) fn feature_level(&self) -> u32 {
        self.replica.view().state().feature_level()
    }

    /// Nodes admitted but not yet members.
    pub(crate) fn admissions(&self) -> Result<Admissions, ReadError> {
        Ok(self.public_record(&public::ADMISSIONS)?.unwrap_or_default())
    }

    /// The domain's name and account. `None` before init and while they are unreadable; the node
    /// then refuses requests.
    pub(crate) fn info(&self) -> Option<Arc<DomainInfo>> {
        if let Some(info) = &*self.info.read() {
            return Some(Arc::clone(info));
        }
        let Ok(Some(domain)) = self.public_record(&public::DOMAIN) else { return None };
        let info = Arc::new(DomainInfo { name: domain.name, account: domain.account });
        *self.info.write() = Some(Arc::clone(&info));
        Some(info)
    }

    /// The domain's name. Empty before init.
    pub(crate) fn domain_name(&self) -> String {
        self.info().map(|info| info.name.clone()).unwrap_or_default()
    }

    /// Whether the replica has applied the first txn of the domain.
    pub(crate) fn is_initialized(&self) -> bool {
        self.replica.view().digest(&public::DOMAIN.id).is_some()
    }

    /// Whether the node `name` is a member or admitted. True for every name until the members
    /// record arrives: init needs calls between nodes, and a learner gets the record from the
    /// leader.
    pub(crate) fn is_member_or_admitted(&self, name: &str) -> Result<bool, ReadError> {
        let Some(roster) = self.known_roster()? else { return Ok(true) };
        Ok(roster.replicas(&self.admissions()?).any(|(member, _)| member.name == name))
    }

    /// Checks that the caller is a member and holds a valid root key according to the applied
    /// records. A plain proof is not enough, because this node may still share an older root key
    /// with a removed node.
    ///
    /// # Errors
    /// Permission denied.
    pub(crate) fn check_member(
        &self,
        name: &str,
        proof: Option<&PeerProof>,
    ) -> Result<(), RequestError> {
        // Every message from a peer is checked, so the result is cached until the records change.
        let records = {
            let view = self.replica.view();
            MEMBERSHIP_RECORDS.map(|kind| view.digest(&RecordId::singleton(kind)))
        };
        let state = (self.credentials.version(), records);
        if proof.is_some_and(|proof| proof.member_in() == Some(state)) {
            return Ok(());
        }
        if !self.is_member_or_admitted(name)? {
            return Err(permission_denied(format!("{name} is no member of this domain")));
        }
        let epochs = self.share_epochs()?;
        let is_valid = |epoch| epochs.as_ref().is_none_or(|epochs| epochs.get(epoch).is_some());
        match proof {
            Some(proof) if self.credentials.accepts_in_epochs(proof, is_valid) => {
                proof.set_member_in(state);
                Ok(())
            }
            _ => Err(permission_denied(format!("{name} has not proved to hold a valid root key"))),
        }
    }

    /// Whether `name` is among the former members.
    pub(crate) fn has_removed(&self, name: &str) -> Result<bool, ReadError> {
        Ok(self.roster()?.removed_names().iter().any(|former| former == name))
    }
}

/// Lets a status or a metric go on without an unreadable record, which the finding
/// `record-unreadable` then names. Never use it for a decision.
pub(crate) trait OrOmit<T> {
    fn or_omit(self) -> T;
}

impl<T: Default> OrOmit<T> for Result<T, ReadError> {
    fn or_omit(self) -> T {
        self.unwrap_or_default()
    }
}

/// Reads a public record and its guard from the same view.
pub(crate) fn read_with_guard(
    view: &impl View,
    kind: Kind,
) -> Result<(Arc<[u8]>, Option<GuardDigest>), RequestError> {
    let id = RecordId::singleton(kind);
    let blob = public::read_with(view, id, |blob| Some(Arc::from(blob)))?;
    blob.map(|blob| (blob, view.guard(&id)))
        .ok_or_else(|| unavailable("the domain's records are not known here yet"))
}
