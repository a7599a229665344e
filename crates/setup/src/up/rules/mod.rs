//! Decides which steps are missing.

mod members;

use conclave_kms::access::BuiltInRole;
use conclave_seal::SealKind;

use super::facts::{AgentFacts, CertificateFacts, ClusterFacts, Facts, InitProgress, NodeFacts};
use super::{Refusal, Step, administrator};
use crate::description::Description;
use crate::node_config::settings_of;

/// With another value, a member would lose its data, its identity or its peers.
const FIXED_SETTINGS: [&str; 5] = ["data_dir", "tls", "peer.advertise", "api.advertise", "zone"];

/// The next steps. Without any, the site matches the description, apart from the notes.
#[derive(Clone, Debug, Default, PartialEq, Eq)]
pub struct Plan {
    /// In order.
    pub steps: Vec<Step>,
    /// The differences that the command leaves to people.
    pub notes: Vec<String>,
}

/// The steps that the facts call for. After them, new facts may call for more.
///
/// # Errors
/// If any step could harm a cluster, or the site cannot work as described.
pub fn plan(description: &Description, facts: &Facts) -> Result<Plan, Refusal> {
    let mut planner = Planner { description, facts, plan: Plan::default() };
    planner.check()?;
    match &facts.cluster {
        Some(cluster) => planner.plan_changes(cluster)?,
        None if planner.nodes().any(|(_, node)| node.has_data) => planner.plan_start()?,
        None => planner.plan_new_cluster()?,
    }
    Ok(planner.plan)
}

struct Planner<'a> {
    description: &'a Description,
    facts: &'a Facts,
    plan: Plan,
}

