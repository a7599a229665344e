//! Keeps the file of `--recovery-file` up to date with the *recovery time* of a client.

use std::io::{self, Write};
use std::path::{Path, PathBuf};
use std::time::Duration;

use conclave_client::Client;
#[cfg(target_os = "linux")]
pub(crate) use conclave_client::settings::recovery_file::read;
use conclave_client::settings::recovery_file::{append, read_or_create};
use conclave_neighbour::Neighbour;
use conclave_pki::domain::DomainId;

use crate::error::CliError;
use crate::service;

const RETRY_INTERVAL: Duration = Duration::from_secs(2);

/// Gives `client` the time from the file, and appends each higher time. Creates a missing file.
pub(crate) fn attach(
    client: &Client,
    path: &Path,
    domain: Option<DomainId>,
) -> Result<(), CliError> {
    let domain = domain.ok_or_else(|| {
        let message = "--recovery-file needs the domain id; set CONCLAVE_DOMAIN_ID or --domain-id";
        CliError::Usage(message.to_owned())
    })?;
    let seen_ms = read_or_create(path, domain)?;
    let path = path.to_owned();
    client.remember_recovery_time(seen_ms, move |ms| {
        if service::has_begun() {
            tokio::spawn(append_in_background(path.clone(), domain, ms));
        } else if let Err(error) = append(&path, domain, ms) {
            warn_of_failure(&path, &error);
        }
    });
    Ok(())
}

/// Tries until it succeeds. A service has the time in its memory, so no call needs to wait.
async fn append_in_background(path: PathBuf, domain: DomainId, recovery_ms: u64) {
    let neighbour = Neighbour::new(format!("the recovery file {}", path.display()));
    let mut has_warned = false;
    loop {
        let file = path.clone();
        let appended = neighbour.call(move || append(&file, domain, recovery_ms)).await;
        let Err(error) = appended.map_err(io::Error::from).flatten() else { return };
        if !std::mem::replace(&mut has_warned, true) {
            warn_of_failure(&path, &error);
        }
        tokio::time::sleep(RETRY_INTERVAL).await;
    }
}

fn warn_of_failure(path: &Path, error: &io::Error) {
    let path = path.display();
    // A failure of stderr cannot be reported anywhere.
    let _ = writeln!(
        crate::output::stderr(),
        "warning: cannot write {path} ({error}), so a later run may use the old group"
    );
}
