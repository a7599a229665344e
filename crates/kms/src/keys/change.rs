use conclave_proto::v1;

use crate::action::Action;
use crate::answer::{KeySummary, WriteOutcome};
use crate::audit_entry::AuditFields;
use crate::fields::Days;
use crate::key_ref::{DomainInfo, KeyRef};
use crate::keys::state::{Transition, next_state};
use crate::material::Material;
use crate::operation::{Operation, WriteOperation};
use crate::plan::DecideError;
use crate::records::{KeyRecord, KeyState, Rotation, StoredKey, VERSIONS_MAX, new_version};
use crate::refusal::Refusal;
use crate::response::Response;
use crate::spec::KeySpec;
use crate::work::{Abort, TxnBuilder};

/// The maximum number of on-demand rotations per key, as in AWS KMS.
pub const ON_DEMAND_ROTATIONS_MAX: u32 = 25;

#[derive(Debug)]
pub(crate) struct ChangeKey {
    key: KeyRef,
    transition: Transition,
}

macro_rules! messages {
    ($($message:ident => |$request:ident| $transition:expr;)*) => {$(
        impl TryFrom<v1::$message> for ChangeKey {
            type Error = Refusal;

            fn try_from($request: v1::$message) -> Result<Self, Refusal> {
                Ok(Self { key: KeyRef::parse_id(&$request.key_id)?, transition: $transition })
            }
        }
    )*};
}
messages! {
    EnableKeyRequest => |request| Transition::Enable;
    DisableKeyRequest => |request| Transition::Disable;
    ScheduleKeyDeletionRequest => |request|
        Transition::ScheduleDeletion(Days::parse(request.pending_window_in_days)?);
    CancelKeyDeletionRequest => |request| Transition::CancelDeletion;
    RotateKeyOnDemandRequest => |request| Transition::Rotate;
}

impl Operation for ChangeKey {
    fn action(&self) -> Action {
        match self.transition {
            Transition::Enable => Action::EnableKey,
            Transition::Disable => Action::DisableKey,
            Transition::ScheduleDeletion(_) => Action::ScheduleKeyDeletion,
            Transition::CancelDeletion => Action::CancelKeyDeletion,
            Transition::Rotate => Action::RotateKeyOnDemand,
        }
    }

    fn describe(&self, audit: &mut AuditFields<'_>) {
        audit.add_key(&self.key);
        if let Transition::ScheduleDeletion(days) = self.transition {
            audit.put("PendingWindowInDays", &days.get().to_string());
        }
    }
}

impl WriteOperation for ChangeKey {
    fn perform(&self, txn: &mut TxnBuilder<'_>) -> Result<WriteOutcome, Abort> {
        let key = txn.find_key(&self.key)?;
        let arn = txn.domain.key_arn(key.id);
        if self.transition == Transition::Rotate && key.spec != KeySpec::SymmetricDefault {
            return Err(Refusal::NotRotatable.into());
        }
        let state = match next_state(self.transition, key.state, txn.now_ms, &arn)? {
            // After a cancelled deletion, a key with missing material is pending import again.
            KeyState::Disabled if !key.has_all_material() => KeyState::PendingImport,
            state => state,
        };
        let mut stored = key.to_stored();
        stored.set_state(state);
        match self.transition {
            Transition::Rotate => rotate_on_demand(txn, &key, &mut stored)?,
            Transition::ScheduleDeletion(days) => stored.deletion_days = days.get(),
            Transition::Enable | Transition::Disable | Transition::CancelDeletion => {}
        }
        // Skip a write without changes: a new ciphertext has a new digest, so every concurrent use
        // of the key would conflict.
        if state != key.state || self.transition == Transition::Rotate {
            txn.put_key(&stored);
        }
        let versions = stored.versions();
        Ok(WriteOutcome::for_key(txn.now_ms, KeySummary { id: key.id, state, versions }))
    }

    fn response(&self, outcome: &WriteOutcome, domain: &DomainInfo) -> Response {
        let Some(KeySummary { id, state, versions }) = outcome.key else { return Response::Done };
        let key_id = domain.key_arn(id);
        let deletion_ms = state.deletion_ms();
        let key = Some(v1::KeyChange {
            key_id: id.to_string(),
            arn: key_id.clone(),
            key_state: state.name().to_owned(),
            deletion_date_ms: Some(deletion_ms).filter(|deletion_ms| *deletion_ms != 0),
            versions,
        });
        match self.transition {
            Transition::Enable => v1::EnableKeyResponse { key }.into(),
            Transition::Disable => v1::DisableKeyResponse { key }.into(),
            Transition::CancelDeletion => v1::CancelKeyDeletionResponse { key_id, key }.into(),
            Transition::Rotate => v1::RotateKeyOnDemandResponse { key_id, key }.into(),
            Transition::ScheduleDeletion(days) => v1::ScheduleKeyDeletionResponse {
                key_id,
                deletion_date_ms: deletion_ms,
                key_state: state.name().to_owned(),
                pending_window_in_days: i32::try_from(days.get()).unwrap_or_default(),
                key,
            }
            .into(),
        }
    }
}

/// Adds a version with generated material, or with the pending imported material.
fn rotate_on_demand(
    txn: &mut TxnBuilder<'_>,
    key: &KeyRecord,
    stored: &mut StoredKey,
) -> Result<(), Abort> {
    let arn = txn.domain.key_arn(key.id);
    if key.on_demand_rotations >= ON_DEMAND_ROTATIONS_MAX || key.versions() >= VERSIONS_MAX {
        return Err(Refusal::RotationLimit { arn }.into());
    }
    let next = if key.external {
        stored.pending.take().ok_or(Refusal::NoPendingMaterial { arn })?
    } else {
        let material = Material::generate(key.spec, key.usage, txn.entropy);
        new_version(&material.map_err(DecideError::from)?, key.id, txn.now_ms)
    };
    stored.on_demand_rotations += 1;
    stored.rotate_to(next, Rotation::OnDemand, txn.now_ms);
    Ok(())
}
