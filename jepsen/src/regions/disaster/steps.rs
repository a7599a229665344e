//! The steps of one round, in their order.

use std::fs::File;
use std::process::Command;
use std::time::{Duration, Instant};

use anyhow::{Context, Result, anyhow, ensure};
use conclave_client::{Client, ClientError};
use conclave_input::time::unix_time;
use conclave_proto::v1::{CreateKeyRequest, EncryptRequest};
use rustix::process::Signal;
use serde::Deserialize;
use serde_json::Value;

use super::agent::{AGENT, Agent, DOMAINS};
use super::clients::{
    APP, APPLICATIONS, BRANCH, INVOICE, SHOP, check_renewed, create_applications, find_certificate,
    renew, serial,
};
use super::root_key::RootKey;
use crate::cluster::dns::DnsRecords;
use crate::cluster::topology::{HOME, Topology};
use crate::cluster::{ADMIN, AS_ADMIN, Cluster, SHARES, Setup, pinned};
use crate::fault::region;
use crate::measure::probe::{default_setup, encrypt_request, start_with_key};
use crate::regions::job::{AWAY, CLIENTS, Job, NEAR, wait_for_leader_at_home};
use crate::regions::load::{Call, Load, Write, list_keys, writes};
use crate::regions::standby::{
    fail_back, finish_recovery, list_lost_changes, promote_with, wait_until_applied,
};
use crate::system::{block_on, output, retry};

/// The load of a short run, which shares the processor with three other scenarios.
const CLIENTS_SHORT: usize = 1;
/// The limit for a call that must fail.
const REFUSAL_TIMEOUT: Duration = Duration::from_secs(2);
/// How long restarted old nodes are watched. They ask for their removal every 5 s.
const RESTART_WATCH: Duration = Duration::from_secs(20);
/// Both groups use the same place.
const CREATE_BACKUP: &str = "--output json backup create --to backups";
/// The refusal of a disabled key.
const DISABLED: &str = "DisabledException";

/// The circumstances of a round.
#[derive(Clone, Copy)]
pub(super) struct Variant {
    /// Otherwise the first name server stays silent for both regions until the end of the round.
    pub(super) name_server_returns: bool,
    /// The agent restarts during the cut and before the restore, and the old nodes after they have stopped.
    pub(super) restarts: bool,
    /// The promotion has `--hold-clients`.
    pub(super) holds_clients: bool,
}

/// The backup of the promoted node.
pub(super) struct PromotedBackup {
    manifest: Manifest,
    /// The writes that the promoted node has acknowledged before the backup.
    pub(super) writes: Vec<Write>,
    /// The serials of the old nodes.
    revoked: Vec<String>,
}

/// From the output of `backup create`.
#[derive(Deserialize)]
struct Manifest {
    id: String,
    time_ms: u64,
}

/// A domain with 2+1 nodes, a second domain, and their users. The users come first, so that they end first.
pub(super) struct Deployment {
    load: Load,
    agent: Agent,
    pub(super) root_key: RootKey,
    standby: usize,
    _other_domain: Cluster,
    pub(super) cluster: Cluster,
}

impl Deployment {
    pub(super) fn start(job: &Job) -> Result<Self> {
        let records = DnsRecords::default();
        let logs = DOMAINS.map(|domain| job.logs.join(domain));
        let setup = |side: usize| Setup {
            domain: DOMAINS[side],
            dns: Some(&records),
            ..default_setup(&job.conclave, &logs[side])
        };
        let placement = Some(Topology::TWO_ONE.placement());
        let mut cluster = start_with_key(Setup { placement, disk_gib: 4, ..setup(0) })?;
        let other_domain = start_with_key(Setup { nodes: 1, ..setup(1) })?;
        cluster.network.set_distance(if job.is_short { Duration::ZERO } else { NEAR })?;
        wait_for_leader_at_home(&cluster)?;

        Agent::configure([&cluster, &other_domain])?;
        create_applications(&cluster)?;
        let root_key = RootKey::delegate(&mut cluster)?;
        renew(&cluster, APP.name, AWAY)?;
        for node in &cluster.nodes {
            let renewed = node.data.join("renewed-tls.pem");
            retry(|| renewed.metadata().with_context(|| format!("{} has not renewed", node.name)))?;
        }
        let agent = Agent::start(&cluster, File::create(job.logs.join("agent.log"))?)?;
        let count = if job.is_short { CLIENTS_SHORT } else { CLIENTS };
        let clients = (0..count).map(|number| cluster.client_in(ADMIN, AWAY, number));
        let load = Load::start_with(job, clients.collect::<Result<_>>()?);
        let standby = cluster.nodes_in(AWAY).start;
        Ok(Self { load, agent, root_key, standby, _other_domain: other_domain, cluster })
    }

