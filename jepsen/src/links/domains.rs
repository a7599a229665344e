//! Two linked domains of three nodes, with a replica of the probes' key.

use std::path::Path;
use std::time::Duration;

use anyhow::{Context, Result, ensure};
use conclave_client::Client;
use conclave_proto::v1::{
    CreateAliasRequest, CreateKeyRequest, LinkStatus, ListLinksRequest, ReplicateKeyRequest,
};

use crate::cluster::topology::{HOME, REGIONS, Topology};
use crate::cluster::{ADMIN, Cluster, Setup};
use crate::measure::probe::{KEY, default_setup};
use crate::system::{block_on, output, retry};

/// The domain of the primary keys, and the domain of the replicas.
const NAMES: [&str; 2] = ["eu", "us"];

/// Each array has the side of the primary keys first.
pub(super) struct Domains {
    pub(super) clusters: [Cluster; 2],
    /// The clients sit beside both domains.
    pub(super) clients: [Client; 2],
}

/// The settings of every cluster in the measurements.
pub(super) fn setup<'a>(conclave: &'a Path, logs: &'a Path) -> Setup<'a> {
    let placement = Some(Topology::ONE_REGION.placement());
    Setup { placement, disk_gib: 4, ..default_setup(conclave, logs) }
}

/// Creates a multi-region key with a replica, and returns the key id.
pub(super) async fn create_replicated_key(client: &Client) -> Result<String> {
    let create = CreateKeyRequest { multi_region: true, ..Default::default() };
    let key_id = client.create_key(create).await?.value.key_metadata.context("no key")?.key_id;
    let replica_region = NAMES[1].to_owned();
    let replicate =
        ReplicateKeyRequest { key_id: key_id.clone(), replica_region, ..Default::default() };
    client.replicate_key(replicate).await?;
    Ok(key_id)
}

impl Domains {
    pub(super) fn start(conclave: &Path, logs: &Path) -> Result<Self> {
        let start = |domain, ca_from| {
            Cluster::start(Setup { domain, ca_from, ..setup(conclave, &logs.join(domain)) })
        };
        let first = start(NAMES[0], None)?;
        let second = start(NAMES[1], Some(first.dir()))?;
        let clients = [first.client(ADMIN)?, second.client(ADMIN)?];
        let domains = Self { clusters: [first, second], clients };
        domains.add_link(0)?;
        domains.add_link(1)?;
        domains.wait_until_idle()?;

        let key_id = block_on(create_replicated_key(&domains.clients[0]))?;
        domains.wait_until_idle()?;
        for client in &domains.clients {
            let (alias_name, target_key_id) = (KEY.to_owned(), key_id.clone());
            block_on(client.create_alias(CreateAliasRequest { alias_name, target_key_id }))?;
        }
        Ok(domains)
    }

    pub(super) fn set_distance(&mut self, round_trip: Duration) -> Result<()> {
        let [first, second] = &mut self.clusters;
        match round_trip.is_zero() {
            true => first.network.set_distance(round_trip),
            false => first.network.set_distance_to(&second.network, round_trip),
        }
    }

    pub(super) fn add_link(&self, side: usize) -> Result<()> {
        let other = &self.clusters[1 - side];
        let urls: Vec<_> = other.nodes.iter().map(|it| format!("https://{}", it.api)).collect();
        let (name, urls, id) = (NAMES[1 - side], urls.join(","), other.domain_id()?);
        let words = format!("link add {name} --to {urls} --id {id} --regions {}", REGIONS[HOME]);
        output(&mut self.clusters[side].approved_command(&words)).map(drop)
    }

    pub(super) fn suspend_link(&self, side: usize) -> Result<()> {
        let words = format!("link suspend {}", NAMES[1 - side]);
        output(&mut self.clusters[side].command(&words)).map(drop)
    }

    pub(super) fn link(&self, side: usize) -> Result<LinkStatus> {
        let mut listed = block_on(self.clients[side].list_links(ListLinksRequest {}))?.value;
        listed.links.pop().context("the domain has no link")
    }

    /// Fails unless the link is active on both sides, and no change waits.
    pub(super) fn check_idle(&self) -> Result<()> {
        for (side, name) in NAMES.iter().enumerate() {
            let link = self.link(side)?;
            ensure!(link.state == "active" && link.waiting_changes == 0, "{name} has {link:?}");
        }
        Ok(())
    }

    pub(super) fn wait_until_idle(&self) -> Result<()> {
        retry(|| self.check_idle())
    }
}
