//! Compares the fold with a model that follows the keys themselves: who gets which root key, and
//! which root key wraps which domain key. The fold sees only the audit entries.

use std::collections::BTreeSet;

use conclave_audit::archive::MemoryArchive;
use conclave_audit::residency::DomainHistory;
use conclave_audit::residency::GapKind;
use conclave_proto::audit::Entry;
use proptest::prelude::*;
use proptest::test_runner::{Config, RngAlgorithm, TestRng, TestRunner};

use super::script::{fold, gaps};

#[derive(Clone, Copy, PartialEq)]
enum Role {
    Voter,
    Admitted,
    Gone,
}

/// Each machine has its own region, so a report's regions identify the machines.
struct Machine {
    name: String,
    role: Role,
    /// The newest root key that the machine has had.
    root: usize,
}

struct Model {
    machines: Vec<Machine>,
    /// For each root key, the newest domain key under it.
    wrapped: Vec<usize>,
    /// For each key, the domain key at its creation. Later domain keys encrypt the key too.
    keys: Vec<usize>,
    /// The root key of each group that a recovery has left behind.
    lost_roots: Vec<usize>,
    log: Vec<String>,
}

impl Model {
    fn new() -> Self {
        let founder = |name: &str| Machine { name: name.into(), role: Role::Voter, root: 0 };
        Self {
            machines: vec![founder("n0"), founder("n1")],
            wrapped: vec![0],
            keys: Vec::new(),
            lost_roots: Vec::new(),
            log: vec!["n0@r0 Init n0 n1".into(), "n1@r1 Open".into()],
        }
    }

    fn with_role(&self, role: Role) -> Vec<usize> {
        (0..self.machines.len()).filter(|&it| self.machines[it].role == role).collect()
    }

    fn write(&mut self, by: usize, text: &str) {
        self.log.push(format!("{}@r{by} {text}", self.machines[by].name));
    }

    fn add(&mut self, name: &str, role: Role) -> usize {
        self.machines.push(Machine { name: name.into(), role, root: self.wrapped.len() - 1 });
        self.machines.len() - 1
    }

    /// The dealer generates the root key, and an admitted node can resume its admission.
    fn new_root(&mut self, dealer: usize) {
        self.wrapped.push(*self.wrapped.last().unwrap());
        for (number, machine) in self.machines.iter_mut().enumerate() {
            if machine.role != Role::Gone || number == dealer {
                machine.root = self.wrapped.len() - 1;
            }
        }
    }

    fn deal(&mut self, dealer: usize, action: &str) {
        self.new_root(dealer);
        let voters = self.with_role(Role::Voter).into_iter();
        let names: Vec<_> = voters.map(|it| self.machines[it].name.clone()).collect();
        self.write(
            dealer,
            &format!("{action} {} step=commit epoch=1 threshold=1", names.join(" ")),
        );
    }

