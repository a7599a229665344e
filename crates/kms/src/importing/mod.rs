mod delete;
mod import;
mod parameters;
mod token;
mod wrapping;

pub(crate) use delete::{DeleteImportedKeyMaterial, delete_expired_material};
pub(crate) use import::ImportKeyMaterial;
pub(crate) use parameters::GetParametersForImport;

use crate::records::{KeyRecord, KeyState};
use crate::refusal::Refusal;

/// Refuses keys without the origin `EXTERNAL`.
fn check_external(key: &KeyRecord, arn: &str) -> Result<(), Refusal> {
    if key.external {
        return Ok(());
    }
    Err(Refusal::Origin { arn: arn.to_owned(), origin: "AWS_KMS" })
}

/// Like [`check_external`], but also refuses keys pending deletion.
fn check_importable(key: &KeyRecord, arn: &str) -> Result<(), Refusal> {
    check_external(key, arn)?;
    match key.state {
        KeyState::PendingDeletion { .. } => Err(Refusal::PendingDeletion { arn: arn.to_owned() }),
        KeyState::Enabled | KeyState::Disabled | KeyState::PendingImport => Ok(()),
    }
}
