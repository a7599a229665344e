//! Lets every client go on after a restore or a promotion has lost the record of its certificate.
//!
//! Only an open node with a quorum can say that the record is lost, and so cause a renewal. For any
//! other node, the client borrows the previous pair for one call, and its files stay as they are.

use std::convert::Infallible;
use std::io::Write;
use std::sync::Once;
use std::time::Duration;

use conclave_client::Client;
use conclave_pki::{TlsFiles, TlsMaterial};
use futures::FutureExt;

use super::access::{read_files, read_usable};
use super::load::{UsablePair, has_previous, load_previous, load_usable};
use super::reload::POLL_INTERVAL;
use super::renew::{Issuers, Occasion, renew};
use crate::output::stderr;
use crate::time::now_secs;

/// How long an idle client may stay unaware of a restore. A call finds out at once.
const CHECK_PAUSE_MAX: Duration = Duration::from_secs(600);

/// What a client does when the domain has no record of its certificate.
#[derive(Clone, Debug)]
pub(crate) struct Fallback {
    pub(crate) files: TlsFiles,
    /// Without a renewal, the client only uses the previous pair.
    pub(crate) may_renew: bool,
    /// Scripts expect a single JSON object on stderr.
    pub(crate) is_quiet: bool,
}

impl Fallback {
    /// Returns `client` with this fallback.
    pub(crate) fn attach(self, client: &Client) -> Client {
        let lender = self.clone();
        let client = client.with_previous_pair(move || lender.clone().lend_previous().boxed());
        // In a task of its own, a renewal outlives a caller that gives up.
        client.with_fallback(move |client| tokio::spawn(self.clone().run(client)).map(drop).boxed())
    }

    /// `None` if there is no usable previous pair. The refused call then reports the failure.
    async fn lend_previous(self) -> Option<TlsMaterial> {
        static WARNED: Once = Once::new();
        let previous = read_files(&self.files, load_ancestor).await.ok()??;
        if !self.is_quiet {
            let path = self.files.cert.display();
            WARNED.call_once(|| {
                // Blocking: not in a service, whose standard error is queued.
                let _ = writeln!(
                    stderr(),
                    "warning: a node has no record of {path}; trying the previous pair"
                );
            });
        }
        Some(previous.tls)
    }

    async fn run(self, client: Client) {
        let occasion = if self.may_renew { Occasion::Fallback } else { Occasion::Never };
        let remedy = match renew(&client, &self.files, Issuers::Any, occasion).await {
            Ok(renewal) if renewal.replaced.is_some() => {
                "renewed from the previous pair".to_owned()
            }
            Ok(renewal) if renewal.has_fallen_back => "using the previous pair".to_owned(),
            Err(error) if read_usable(&self.files).await.is_ok_and(|it| it.set_aside.is_some()) => {
                format!("using the previous pair, which was not renewed: {error}")
            }
            // The refused call reports the failure.
            _ => return,
        };
        if !self.is_quiet {
            let path = self.files.cert.display();
            // Blocking: not in a service, whose standard error is queued.
            let _ = writeln!(stderr(), "warning: the domain has no record of {path}; {remedy}");
        }
    }
}

/// Runs the fallback of an idle `client` in time. At the next renewal, the previous pair has expired.
pub(crate) async fn check_record_forever(client: &Client, files: &TlsFiles) -> Infallible {
    loop {
        // `reload_forever` reports files that hang.
        let left_secs = read_files(files, fallback_secs_left).await.unwrap_or(None);
        if left_secs.is_some() {
            let _ = client.check_certificate().await;
        }
        tokio::time::sleep(check_pause(left_secs.unwrap_or(0))).await;
    }
}

fn load_ancestor(files: &TlsFiles) -> Option<UsablePair> {
    load_previous(files, load_usable(files).ok()?.in_files())
}

/// How long both pairs stay valid. `None` if there is nothing to fall back on.
fn fallback_secs_left(files: &TlsFiles) -> Option<i64> {
    let present = has_previous(files).then(|| load_usable(files).ok())??.tls;
    let previous = load_previous(files, present.identity())?.tls;
    Some(previous.identity().not_after().min(present.identity().not_after()) - now_secs())
}

/// A tenth of the remaining time, so that a large fleet asks rarely and still before the expiry.
fn check_pause(left_secs: i64) -> Duration {
    Duration::from_secs((left_secs / 10).max(0).unsigned_abs())
        .clamp(POLL_INTERVAL, CHECK_PAUSE_MAX)
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn an_idle_client_asks_rarely_until_its_previous_pair_is_about_to_expire() {
        let pauses = [15 * 86_400, 600, 5, -1].map(|left| check_pause(left).as_secs());
        assert_eq!(pauses, [600, 60, 2, 2]);
    }
}
