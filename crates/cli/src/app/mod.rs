//! The services that all commands share: clients for the cluster, and output.

pub(crate) mod audit_source;
mod client_options;
mod client_setup;
mod destination;
mod profiles;
pub(crate) mod progress;
pub(crate) mod session_file;
mod signals;

use std::sync::Arc;
use std::sync::atomic::{AtomicBool, Ordering};
use std::{
    fmt::Display,
    future::Future,
    io::{self, IsTerminal, Write},
    path::PathBuf,
    sync::{Once, OnceLock},
    time::Duration,
};

use conclave_audit::VerifierKey;
use conclave_client::settings::{self, variables};
use conclave_client::{Client, Endpoint, SessionConfig};
use conclave_pki::{TlsFiles, TlsMaterial, TrustedCas, domain::DomainId};
use indicatif::{MultiProgress, ProgressBar};
use serde::Serialize;

pub(crate) use self::client_options::ClientOptions;
use self::destination::{Destination, load_profiles};
pub(crate) use self::profiles::{Profile, Profiles};
use self::progress::{SPINNER_AFTER, SPINNERS};
pub(crate) use self::signals::StopSignals;
use crate::files::{read_pem, skipped};
use crate::global::{CONNECTION_FLAGS, GlobalOptions};
use crate::output::{Format, stderr, stdout_for_json, stdout_for_text};
use crate::tls_files::{Fallback, has_previous, have_common_file, load_tls, reload_forever};
use crate::{error::CliError, recovery_file, service};

/// Creates clients and prints results as the global options specify.
pub(crate) struct App {
    global: GlobalOptions,
    /// Chosen on first use, so that a command without a domain ignores the profiles.
    destination: OnceLock<Result<Destination, String>>,
    spinners: MultiProgress,
    /// Whether a node has answered a change before the key journal had it.
    has_unsaved_change: Arc<AtomicBool>,
    /// Whether the command is a step of another one, and so prints no result.
    is_step: bool,
}

impl App {
    pub(crate) fn new(global: GlobalOptions) -> Self {
        Self {
            global,
            destination: OnceLock::new(),
            spinners: SPINNERS.clone(),
            has_unsaved_change: Arc::default(),
            is_step: false,
        }
    }

    /// An app for the steps of a larger command. It has exactly these settings, whatever the
    /// variables and the profiles say, and prints no results.
    pub(crate) fn for_steps(
        &self,
        endpoints: &[String],
        domain: Option<DomainId>,
        tls: TlsFiles,
        timeout: Duration,
    ) -> Self {
        let global = self.global.with_connection(endpoints, domain, tls, timeout);
        Self { is_step: true, ..Self::new(global) }
    }

    pub(crate) fn output(&self) -> Format {
        self.global.output
    }

    /// A client of the configured endpoints.
    pub(crate) fn client(&self) -> Result<Client, CliError> {
        Ok(self.with_request_id(self.client_without_request_id()?))
    }

    fn with_request_id(&self, client: Client) -> Client {
        match &self.global.request_id {
            Some(id) => client.with_request_id(id.clone()),
            None => client,
        }
    }

    /// The value of `--request-id` as a search filter. Empty if the option is absent.
    pub(crate) fn request_id_filter(&self) -> String {
        self.global.request_id.as_ref().map(ToString::to_string).unwrap_or_default()
    }

    /// Like [`App::client`], but ignores `--request-id`: each call gets a new id.
    pub(crate) fn client_without_request_id(&self) -> Result<Client, CliError> {
        self.client_for(self.endpoints()?)
    }

    fn destination(&self) -> Result<&Destination, CliError> {
        let chosen = self.destination.get_or_init(|| Destination::choose(&self.global));
        chosen.as_ref().map_err(|message| CliError::Usage(message.clone()))
    }

    fn profile(&self) -> Result<Option<&Profile>, CliError> {
        Ok(match self.destination()? {
            Destination::Profile(profile) => Some(profile),
            _ => None,
        })
    }

