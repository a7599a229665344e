//! Runs the rules against a model of a site, with an interruption at every point, and with up to two
//! events between the runs.
//!
//! The model assumes that
//! - nothing changes between the facts and the steps of one round, apart from the steps themselves;
//! - only `Initialize`, `Certify`, `AddNodes`, `ReplaceNode`, `CreatePrincipal` and `RestartAll` can
//!   end half done;
//! - while the safe is away, share holders approve whatever a run asks for, before the next run;
//! - every node unseals itself, and all reach the same backup location;
//! - the cluster remembers removed nodes and principals, and revoked certificates;
//! - whoever restores the cluster elsewhere disables the old nodes.

mod cases;

use std::collections::BTreeSet;

use super::*;

const NODES: [&str; 3] = ["n1", "n2", "n3"];
const CLIENTS: [&str; 2] = ["app", "web"];

#[derive(Clone, Copy, Debug, Default, PartialEq, Eq, Hash)]
enum Membership {
    #[default]
    Outside,
    Admitted,
    Voter,
    /// A recovery or a replacement has dropped the node.
    Lost,
    Removed,
}

/// What the share holders have approved.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq, Hash)]
enum Approvals {
    #[default]
    Nothing,
    Certificates,
    Admissions,
}

#[derive(Clone, Copy, Debug, Default, PartialEq, Eq, Hash)]
struct Machine {
    membership: Membership,
    has_data: bool,
    has_domain_id: bool,
    /// Whether the directory has a usable certificate for the machine's key.
    is_certified: bool,
    certificate: CertificateFacts,
    /// Counts the edits of the description that the configuration has.
    edits: u8,
    is_disabled: bool,
    is_running: bool,
    is_stale: bool,
}

#[derive(Clone, Debug, Default, PartialEq, Eq, Hash)]
struct Application {
    /// `Some(false)`: removed.
    has_principal: Option<bool>,
    is_noted: bool,
    is_unfinished: bool,
    is_revoked: bool,
    has_key: bool,
    endpoints: Option<Vec<String>>,
}

#[derive(Clone, Debug, Default, PartialEq, Eq, Hash)]
struct Site {
    nodes_listed: usize,
    clients_listed: usize,
    edits: u8,
    init: InitProgress,
    is_first_setup: bool,
    is_safe_away: bool,
    approvals: Approvals,
    /// Whether the user passes `--replace n3`.
    may_replace: bool,
    has_backups: bool,
    has_journal: bool,
    has_key: bool,
    /// Whether any run has reported the cluster, which people may then have used.
    was_finished: bool,
    machines: [Machine; 3],
    applications: [Application; 2],
    events: u8,
}

fn node_index(name: &str) -> usize {
    NODES.iter().position(|it| *it == name).unwrap()
}

fn client_index(name: &str) -> Option<usize> {
    CLIENTS.iter().position(|it| *it == name)
}

impl Site {
    fn description(&self) -> Description {
        let machines: Vec<_> =
            NODES[..self.nodes_listed].iter().map(|it| it.parse().unwrap()).collect();
        let mut text = first_description(&machines, Some("/shared"));
        if self.clients_listed == 2 {
            text = text.replace("\n[agents]", "web = []\n[agents]\nweb = 'n9'");
        }
        Description::parse(text.as_bytes()).unwrap()
    }

    fn voters(&self) -> impl Iterator<Item = &Machine> {
        self.machines.iter().filter(|it| it.membership == Membership::Voter)
    }

    fn serves(&self) -> bool {
        2 * self.voters().filter(|it| it.has_data && it.is_running).count() > self.voters().count()
    }

