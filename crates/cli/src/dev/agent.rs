//! The agent of `conclave dev`. The agent runs inside `dev`, and so cannot outlive `dev`, and can
//! serve only the throw-away cluster.

#![expect(clippy::disallowed_methods, reason = "exports the agent's local access key")]

use std::fs::File;
use std::io::Write;
use std::net::{Ipv4Addr, SocketAddr};
use std::path::Path;

use clap::Args;
use conclave_agent::aws::{self, ACCESS_KEY_ID, Entrance, LocalAccessKey};
use conclave_agent::{ProxyVariables, ReservedPort};

use super::shell::{Environment, file_error};
use crate::agent::Domains;
use crate::error::CliError;
use crate::files;

pub(super) const CREDENTIALS_FILE: &str = "aws-credentials";
/// The id and the secret that `dev` itself offers with `--dummy-credentials`.
const DUMMY: &str = "test";
/// The names under which clients reach the agent.
const AGENT_HOSTS: [&str; 2] = ["127.0.0.1", "localhost"];
/// These settings for real AWS would take precedence, or would travel with each request.
const OUTER_VARIABLES: [&str; 5] = [
    "AWS_PROFILE",
    "AWS_DEFAULT_PROFILE",
    "AWS_SESSION_TOKEN",
    "AWS_SECURITY_TOKEN",
    "AWS_IGNORE_CONFIGURED_ENDPOINT_URLS",
];

#[derive(Clone, Debug, Args)]
pub(super) struct DevAgentArgs {
    /// Serve the AWS API at http://127.0.0.1:PORT, and set the variables of the AWS clients. With
    /// 0, any free port is taken; see AWS_ENDPOINT_URL_KMS.
    #[arg(long, value_name = "PORT")]
    pub(super) agent: Option<u16>,
    /// Let --agent accept any access key and any region, as test suites send them. Every user of
    /// this machine can then use the keys. With --domains, the region still chooses the domain.
    #[arg(long, requires = "agent")]
    dummy_credentials: bool,
}

/// An agent whose port is reserved, but not yet open.
pub(super) struct DevAgent {
    port: ReservedPort,
    pub(super) has_dummy_credentials: bool,
}

impl DevAgent {
    /// Reserves the port, if `args` ask for an agent. Linked domains always have an agent.
    pub(super) fn reserve(args: &DevAgentArgs, is_linked: bool) -> Result<Option<Self>, CliError> {
        let Some(number) = args.agent.or(is_linked.then_some(0)) else { return Ok(None) };
        let port = ReservedPort::reserve(SocketAddr::from((Ipv4Addr::LOCALHOST, number)))?;
        Ok(Some(Self { port, has_dummy_credentials: args.dummy_credentials }))
    }

    /// Writes the credentials into `dir`, and adds the variables of the AWS clients to
    /// `environment`. Returns the access key, unless any key passes.
    pub(super) fn write_credentials(
        &self,
        dir: &Path,
        region: &str,
        environment: &mut Environment,
    ) -> Result<Option<LocalAccessKey>, CliError> {
        let path = dir.join(CREDENTIALS_FILE);
        let key = if self.has_dummy_credentials {
            let text = files::credentials_file(DUMMY, DUMMY);
            files::write_output(Some(&path), text.as_bytes(), files::SECRET)?;
            None
        } else {
            Some(LocalAccessKey::load_or_create(&path)?)
        };
        let id = if key.is_some() { ACCESS_KEY_ID } else { DUMMY };
        let secret = key.as_ref().map_or_else(|| DUMMY.to_owned(), LocalAccessKey::expose_secret);
        environment.unset = &OUTER_VARIABLES;
        environment.set.extend([
            ("AWS_ENDPOINT_URL_KMS", self.port.endpoint()),
            ("AWS_ENDPOINT_URL_STS", self.port.endpoint()),
            ("AWS_ACCESS_KEY_ID", id.to_owned()),
            ("AWS_SECRET_ACCESS_KEY", secret),
            ("AWS_REGION", region.to_owned()),
            ("AWS_DEFAULT_REGION", region.to_owned()),
        ]);
        environment.set.extend(ProxyVariables::from_environment().exempt(&AGENT_HOSTS));
        Ok(key)
    }

    /// Opens the port, and returns the future that serves. `key` is the result of
    /// [`Self::write_credentials`].
    pub(super) async fn open(
        self,
        dir: &Path,
        key: Option<LocalAccessKey>,
        domains: Domains,
    ) -> Result<impl Future<Output = ()> + use<>, CliError> {
        let path = dir.join("agent.log");
        let log_file = File::create(&path).map_err(|error| file_error("create", &path, error))?;
        let entrance = match key {
            Some(_) => Entrance::with_key(self.port, dir.join(CREDENTIALS_FILE)).await?,
            None => Entrance::with_dummy_credentials(self.port)?,
        };
        Ok(async move {
            // A failure of the log cannot be reported anywhere.
            let log = |line: &str| drop(writeln!(&log_file, "{line}"));
            let serving =
                aws::serve(entrance, domains.routes.clone(), &log, std::future::pending());
            tokio::join!(serving, domains.maintain(None, &log));
        })
    }
}
