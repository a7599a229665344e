//! Repeats a request.

use std::time::Duration;

use super::failure::{Failure, FailureKind};

/// The pauses between the attempts of a request.
const RETRY_PAUSES_MS: [u64; 4] = [100, 200, 400, 800];

/// Repeats a request after transient failures, and once after a stall. Each attempt has a new
/// signature, because a signature expires after 15 minutes and a slow attempt can take longer.
pub(super) async fn with_retries<T, F>(request: impl Fn() -> F) -> Result<T, Failure>
where
    F: Future<Output = object_store::Result<T>>,
{
    let mut pauses = RETRY_PAUSES_MS.into_iter();
    let mut has_stalled = false;
    loop {
        let failure = match request().await {
            Ok(response) => return Ok(response),
            Err(error) => Failure::from(error),
        };
        match failure.kind {
            FailureKind::Transient => {}
            FailureKind::Stalled if !has_stalled => has_stalled = true,
            _ => return Err(failure),
        }
        let Some(pause_ms) = pauses.next() else { return Err(failure) };
        tokio::time::sleep(Duration::from_millis(pause_ms)).await;
    }
}
