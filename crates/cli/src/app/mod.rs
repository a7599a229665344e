//! The services that all commands share: clients for the cluster, and output.

use std::{
    future::Future,
    io::{self, IsTerminal, Write},
    path::PathBuf,
    sync::Once,
    time::{Duration, SystemTime},
};

use conclave_audit::VerifierKey;
use conclave_client::{Client, ClientConfig, Endpoint, EndpointFailure};
use conclave_pki::{IdentityKind, TlsFiles, TlsMaterial, domain::DomainId};
use indicatif::{MultiProgress, ProgressBar};
use serde::Serialize;

use crate::{error::CliError, global::GlobalOptions, output::Format, recovery_file};

/// Shorter waits show no spinner.
const SPINNER_AFTER: Duration = Duration::from_millis(400);

/// Creates clients and prints results as the global options specify.
pub(crate) struct App {
    global: GlobalOptions,
    spinners: MultiProgress,
}

impl App {
    pub(crate) fn new(global: GlobalOptions) -> Self {
        Self { global, spinners: MultiProgress::new() }
    }

    pub(crate) fn output(&self) -> Format {
        self.global.output
    }

    /// A client of the configured endpoints.
    pub(crate) fn client(&self) -> Result<Client, CliError> {
        let client = self.client_without_request_id()?;
        Ok(match &self.global.request_id {
            Some(id) => client.with_request_id(id.clone()),
            None => client,
        })
    }

    /// The value of `--request-id` as a search filter. Empty if the option is absent.
    pub(crate) fn request_id_filter(&self) -> String {
        self.global.request_id.as_ref().map(ToString::to_string).unwrap_or_default()
    }

    /// Like [`App::client`], but ignores `--request-id`: each call gets a new id.
    pub(crate) fn client_without_request_id(&self) -> Result<Client, CliError> {
        self.client_for(self.endpoints()?)
    }

    fn endpoints(&self) -> Result<Vec<Endpoint>, CliError> {
        let text = self.global.endpoints.as_deref().unwrap_or_default();
        let endpoints = text
            .split(',')
            .filter(|part| !part.trim().is_empty())
            .map(str::parse)
            .collect::<Result<Vec<Endpoint>, _>>()?;
        Ok(endpoints)
    }

    /// A client of other endpoints, with the configured certificate.
    pub(crate) fn client_for(&self, endpoints: Vec<Endpoint>) -> Result<Client, CliError> {
        let domain = self.global.domain_id;
        let timeout = Duration::from_secs(self.global.timeout);
        let client = Client::new(ClientConfig { endpoints, domain, tls: self.tls()?, timeout })?;
        if let Some(path) = &self.global.recovery_file {
            recovery_file::attach(&client, path, domain)?;
        }
        if self.output() == Format::Json {
            // Scripts expect a single JSON object on stderr.
            return Ok(client);
        }
        let spinners = self.spinners.clone();
        Ok(client.on_retryable_failure(move |failure| warn_once(&spinners, failure, timeout)))
    }

    /// The id of the *domain* (one Raft group with its keys) from `--domain-id`. If the id is set,
    /// a node must prove to be unsealed and in the domain. Some calls, such as `status` and
    /// `unseal`, also accept a sealed node.
    pub(crate) fn domain(&self) -> Option<DomainId> {
        self.global.domain_id
    }

    /// The public key that verifies the signature of the audit log, from `--audit-key`.
    pub(crate) fn audit_key(&self) -> Result<VerifierKey, CliError> {
        let text = self.global.audit_key.as_deref().unwrap_or_default().trim();
        if text.is_empty() {
            return Err(CliError::Usage(
                "no audit key; set CONCLAVE_AUDIT_KEY or --audit-key to the verifier key that \
                 `conclave operator init` printed"
                    .to_owned(),
            ));
        }
        text.parse().map_err(|error| CliError::Usage(format!("the audit key is unusable: {error}")))
    }

    /// Prints a result as `json` or with `table`, depending on `--output`.
    pub(crate) fn show(
        &self,
        json: &impl Serialize,
        table: impl FnOnce(&mut dyn Write) -> io::Result<()>,
    ) -> Result<(), CliError> {
        let mut out = io::stdout().lock();
        let written = match self.global.output {
            Format::Json => serde_json::to_writer(&mut out, json)
                .map_err(io::Error::from)
                .and_then(|()| out.write_all(b"\n")),
            Format::Table => table(&mut out),
        };
        // A broken pipe is not an error: a reader such as `head` has read enough.
        match written.and_then(|()| out.flush()) {
            Err(error) if error.kind() != io::ErrorKind::BrokenPipe => Err(CliError::Stdout(error)),
            _ => Ok(()),
        }
    }