    /// Creates the key that the promoted node will disable, and waits until the standby has everything.
    pub(super) fn prepare(&self, disabled: &str) -> Result<()> {
        self.cluster.name_servers()?.set_silent(HOME, false);
        self.agent.wait_for_service()?;
        let request = CreateKeyRequest { alias: disabled.to_owned(), ..Default::default() };
        let reply = block_on(self.cluster.client(ADMIN)?.create_key(request))?;
        let index = reply.revision.context("the response has no revision")?.log_index;
        wait_until_applied(&self.cluster, self.standby, index)
    }

    /// Cuts the home region off, and promotes the standby. Returns the duration of the promotion.
    pub(super) fn lose_home(&mut self, variant: Variant) -> Result<Duration> {
        let cluster = &mut self.cluster;
        region::cut(cluster, HOME)?;
        let responses = cluster.name_servers()?.responses(AWAY);
        if variant.restarts {
            self.agent.restart(cluster)?;
        }
        let home = cluster.nodes_in(HOME);
        let options = if variant.holds_clients { "--hold-clients" } else { "" };
        // The operator is wrong: the home region is cut off, but alive.
        let promotion = promote_with(cluster, self.standby, home, options)?;
        // The resolver asks the second server only after the first one has failed.
        ensure!(cluster.name_servers()?.responses(AWAY) > responses, "no lookup was delayed");
        Ok(promotion.took)
    }

    /// Disables a key, revokes the lost nodes, and makes a backup. The clients keep their endpoints.
    pub(super) fn secure(&self, disabled: &str, variant: Variant) -> Result<PromotedBackup> {
        let cluster = &self.cluster;
        let promoted_at = Instant::now();
        let endpoint = &cluster.nodes[self.standby].advertised_api;
        let at_promoted =
            |words: &str| cluster.command_in(AWAY, &format!("{words} --endpoints {endpoint}"));
        let mut commands = vec![at_promoted(&format!("key disable {disabled} {AS_ADMIN}"))];
        let mut revoked = Vec::new();
        for node in &cluster.nodes[cluster.nodes_in(HOME)] {
            commands.push(at_promoted(&format!("certificate revoke --file {}.pem", node.name)));
            revoked.push(serial(cluster, &node.name)?);
        }
        run_together(commands)?;
        if variant.holds_clients {
            output(&mut at_promoted("recover admit-clients"))?;
        }
        self.load.wait_for_write()?;
        let writes = writes(&self.load.calls_after(promoted_at));
        let printed = run_together(vec![at_promoted(CREATE_BACKUP), APP.decrypt(cluster)])?;
        ensure!(printed[1] == INVOICE, "{} got another text", APP.name);
        self.agent.wait_for_service()?;
        self.check_agent_refuses(disabled)?;
        Ok(PromotedBackup { manifest: serde_json::from_str(&printed[0])?, writes, revoked })
    }

