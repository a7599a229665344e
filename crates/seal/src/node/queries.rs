//! Read-only queries: the state of the seal, and the next work for the caller.
//!
//! A *dealing* is one root key, split among the members (*holders*) and numbered by an *epoch*. The
//! replicated records list the one or two *active* dealings. For each dealing, the node stores a
//! file with its share and the *plan*: the signed description of the dealing and of the operators'
//! public keys. The node's *seal* (an HSM, a KMS or the operators) wraps the share. A *sealed* node
//! has not unwrapped a share, and an *open* node has a root key.

use std::collections::BTreeMap;

use conclave_crypto::sharing::Share;
use conclave_proto::v1::SealedCause;

use super::{NodeSeal, SealState};
use crate::ids::{EpochNumber, OperatorGeneration, RaftId};
use crate::operator::OperatorKeyRecord;
use crate::rules::{self, Custody, ShareFacts};
use crate::shares::epoch::ShareEpoch;
use crate::shares::seal_kind::{SealId, SealKind};
use crate::shares::stored::StoredShare;
use crate::shares::wrapped::{WrappedShare, WrappingKey};

impl NodeSeal {
    /// The current state.
    pub fn state(&self) -> SealState {
        if !self.secrets.opened.is_empty() {
            SealState::Open
        } else if !self.secrets.own.is_empty() {
            SealState::ShareReady
        } else {
            SealState::Sealed
        }
    }

    /// The number of distinct operator shares entered so far.
    pub fn operator_shares_held(&self) -> u8 {
        self.pool.len()
    }

    /// The node's unwrapped share of a dealing. The share signs requests and is released to peers.
    pub fn own_share(&self, number: EpochNumber) -> Option<&Share> {
        self.secrets.own.get(&number)
    }

    /// The newest known operator key record. The records of a sealed node may be older than the
    /// share files.
    pub fn operator_record(&self) -> Option<&OperatorKeyRecord> {
        let newer = rules::newer_plan(self).and_then(|number| self.signed_operator(number));
        newer.or(self.operator.as_ref())
    }

    /// The operator key record in the signed plan of the epoch `newest`. Returns `None` if the node
    /// has no share of the epoch.
    pub fn signed_operator(&self, newest: EpochNumber) -> Option<&OperatorKeyRecord> {
        Some(&self.shares.get(&newest)?.plan.operator)
    }

    /// Whether the replicated `record` matches [`NodeSeal::signed_operator`]. Returns `None`
    /// without a signed record. New root keys are encrypted to the key in `record`, so a dealer
    /// must detect a record that a compromised member has overwritten.
    pub fn matches_signed_operator(
        &self,
        newest: EpochNumber,
        record: &OperatorKeyRecord,
    ) -> Option<bool> {
        let signed = self.signed_operator(newest)?;
        // The record drops the previous generation when the dealing completes. The plan does not.
        let is_previous = match (&record.previous, &signed.previous) {
            (None, _) => true,
            (Some(previous), Some(signed)) => previous.is_same_key(signed),
            (Some(_), None) => false,
        };
        Some(is_previous && record.is_same_key(signed))
    }

    /// The dealing `number`, if the node stores a share of the dealing.
    pub fn dealing(&self, number: EpochNumber) -> Option<&ShareEpoch> {
        self.shares.get(&number).map(|stored| &stored.plan.dealing)
    }

    /// Whether `member` is a holder in the dealing of any stored share.
    pub fn is_holder(&self, member: RaftId) -> bool {
        self.shares.values().any(|stored| stored.plan.dealing.holder(member).is_some())
    }

    /// The dealings for which the node needs peer shares, newest first.
    pub fn dealings_to_collect(&self) -> Vec<&ShareEpoch> {
        rules::dealings_to_collect(self).filter_map(|number| self.dealing(number)).collect()
    }

    /// Whether the node has the share of `holder` among those that it collects for `number`.
    pub fn has_collected(&self, number: EpochNumber, holder: RaftId) -> bool {
        self.secrets.collected.get(&number).is_some_and(|shares| shares.contains_key(&holder))
    }