    fn endpoints(&self) -> Result<Vec<Endpoint>, CliError> {
        if let Some(profile) = self.profile()? {
            return Ok(profile.endpoints.clone());
        }
        let endpoints = self.global.parse_endpoints()?;
        match self.destination()? {
            Destination::Unprofiled { choices, .. } if endpoints.is_empty() => {
                Err(CliError::Usage(format!(
                    "no domain is chosen; set CONCLAVE_PROFILE or --profile to one of {choices}"
                )))
            }
            _ => Ok(endpoints),
        }
    }

    /// The endpoints that a larger command has given to its step, such as forwarded ports.
    pub(crate) fn step_endpoints(&self) -> Result<Option<Vec<Endpoint>>, CliError> {
        Ok(self.is_step.then(|| self.global.parse_endpoints()).transpose()?)
    }

    /// The endpoints of `--endpoints`, but not those of the variable.
    pub(crate) fn typed_endpoints(&self) -> Result<Option<Vec<Endpoint>>, CliError> {
        Ok(self.global.typed.has("endpoints").then(|| self.global.parse_endpoints()).transpose()?)
    }

    /// Gives `apply` the present TLS files every few seconds, while `work` runs.
    pub(crate) async fn with_reloads<T>(
        &self,
        apply: impl FnMut(&TlsMaterial) -> Result<(), CliError>,
        work: impl Future<Output = T>,
    ) -> Result<T, CliError> {
        let files = self.tls_files()?;
        let warn = |error: &CliError| {
            self.print_warning(&format!("warning: keeping the previous certificate: {error}"));
        };
        tokio::select! {
            done = work => Ok(done),
            never = reload_forever(&files, apply, warn) => match never {},
        }
    }

    /// Moves the ARN of a multi-region key to the chosen domain, for `decrypt`. With profiles,
    /// refuses the ARN of any other key of another domain.
    pub(crate) fn localize_key(&self, key: &str) -> Result<String, CliError> {
        self.destination()?.localize_key(key).map_err(CliError::Usage)
    }

    /// Whether a file of profiles is given.
    pub(crate) fn has_profiles(&self) -> bool {
        self.global.profiles_path().is_some()
    }

    /// The names of the profiles that use the certificate or the key in `files`.
    pub(crate) fn profiles_using(&self, files: &TlsFiles) -> Result<Vec<String>, CliError> {
        let profiles = load_profiles(&self.global).map_err(CliError::Usage)?;
        let all = profiles.iter().flat_map(Profiles::iter);
        Ok(all.filter(|it| have_common_file(&it.tls, files)).map(|it| it.name.clone()).collect())
    }

    /// All profiles and the name in `--profile`, for a command that serves every domain.
    pub(crate) fn all_profiles(&self) -> Result<Option<(Profiles, Option<&str>)>, CliError> {
        let Some(profiles) = load_profiles(&self.global).map_err(CliError::Usage)? else {
            return Ok(None);
        };
        self.require_certificate()?;
        if let Some(flag) = CONNECTION_FLAGS.iter().find(|flag| self.global.typed.has(flag)) {
            return Err(CliError::Usage(format!(
                "--{flag} conflicts with the profiles, which are all served; leave the flag out, or unset CONCLAVE_PROFILES"
            )));
        }
        let name = self.global.profile_name();
        name.map(|name| profiles.find(name)).transpose().map_err(CliError::Usage)?;
        Ok(Some((profiles, name)))
    }

