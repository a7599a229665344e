//! What a node's seal says of itself, and what it wants next. Nothing changes here.

use std::collections::BTreeMap;

use conclave_crypto::sharing::Share;

use super::{Memory, NodeSeal, SealState};
use crate::epoch::ShareEpoch;
use crate::epochs::ShareEpochs;
use crate::ids::{EpochNumber, RaftId};
use crate::operator::OperatorKeyRecord;
use crate::stored::StoredShare;
use crate::wrapped::{SealKind, Wrap, WrappedShare};

impl NodeSeal {
    /// How far the node is.
    pub fn state(&self) -> SealState {
        if !self.memory.opened.is_empty() {
            SealState::Open
        } else if !self.memory.own.is_empty() {
            SealState::ShareReady
        } else {
            SealState::Sealed
        }
    }

    /// How many distinct operator shares are here.
    pub fn operator_shares_held(&self) -> u8 {
        self.pool.len()
    }

    /// This node's own share of a dealing: what it proves with, and what it gives.
    pub fn own_share(&self, of: EpochNumber) -> Option<&Share> {
        self.memory.own.get(&of)
    }

    /// The newest operator key that this node knows of. The records of a sealed node may be older than its shares.
    pub fn operator_record(&self) -> Option<&OperatorKeyRecord> {
        let applied = self.epochs.as_ref().map(|epochs| epochs.newest().number);
        let newer = self.shares.last_key_value().filter(|(number, _)| Some(**number) > applied);
        newer.map(|(_, stored)| &stored.plan.operator).or(self.operator.as_ref())
    }

    /// The record of the operator key as the signed dealing of the newest share epoch has it. None: this node has no share of
    /// that epoch, and cannot tell.
    pub fn signed_operator(&self, newest: EpochNumber) -> Option<&OperatorKeyRecord> {
        Some(&self.shares.get(&newest)?.plan.operator)
    }

    /// Whether `record` is what [`NodeSeal::signed_operator`] says.
    pub fn confirms(&self, newest: EpochNumber, record: &OperatorKeyRecord) -> Option<bool> {
        let signed = self.signed_operator(newest)?;
        let is_previous = match (&record.previous, &signed.previous) {
            (None, _) => true,
            (Some(previous), Some(signed)) => previous.is_same_key(signed),
            (Some(_), None) => false,
        };
        Some(is_previous && record.is_same_key(signed))
    }

    /// The dealing of that number, if this node has a share of it.
    pub fn dealing(&self, number: EpochNumber) -> Option<&ShareEpoch> {
        self.shares.get(&number).map(|stored| &stored.plan.dealing)
    }

    /// Whether `member` has a share of a dealing of which this node has one.
    pub fn is_holder(&self, member: RaftId) -> bool {
        self.shares.values().any(|stored| stored.plan.dealing.holder(member).is_some())
    }

    /// Whether the records have a newer dealing than `asked`, without `member`. A removed node gets no share of an older
    /// dealing.
    pub fn is_left_out(&self, member: RaftId, asked: EpochNumber) -> bool {
        let newest = self.epochs.as_ref().map(ShareEpochs::newest);
        newest.is_some_and(|newest| newest.number > asked && newest.holder(member).is_none())
    }

    /// The dealings to ask the other holders' shares of, the newest first. While two dealings count, a node wants both
    /// root keys, because another node may hold only one of them, and open nodes prove that they are open with a common
    /// root key.
    pub fn wanted(&self) -> Vec<&ShareEpoch> {
        let Memory { own, opened, .. } = &self.memory;
        let counts = |number: EpochNumber| {
            let records = self.epochs.as_ref().filter(|_| !opened.is_empty());
            records.is_none_or(|it| number > it.newest().number || it.get(number).is_some())
        };
        let is_wanted = |dealing: &&ShareEpoch| {
            let number = dealing.number;
            own.contains_key(&number) && !opened.contains(&number) && counts(number)
        };
        self.shares.values().rev().map(|stored| &stored.plan.dealing).filter(is_wanted).collect()
    }

