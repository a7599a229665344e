//! The checks of origin and state shared by the import operations.

use crate::model::key_state::check_metadata_editable;
use crate::operations::prelude::*;

/// Refuses keys without the origin `EXTERNAL`.
pub(super) fn check_external(key: &KeyRecord, arn: &str) -> Result<(), Refusal> {
    if key.external {
        return Ok(());
    }
    Err(Refusal::Origin { arn: arn.to_owned(), origin: key.origin().name() })
}

/// Like [`check_external`], but first refuses keys pending deletion.
pub(super) fn check_importable(key: &KeyRecord, arn: &str) -> Result<(), Refusal> {
    check_metadata_editable(key.state, arn)?;
    check_external(key, arn)
}