    /// The options of a client that do not depend on the domain.
    pub(crate) fn client_options(&self) -> ClientOptions<'_> {
        let timeout = Duration::from_secs(self.global.timeout);
        ClientOptions { timeout, recovery_file: self.global.recovery_file.as_deref() }
    }

    /// A client of other endpoints, with the configured certificate or temporary credentials.
    pub(crate) fn client_for(&self, endpoints: Vec<Endpoint>) -> Result<Client, CliError> {
        let client = match self.global.session_path() {
            None => {
                let client = self.client_options().create(endpoints, self.domain(), self.tls()?)?;
                self.fallback(self.tls_files()?).attach(&client)
            }
            Some(path) => {
                let client = self.client_without_certificate(endpoints)?;
                client
                    .with_credentials(settings::session_file::read(path)?)
                    .expect("the client has no certificate")
            }
        };
        Ok(self.set_up(client))
    }

    /// The fallback for a client with `files`. Profiles with common files would renew in turn.
    pub(crate) fn fallback(&self, files: TlsFiles) -> Fallback {
        let is_shared =
            has_previous(&files) && self.profiles_using(&files).is_ok_and(|it| it.len() > 1);
        Fallback { files, may_renew: !is_shared, is_quiet: self.output() == Format::Json }
    }

    /// A client that can only exchange a token for temporary credentials.
    pub(crate) fn login_client(&self) -> Result<Client, CliError> {
        let client = self.client_without_certificate(self.endpoints()?)?;
        Ok(self.with_request_id(self.set_up(client)))
    }

    /// Whether the commands use temporary credentials.
    pub(crate) fn has_session(&self) -> bool {
        self.global.session_path().is_some()
    }

    fn client_without_certificate(&self, endpoints: Vec<Endpoint>) -> Result<Client, CliError> {
        let global = &self.global;
        let refused = |problem: &str| CliError::Usage(format!("temporary credentials {problem}"));
        if self.profile()?.is_some()
            || global.typed.has("client-cert")
            || global.typed.has("client-key")
        {
            return Err(refused("conflict with a profile, --client-cert and --client-key"));
        }
        let domain = global.domain_id.ok_or_else(|| {
            refused("go only to proven nodes; set CONCLAVE_DOMAIN_ID or --domain-id")
        })?;
        let ca = global
            .ca_cert
            .as_ref()
            .ok_or_else(|| refused("need the cluster's CA; set CONCLAVE_CA_CERT or --ca-cert"))?;
        let cas = TrustedCas::from_pem(&read_pem(ca)?)?;
        let timeout = self.client_options().timeout;
        let client =
            Client::without_certificate(SessionConfig { endpoints, domain, cas, timeout })?;
        if let Some(path) = &global.recovery_file {
            recovery_file::attach(&client, path, Some(domain))?;
        }
        Ok(client)
    }

    /// The id of the *domain* (one Raft group with its keys) from the profile or from
    /// `--domain-id`. If the id is set, a node must prove to be unsealed and in the domain. Some calls, such as `status` and
    /// `unseal`, also accept a sealed node.
    pub(crate) fn domain(&self) -> Option<DomainId> {
        match self.profile() {
            Ok(profile) => profile.map(|profile| profile.domain_id).or(self.global.domain_id),
            // Only a command without a client gets here. The variable's id may be of another domain.
            Err(error) => {
                self.print_warning(&format!("warning: no domain id, because {error}"));
                None
            }
        }
    }

    /// The public key that verifies the signature of the audit log, from `--audit-key` or the profile.
    pub(crate) fn audit_key(&self) -> Result<VerifierKey, CliError> {
        if !self.global.typed.has("audit-key")
            && let Some(Profile { name, audit_key, .. }) = self.profile()?
        {
            return audit_key.clone().ok_or_else(|| {
                CliError::Usage(format!(
                    "the profile {name} has no audit_key; add the verifier key that \
                     `conclave operator init` printed, or give --audit-key"
                ))
            });
        }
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
        if self.is_step {
            return Ok(());
        }
        let is_unsaved = self.has_unsaved_change.swap(false, Ordering::Relaxed);
        if is_unsaved {
            self.print_warning("warning: the change is in effect, but the key journal has not saved it yet, so a restore would undo it; see `conclave backup journal status`");
        }
        match self.global.output {
            Format::Json if is_unsaved => print(stdout_for_json(), |out| {
                let mut json = serde_json::to_value(json)?;
                if let Some(fields) = json.as_object_mut() {
                    fields.insert("unsaved".to_owned(), true.into());
                }
                writeln!(out, "{json}")
            }),
            Format::Json => print(stdout_for_json(), |out| {
                serde_json::to_writer(&mut *out, json)?;
                writeln!(out)
            }),
            Format::Table => print(stdout_for_text(), table),
        }
    }

    /// Like [`App::show`], with a stored JSON `document` instead of a table. A file gets the
    /// document unchanged.
    pub(crate) fn show_document(
        &self,
        json: &impl Serialize,
        document: &str,
    ) -> Result<(), CliError> {
        match self.global.output {
            Format::Json => self.show(json, |_| Ok(())),
            Format::Table => print(stdout_for_json(), |out| writeln!(out, "{document}")),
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
        let _ = writeln!(stderr(), "{text}");
    }

    /// Prints a note before an error. JSON output omits the note, because scripts expect a single
    /// JSON object on stderr.
    pub(crate) fn print_warning(&self, text: &str) {
        match self.output() {
            Format::Json => {}
            // The spinners write to a terminal directly.
            Format::Table if service::has_begun() => self.print_note(text),
            Format::Table => self.spinners.suspend(|| self.print_note(text)),
        }
    }

    /// Like [`App::print_warning`], for good news that a step of a larger command leaves out.
    pub(crate) fn print_progress(&self, text: &str) {
        if !self.is_step {
            self.print_warning(text);
        }
    }

    /// Reports a warning that scripts need too. JSON output has it in the object `warnings` on
    /// stderr, after the command has succeeded.
    pub(crate) fn report_warning(&self, warning: &str) {
        self.spinners.suspend(|| skipped::warn(warning));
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
            write!(stderr(), "{prompt}").map_err(failed)?;
        }
        Ok(conclave_input::read_typed_line()?.to_string())
    }

    /// Prints text that the user reviews before a change. With JSON output, the text goes to
    /// stderr, and only if a question follows.
    pub(crate) fn show_for_review(
        &self,
        text: &(impl Display + ?Sized),
        will_ask: bool,
    ) -> Result<(), CliError> {
        match self.output() {
            Format::Table => return self.show(&(), |out| write!(out, "{text}")),
            Format::Json if will_ask && io::stdin().is_terminal() => {
                self.print_note(&text.to_string())
            }
            Format::Json => {}
        }
        Ok(())
    }

    /// Loads the CA certificate, the client certificate and the client key.
    pub(crate) fn tls(&self) -> Result<TlsMaterial, CliError> {
        static WARNED: Once = Once::new();
        let tls = load_tls(&self.tls_files()?)?;
        if let Some(text) = tls.warning() {
            WARNED.call_once(|| self.print_warning(&format!("warning: {text}")));
        }
        Ok(tls)
    }

    /// Refuses temporary credentials, so that a command never falls back to another identity.
    pub(crate) fn require_certificate(&self) -> Result<(), CliError> {
        if !self.has_session() {
            return Ok(());
        }
        let problem = "this command needs the certificate of a principal; unset \
                       CONCLAVE_SESSION_FILE, and leave --session-file out";
        Err(CliError::Usage(problem.to_owned()))
    }

    pub(crate) fn tls_files(&self) -> Result<TlsFiles, CliError> {
        self.require_certificate()?;
        if let Some(profile) = self.profile()? {
            return Ok(profile.tls.clone());
        }
        if !self.global.has_connection_settings() {
            return Err(CliError::Usage(variables::NO_SETTINGS.to_owned()));
        }
        let given = |path: &Option<PathBuf>, variable: &str, flag: &str| {
            let missing = || CliError::Usage(format!("no {flag}; set {variable} or --{flag}"));
            path.clone().filter(|path| !path.as_os_str().is_empty()).ok_or_else(missing)
        };
        Ok(TlsFiles {
            ca: given(&self.global.ca_cert, "CONCLAVE_CA_CERT", "ca-cert")?,
            cert: given(&self.global.client_cert, "CONCLAVE_CLIENT_CERT", "client-cert")?,
            key: given(&self.global.client_key, "CONCLAVE_CLIENT_KEY", "client-key")?,
        })
    }
}

fn print(
    mut out: impl Write,
    write: impl FnOnce(&mut dyn Write) -> io::Result<()>,
) -> Result<(), CliError> {
    // A broken pipe is not an error: a reader such as `head` has read enough.
    match write(&mut out).and_then(|()| out.flush()) {
        Err(error) if error.kind() != io::ErrorKind::BrokenPipe => Err(CliError::Stdout(error)),
        _ => Ok(()),
    }
}
