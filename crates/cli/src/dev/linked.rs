//! The additions of `conclave dev --domains`: the links, the profiles and the agent.

use std::fs::File;
use std::io::Write;
use std::net::{Ipv4Addr, SocketAddr};
use std::path::{Path, PathBuf};
use std::time::{Duration, Instant, SystemTime, UNIX_EPOCH};

use conclave_client::TIMEOUT_DEFAULT;
use conclave_proto::{seal, v1};
use conclave_seal::approval::{self, Action, VALID_MS_DEFAULT};
use conclave_seal::operator_share::OperatorShare;
use futures::future::try_join_all;

use super::init::Operators;
use super::layout::Layout;
use super::shell::{Environment, file_error};
use super::topology::Topology;
use crate::agent::{self, ACCESS_KEY_ID, Listener, LocalAccessKey, Routes};
use crate::app::{ClientOptions, Profiles};
use crate::error::CliError;
use crate::files;

const ENV_FILE: &str = "env";
const CREDENTIALS_FILE: &str = "aws-credentials";
/// The time limit until all links are active.
const LINK_TIMEOUT: Duration = Duration::from_secs(60);
/// Each poll makes an audit entry.
const POLL_INTERVAL: Duration = Duration::from_millis(150);

/// A domain with its files.
type Domain<'a> = (&'a Topology, &'a Layout);

/// Refuses a domain whose folder would take the place of a file.
pub(super) fn check_names(topologies: &[Topology]) -> Result<(), CliError> {
    match topologies.iter().find(|it| [ENV_FILE, CREDENTIALS_FILE].contains(&it.domain.as_str())) {
        Some(Topology { domain, .. }) => Err(CliError::Usage(format!(
            "`dev` needs the name {domain} for a file; give --domains another name"
        ))),
        None => Ok(()),
    }
}

/// Lets the nodes of each domain pass the TLS of every other domain.
pub(super) fn write_link_files(domains: &[Domain<'_>]) -> Result<(), CliError> {
    for (own, other) in ordered_pairs(domains.len()) {
        let ((_, layout), (topology, other_layout)) = (domains[own], domains[other]);
        layout.write_link_files(&topology.domain, other_layout)?;
    }
    Ok(())
}

/// Links each domain to every other domain, and waits until all links are active. `operators` has
/// the order of `domains`.
pub(super) async fn link_all(
    domains: &[Domain<'_>],
    operators: &[Operators],
) -> Result<(), CliError> {
    let adding = ordered_pairs(domains.len())
        .map(|(own, other)| add_link(&operators[own], domains[other], &operators[other].domain_id));
    try_join_all(adding).await?;
    let deadline = Instant::now() + LINK_TIMEOUT;
    for ((topology, _), Operators { client, .. }) in domains.iter().zip(operators) {
        loop {
            let links = client.list_links(v1::ListLinksRequest {}).await?.value.links;
            let Some(link) = links.iter().find(|link| link.state != "active") else { break };
            if Instant::now() >= deadline {
                let (own, seconds) = (&topology.domain, LINK_TIMEOUT.as_secs());
                return Err(CliError::Server(format!(
                    "the link from {own} to {} is still {} after {seconds} s: {}",
                    link.name, link.state, link.reason
                )));
            }
            tokio::time::sleep(POLL_INTERVAL).await;
        }
    }
    Ok(())
}

async fn add_link(
    operators: &Operators,
    (topology, layout): Domain<'_>,
    domain_id: &[u8],
) -> Result<(), CliError> {
    let (name, regions) = (topology.domain.clone(), vec![topology.domain.clone()]);
    let action = Action::AddLink(seal::AddLink {
        name: name.clone(),
        domain_id: domain_id.to_vec(),
        regions: regions.clone(),
    });
    let now = SystemTime::now().duration_since(UNIX_EPOCH).unwrap_or_default();
    let now_ms = u64::try_from(now.as_millis()).unwrap_or_default();
    let mut approvals = Vec::new();
    for text in &operators.shares {
        let share = OperatorShare::from_text(text)
            .map_err(|_| CliError::Protocol("an operator share is malformed"))?;
        approvals.push(approval::sign(&action, &share, now_ms, VALID_MS_DEFAULT));
    }
    let (domain_id, endpoints) = (hex::encode(domain_id), layout.endpoints());
    let request = v1::AddLinkRequest { name, domain_id, regions, endpoints, approvals };
    operators.client.add_link(request).await?;
    Ok(())
}

fn ordered_pairs(count: usize) -> impl Iterator<Item = (usize, usize)> {
    let all = (0..count).flat_map(move |own| (0..count).map(move |other| (own, other)));
    all.filter(|(own, other)| own != other)
}

/// The agent for all domains. The agent runs inside `dev`, and so cannot outlive `dev`.
pub(super) struct DevAgent {
    dir: PathBuf,
    listener: Listener,
    access_key: LocalAccessKey,
}

impl DevAgent {
    /// Takes a free port, and creates the access key.
    pub(super) async fn bind(dir: &Path) -> Result<Self, CliError> {
        let listener = Listener::on_port(SocketAddr::from((Ipv4Addr::LOCALHOST, 0))).await?;
        let access_key = LocalAccessKey::activate(&dir.join(CREDENTIALS_FILE)).await?;
        Ok(Self { dir: dir.to_owned(), listener, access_key })
    }

    /// Writes the profiles and `env`, after the domains have published their files. Returns the
    /// variables, in which the first domain is the default, and the future that serves.
    pub(super) fn publish(
        self,
        domains: &[Domain<'_>],
    ) -> Result<(Environment, impl Future<Output = ()> + use<>), CliError> {
        let Self { dir, listener, access_key } = self;
        let path = dir.join("profiles.toml");
        let tables: Vec<_> =
            domains.iter().map(|(it, layout)| layout.profile(&it.domain)).collect();
        files::write_output(Some(&path), tables.join("\n").as_bytes(), files::PUBLIC)?;
        let profiles = Profiles::load(&path).map_err(CliError::Usage)?;
        let options = ClientOptions { timeout: TIMEOUT_DEFAULT, recovery_file: None };
        let routes = Routes::by_region(&profiles, None, &options)?;

        let (first, layout) = domains[0];
        let mut environment = layout.environment();
        // These settings for real AWS would take precedence, or would travel with each request.
        environment.unset = &["AWS_PROFILE", "AWS_SESSION_TOKEN"];
        environment.set.extend([
            ("CONCLAVE_PROFILES", path.display().to_string()),
            ("AWS_ENDPOINT_URL_KMS", listener.endpoint()),
            ("AWS_ENDPOINT_URL_STS", listener.endpoint()),
            ("AWS_ACCESS_KEY_ID", ACCESS_KEY_ID.to_owned()),
            ("AWS_SECRET_ACCESS_KEY", access_key.expose_secret()),
            ("AWS_REGION", first.domain.clone()),
            ("AWS_DEFAULT_REGION", first.domain.clone()),
        ]);
        let path = dir.join("agent.log");
        let log_file = File::create(&path).map_err(|error| file_error("create", &path, error))?;
        let script = environment.to_script();
        files::write_output(Some(&dir.join(ENV_FILE)), script.as_bytes(), files::SECRET)?;
        let serving = async move {
            // A failure of the log cannot be reported anywhere.
            let log = |line: &str| drop(writeln!(&log_file, "{line}"));
            agent::serve(listener, Some(access_key), routes, None, &log, std::future::pending())
                .await;
        };
        Ok((environment, serving))
    }
}
