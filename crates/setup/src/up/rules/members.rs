//! Finds the nodes that the cluster lacks or that cannot serve, and plans their way in.
//!
//! A replacement loses nothing: the other voters have a quorum, and so every committed change, and
//! they refuse it unless they also have the audit history. But an unmounted disk looks like a lost
//! one, and the cluster is a member short meanwhile. So the user must name the member.

use super::Planner;
use crate::up::facts::{CertificateFacts, ClusterFacts, NodeFacts};
use crate::up::{Refusal, Step};

type NamedNode<'a> = (String, &'a NodeFacts);

/// The nodes of the description that need more than a start.
#[derive(Default)]
pub(super) struct Gaps<'a> {
    /// They do not vote, and no operator has removed them.
    pub(super) new: Vec<NamedNode<'a>>,
    /// Voters without data, which the user wants replaced.
    pub(super) emptied: Vec<NamedNode<'a>>,
    /// Voters with data, but without a usable certificate.
    pub(super) uncertified: Vec<NamedNode<'a>>,
}

impl<'a> Planner<'a> {
    pub(super) fn find_gaps(&mut self, cluster: &ClusterFacts) -> Result<Gaps<'a>, Refusal> {
        let mut gaps = Gaps::default();
        for (name, node) in self.nodes().filter(|(name, _)| !cluster.removed_nodes.contains(name)) {
            let is_usable = node.certificate == CertificateFacts::Usable;
            let gap = match cluster.members.get(&name) {
                Some(member) if member.is_voter && node.has_data => {
                    if is_usable || member.is_open {
                        continue;
                    }
                    &mut gaps.uncertified
                }
                Some(member) if member.is_voter => {
                    if member.is_open {
                        return Err(Refusal::StillOpen(name));
                    }
                    if !self.facts.replaceable_nodes.contains(&name) {
                        return Err(Refusal::DataLost(name));
                    }
                    if awaits_other_cluster(node) {
                        return Err(Refusal::ForeignNode(name));
                    }
                    &mut gaps.emptied
                }
                None if node.has_data || awaits_other_cluster(node) => {
                    if cluster.lost_nodes.contains(&name) {
                        continue;
                    }
                    return Err(Refusal::ForeignNode(name));
                }
                _ => &mut gaps.new,
            };
            if node.certificate == CertificateFacts::Revoked {
                return Err(Refusal::Revoked(name));
            }
            gap.push((name, node));
        }
        self.note_members(cluster, &gaps);
        Ok(gaps)
    }

    fn note_members(&mut self, cluster: &ClusterFacts, gaps: &Gaps<'_>) {
        let description = self.description;
        let notes = &mut self.plan.notes;
        let is_listed = |name: &str| description.nodes.iter().any(|it| it.name.as_ref() == name);
        for name in cluster.members.keys().filter(|name| !is_listed(name)) {
            notes.push(format!(
                "{name} is a member, but not in the description; list it, or run `conclave node remove {name}`"
            ));
        }
        for name in cluster.removed_nodes.iter().filter(|name| is_listed(name)) {
            notes.push(format!(
                "{name} was removed from the cluster, and stays removed; delete it from the description, or bring it back with `conclave node add` (guides/nodes.md)"
            ));
        }
        for name in cluster.lost_nodes.iter().filter(|name| is_listed(name)) {
            let next = match gaps.new.iter().any(|(new, _)| new == name) {
                true => "It joins again, and gets the root key",
                false => "It stays out until its machine answers, and has an empty data directory",
            };
            notes.push(format!(
                "a recovery or an unfinished replacement has dropped {name}. {next}"
            ));
        }
        for name in &self.facts.replaceable_nodes {
            if self.facts.nodes.get(name).is_some_and(|node| node.has_data) {
                notes.push(format!(
                    "{name} has data, and so is not replaced. If that data is damaged, stop the node and move it away first (guides/nodes.md)"
                ));
            }
        }
    }

    /// Starts the healthy voters first, because the later steps may have to wait for share holders.
    pub(super) fn plan_repairs(&mut self, cluster: &ClusterFacts, gaps: &Gaps<'_>) {
        for (name, node) in self.nodes().filter(|(name, _)| cluster.is_voter(name)) {
            if node.has_data && !node.is_running && node.certificate == CertificateFacts::Usable {
                if !node.changes.is_empty() {
                    self.add(Step::Reconfigure(name.clone(), node.changes.clone()));
                }
                self.add(Step::Start(name));
            }
        }
        let nodes = [gaps.uncertified.clone(), gaps.emptied.clone()].concat();
        self.plan_certificates(&nodes, &[]);
        for (name, node) in &nodes {
            self.plan_process(name, node);
        }
        let names: Vec<_> = gaps.emptied.iter().map(|(name, _)| name.clone()).collect();
        if cluster.can_admit(&names) {
            self.plan.steps.extend(names.into_iter().map(Step::ReplaceNode));
        } else {
            self.add(Step::RequestApprovals(names));
        }
    }

    pub(super) fn plan_certificates(&mut self, nodes: &[NamedNode<'_>], clients: &[String]) {
        let lacking = nodes.iter().filter(|(_, node)| node.certificate != CertificateFacts::Usable);
        let nodes: Vec<_> = lacking.map(|(name, _)| name.clone()).collect();
        if !nodes.is_empty() || !clients.is_empty() {
            self.add(Step::Certify { nodes, clients: clients.to_vec() });
        }
    }

    /// Makes a node of [`Gaps`] run. A needless restart would void the approvals that share holders
    /// have made for its process.
    pub(super) fn plan_process(&mut self, name: &str, node: &NodeFacts) {
        let name = || name.to_owned();
        let is_usable = node.certificate == CertificateFacts::Usable;
        let reconfigure =
            (!node.changes.is_empty()).then(|| Step::Reconfigure(name(), node.changes.clone()));
        let mut steps = Vec::new();
        match (node.has_data, is_usable) {
            (true, true) => {}
            (true, false) => {
                steps.push(Step::InstallCertificate(name()));
                steps.extend(reconfigure);
            }
            (false, true) => steps.extend(reconfigure),
            (false, false) => steps.push(Step::Install(name())),
        }
        if !node.has_data && !node.has_current_domain_id {
            steps.push(Step::SetDomainId(name()));
        }
        // A running node with data loads a new certificate by itself.
        let is_outdated = !node.has_data && (node.is_stale || !steps.is_empty());
        if !node.is_running || is_outdated {
            steps.push(Step::Start(name()));
        }
        self.plan.steps.extend(steps);
    }
}

/// An empty node with the id of another cluster may be waiting for that cluster's restore.
fn awaits_other_cluster(node: &NodeFacts) -> bool {
    node.has_domain_id
        && !node.has_current_domain_id
        && node.certificate == CertificateFacts::Absent
}
