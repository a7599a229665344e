//! The checks of origin and state shared by the import operations.

use crate::operations::prelude::*;

/// Refuses keys without the origin `EXTERNAL`.
pub(super) fn check_external(key: &KeyRecord, arn: &str) -> Result<(), Refusal> {
    if key.external {
        return Ok(());
    }
    Err(Refusal::Origin { arn: arn.to_owned(), origin: "AWS_KMS" })
}

/// Like [`check_external`], but first refuses keys pending deletion.
pub(super) fn check_importable(key: &KeyRecord, arn: &str) -> Result<(), Refusal> {
    match key.state {
        KeyState::PendingDeletion { .. } => Err(Refusal::PendingDeletion { arn: arn.to_owned() }),
        KeyState::Enabled | KeyState::Disabled | KeyState::PendingImport => {
            check_external(key, arn)
        }
    }
}
