//! SetBackupJournal: changes the mode of the key journal.

use conclave_proto::record::Backups;
use conclave_store::{Write, public};
use prost::Message;

use crate::model::journal::JournalMode;
use crate::operations::prelude::*;

#[derive(Debug)]
pub(crate) struct SetBackupJournal {
    mode: JournalMode,
}

impl SetBackupJournal {
    pub(crate) fn parse(request: v1::SetBackupJournalRequest) -> Result<Self, Refusal> {
        Ok(Self { mode: JournalMode::parse(&request.mode)? })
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
    }

    fn check_before_approval(&self, txn: &mut TxnBuilder<'_>) -> Result<(), Abort> {
        self.check_level(txn)
    }
}

impl WriteOperation for SetBackupJournal {
    fn perform(&self, txn: &mut TxnBuilder<'_>) -> Result<WriteOutcome, Abort> {
        self.check_level(txn)?;
        let settings = txn.reads.journal_settings()?;
        if settings.mode != self.mode {
            let journal = Some(settings.with_mode(self.mode).to_record());
            let stored = Backups { journal, ..Backups::default() };
            txn.write_all(&[Write::put(public::JOURNAL_SETTINGS.id, stored.encode_to_vec())]);
        }
        Ok(WriteOutcome::empty(txn.now_ms))
    }

    fn response(&self, _: &WriteOutcome, _: &DomainInfo) -> Response {
        Response::SetBackupJournal(v1::SetBackupJournalResponse {})
    }
}
