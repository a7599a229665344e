//! Lets a long command follow changes of its TLS files.

use std::convert::Infallible;
use std::time::Duration;

use conclave_pki::{TlsFiles, TlsMaterial};

use super::load::load_tls;
use crate::error::CliError;

/// Shorter than half of the shortest lifetime of a renewed certificate.
pub(super) const POLL_INTERVAL: Duration = Duration::from_secs(2);

/// Gives `apply` the present files at each interval. `warn` gets the second failure in a row,
/// because people replace the files one by one.
pub(crate) async fn reload_forever(
    files: &TlsFiles,
    mut apply: impl FnMut(&TlsMaterial) -> Result<(), CliError>,
    warn: impl Fn(&CliError),
) -> Infallible {
    let mut failures = 0_u64;
    loop {
        tokio::time::sleep(POLL_INTERVAL).await;
        let reloaded = load_tls(files).and_then(|tls| apply(&tls));
        failures = if reloaded.is_ok() { 0 } else { failures + 1 };
        if let (Err(error), 2) = (&reloaded, failures) {
            warn(error);
        }
    }
}