    /// The share to give to this node's token next; none while the node is sealed by order.
    pub fn to_unwrap(&self) -> Option<&WrappedShare> {
        let locked = |share: &&WrappedShare| {
            share.wrap == Wrap::Pkcs11 && !self.memory.own.contains_key(&share.epoch)
        };
        self.shares.values().map(|stored| &stored.share).rfind(locked).filter(|_| !self.held)
    }

    /// A share to wrap anew, because it is not under `kind`; once the node is open.
    pub fn to_rewrap(&self, kind: SealKind) -> Option<(EpochNumber, &Share)> {
        let other = |share: &&WrappedShare| share.wrap.kind() != kind;
        let epoch = self.shares.values().map(|stored| &stored.share).rfind(other)?.epoch;
        let own = self.memory.own.get(&epoch).filter(|_| self.state() == SealState::Open)?;
        Some((epoch, own))
    }

    /// What this node's share of that dealing is wrapped with, if it is on its disk.
    pub fn sealed_with(&self, epoch: EpochNumber) -> Option<SealKind> {
        self.shares.get(&epoch).map(|stored| stored.share.wrap.kind())
    }

    /// This node's share of that dealing as it is on its disk.
    pub fn kept_share(&self, epoch: EpochNumber) -> Option<&StoredShare> {
        self.shares.get(&epoch)
    }

    /// The shares on the disk, each with its seal.
    pub fn kept(&self) -> Vec<(EpochNumber, SealKind)> {
        self.shares.iter().map(|(epoch, stored)| (*epoch, stored.share.wrap.kind())).collect()
    }

    /// The newest share epoch in the applied records.
    pub fn newest_epoch(&self) -> Option<EpochNumber> {
        self.epochs.as_ref().map(|epochs| epochs.newest().number)
    }

    /// Whether the token's key of that epoch wraps nothing any more. That of a dealing still to be
    /// committed may be about to.
    pub fn is_token_key_gone(&self, epoch: EpochNumber) -> bool {
        match self.shares.get(&epoch) {
            Some(stored) => stored.share.wrap != Wrap::Pkcs11,
            None => self.epochs.as_ref().is_some_and(|epochs| {
                let newest = epochs.newest();
                epoch < newest.number || epoch == newest.number && newest.holder(self.me).is_none()
            }),
        }
    }

    /// Why the node is not open, for status; empty if it is.
    pub fn waits_for(&self) -> String {
        match (self.state(), self.shares.values().next_back()) {
            (SealState::Open, _) => String::new(),
            (SealState::ShareReady, _) => {
                let progress = |dealing: &ShareEpoch| {
                    let others =
                        self.memory.collected.get(&dealing.number).map_or(0, BTreeMap::len);
                    let (threshold, number) = (dealing.threshold, dealing.number);
                    format!("has {} of {threshold} shares of epoch {number}", others + 1)
                };
                self.wanted().into_iter().map(progress).collect::<Vec<_>>().join(", ")
            }
            (SealState::Sealed, None) => match &self.epochs {
                None => "waiting for the domain's records".to_owned(),
                Some(epochs) if !epochs.is_holder(self.me) => {
                    "holds no share: not a member yet, or left out of the newest dealing".to_owned()
                }
                Some(epochs) => {
                    let newest = epochs.newest().number;
                    format!("lacks its share of epoch {newest}: enrol the node anew")
                }
            },
            (SealState::Sealed, Some(_)) if self.held => {
                "sealed by order: restart it, or enter operator shares, to end that".to_owned()
            }
            (SealState::Sealed, Some(stored)) => match stored.share.wrap.kind() {
                SealKind::Operator => "waiting for operator shares".to_owned(),
                SealKind::Pkcs11 => "waiting for its HSM".to_owned(),
            },
        }
    }
}
