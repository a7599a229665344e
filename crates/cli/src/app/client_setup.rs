//! What every client of a command gets: the caller's reason, and warnings about retries.

use std::io::{Write, stderr};
use std::sync::atomic::Ordering;
use std::sync::{Arc, Once};
use std::time::Duration;

use conclave_client::{Client, EndpointFailure};
use conclave_proto::RefusalCause;
use indicatif::MultiProgress;

use super::App;
use crate::output::Format;

impl App {
    pub(super) fn set_up(&self, mut client: Client) -> Client {
        if let Some(reason) = &self.global.reason {
            client = client.with_reason(reason);
        }
        let timeout = client.timeout();
        let has_unsaved_change = Arc::clone(&self.has_unsaved_change);
        let client =
            client.on_unsaved_change(move || has_unsaved_change.store(true, Ordering::Relaxed));
        // Scripts expect a single JSON object on stderr, and a step expects nodes to restart.
        if self.output() == Format::Json || self.is_step {
            return client;
        }
        let spinners = self.spinners.clone();
        client.on_retryable_failure(move |failure| warn_once(&spinners, failure, timeout))
    }
}

/// Prints the first failed attempt of the process, so that the user does not wait in silence.
fn warn_once(spinners: &MultiProgress, failure: &EndpointFailure, timeout: Duration) {
    static WARNED: Once = Once::new();
    WARNED.call_once(|| {
        let seconds = timeout.as_secs();
        let warning = match failure.cause() {
            Some(RefusalCause::KeyStoreFailing) => format!("warning: {failure}\nRetrying."),
            _ => format!("warning: {failure}\nRetrying for up to {seconds} s (--timeout)."),
        };
        let _ = spinners.suspend(|| writeln!(stderr(), "{warning}"));
    });
}
