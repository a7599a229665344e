//! Runs the rules against a model of a site, with an interruption at every point, and with up to two
//! events between the runs.
//!
//! The model assumes that
//! - nothing changes between the facts and the steps of one round, apart from the steps themselves;
//! - only `Initialize`, `AddNodes`, `CreatePrincipal` and `RestartAll` can end half done;
//! - every node unseals itself, and all reach the same backup location;
//! - the cluster remembers removed nodes and principals;
//! - whoever restores the cluster elsewhere disables the old nodes.

use std::collections::{BTreeSet, HashSet};

use super::*;

const NODES: [&str; 3] = ["n1", "n2", "n3"];
const CLIENTS: [&str; 2] = ["app", "web"];
const EVENTS_MAX: u8 = 2;

#[derive(Clone, Copy, Debug, Default, PartialEq, Eq, Hash)]
enum Membership {
    #[default]
    Outside,
    Admitted,
    Voter,
    Removed,
}

#[derive(Clone, Copy, Debug, Default, PartialEq, Eq, Hash)]
struct Machine {
    membership: Membership,
    has_data: bool,
    has_domain_id: bool,
    is_certified: bool,
    is_installed: bool,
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
                    seal: Some(conclave_seal::SealKind::File),
                },
            )
        });
        let principals = clients().filter(|(_, it)| it.has_principal == Some(true));
        let cluster =
            (self.init == InitProgress::Finished && self.serves()).then(|| ClusterFacts {
                members: members.collect(),
                removed_nodes: machines()
                    .filter(is(Membership::Removed))
                    .map(|(name, _)| name)
                    .collect(),
                principals: principals.map(|(name, _)| name).chain(["admin".to_owned()]).collect(),
                has_journal: self.has_journal,
                can_approve: !self.is_safe_away,
            });
        let nodes = machines().take(self.nodes_listed).map(|(name, it)| {
            let is_same = it.is_installed && it.edits == self.edits;
            let facts = NodeFacts {
                has_data: it.has_data,
                has_domain_id: it.has_domain_id,
                has_current_domain_id: it.has_domain_id,
                has_certificate: it.is_installed,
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
            created_clients: clients()
                .filter(|(_, it)| it.is_noted)
                .map(|(name, _)| name)
                .collect(),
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
            Step::Certify { nodes, clients } => {
                if self.is_safe_away {
                    return false;
                }
                for name in nodes {
                    let machine = &mut self.machines[node_index(name)];
                    assert!(!machine.has_data && machine.membership != Membership::Removed);
                    machine.is_certified = true;
                }
                for index in clients.iter().filter_map(|name| client_index(name)) {
                    let application = &mut self.applications[index];
                    assert_ne!(application.has_principal, Some(true), "undoes a revocation");
                    application.has_key = true;
                }
            }
            Step::Install(name) | Step::Reconfigure(name, _) => {
                let machine = &mut self.machines[node_index(name)];
                assert_eq!(machine.has_data, matches!(step, Step::Reconfigure(..)));
                assert!(machine.is_certified);
                (machine.is_installed, machine.edits, machine.is_stale) = (true, self.edits, true);
            }
            Step::SetDomainId(name) => {
                let machine = &mut self.machines[node_index(name)];
                (machine.has_domain_id, machine.is_stale) = (true, true);
            }
            Step::Start(name) => {
                let machine = &mut self.machines[node_index(name)];
                assert!(!(machine.has_data && machine.is_disabled), "revives a superseded node");
                assert!(machine.is_installed && !(machine.has_data && machine.is_running));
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
            Step::AddNodes(names) => {
                assert!(!self.is_safe_away);
                for membership in [Membership::Admitted, Membership::Voter] {
                    for name in names {
                        let machine = &mut self.machines[node_index(name)];
                        assert!(matches!(
                            machine.membership,
                            Membership::Outside | Membership::Admitted
                        ));
                        assert!(machine.is_running && machine.has_domain_id);
                        (machine.membership, machine.has_data) = (membership, true);
                    }
                    seen.push(self.clone());
                }
            }
            Step::RequestApprovals(_) => return false,
            Step::CreatePrincipal(name) => {
                let index = client_index(name).unwrap();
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

    /// The states after one action of a person, or one accident.
    fn events(&self) -> Vec<Self> {
        let mut next = Vec::new();
        let mut add = |change: &dyn Fn(&mut Self)| {
            let mut site = Self { events: self.events + 1, ..self.clone() };
            change(&mut site);
            next.push(site);
        };
        let empty =
            |it: &mut Machine| *it = Machine { membership: it.membership, ..Machine::default() };
        add(&|site| site.machines.iter_mut().for_each(empty));
        add(&|site| site.machines.iter_mut().for_each(|it| it.has_data = false));
        add(&|site| site.machines.iter_mut().for_each(|it| it.is_running = false));
        add(&|site| empty(&mut site.machines[0]));
        add(&|site| site.machines[1].is_running = false);
        add(&|site| site.edits += 1);
        // The cluster is restored elsewhere.
        add(&|site| {
            site.machines.iter_mut().for_each(|it| (it.is_disabled, it.is_running) = (true, false));
        });
        add(&|site| site.is_safe_away = true);
        add(&|site| (site.nodes_listed, site.clients_listed) = (3, 2));
        add(&|site| {
            site.applications[0] =
                Application { has_key: false, endpoints: None, ..site.applications[0].clone() }
        });
        // The directory and the safe are lost.
        add(&|site| (site.init, site.is_first_setup) = (InitProgress::NotBegun, false));
        if self.init == InitProgress::Finished && self.serves() {
            add(&|site| site.applications[0].has_principal = Some(false));
            if self.machines[2].membership != Membership::Outside {
                add(&|site| site.machines[2].membership = Membership::Removed);
                add(&|site| {
                    site.machines[2] =
                        Machine { membership: Membership::Removed, ..Machine::default() }
                });
            }
        }
        if self.was_finished {
            add(&|site| (site.has_journal, site.has_key) = (false, false));
        }
        next
    }

    fn check_complete(&self) {
        let endpoints: Vec<_> =
            self.description().nodes.iter().map(crate::Node::endpoint).collect();
        assert!(self.has_journal && self.has_key && !self.is_first_setup, "{self:?}");
        assert_eq!(self.applications[0].endpoints, Some(endpoints));
        for it in &self.machines[..self.nodes_listed] {
            assert!(it.membership == Membership::Voter && it.has_domain_id && !it.is_stale);
        }
    }
}

#[test]
fn no_interruption_and_no_description_makes_a_run_harm_a_cluster() {
    let mut open = [1, 3]
        .map(|nodes_listed| Site { nodes_listed, clients_listed: 1, ..Site::default() })
        .to_vec();
    let mut visited = HashSet::new();
    let mut descriptions = std::collections::BTreeMap::new();
    let mut refusals = BTreeSet::new();
    while let Some(site) = open.pop() {
        if !visited.insert(site.clone()) {
            continue;
        }
        if site.events < EVENTS_MAX {
            open.extend(site.events());
        }
        let size = (site.nodes_listed, site.clients_listed);
        let description = descriptions.entry(size).or_insert_with(|| site.description());
        let mut after = site.clone();
        let outcome = after.run(description, &mut open);
        if site.events == 0 {
            assert_eq!(outcome, Ok(true), "a repeated run does not finish {site:?}");
            after.check_complete();
        }
        if site.was_finished && site.machines.iter().all(|it| !it.has_data) {
            assert!(outcome.is_err() && after == site, "{site:?}");
        }
        refusals.extend(outcome.err().map(|it| format!("{it:?}")));
    }
    for expected in
        ["AllDataLost", "HasBackups", "ForeignNode", "DataLost", "NotServing", "Disabled"]
    {
        assert!(refusals.iter().any(|it| it.starts_with(expected)), "{expected}: {refusals:?}");
    }
}

#[test]
fn a_member_keeps_its_address_and_the_settings_of_its_seal() {
    let mut site = Site { nodes_listed: 1, clients_listed: 1, ..Site::default() };
    assert_eq!(site.run(&site.description(), &mut Vec::new()), Ok(true));
    let plan_with = |from: &str, to: &str, change: &str| {
        let text = first_description(&["n1".parse().unwrap()], Some("/shared")).replace(from, to);
        let mut facts = site.facts(false);
        facts.nodes.get_mut("n1").unwrap().changes = vec![change.to_owned()];
        plan(&Description::parse(text.as_bytes()).unwrap(), &facts).map(|plan| plan.steps)
    };
    let steps = plan_with("type = \"file\"", "type = \"operator\"", "seal.type").unwrap();
    assert_eq!(steps.last(), Some(&Step::Restart("n1".to_owned())));
    let without_key = plan_with("type = \"file\"\nfile =", "type = \"operator\"\n#", "seal.type");
    assert_eq!(without_key, Err(Refusal::SealMissing { node: "n1".to_owned(), seal: "file" }));
    let steps = plan_with("/shared", "/other", "backup.to").unwrap();
    assert_eq!(steps.last(), Some(&Step::AdoptBackups));
    let moved = plan_with("address = \"n1\"", "address = \"n7\"", "peer.advertise");
    assert!(matches!(moved, Err(Refusal::FixedSetting { .. })));
}