    fn facts(&self, is_initialized_now: bool) -> Facts {
        let clients =
            || CLIENTS.iter().zip(&self.applications).map(|(name, it)| (name.to_string(), it));
        let machines = || NODES.iter().zip(&self.machines).map(|(name, it)| (name.to_string(), it));
        let is = |wanted| move |(_, it): &(String, &Machine)| it.membership == wanted;
        let members = machines()
            .filter(is(Membership::Voter))
            .chain(machines().filter(is(Membership::Admitted)));
        let members = members.map(|(name, it)| {
            (
                name,
                MemberFacts {
                    is_voter: it.membership == Membership::Voter,
                    is_open: it.has_data && it.is_running,
                    seal: Some(conclave_seal::SealKind::File),
                },
            )
        });
        let clients_with = |wanted: fn(&Application) -> bool| -> BTreeSet<String> {
            clients().filter(|(_, it)| wanted(it)).map(|(name, _)| name).collect()
        };
        let mut principals = clients_with(|it| it.has_principal == Some(true));
        principals.insert("admin".to_owned());
        let cluster =
            (self.init == InitProgress::Finished && self.serves()).then(|| ClusterFacts {
                members: members.collect(),
                removed_nodes: machines()
                    .filter(is(Membership::Removed))
                    .map(|(name, _)| name)
                    .collect(),
                lost_nodes: machines().filter(is(Membership::Lost)).map(|(name, _)| name).collect(),
                principals,
                unused_principals: clients_with(|it| !it.is_revoked && it.endpoints.is_none()),
                has_journal: self.has_journal,
                can_approve: !self.is_safe_away,
                approved_nodes: machines()
                    .filter(|_| self.approvals == Approvals::Admissions)
                    .map(|(name, _)| name)
                    .collect(),
            });
        let nodes = machines().take(self.nodes_listed).map(|(name, it)| {
            let is_same = it.certificate != CertificateFacts::Absent && it.edits == self.edits;
            let facts = NodeFacts {
                has_data: it.has_data,
                has_domain_id: it.has_domain_id,
                has_current_domain_id: it.has_domain_id,
                certificate: it.certificate,
                changes: if is_same { vec![] } else { vec!["backup.keep".to_owned()] },
                is_disabled: it.is_disabled,
                is_running: it.is_running,
                is_stale: it.is_running && it.is_stale,
            };
            (name, facts)
        });
        let agents =
            clients().take(self.clients_listed).map(|(name, it)| match it.endpoints.clone() {
                Some(endpoints) => (name, AgentFacts::Present { endpoints }),
                None => (name, AgentFacts::Absent { has_key: it.has_key }),
            });
        let location = LocationFacts { is_shared: true, has_backups: self.has_backups };
        Facts {
            init: self.init,
            is_first_setup: self.is_first_setup,
            is_initialized_now,
            has_shares: self.init != InitProgress::NotBegun && !self.is_safe_away,
            is_safe_on_node: false,
            created_clients: clients_with(|it| it.is_noted),
            unfinished_clients: clients_with(|it| it.is_unfinished),
            replaceable_nodes: self.may_replace.then(|| "n3".to_owned()).into_iter().collect(),
            nodes: nodes.collect(),
            agents: agents.collect(),
            backups: Some(location),
            archive: Some(location),
            cluster,
        }
    }

    /// Carries out a step, and checks that it does no harm. Adds the states inside the step to `seen`.
    /// Returns false if the step fails.
    fn apply(&mut self, step: &Step, seen: &mut Vec<Self>) -> bool {
        match step {
            Step::Certify { nodes, clients } => return self.certify(nodes, clients, seen),
            Step::Install(name) | Step::InstallCertificate(name) => {
                let machine = &mut self.machines[node_index(name)];
                assert_eq!(machine.has_data, matches!(step, Step::InstallCertificate(_)));
                let is_usable = machine.certificate == CertificateFacts::Usable;
                assert!(!(machine.has_data && is_usable), "overwrites a member's certificate");
                assert!(machine.is_certified);
                machine.certificate = CertificateFacts::Usable;
                (machine.edits, machine.is_stale) = (self.edits, true);
            }
            Step::Reconfigure(name, _) => {
                let machine = &mut self.machines[node_index(name)];
                assert_eq!(machine.certificate, CertificateFacts::Usable);
                (machine.edits, machine.is_stale) = (self.edits, true);
            }
            Step::SetDomainId(name) => {
                let machine = &mut self.machines[node_index(name)];
                (machine.has_domain_id, machine.is_stale) = (true, true);
            }
            Step::Start(name) => {
                let machine = &mut self.machines[node_index(name)];
                assert!(!(machine.has_data && machine.is_disabled), "revives a superseded node");
                assert_eq!(machine.certificate, CertificateFacts::Usable);
                assert!(!(machine.has_data && machine.is_running));
                (machine.is_running, machine.is_stale, machine.is_disabled) = (true, false, false);
            }
            Step::Restart(name) => {
                assert!(self.voters().all(|it| it.is_running), "another voter is down");
                self.machines[node_index(name)].is_stale = false;
            }
            Step::RestartAll => {
                assert!(!self.was_finished, "interrupts the service");
                for is_running in [false, true] {
                    for index in 0..self.nodes_listed {
                        let machine = &mut self.machines[index];
                        (machine.is_running, machine.is_stale) = (is_running, false);
                        seen.push(self.clone());
                    }
                }
            }
            Step::Initialize => return self.initialize(seen),
            Step::AddNodes(names) => self.admit(names, seen),
            Step::ReplaceNode(name) => {
                assert!(self.may_replace && name == "n3", "replaces a member unasked");
                let machine = &mut self.machines[node_index(name)];
                assert!(machine.membership == Membership::Voter && !machine.has_data);
                machine.membership = Membership::Lost;
                seen.push(self.clone());
                self.admit(std::slice::from_ref(name), seen);
            }
            Step::RequestApprovals(_) => {
                self.approvals = Approvals::Admissions;
                seen.push(self.clone());
                return false;
            }
            Step::CreatePrincipal(name) => {
                let index = client_index(name).unwrap();
                self.applications[index].is_unfinished = true;
                seen.push(self.clone());
                if self.applications[index].has_principal.is_some() {
                    return false;
                }
                self.applications[index].has_principal = Some(true);
                seen.push(self.clone());
                self.applications[index].is_noted = true;
            }
            Step::StartAgent(name, endpoints) => {
                let application = &mut self.applications[client_index(name).unwrap()];
                assert!(self.was_finished, "serves before the steps that run only once have ended");
                assert!(application.has_key && application.has_principal == Some(true));
                application.endpoints = Some(endpoints.clone());
            }
            Step::StartJournal | Step::CreateKey => {
                assert!(!self.was_finished, "undoes a person's decision");
                self.has_journal |= *step == Step::StartJournal;
                self.has_key |= *step == Step::CreateKey;
            }
            Step::ProveShares | Step::VerifyBackup | Step::AdoptBackups => {}
            Step::EndFirstSetup => (self.is_first_setup, self.was_finished) = (false, true),
        }
        true
    }

