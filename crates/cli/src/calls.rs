//! Helpers for commands that make many calls.

use std::time::{Duration, Instant};

use conclave_client::Client;

use crate::error::CliError;

const DELAY_WHEN_THROTTLED: Duration = Duration::from_millis(200);

/// Repeats a throttled call until the client's timeout. A long series of calls can exceed the rate
/// limit of the principal.
pub(crate) async fn retry_throttled<T, E: Into<CliError>, F: Future<Output = Result<T, E>>>(
    client: &Client,
    call: impl Fn() -> F,
) -> Result<T, CliError> {
    let deadline = Instant::now() + client.timeout();
    loop {
        match call().await.map_err(E::into) {
            Err(error) if error.name() == "ThrottlingException" && Instant::now() < deadline => {
                tokio::time::sleep(DELAY_WHEN_THROTTLED).await;
            }
            result => return result,
        }
    }
}

/// Collects the items of all pages. `page` takes a marker, and returns items and the next marker.
pub(crate) async fn all_pages<T>(
    client: &Client,
    page: impl AsyncFn(String) -> Result<(Vec<T>, Option<String>), CliError>,
) -> Result<Vec<T>, CliError> {
    let (mut items, mut next) = (Vec::new(), Some(String::new()));
    while let Some(marker) = next {
        let (more, next_marker) = retry_throttled(client, || page(marker.clone())).await?;
        items.extend(more);
        next = next_marker;
    }
    Ok(items)
}