impl<'a> Planner<'a> {
    /// The nodes that were not removed, in the order of the description.
    fn nodes(&self) -> impl Iterator<Item = (String, &'a NodeFacts)> + use<'a> {
        let facts = self.facts;
        let names = self.description.nodes.iter().map(|node| node.name.to_string());
        names.filter_map(|name| facts.nodes.get(&name).map(|node| (name, node)))
    }

    fn add(&mut self, step: Step) {
        self.plan.steps.push(step);
    }

    fn check(&self) -> Result<(), Refusal> {
        let Facts { init, archive, agents, .. } = self.facts;
        for (name, node) in self.nodes() {
            if *init == InitProgress::NotBegun && (node.has_data || node.has_domain_id) {
                return Err(Refusal::ForeignNode(name));
            }
            let is_fixed = |it: &&String| FIXED_SETTINGS.iter().any(|fixed| it.starts_with(fixed));
            if let Some(setting) = node.changes.iter().find(is_fixed).filter(|_| node.has_data) {
                return Err(Refusal::FixedSetting { node: name, setting: setting.clone() });
            }
        }
        if archive.is_some_and(|location| !location.is_shared) {
            return Err(Refusal::NotShared("audit.archive_to"));
        }
        match agents.iter().find(|(_, agent)| **agent == AgentFacts::Foreign) {
            Some((client, _)) => Err(Refusal::ForeignAgent(client.clone())),
            None => Ok(()),
        }
    }

    /// No machine has data.
    fn plan_new_cluster(&mut self) -> Result<(), Refusal> {
        let Facts { init, backups, has_shares, .. } = self.facts;
        if matches!(init, InitProgress::Committed | InitProgress::Finished)
            || self.nodes().any(|(_, node)| node.has_domain_id)
        {
            return Err(Refusal::AllDataLost);
        }
        if backups.is_some_and(|location| location.has_backups) {
            return Err(Refusal::HasBackups);
        }
        if *init == InitProgress::NotBegun && *has_shares {
            return Err(Refusal::HasShares);
        }
        let Description { operator, clients, terms, .. } = self.description;
        let mut names = vec![operator.to_string()];
        names.extend(clients.iter().map(|client| client.name.to_string()));
        names.extend(terms.operators().cloned());
        let nodes = self.nodes().map(|(name, _)| name).collect();
        self.add(Step::Certify { nodes, clients: names });
        for (name, _) in self.nodes() {
            self.add(Step::Install(name.clone()));
            self.add(Step::Start(name));
        }
        self.add(Step::Initialize);
        Ok(())
    }

    /// Machines have data, but nothing is known about their cluster. It may serve others, so no
    /// running node is touched. It may also have been restored elsewhere, so no step does more than a
    /// reboot would.
    fn plan_start(&mut self) -> Result<(), Refusal> {
        let mut refusal = Refusal::NotServing;
        for (name, node) in self.nodes().filter(|(_, node)| node.has_data && !node.is_running) {
            if node.is_disabled {
                return Err(Refusal::Disabled(name));
            }
            // Once the others serve, it can get a certificate.
            if node.certificate != CertificateFacts::Usable {
                refusal = Refusal::Expired(name);
                continue;
            }
            if self.facts.init == InitProgress::Finished {
                self.plan.notes.push(format!(
                    "never start {name} if the cluster was restored elsewhere: two clusters would serve the same keys"
                ));
            }
            if !node.changes.is_empty() {
                self.add(Step::Reconfigure(name.clone(), node.changes.clone()));
            }
            self.add(Step::Start(name));
        }
        if self.facts.init != InitProgress::Finished {
            self.add(Step::Initialize);
        }
        if self.plan.steps.is_empty() { Err(refusal) } else { Ok(()) }
    }

    fn plan_changes(&mut self, cluster: &ClusterFacts) -> Result<(), Refusal> {
        if cluster.has_journal && self.facts.backups.is_some_and(|location| !location.is_shared) {
            return Err(Refusal::NotShared("backup.to"));
        }
        self.check_seals(cluster)?;
        let gaps = self.find_gaps(cluster)?;
        // A restart waits for all other voters, so the changes follow in the next round.
        if !gaps.emptied.is_empty() || !gaps.uncertified.is_empty() {
            self.plan_repairs(cluster, &gaps);
            return Ok(());
        }
        let new_clients = self.plan_principals(cluster);
        self.plan_certificates(&gaps.new, &new_clients);
        self.plan_voters(cluster);
        self.plan_moves(cluster);
        if self.facts.is_first_setup {
            self.plan_first_setup(cluster);
        }

        for (name, node) in &gaps.new {
            self.plan_process(name, node);
        }
        let new_nodes: Vec<_> = gaps.new.into_iter().map(|(name, _)| name).collect();
        if !new_nodes.is_empty() && self.nodes().count() == 2 {
            self.plan.notes.push("two nodes survive no failure; list three".to_owned());
        }
        if !cluster.can_admit(&new_nodes) {
            self.plan_agents(cluster, &[], &new_clients);
            self.add(Step::RequestApprovals(new_nodes));
            return Ok(());
        }
        if !new_nodes.is_empty() {
            self.add(Step::AddNodes(new_nodes.clone()));
        }
        self.plan_agents(cluster, &new_nodes, &new_clients);
        Ok(())
    }

    /// A node needs the settings of its present seal until `operator change-seal` is done.
    fn check_seals(&self, cluster: &ClusterFacts) -> Result<(), Refusal> {
        for node in &self.description.nodes {
            let seal = cluster.members.get(node.name.as_ref()).and_then(|member| member.seal);
            let Some(seal) = seal.filter(|it| it.is_automatic()).map(SealKind::as_str) else {
                continue;
            };
            let settings = settings_of(self.description, node);
            let is_configured = settings.get("seal").is_some_and(|section| {
                section.get("type").and_then(toml::Value::as_str) == Some(seal)
                    || [seal, &format!("previous_{seal}")]
                        .iter()
                        .any(|it| section.get(it).is_some())
            });
            if !is_configured {
                return Err(Refusal::SealMissing { node: node.name.to_string(), seal });
            }
        }
        Ok(())
    }

    /// Returns the clients that need their first certificate. The cluster refuses the name of a removed
    /// principal, so a lost note undoes no removal either.
    fn plan_principals(&mut self, cluster: &ClusterFacts) -> Vec<String> {
        let listed = &self.description.clients;
        for name in self.facts.created_clients.intersection(&cluster.principals) {
            if listed.iter().all(|client| client.name.as_ref() != name.as_str()) {
                self.plan.notes.push(format!(
                    "{name} is not in the description, but KEEPS ITS ACCESS until you run `conclave principal remove {name}`"
                ));
            }
        }
        let mut new_clients = Vec::new();
        for client in &self.description.clients {
            let name = client.name.to_string();
            let is_unfinished = self.facts.unfinished_clients.contains(&name);
            if cluster.principals.contains(&name) {
                if is_unfinished && cluster.unused_principals.contains(&name) {
                    new_clients.push(name);
                } else if is_unfinished {
                    self.plan.notes.push(format!(
                        "{name} may have had a certificate by now, and so gets none here. If it needs one, enrol it with a token (guides/certificates.md). Then delete setup/changes/{name}.unfinished"
                    ));
                }
            } else if self.facts.created_clients.contains(&name) {
                self.plan.notes.push(format!(
                    "the principal {name} was removed, and stays removed; delete it from the description"
                ));
            } else {
                self.add(Step::CreatePrincipal(name.clone()));
                new_clients.push(name);
            }
        }
        new_clients
    }

    /// Starts the stopped voters first, because a restart waits for all others.
    fn plan_voters(&mut self, cluster: &ClusterFacts) {
        let mut voters: Vec<_> = self.nodes().filter(|(name, _)| cluster.is_voter(name)).collect();
        voters.sort_by_key(|(_, node)| node.is_running);
        let restarts_all = self.facts.is_initialized_now
            && self.facts.is_first_setup
            && cluster.members.values().all(|member| member.unseals_itself());
        for (name, node) in voters {
            if !node.changes.is_empty() {
                self.add(Step::Reconfigure(name.clone(), node.changes.clone()));
            }
            if !node.has_domain_id {
                self.add(Step::SetDomainId(name.clone()));
            }
            let is_stale = node.is_stale || !node.changes.is_empty() || !node.has_domain_id;
            if !node.is_running {
                self.add(Step::Start(name));
            } else if is_stale && !cluster.members[&name].unseals_itself() {
                self.plan.notes.push(format!(
                    "{name} needs people to unseal it, so it uses its new configuration only after you restart it (guides/unseal.md)"
                ));
            } else if is_stale && !restarts_all {
                self.add(Step::Restart(name));
            }
        }
        if restarts_all {
            self.add(Step::RestartAll);
        }
    }

    /// The nodes take no new location for the right one by themselves, because it may be an empty mount point.
    fn plan_moves(&mut self, cluster: &ClusterFacts) {
        let members = || self.nodes().filter(|(_, node)| node.has_data);
        let moves =
            |setting| members().any(|(_, node)| node.changes.iter().any(|it| it == setting));
        let (moves_backups, moves_archive) = (moves("backup.to"), moves("audit.archive_to"));
        if moves_backups && cluster.has_journal {
            if cluster.members.values().all(|member| member.unseals_itself()) {
                self.add(Step::AdoptBackups);
            } else {
                self.plan.notes.push("once all nodes have restarted, run `conclave backup journal set follow --adopt`, or the journal saves nothing".to_owned());
            }
        }
        if moves_archive {
            self.plan.notes.push("the nodes archive nothing in a new location unless it has a copy of the old one (guides/audit-archive.md#restore-or-move-it)".to_owned());
        }
    }

    /// A repetition would undo what people have changed since. So these steps end before any agent
    /// serves, and the one that may take long comes first.
    fn plan_first_setup(&mut self, cluster: &ClusterFacts) {
        self.plan.steps.extend(self.facts.backups.map(|_| Step::VerifyBackup));
        // A proof would vouch for a share that is lost together with the node.
        if cluster.can_approve && !self.facts.is_safe_on_node {
            self.add(Step::ProveShares);
        }
        if !cluster.has_journal && self.facts.backups.is_some_and(|location| location.is_shared) {
            self.add(Step::StartJournal);
        }
        let (_, roles) = administrator(self.description);
        if roles.contains(&BuiltInRole::KeyAdministrator) {
            self.add(Step::CreateKey);
        }
        self.add(Step::EndFirstSetup);
    }

    fn plan_agents(&mut self, cluster: &ClusterFacts, added: &[String], new_clients: &[String]) {
        let will_vote = |name: &str| cluster.is_voter(name) || added.iter().any(|it| it == name);
        let voters = self.description.nodes.iter().filter(|node| will_vote(node.name.as_ref()));
        let wanted: Vec<_> = voters.map(crate::Node::endpoint).collect();
        for (client, agent) in &self.facts.agents {
            let is_new = new_clients.contains(client);
            if wanted.is_empty() || !(is_new || cluster.principals.contains(client)) {
                continue;
            }
            match agent {
                AgentFacts::Absent { has_key: false } if !is_new => self.plan.notes.push(format!(
                    "{client} exists already, and its key is not on the agent's machine. Enrol that machine with a token (guides/certificates.md), or list a client with a new name. An agent on another machine keeps running"
                )),
                AgentFacts::Present { endpoints } if *endpoints == wanted => {}
                _ => self.add(Step::StartAgent(client.clone(), wanted.clone())),
            }
        }
    }
}
