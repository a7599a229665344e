//! Lets a long command follow changes of its TLS files.

use std::convert::Infallible;
use std::time::Duration;

use conclave_client::Client;
use conclave_pki::{TlsFiles, TlsMaterial};

use super::access::{read_tls, read_usable};
use super::load::UsablePair;
use super::renew::Issuers;
use crate::error::CliError;

/// Shorter than half of the shortest lifetime of a renewed certificate.
pub(super) const POLL_INTERVAL: Duration = Duration::from_secs(2);

/// Waits until the files of the profile `name` are usable, and gives them to `client`.
pub(crate) async fn await_usable(
    client: &Client,
    files: &TlsFiles,
    name: &str,
    log: impl Fn(&str),
) -> TlsMaterial {
    let mut has_warned = false;
    loop {
        match read_tls(files).await.and_then(|tls| Ok(client.replace_tls(&tls).map(|()| tls)?)) {
            Ok(tls) if has_warned => {
                log(&format!("the profile {name} is usable now"));
                return tls;
            }
            Ok(tls) => return tls,
            Err(_) if has_warned => {}
            Err(error) => {
                log(&format!("warning: the profile {name} is unusable for now: {error}"));
                has_warned = true;
            }
        }
        tokio::time::sleep(POLL_INTERVAL).await;
    }
}

/// Gives `apply` the present files at each interval. `warn` gets the second failure in a row,
/// because people replace the files one by one.
pub(crate) async fn reload_forever(
    files: &TlsFiles,
    mut apply: impl FnMut(&TlsMaterial) -> Result<(), CliError>,
    warn: impl Fn(&CliError),
) -> Infallible {
    follow_pair(files, |pair| apply(&pair.tls), warn).await
}

/// Like [`reload_forever`] for `client`, but also warns of a certificate that is not from `issuers`.
pub(crate) async fn reload_renewable_forever(
    client: &Client,
    files: &TlsFiles,
    issuers: Issuers,
    warn: impl Fn(&CliError),
) -> Infallible {
    let apply = |pair: &UsablePair| {
        client.replace_tls(&pair.tls)?;
        issuers.require(pair.in_files())
    };
    follow_pair(files, apply, warn).await
}

async fn follow_pair(
    files: &TlsFiles,
    mut apply: impl FnMut(&UsablePair) -> Result<(), CliError>,
    warn: impl Fn(&CliError),
) -> Infallible {
    let mut failures = 0_u64;
    loop {
        tokio::time::sleep(POLL_INTERVAL).await;
        let reloaded = read_usable(files).await.and_then(|pair| apply(&pair));
        failures = if reloaded.is_ok() { 0 } else { failures + 1 };
        if let (Err(error), 2) = (&reloaded, failures) {
            warn(error);
        }
    }
}