    /// The shares for the HSM or the KMS to unwrap, newest first. None after an `operator seal`.
    pub fn shares_to_unwrap(&self) -> impl Iterator<Item = &WrappedShare> {
        let numbers = rules::shares_to_unwrap(self).filter(|_| !self.operator_sealed);
        numbers.filter_map(|number| Some(&self.shares.get(&number)?.share))
    }

    /// The first of [`NodeSeal::shares_to_unwrap`].
    pub fn next_share_to_unwrap(&self) -> Option<&WrappedShare> {
        self.shares_to_unwrap().next()
    }

    /// The next share to rewrap because its seal is not `seal`. Returns `None` unless the node is
    /// open.
    pub fn next_share_to_rewrap(&self, seal: &SealId) -> Option<(EpochNumber, &Share)> {
        let has_other_seal = |number: &EpochNumber| self.shares[number].share.wrap.seal() != *seal;
        let epoch = rules::shares_to_rewrap(self).find(has_other_seal)?;
        let own = self.secrets.own.get(&epoch).filter(|_| self.state() == SealState::Open)?;
        Some((epoch, own))
    }

    /// The seal of the stored share of `epoch`, if any.
    pub fn seal_kind(&self, epoch: EpochNumber) -> Option<SealKind> {
        self.shares.get(&epoch).map(|stored| stored.share.wrap.kind())
    }

    /// The seal of the newest stored share that this process has unwrapped. Other share files are
    /// not authenticated.
    pub fn seal_in_use(&self) -> Option<SealId> {
        let newest = self.secrets.own.keys().rev().find_map(|epoch| self.shares.get(epoch))?;
        Some(newest.share.wrap.seal())
    }

    /// The seal of the newest stored share, which may be forged.
    pub fn newest_seal(&self) -> Option<SealId> {
        Some(self.shares.values().next_back()?.share.wrap.seal())
    }

    /// The threshold of an uncommitted dealing with a stored share, if lower than the committed
    /// threshold. Until the next dealing, fewer shares than intended then yield a root key that
    /// decrypts the domain's identity key, with which nodes prove their membership.
    pub fn uncommitted_threshold(&self) -> Option<u8> {
        let newest = self.epochs.as_ref()?.newest();
        let uncommitted = self.shares.iter().filter(|(number, _)| **number > newest.number);
        let lowest = uncommitted.map(|(_, stored)| stored.plan.dealing.threshold).min();
        lowest.filter(|threshold| *threshold < newest.threshold)
    }

    /// The stored share of `epoch`, if any.
    pub fn stored_share(&self, epoch: EpochNumber) -> Option<&StoredShare> {
        self.shares.get(&epoch)
    }

    /// The epoch and the seal of every stored share.
    pub fn stored_epochs(&self) -> Vec<(EpochNumber, SealKind)> {
        self.shares.iter().map(|(epoch, stored)| (*epoch, stored.share.wrap.kind())).collect()
    }

    /// The newest share epoch in the applied records.
    pub fn newest_epoch(&self) -> Option<EpochNumber> {
        self.epochs.as_ref().map(|epochs| epochs.newest().number)
    }

    /// The last reserved epoch number in the applied records.
    pub fn last_dealt(&self) -> EpochNumber {
        self.last_dealt
    }

    /// Whether the HSM key of `epoch` is no longer needed. The key of the reserved dealing may
    /// still be about to wrap a share.
    pub fn is_hsm_key_unused(&self, epoch: EpochNumber) -> bool {
        match self.shares.get(&epoch) {
            Some(stored) => stored.share.wrap != WrappingKey::Pkcs11,
            None => self.epochs.as_ref().is_some_and(|epochs| {
                let newest = epochs.newest();
                match epoch == newest.number {
                    true => newest.holder(self.me).is_none(),
                    false => epoch < newest.number.max(self.last_dealt),
                }
            }),
        }
    }

    fn needs_operators(&self, file: &ShareFacts) -> bool {
        !file.is_automatic && !file.is_unwrapped && !self.has_ended(file.number)
    }