    /// Life goes on at home: the old group uses the disabled key, creates a key, renews a certificate, and writes the later
    /// backup. Returns the id of the new key.
    pub(super) fn use_old_group(
        &self,
        disabled: &str,
        alias: &str,
        promoted: &PromotedBackup,
    ) -> Result<String> {
        let cluster = &self.cluster;
        let client = cluster.client_of(ADMIN, cluster.nodes_in(HOME))?;
        encrypt(&client, disabled).context("the control: the old group must still serve")?;
        let request = CreateKeyRequest { alias: alias.to_owned(), ..Default::default() };
        let key = block_on(client.create_key(request))?.value.key_metadata.context("no key")?;
        renew(cluster, BRANCH.name, HOME)?;

        // The id of a backup has the time in seconds.
        let next_second = Duration::from_secs(promoted.manifest.time_ms / 1_000 + 1);
        std::thread::sleep(next_second.saturating_sub(unix_time()));
        let printed = output(&mut cluster.command_in(HOME, CREATE_BACKUP))?;
        let later: Manifest = serde_json::from_str(&printed)?;
        ensure!(later.id > promoted.manifest.id, "the backup {} is not the later one", later.id);
        Ok(key.key_id)
    }

    /// Ends the cut. Returns the time until the old nodes, whose certificates are revoked, have wiped their keys.
    pub(super) fn heal(&mut self, disabled: &str, variant: Variant) -> Result<Duration> {
        self.cluster.name_servers()?.set_silent(HOME, !variant.name_server_returns);
        self.cluster.network.heal()?;
        let healed_at = Instant::now();
        // The old group still serves, and the agent reaches it again.
        self.check_agent_refuses(disabled)?;
        let home = self.cluster.nodes_in(HOME);
        for node in home.clone() {
            retry(|| {
                // The probe is much cheaper than a status.
                let name = &self.cluster.nodes[node].name;
                ensure!(!self.cluster.nodes[node].is_ready(), "{name} serves on");
                let status = self.cluster.status(node, true)?.nodes.pop().context("no status")?;
                ensure!(status.state == "sealed", "{name} is {} ({})", status.state, status.detail);
                Ok(())
            })?;
        }
        let took = healed_at.elapsed();
        self.check_old_nodes_refuse(disabled)?;
        self.check_agent_refuses(disabled)?;
        if variant.restarts {
            // The HSMs would open the nodes again.
            region::kill(&mut self.cluster, HOME)?;
            self.cluster.nodes[home].iter_mut().try_for_each(|node| node.start())?;
            let restarted_at = Instant::now();
            while restarted_at.elapsed() < RESTART_WATCH {
                self.check_old_nodes_refuse(disabled)?;
                std::thread::sleep(Duration::from_millis(100));
            }
        }
        Ok(took)
    }

    /// Gives the old nodes new certificates and empty disks, and adds them. Returns the calls of the load meanwhile.
    pub(super) fn fail_back(&mut self, lost_key: &str) -> Result<Vec<Call>> {
        let cluster = &mut self.cluster;
        let home = cluster.nodes_in(HOME);
        region::kill(cluster, HOME)?;
        let lost = list_lost_changes(cluster, home.start, self.standby)?;
        ensure!(lost.contains(lost_key), "`standby lost-changes` does not list {lost_key}");
        for node in home {
            self.root_key.certify(cluster, node)?;
        }
        let began = Instant::now();
        fail_back(cluster, self.standby)?;
        self.load.wait_for_service(|_| true)?;
        let mut calls = self.load.calls_after(began);
        calls.retain(|call| call.began > began);
        BRANCH.check_recovers(cluster)?;
        Ok(calls)
    }

