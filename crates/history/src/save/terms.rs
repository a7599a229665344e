//! Which backups the key journal can extend.

use conclave_backup::Manifest;
use conclave_kms::journal::{JournalMode, read_confirmed_object, read_settings};
use conclave_proto::Feature;
use conclave_proto::record::{JournalBase, SavedChain, VerifiedBackup};
use conclave_seal::OperatorKeyRecord;
use conclave_seal::keyring::rotation::DomainKeyEpochs;
use conclave_seal::membership::{LastRecovery, Roster};
use conclave_store::{ReadError, View, public};

/// The records that decide which backups the journal can extend.
///
/// Such a backup is of this history, opens with the present operator shares, and is from after the last
/// start of the journal. Without continuous backup, it also needs the present domain key.
#[derive(Debug)]
pub struct JournalTerms {
    /// Never `Off`.
    pub mode: JournalMode,
    /// What the manifest of such a backup says about the journal.
    pub base: JournalBase,
    /// The present operator shares.
    pub operator: OperatorKeyRecord,
    /// The recovery that began this history.
    pub history: LastRecovery,
}

impl JournalTerms {
    /// `None` while the journal is off.
    pub fn read(view: &impl View) -> Result<Option<Self>, ReadError> {
        let settings = read_settings(view)?;
        if settings.mode == JournalMode::Off {
            return Ok(None);
        }
        let missing = |record| ReadError::Missing { record };
        let domain_keys = DomainKeyEpochs::read(view)?.ok_or(missing(public::DOMAIN_KEYS.id))?;
        let continuous = Feature::ContinuousBackup.is_in(view.feature_level());
        let domain_key = if continuous { 0 } else { domain_keys.current };
        Ok(Some(Self {
            mode: settings.mode,
            base: JournalBase { domain_key, starts: settings.starts, continuous },
            operator: OperatorKeyRecord::RECORD
                .read(view)?
                .ok_or(missing(public::OPERATOR_KEY.id))?,
            history: Roster::read(view)?.ok_or(missing(Roster::RECORD))?.last_recovery(),
        }))
    }

    /// Whether the journal can extend this backup of the node's own history.
    pub fn accepts(&self, backup: &Manifest) -> bool {
        backup.journal == Some(self.base)
            && backup.operator_generation == self.operator.generation.0
    }

    /// The confirmed chain, unless it is of an earlier history or start of the journal.
    pub fn read_chain(&self, view: &impl View) -> Result<Option<SavedChain>, ReadError> {
        let chain = read_confirmed_object(view)?.and_then(|object| object.chain);
        Ok(chain.filter(|it| it.starts == self.base.starts && self.history.precedes(it.log_index)))
    }

    /// Whether a node has verified and recorded a backup that the journal can extend.
    pub fn is_recorded(&self, view: &impl View) -> Result<bool, ReadError> {
        Ok(self.scheduled_backups(view)?.iter().any(|backup| {
            backup.journal == Some(self.base)
                && backup.operator_generation == self.operator.generation.0
        }))
    }

    /// The recorded backups of this history in the nodes' own repositories, oldest first.
    pub fn scheduled_backups(&self, view: &impl View) -> Result<Vec<VerifiedBackup>, ReadError> {
        let mut backups = public::VERIFIED_BACKUPS.read(view)?.unwrap_or_default().backups;
        backups.retain(|it| it.journal.is_some() && self.history.precedes(it.log_index));
        Ok(backups)
    }
}
