//! Gives a token a second chance if its issuer may have a new key.

use conclave_kms::identity::{MissingKey, read_issuers};

use crate::error::RequestError;
use crate::service::KeyService;

/// Reports a token that no current key has verified. Returns whether the node has since got the
/// result of a fetch, so that another verification makes sense.
pub(crate) async fn seek_key_of(
    service: &impl KeyService,
    token: &str,
) -> Result<bool, RequestError> {
    let missing = MissingKey::find(token, &service.look_up(read_issuers)?, service.now_ms()?);
    service.seek_keys(&missing).await?;
    let has_fetched = missing.iter().any(|key| key.can_fetch);
    if has_fetched {
        service.refresh_records().await?;
    }
    Ok(has_fetched)
}
