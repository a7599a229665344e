//! SetBackupJournal: changes the mode of the key journal, and lets the leader adopt a repository.

use conclave_proto::record::Backups;
use conclave_store::{Write, public};
use prost::Message;

use crate::model::journal::JournalMode;
use crate::model::refusal::journal::JournalRefusal;
use crate::operations::prelude::*;

/// A request that the leader cannot follow must not adopt an empty mount point weeks later.
const ADOPTION_MS_MAX: u64 = 5 * 60_000;

#[derive(Debug)]
pub(crate) struct SetBackupJournal {
    mode: JournalMode,
    adopt: bool,
}

impl SetBackupJournal {
    pub(crate) fn parse(request: v1::SetBackupJournalRequest) -> Result<Self, Refusal> {
        let mode = JournalMode::parse(&request.mode)?;
        if request.adopt && mode == JournalMode::Off {
            return Err(JournalRefusal::AdoptionWhileOff.into());
        }
        Ok(Self { mode, adopt: request.adopt })
    }

    fn check_level(&self, txn: &mut TxnBuilder<'_>) -> Result<(), Abort> {
        match self.mode {
            JournalMode::Off => Ok(()),
            JournalMode::Follow | JournalMode::Require => txn.require(Feature::KeyJournal),
        }
    }
}

impl Operation for SetBackupJournal {
    fn action(&self) -> Action {
        Action::SetBackupJournal
    }

    fn describe(&self, audit: &mut AuditFields<'_>) {
        audit.put("Mode", self.mode.name());
        if self.adopt {
            audit.put("Adopt", "true");
        }
    }

    fn check_before_approval(&self, txn: &mut TxnBuilder<'_>) -> Result<(), Abort> {
        self.check_level(txn)
    }
}

impl WriteOperation for SetBackupJournal {
    fn perform(&self, txn: &mut TxnBuilder<'_>) -> Result<WriteOutcome, Abort> {
        self.check_level(txn)?;
        let settings = txn.reads.journal_settings()?;
        let mut next = settings.with_mode(self.mode);
        if self.adopt {
            // The location may lack saved keys, so the journal starts again from a new backup.
            next.starts = settings.starts + 1;
            let mut repository = txn.reads.journal_repository()?;
            repository.adopt_until_ms = txn.now_ms + ADOPTION_MS_MAX;
            let stored = Backups { repository: Some(repository), ..Backups::default() };
            txn.write_all(&[Write::put(public::JOURNAL_REPOSITORY.id, stored.encode_to_vec())]);
        }
        if next != settings {
            let journal = Some(next.to_record());
            let stored = Backups { journal, ..Backups::default() };
            txn.write_all(&[Write::put(public::JOURNAL_SETTINGS.id, stored.encode_to_vec())]);
        }
        Ok(WriteOutcome::empty(txn.now_ms))
    }

    fn response(&self, _: &WriteOutcome, _: &DomainInfo) -> Response {
        Response::SetBackupJournal(v1::SetBackupJournalResponse { adopt: self.adopt })
    }
}
