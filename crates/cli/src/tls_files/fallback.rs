//! Lets every client go on after a restore or a promotion has lost the record of its certificate.

use std::convert::Infallible;
use std::io::Write;

use conclave_client::Client;
use conclave_pki::TlsFiles;
use futures::FutureExt;

use super::load::{has_previous, load_usable};
use super::reload::POLL_INTERVAL;
use super::renew::{Issuers, Occasion, renew};
use crate::output::stderr;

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
        // In a task of its own, a renewal outlives a caller that gives up.
        client.with_fallback(move |client| tokio::spawn(self.clone().run(client)).map(drop).boxed())
    }

    async fn run(self, client: Client) {
        let occasion = if self.may_renew { Occasion::Fallback } else { Occasion::Never };
        let remedy = match renew(&client, &self.files, Issuers::Any, occasion).await {
            Ok(renewal) if renewal.replaced.is_some() => {
                "renewed from the previous pair".to_owned()
            }
            Ok(renewal) if renewal.has_fallen_back => "using the previous pair".to_owned(),
            Err(error) if load_usable(&self.files).is_ok_and(|it| it.set_aside.is_some()) => {
                format!("using the previous pair, which was not renewed: {error}")
            }
            // The refused call reports the failure.
            _ => return,
        };
        if !self.is_quiet {
            let path = self.files.cert.display();
            let _ = writeln!(stderr(), "warning: the domain has no record of {path}; {remedy}");
        }
    }
}

/// Runs the fallback of an idle `client` in time. At the next renewal, the previous pair has expired.
pub(crate) async fn check_record_forever(client: &Client, files: &TlsFiles) -> Infallible {
    loop {
        if has_previous(files) {
            let _ = client.check_certificate().await;
        }
        tokio::time::sleep(POLL_INTERVAL).await;
    }
}
