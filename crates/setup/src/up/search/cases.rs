//! The events between the runs, and the searches over them.

use std::collections::{BTreeSet, HashSet};

use super::{Application, Machine, Membership, Site};
use crate::description::Description;
use crate::up::{CertificateFacts, InitProgress, Refusal, Step, first_description, plan};

const EVENTS_MAX: u8 = 2;
/// The accidents of three voters that a run repairs.
const ACCIDENTS: [fn(&mut Site); 4] =
    [lose_disk, lose_machine, expire_voter, restore_onto_one_node];

fn lose_disk(site: &mut Site) {
    site.may_replace = true;
    site.machines[2] = Machine { has_data: false, is_running: false, ..site.machines[2] };
}

fn lose_machine(site: &mut Site) {
    site.may_replace = true;
    site.machines[2] = Machine { membership: Membership::Voter, ..Machine::default() };
}

fn expire_voter(site: &mut Site) {
    let machine = &mut site.machines[2];
    (machine.is_certified, machine.is_running) = (false, false);
    if machine.certificate == CertificateFacts::Usable {
        machine.certificate = CertificateFacts::Unusable;
    }
}

fn restore_onto_one_node(site: &mut Site) {
    site.machines[1..].fill(Machine { membership: Membership::Lost, ..Machine::default() });
}

fn grow(site: &mut Site) {
    (site.nodes_listed, site.clients_listed) = (3, 2);
}

fn finished_site(nodes_listed: usize) -> Site {
    let mut site = Site { nodes_listed, clients_listed: 1, ..Site::default() };
    assert_eq!(site.run(&site.description(), &mut Vec::new()), Ok(true));
    site
}

impl Site {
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
        add(&grow);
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
        if self.applications[1].has_principal == Some(true) && self.was_finished {
            // The client may have got its certificate from somebody else.
            add(&|site| {
                let application = &mut site.applications[1];
                (application.is_revoked, application.has_key) = (true, false);
                application.endpoints = None;
            });
        }
        let has_three_voters = self.voters().count() == 3;
        if self.was_finished && self.init == InitProgress::Finished && has_three_voters {
            for accident in ACCIDENTS {
                add(&accident);
            }
            add(&|site| {
                expire_voter(site);
                site.machines[2].certificate = CertificateFacts::Revoked;
            });
            // After a recovery, the other machines still have the old data.
            add(&|site| {
                for it in &mut site.machines[1..] {
                    (it.membership, it.is_disabled, it.is_running) =
                        (Membership::Lost, true, false);
                }
            });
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
    for expected in [
        "AllDataLost",
        "HasBackups",
        "ForeignNode",
        "DataLost",
        "NotServing",
        "Disabled",
        "Revoked",
        "Expired",
    ] {
        assert!(refusals.iter().any(|it| it.starts_with(expected)), "{expected}: {refusals:?}");
    }
}

#[test]
fn a_member_keeps_its_address_and_the_settings_of_its_seal() {
    let site = finished_site(1);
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

#[test]
fn growth_and_repairs_finish_after_any_interruption_with_the_safe_or_with_share_holders() {
    let mut growing = finished_site(1);
    grow(&mut growing);
    let mut sites = vec![growing];
    for accident in ACCIDENTS {
        let mut site = finished_site(3);
        accident(&mut site);
        sites.push(site);
    }
    for site in sites {
        let description = site.description();
        let mut open = vec![Site { is_safe_away: true, ..site.clone() }, site];
        let mut visited = HashSet::new();
        while let Some(site) = open.pop() {
            if !visited.insert(site.clone()) {
                continue;
            }
            // Holders approve the certificates after one run, and the admissions after the next.
            let runs = if site.is_safe_away { 3 } else { 1 };
            let mut after = site.clone();
            assert!((0..runs).any(|_| after.run(&description, &mut open) == Ok(true)), "{site:?}");
            after.check_complete();
        }
    }
}

#[test]
fn a_replacement_needs_the_users_word_and_a_member_that_does_not_serve() {
    let mut site = finished_site(3);
    lose_disk(&mut site);
    let (description, name) = (site.description(), || "n3".to_owned());
    let mut facts = site.facts(false);
    let steps = plan(&description, &facts).unwrap().steps;
    assert_eq!(steps, [Step::Start(name()), Step::ReplaceNode(name())]);
    facts.replaceable_nodes.clear();
    assert_eq!(plan(&description, &facts), Err(Refusal::DataLost(name())));

    let mut facts = site.facts(false);
    facts.cluster.as_mut().unwrap().members.get_mut("n3").unwrap().is_open = true;
    assert_eq!(plan(&description, &facts), Err(Refusal::StillOpen(name())));
}