    fn certify(&mut self, nodes: &[String], clients: &[String], seen: &mut Vec<Self>) -> bool {
        let exists = self.init == InitProgress::Finished;
        let clients: Vec<_> = clients.iter().filter_map(|name| client_index(name)).collect();
        let needs_signature =
            nodes.iter().any(|name| !self.machines[node_index(name)].is_certified)
                || clients.iter().any(|index| !self.applications[*index].has_key);
        if self.is_safe_away && !exists {
            return false;
        }
        if self.is_safe_away && needs_signature && self.approvals != Approvals::Certificates {
            self.approvals = Approvals::Certificates;
            seen.push(self.clone());
            return false;
        }
        if self.approvals == Approvals::Certificates {
            self.approvals = Approvals::Nothing;
        }
        for name in nodes {
            let machine = &mut self.machines[node_index(name)];
            assert_ne!(machine.membership, Membership::Removed, "undoes a removal");
            assert_ne!(machine.certificate, CertificateFacts::Revoked, "undoes a revocation");
            assert!(
                !exists || machine.certificate != CertificateFacts::Usable,
                "needs no certificate"
            );
            machine.is_certified = true;
        }
        for index in clients {
            let application = &mut self.applications[index];
            assert_eq!(application.has_principal == Some(true), exists, "gets no rights");
            assert!(!application.is_revoked, "undoes a revocation");
            application.has_key = true;
            seen.push(self.clone());
            self.applications[index].is_unfinished = false;
        }
        true
    }

    fn admit(&mut self, names: &[String], seen: &mut Vec<Self>) {
        assert!(!self.is_safe_away || self.approvals == Approvals::Admissions);
        for membership in [Membership::Admitted, Membership::Voter] {
            for name in names {
                let machine = &mut self.machines[node_index(name)];
                let is_outside =
                    matches!(machine.membership, Membership::Outside | Membership::Lost);
                assert!(
                    machine.membership == Membership::Admitted || (is_outside && !machine.has_data)
                );
                assert!(machine.is_running && machine.has_domain_id);
                (machine.membership, machine.has_data) = (membership, true);
            }
            seen.push(self.clone());
        }
    }

    fn initialize(&mut self, seen: &mut Vec<Self>) -> bool {
        assert_ne!(self.init, InitProgress::Finished);
        if self.is_safe_away {
            return false;
        }
        if self.machines.iter().all(|it| !it.has_data) {
            assert!(!self.has_backups && !self.was_finished, "makes a second domain");
            (self.is_first_setup, self.init) = (true, InitProgress::Begun);
            seen.push(self.clone());
            for machine in &mut self.machines[..self.nodes_listed] {
                (machine.membership, machine.has_data) = (Membership::Voter, true);
            }
            seen.push(self.clone());
        }
        if !self.serves() {
            return false;
        }
        self.has_backups = true;
        seen.push(self.clone());
        self.init = InitProgress::Committed;
        self.applications[..self.clients_listed].iter_mut().for_each(|it| it.is_noted = true);
        seen.push(self.clone());
        for application in &mut self.applications[..self.clients_listed] {
            application.has_principal.get_or_insert(true);
        }
        self.init = InitProgress::Finished;
        true
    }

    /// One whole run. Returns whether it has succeeded, and adds every state on the way to `seen`.
    fn run(&mut self, description: &Description, seen: &mut Vec<Self>) -> Result<bool, Refusal> {
        let had_domain = self.machines.iter().any(|it| it.has_data);
        for _ in 0..ROUNDS_MAX {
            let steps = plan(description, &self.facts(!had_domain))?.steps;
            if steps.is_empty() {
                return Ok(true);
            }
            for step in &steps {
                if !self.apply(step, seen) {
                    return Ok(false);
                }
                seen.push(self.clone());
            }
        }
        panic!("the rounds do not end: {self:?}");
    }
}
