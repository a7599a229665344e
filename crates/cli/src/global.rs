//! The options that every command accepts.

use std::ffi::OsString;
use std::path::{Path, PathBuf};
use std::time::Duration;

use clap::parser::ValueSource;
use clap::{ArgMatches, Args, Command, FromArgMatches};
use conclave_client::settings::variables;
pub(crate) use conclave_client::settings::variables::find_ignored_domain_variable;
use conclave_client::{Endpoint, EndpointError, RequestId};
use conclave_pki::{TlsFiles, domain::DomainId};

use crate::output::Format;
use crate::time::{SECOND, count_of};

#[derive(Clone, Debug, Args)]
#[command(next_help_heading = "Global options")]
pub(crate) struct GlobalOptions {
    // The first field, because clap removes each argument from the matches after parsing.
    #[command(flatten)]
    pub(crate) typed: TypedArguments,
    /// The `--reason` of a command that uses a key.
    #[arg(skip)]
    pub(crate) reason: Option<conclave_proto::CallerReason>,
    /// The domain to call, from the file of profiles. By default, the domain in the key's ARN, or
    /// else --endpoints.
    #[arg(long, env = variables::PROFILE, global = true, value_name = "NAME")]
    profile: Option<String>,
    /// A TOML file with the endpoints, the id and the certificates of each domain.
    #[arg(long, env = variables::PROFILES, global = true, value_name = "FILE")]
    profiles: Option<OsString>,
    /// API addresses of the nodes, comma-separated (https://HOST:PORT).
    #[arg(long, env = variables::ENDPOINTS, global = true, value_name = "URL,…")]
    pub(crate) endpoints: Option<String>,
    /// The domain id from `operator init`. Only open nodes of the domain get requests.
    #[arg(long, env = variables::DOMAIN_ID, global = true, value_name = "ID")]
    pub(crate) domain_id: Option<DomainId>,
    /// A file that remembers recoveries and promotions, so that no later run uses the old nodes.
    #[arg(long, env = variables::RECOVERY_FILE, global = true, value_name = "FILE")]
    pub(crate) recovery_file: Option<PathBuf>,
    /// The cluster's CA certificate.
    #[arg(long, env = variables::CA_CERT, global = true, value_name = "FILE")]
    pub(crate) ca_cert: Option<PathBuf>,
    /// The client certificate, which identifies the principal.
    #[arg(long, env = variables::CLIENT_CERT, global = true, value_name = "FILE")]
    pub(crate) client_cert: Option<PathBuf>,
    /// The private key of the client certificate.
    #[arg(long, env = variables::CLIENT_KEY, global = true, value_name = "FILE")]
    pub(crate) client_key: Option<PathBuf>,
    /// Temporary credentials from `conclave login`, instead of a certificate. The endpoints must be
    /// SigV4 listeners.
    #[arg(long, env = variables::SESSION_FILE, global = true, value_name = "FILE")]
    session_file: Option<OsString>,

    /// The audit verifier key from `operator init` (NAME+ID+BASE64).
    #[arg(long, env = "CONCLAVE_AUDIT_KEY", global = true, value_name = "KEY")]
    pub(crate) audit_key: Option<String>,
    /// The nodes' audit.archive_to, so that searches, reports and verifications cover the archive.
    /// A further account gives `nodes`, and the nodes read the archive for it.
    #[arg(long, env = "CONCLAVE_AUDIT_ARCHIVE", global = true, value_name = "LOCATION")]
    pub(crate) audit_archive: Option<String>,
    /// The format of results and errors.
    #[arg(long, global = true, value_enum, default_value_t = Format::Table)]
    pub(crate) output: Format,
    /// The timeout of a call, including retries.
    #[arg(long, global = true, value_name = "SECONDS", default_value_t = 30,
          value_parser = count_of::<u64>(SECOND, 1..=3600))]
    pub(crate) timeout: u64,
    /// The request id, to repeat a request whose outcome is unknown; random by default.
    #[arg(long, global = true, value_name = "ID")]
    pub(crate) request_id: Option<RequestId>,
}