    /// The newest share, unless its root key has ended.
    fn newest_usable_share(&self) -> Option<&StoredShare> {
        let (number, stored) = self.shares.last_key_value()?;
        (!self.has_ended(*number)).then_some(stored)
    }

    /// What the node waits for, as far as its shares tell. [`Self::wait_reason`] has the text.
    pub fn sealed_cause(&self) -> SealedCause {
        match (self.state(), self.newest_usable_share()) {
            (SealState::Open, _) => SealedCause::Opening,
            // The other nodes may have only the root key of the share that is still wrapped.
            (SealState::ShareReady, _)
                if self.share_files().any(|file| self.needs_operators(&file)) =>
            {
                SealedCause::NeedsOperatorShares
            }
            (SealState::ShareReady, _) => SealedCause::NeedsNodeShares,
            (SealState::Sealed, None) => SealedCause::NoShare,
            (SealState::Sealed, Some(stored)) => {
                match stored.share.wrap.kind().is_automatic() && !self.operator_sealed {
                    true => SealedCause::Unwrapping,
                    false => SealedCause::NeedsOperatorShares,
                }
            }
        }
    }

    /// What the node lacks to get the root key `number`, if it has a share of that key.
    pub fn describe_missing_root(&self, number: EpochNumber) -> Option<String> {
        let stored = self.shares.get(&number);
        let stored = stored.filter(|_| !self.has_root(number) && !self.has_ended(number))?;
        if self.secrets.own.contains_key(&number) {
            let have = self.secrets.collected.get(&number).map_or(0, BTreeMap::len) + 1;
            let threshold = stored.plan.dealing.threshold;
            return Some(format!("has {have} of {threshold} node shares of root key {number}"));
        }
        let lacks = match stored.share.wrap {
            WrappingKey::Operator(generation) => {
                format!("the operator shares of generation {generation}")
            }
            WrappingKey::Pkcs11 => "its HSM".to_owned(),
            WrappingKey::Kms(_) => "its KMS".to_owned(),
            WrappingKey::File(_) => "its key file".to_owned(),
        };
        Some(format!("needs {lacks} for root key {number}"))
    }

    /// Whether the node has a share for operator shares other than the first ones.
    fn has_later_operators(&self) -> bool {
        self.shares.values().any(|stored| match stored.share.wrap {
            WrappingKey::Operator(generation) => generation > OperatorGeneration(1),
            WrappingKey::Pkcs11 | WrappingKey::Kms(_) | WrappingKey::File(_) => false,
        })
    }

    /// The reason why the node is not open, for the status output. For an open node, the root keys
    /// that it lacks.
    pub fn wait_reason(&self) -> String {
        let missing = self.shares.keys().rev().filter_map(|it| self.describe_missing_root(*it));
        let missing = missing.collect::<Vec<_>>().join(", ");
        match (self.state(), self.newest_usable_share()) {
            (SealState::Open | SealState::ShareReady, _) => missing,
            (SealState::Sealed, None) => match &self.epochs {
                None => "waiting for the domain's records".to_owned(),
                Some(epochs) if !epochs.is_holder(self.me) => {
                    "holds no share: not a member yet, or excluded from the newest root key"
                        .to_owned()
                }
                Some(epochs) => {
                    let newest = epochs.newest().number;
                    format!("lacks its share of root key {newest}: replace the node")
                }
            },
            (SealState::Sealed, Some(_)) if self.operator_sealed => {
                "sealed by an operator: restart the node, or enter operator shares".to_owned()
            }
            (SealState::Sealed, Some(stored)) => match stored.share.wrap.kind() {
                SealKind::Operator if self.has_later_operators() && !missing.is_empty() => {
                    format!("waiting for operator shares: {missing}")
                }
                SealKind::Operator => "waiting for operator shares".to_owned(),
                SealKind::Pkcs11 => "waiting for its HSM".to_owned(),
                SealKind::Kms => "waiting for its KMS".to_owned(),
                SealKind::File => "waiting for its key file".to_owned(),
            },
        }
    }
}
