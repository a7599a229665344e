//! Lets a response wait until the journal has saved the new material, so that the caller's next
//! request can use it.

use conclave_store::View;

use crate::engine::context::RequestContext;
use crate::engine::reads::journal::read_settings;
use crate::model::journal::JournalMode;
use crate::model::key_ref::KeyName;
use crate::model::stored_key::StoredKeyId;
use crate::operations::prelude::*;
use crate::operations::replication::FollowUp;

impl Response {
    /// Whether the server must call [`Self::follow_journal`]. Only a response about new material asks for the `view`.
    pub fn awaits_journal<V: View>(&self, view: impl FnOnce() -> V) -> bool {
        // If the mode is unreadable, the state of the key decides.
        let is_required =
            |view: V| !read_settings(&view).is_ok_and(|it| it.mode != JournalMode::Require);
        matches!(self, Self::SetBackupJournal(_))
            || matches!(self, Self::CreateStoredKey(created) if created.unsaved)
            || self.generated_key().is_some() && is_required(view())
    }

    /// Once the wait is over, puts the key's state or its number of versions into the response. The
    /// view must include the request's transaction.
    ///
    /// # Errors
    /// [`DecideError`] if the records cannot be read.
    pub fn follow_journal(
        &mut self,
        ctx: &mut RequestContext<'_>,
    ) -> Result<FollowUp, DecideError> {
        let is_waiting = is_waiting(&mut TxnBuilder::new(ctx), self)?;
        Ok(if is_waiting { FollowUp::Waiting } else { FollowUp::Done })
    }

    /// The key that may have got generated material.
    fn generated_key(&self) -> Option<KeyId> {
        let name = match self {
            Self::ManagedKeyCreated(key) => return Some(*key),
            Self::CreateKey(created) => &created.key_metadata.as_ref()?.key_id,
            Self::RotateKeyOnDemand(rotated) => &rotated.key_id,
            Self::ImportTransitKey(imported) => &imported.key_id,
            _ => return None,
        };
        match KeyRef::parse_id(name).ok()?.name {
            KeyName::Id(id) => Some(id),
            KeyName::Alias(_) | KeyName::Unassigned(_) => None,
        }
    }
}

/// Whether `response` should wait longer. Updates it otherwise.
fn is_waiting(txn: &mut TxnBuilder<'_>, response: &mut Response) -> Result<bool, DecideError> {
    if let Response::SetBackupJournal(_) = response {
        let is_lowered = txn.reads.journal_mode()? != JournalMode::Require;
        return Ok(is_lowered && txn.reads.unguarded_has_blocked_keys());
    }
    if let Response::CreateStoredKey(created) = response {
        let id = StoredKeyId::parse(&created.stored_key_id);
        let stored = id.map(|id| txn.reads.stored_key(id)).transpose()?.flatten();
        created.unsaved = stored.is_none_or(|stored| stored.is_unsaved);
        return Ok(created.unsaved);
    }
    let Some(id) = response.generated_key() else { return Ok(false) };
    let Some(key) = txn.reads.key(id)? else { return Ok(false) };
    match response {
        Response::RotateKeyOnDemand(_) if key.awaits_journal() => return Ok(true),
        _ if key.is_creating() => return Ok(true),
        Response::RotateKeyOnDemand(v1::RotateKeyOnDemandResponse {
            key: Some(change), ..
        }) => {
            change.versions = key.versions();
            key.state.name().clone_into(&mut change.key_state);
        }
        Response::CreateKey(v1::CreateKeyResponse { key_metadata: Some(metadata), .. }) => {
            key.state.name().clone_into(&mut metadata.key_state);
            metadata.enabled = key.state == KeyState::Enabled;
        }
        _ => {}
    }
    Ok(false)
}