    fn step(&mut self, (kind, a, b): (u8, usize, usize)) {
        let (voters, admitted) = (self.with_role(Role::Voter), self.with_role(Role::Admitted));
        let (by, other) = (voters[a % voters.len()], voters[b % voters.len()]);
        let learner = admitted.get(b % admitted.len().max(1)).copied();
        let name = format!("n{}", b % 5);
        match (kind, learner) {
            (0 | 1, _) if voters.iter().all(|&it| self.machines[it].name != name) => {
                let earlier = self.machines.iter_mut().filter(|it| it.name == name);
                earlier.for_each(|machine| machine.role = Role::Gone);
                let new = self.add(&name, Role::Admitted);
                if kind == 0 {
                    self.write(by, &format!("AddNodes {name} step=admit region=r{new}"));
                } else {
                    // As commit 822d0acf writes an admission.
                    self.write(by, &format!("AddNodes {name} step=admit"));
                    self.write(new, "Open");
                }
            }
            (2 | 3, Some(learner)) => {
                self.machines[learner].role = Role::Voter;
                self.deal(by, "AddNodes");
            }
            (4, Some(learner)) => {
                self.machines[learner].role = Role::Gone;
                let name = self.machines[learner].name.clone();
                self.write(by, &format!("RemoveNode {name} step=forget~admission"));
            }
            (5, _) if voters.len() > 1 => {
                self.machines[other].role = Role::Gone;
                self.deal(by, "RemoveNode");
            }
            (6, _) => self.deal(by, "RotateRoot"),
            (7 | 8, _) => {
                *self.wrapped.last_mut().unwrap() += 1;
                self.write(by, "RotateDomainKey");
            }
            (9, _) => {
                let name = self.machines[by].name.clone();
                let moved = self.add(&name, Role::Voter);
                self.machines[by].role = Role::Gone;
                self.write(by, &format!("SetNodeLocation {name} step=commit region=r{moved}"));
                self.write(moved, "Open");
            }
            (10, _) => {
                let it = self.add("drill", Role::Gone);
                self.write(by, &format!("RunDrill kind=restore drill={it} region=r{it}"));
            }
            (11, _) => {
                self.lost_roots.push(self.wrapped.len() - 1);
                self.machines.iter_mut().for_each(|machine| machine.role = Role::Gone);
                let (new, size) = (self.add(&name, Role::Voter), self.log.len());
                self.new_root(new);
                self.write(new, "Open");
                self.write(new, "RecoverDomain step=deal");
                self.write(new, &format!("RecoverDomain step=commit sourceAuditSize={size}"));
            }
            _ => {
                self.write(by, &format!("CreateKey key/{}", self.keys.len()));
                self.keys.push(*self.wrapped.last().unwrap());
            }
        }
    }
}

#[test]
fn a_report_names_every_machine_that_could_decrypt_the_key() {
    let seeded = TestRng::deterministic_rng(RngAlgorithm::ChaCha);
    let config = Config { cases: 2_000, failure_persistence: None, ..Config::default() };
    let steps = prop::collection::vec((0..14_u8, 0..60_usize, 0..60_usize), 0..50);
    let result = TestRunner::new_with_rng(config, seeded).run(&steps, |steps| {
        let mut model = Model::new();
        steps.into_iter().for_each(|step| model.step(step));
        let script = model.log.join("\n");
        let history = fold(&script);
        for (key, &domain_key) in model.keys.iter().enumerate() {
            let opens = |root: usize| model.wrapped[root] >= domain_key;
            let readers = model.machines.iter().enumerate().filter(|(_, it)| opens(it.root));
            let readers: BTreeSet<_> = readers.map(|(it, _)| format!("r{it}")).collect();
            let report = history.report_key(&key.to_string()).unwrap();
            prop_assert_eq!(&report.regions, &readers, "key {} of\n{}", key, script);
            let lost = model.lost_roots.iter().filter(|&&root| opens(root)).count();
            prop_assert_eq!(gaps(&report), vec![GapKind::Recovery; lost], "{}", script);
        }
        Ok(())
    });
    result.unwrap_or_else(|failure| panic!("{failure}"));
}

/// Any machine, even a removed one, may write the uses that a summary leaves out.
#[test]
fn summaries_give_the_same_report_as_all_entries() {
    let seeded = TestRng::deterministic_rng(RngAlgorithm::ChaCha);
    let config = Config { cases: 150, failure_persistence: None, ..Config::default() };
    let steps = prop::collection::vec((0..40_u8, 0..60_usize, 0..60_usize), 0..60);
    let result =
        TestRunner::new_with_rng(config, seeded).run(&(steps, 10..90_usize), |(steps, length)| {
            let mut model = Model::new();
            for step in steps {
                match step.0 < 14 {
                    true => model.step(step),
                    false => model.write(step.1 % model.machines.len(), "Encrypt"),
                }
            }
            let lines = model.log.iter().zip(0..);
            let entries: Vec<_> = lines
                .map(|(line, index)| Entry { time_ms: 1000 * index, ..super::script::entry(line) })
                .collect();
            let mut archive = MemoryArchive::default();
            let mut summarized = DomainHistory::default();
            entries
                .chunks(length)
                .for_each(|file| summarized.push_summary(&archive.append(file, |_| {})));
            let script = model.log.join("\n");
            prop_assert_eq!(summarized.report(), fold(&script).report(), "{}", script);
            Ok(())
        });
    result.unwrap_or_else(|failure| panic!("{failure}"));
}
