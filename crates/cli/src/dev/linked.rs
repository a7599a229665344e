//! The additions of `conclave dev --domains`: the links and the profiles.

use std::path::Path;
use std::time::{Duration, Instant};

use conclave_client::TIMEOUT_DEFAULT;
use conclave_input::time::now_ms;
use conclave_proto::LinkCondition;
use conclave_proto::{seal, v1};
use conclave_seal::approval::{self, Action, VALID_MS_DEFAULT};
use conclave_seal::operator_share::OperatorShare;
use futures::future::try_join_all;

use super::agent::CREDENTIALS_FILE;
use super::init::Operators;
use super::layout::Layout;
use super::shell::{ENV_FILE, Environment};
use super::topology::Topology;
use crate::agent::Domains;
use crate::app::{ClientOptions, Profiles};
use crate::error::CliError;
use crate::files;

/// The time limit until all links are active.
const LINK_TIMEOUT: Duration = Duration::from_secs(60);
/// Each poll makes an audit entry.
const POLL_INTERVAL: Duration = Duration::from_millis(150);

/// A domain with its files.
type Domain<'a> = (&'a Topology, &'a Layout);

/// Refuses a domain whose directory would take the place of a file.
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
            let Some(link) = links.iter().find(|link| !link.is_in(LinkCondition::Active)) else {
                break;
            };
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
    let now_ms = now_ms();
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

/// Writes the profiles into `dir`, after the domains have published their client files, and names
/// the file in `environment`. Returns the agent's routes to the domains.
pub(super) async fn publish_profiles(
    dir: &Path,
    domains: &[Domain<'_>],
    environment: &mut Environment,
) -> Result<Domains, CliError> {
    let path = dir.join("profiles.toml");
    let tables: Vec<_> = domains.iter().map(|(it, layout)| layout.profile(&it.domain)).collect();
    files::write_output(Some(&path), tables.join("\n").as_bytes(), files::PUBLIC)?;
    environment.set.insert("CONCLAVE_PROFILES", path.display().to_string());
    let profiles = Profiles::load(&path).map_err(CliError::Usage)?;
    let options = ClientOptions { timeout: TIMEOUT_DEFAULT, recovery_file: None };
    Domains::by_region(&profiles, None, &options).await
}