    /// Awaits `work`, and shows a spinner if the wait is noticeable.
    pub(crate) async fn wait<T>(&self, activity: &'static str, work: impl Future<Output = T>) -> T {
        tokio::pin!(work);
        if let Ok(result) = tokio::time::timeout(SPINNER_AFTER, &mut work).await {
            return result;
        }
        let spinner = self.spinner(activity);
        let result = work.await;
        spinner.finish_and_clear();
        result
    }

    /// Starts a spinner on stderr. The spinner is hidden unless stderr is a terminal.
    pub(crate) fn spinner(&self, activity: &'static str) -> ProgressBar {
        let spinner = self.spinners.add(ProgressBar::new_spinner()).with_message(activity);
        spinner.enable_steady_tick(Duration::from_millis(100));
        spinner
    }

    /// Prints a note on stderr, so that stdout contains only the result.
    pub(crate) fn print_note(&self, text: &str) {
        // A failure of stderr cannot be reported anywhere.
        let _ = writeln!(io::stderr(), "{text}");
    }

    /// Prints a note before an error. JSON output omits the note, because scripts expect a single
    /// JSON object on stderr.
    pub(crate) fn print_warning(&self, text: &str) {
        if self.output() == Format::Table {
            self.spinners.suspend(|| self.print_note(text));
        }
    }

    /// Asks a question on the terminal, and fails unless the user types "yes".
    pub(crate) fn confirm(&self, question: &str) -> Result<(), CliError> {
        if !io::stdin().is_terminal() {
            let message =
                "cannot confirm without a terminal; review the text above, and give --yes";
            return Err(CliError::Usage(message.to_owned()));
        }
        match self.prompt(&format!("{question} Type yes to continue: "))?.as_str() {
            "yes" => Ok(()),
            _ => Err(CliError::NotDone("not confirmed; nothing was changed".to_owned())),
        }
    }

    /// Reads a line from standard input. Only a terminal gets the prompt.
    pub(crate) fn prompt(&self, prompt: &str) -> Result<String, CliError> {
        let failed =
            |source| CliError::File { verb: "read", path: "standard input".into(), source };
        if io::stdin().is_terminal() {
            write!(io::stderr(), "{prompt}").map_err(failed)?;
        }
        let mut line = String::new();
        io::stdin().read_line(&mut line).map_err(failed)?;
        Ok(line.trim().to_owned())
    }

    /// Prints text that the user reviews before a change. With JSON output, the text goes to
    /// stderr, and only if a question follows.
    pub(crate) fn show_for_review(&self, text: &str, will_ask: bool) -> Result<(), CliError> {
        match self.output() {
            Format::Table => return self.show(&(), |out| write!(out, "{text}")),
            Format::Json if will_ask && io::stdin().is_terminal() => self.print_note(text),
            Format::Json => {}
        }
        Ok(())
    }

    /// Loads the CA certificate, the client certificate and the client key.
    pub(crate) fn tls(&self) -> Result<TlsMaterial, CliError> {
        let given = |path: &Option<PathBuf>, variable: &str, flag: &str| {
            let missing = || CliError::Usage(format!("no {flag}; set {variable} or --{flag}"));
            path.clone().filter(|path| !path.as_os_str().is_empty()).ok_or_else(missing)
        };
        let files = TlsFiles {
            ca: given(&self.global.ca_cert, "CONCLAVE_CA_CERT", "ca-cert")?,
            cert: given(&self.global.client_cert, "CONCLAVE_CLIENT_CERT", "client-cert")?,
            key: given(&self.global.client_key, "CONCLAVE_CLIENT_KEY", "client-key")?,
        };
        Ok(TlsMaterial::load(&files, &[IdentityKind::Client], SystemTime::now())?)
    }
}

/// Prints the first failed attempt of the process, so that the user does not wait in silence.
fn warn_once(spinners: &MultiProgress, failure: &EndpointFailure, timeout: Duration) {
    static WARNED: Once = Once::new();
    WARNED.call_once(|| {
        let seconds = timeout.as_secs();
        let warning = format!("warning: {failure}\nRetrying for up to {seconds} s (--timeout).");
        let _ = spinners.suspend(|| writeln!(io::stderr(), "{warning}"));
    });
}