    /// The clients renew, and then all disks are lost. The operator restores without naming a backup.
    pub(super) fn restore(&mut self, backup: &PromotedBackup, variant: Variant) -> Result<()> {
        let cluster = &mut self.cluster;
        for name in [APP.name, SHOP.name, AGENT] {
            renew(cluster, name, AWAY)?;
        }
        // These clients have only the new pair.
        let names = APPLICATIONS.iter().map(|it| it.name).chain([AGENT]);
        let unrecorded: Vec<_> =
            names.map(|name| Ok((name, cluster.client(name)?))).collect::<Result<_>>()?;
        for node in &mut cluster.nodes {
            node.stop(Signal::KILL)?;
        }
        if variant.restarts {
            self.agent.restart(cluster)?;
        }

        output(&mut cluster.command("backup list backups"))?;
        output(&mut cluster.command("backup verify backups"))?;
        let first = cluster.nodes_in(HOME).start;
        std::fs::remove_dir_all(&cluster.nodes[first].data)?;
        let words = format!("--output json backup restore backups --hold-clients --yes {SHARES}");
        let report = output(cluster.nodes[first].command(&words).current_dir(cluster.dir()))?;
        let report: Value = serde_json::from_str(&report)?;
        let taken = &report["backup"]["id"];
        ensure!(*taken == backup.manifest.id, "took {taken}, not {}", backup.manifest.id);
        finish_recovery(cluster, first)?;
        fail_back(cluster, first)?;
        output(&mut cluster.command_in(AWAY, "recover admit-clients"))?;

        self.load.wait_for_service(|_| true)?;
        for (name, client) in unrecorded {
            let client = pinned(&client.with_timeout(REFUSAL_TIMEOUT), first);
            let result = block_on(client.encrypt(encrypt_request()));
            ensure!(result.is_err(), "a node accepts the unrecorded certificate of {name}");
        }
        APPLICATIONS.iter().try_for_each(|it| it.check_recovers(cluster))?;
        // No command touches the files of the agent.
        self.agent.wait_for_service()?;
        retry(|| check_renewed(cluster, AGENT))?;
        DOMAINS.iter().try_for_each(|domain| self.agent.check_service(domain))
    }

    /// Checks that the restored domain has the history of the promoted node.
    pub(super) fn check_state(
        &self,
        backup: &PromotedBackup,
        disabled: &str,
        lost_key: &str,
    ) -> Result<()> {
        let cluster = &self.cluster;
        let keys = list_keys(cluster, self.standby)?;
        let missing = backup.writes.iter().find(|write| !keys.contains(&write.key_id));
        ensure!(missing.is_none(), "a write of the promoted node is lost: {missing:?}");
        ensure!(!keys.contains(lost_key), "the domain has a key of the old group");
        self.check_agent_refuses(disabled)?;
        for serial in &backup.revoked {
            let entry = find_certificate(cluster, serial)?;
            let is_revoked = entry.as_ref().is_some_and(|it| it["state"] == "revoked");
            ensure!(is_revoked, "the inventory has {entry:?} for the revoked {serial}");
        }
        output(&mut cluster.command_in(AWAY, &format!("audit verify {AS_ADMIN}"))).map(drop)
    }

    fn check_agent_refuses(&self, disabled: &str) -> Result<()> {
        let response = self.agent.encrypt(DOMAINS[0], disabled)?;
        ensure!(response["__type"] == DISABLED, "the agent gets {response} for the disabled key");
        Ok(())
    }

    /// The client is new, and so knows nothing of the promotion.
    fn check_old_nodes_refuse(&self, disabled: &str) -> Result<()> {
        let client = self.cluster.client(ADMIN)?.with_timeout(REFUSAL_TIMEOUT);
        for node in self.cluster.nodes_in(HOME) {
            let name = &self.cluster.nodes[node].name;
            let result = encrypt(&pinned(&client, node), disabled);
            ensure!(result.is_err(), "the old node {name} encrypts with the disabled key");
        }
        Ok(())
    }
}

fn encrypt(client: &Client, key: &str) -> Result<(), ClientError> {
    let request = EncryptRequest { key_id: key.to_owned(), ..encrypt_request() };
    block_on(client.encrypt(request)).map(drop)
}

/// Runs independent commands at the same time, because each one waits 5 s for the first name server.
fn run_together(commands: Vec<Command>) -> Result<Vec<String>> {
    let start = |mut command: Command| std::thread::spawn(move || output(&mut command));
    let threads: Vec<_> = commands.into_iter().map(start).collect();
    threads.into_iter().map(|it| it.join().map_err(|_| anyhow!("a thread panicked"))?).collect()
}