impl GlobalOptions {
    /// Only the format of these options, with another connection.
    pub(crate) fn with_connection(
        &self,
        endpoints: &[String],
        domain_id: Option<DomainId>,
        tls: TlsFiles,
        timeout: Duration,
    ) -> Self {
        Self {
            typed: TypedArguments::default(),
            reason: None,
            profile: None,
            profiles: None,
            endpoints: Some(endpoints.join(",")),
            domain_id,
            recovery_file: None,
            ca_cert: Some(tls.ca),
            client_cert: Some(tls.cert),
            client_key: Some(tls.key),
            session_file: None,
            audit_key: None,
            audit_archive: None,
            output: self.output,
            timeout: timeout.as_secs().max(self.timeout),
            request_id: None,
        }
    }

    /// An empty variable counts as absent. An empty flag does not, because a script has then lost
    /// its domain.
    pub(crate) fn profile_name(&self) -> Option<&str> {
        self.profile.as_deref().filter(|name| !name.is_empty() || self.typed.has("profile"))
    }

    pub(crate) fn profiles_path(&self) -> Option<&Path> {
        let is_given = |path: &&OsString| !path.is_empty() || self.typed.has("profiles");
        self.profiles.as_ref().filter(is_given).map(Path::new)
    }

    pub(crate) fn session_path(&self) -> Option<&Path> {
        let is_given = |path: &&OsString| !path.is_empty() || self.typed.has("session-file");
        self.session_file.as_ref().filter(is_given).map(Path::new)
    }

    pub(crate) fn parse_endpoints(&self) -> Result<Vec<Endpoint>, EndpointError> {
        variables::parse_endpoints(self.endpoints.as_deref().unwrap_or_default())
    }

    /// Whether any flag or variable says how to reach a cluster.
    pub(crate) fn has_connection_settings(&self) -> bool {
        let files = [&self.ca_cert, &self.client_cert, &self.client_key];
        files.iter().any(|file| file.is_some())
            || self.endpoints.as_ref().is_some_and(|text| !text.is_empty())
            || self.profiles_path().is_some()
    }
}

/// Lets `--domain-id` read the old variable unless the new variable has a value. clap has no aliases
/// for variables.
pub(crate) fn choose_domain_variable(command: Command) -> Command {
    match variables::choose_domain_variable() {
        variables::DOMAIN_ID => command,
        old => command.mut_arg("domain_id", |arg| arg.env(old)),
    }
}

/// The flags that say how to reach a single domain.
pub(crate) const CONNECTION_FLAGS: [&str; 5] =
    ["endpoints", "domain-id", "ca-cert", "client-cert", "client-key"];
/// The ids of the arguments that can name a key, in any command.
const KEY_ARGUMENTS: [&str; 3] = ["key", "key_option", "to"];

/// The parts of the whole command line that decide about the domain. Collecting the keys here
/// spares each command the choice, so no command can forget the check of an ARN.
#[derive(Clone, Debug, Default)]
pub(crate) struct TypedArguments {
    /// The first word of the command.
    pub(crate) command: String,
    pub(crate) keys: Vec<String>,
    /// The global flags whose value does not come from a variable.
    flags: Vec<&'static str>,
}

impl TypedArguments {
    pub(crate) fn has(&self, flag: &str) -> bool {
        self.flags.contains(&flag)
    }
}

impl FromArgMatches for TypedArguments {
    fn from_arg_matches(mut matches: &ArgMatches) -> Result<Self, clap::Error> {
        let is_typed = |flag: &&str| {
            matches.value_source(&flag.replace('-', "_")) == Some(ValueSource::CommandLine)
        };
        let flags = CONNECTION_FLAGS.into_iter().chain([
            "audit-archive",
            "audit-key",
            "profile",
            "profiles",
            "session-file",
        ]);
        let flags = flags.filter(is_typed).collect();
        let command = matches.subcommand_name().unwrap_or_default().to_owned();
        let mut keys = Vec::new();
        while let Some((_, inner)) = matches.subcommand() {
            matches = inner;
            for id in KEY_ARGUMENTS {
                let values = inner.try_get_raw(id).ok().flatten().into_iter().flatten();
                keys.extend(values.map(|value| value.to_string_lossy().into_owned()));
            }
        }
        Ok(Self { command, keys, flags })
    }

    fn update_from_arg_matches(&mut self, matches: &ArgMatches) -> Result<(), clap::Error> {
        Self::from_arg_matches(matches).map(|typed| *self = typed)
    }
}

/// Adds no argument.
impl Args for TypedArguments {
    fn augment_args(command: Command) -> Command {
        command
    }

    fn augment_args_for_update(command: Command) -> Command {
        command
    }
}
