//! The steps of a cell, which are the same in all rows.

use std::thread;
use std::time::{Duration, Instant};

use conclave_analysis::health::Problem;

use super::load::{self, LoadKey};
use super::nodes::{ALL, POLL_INTERVAL, eventually, require};
use super::row::{Expectation, Failure, Fixture, Row, Symptom};
use crate::harness::observer::doctor;
use crate::harness::wait_for;
use crate::harness::workers::Workers;

/// How much longer than the slowest loop a failure lasts before SIGTERM.
const MARGIN: Duration = Duration::from_secs(5);
/// Kubernetes sends SIGKILL this long after SIGTERM.
const EXIT_TIMEOUT: Duration = Duration::from_secs(30);

/// The cluster of a row.
pub struct Trial {
    row: &'static Row,
    fixture: Box<dyn Fixture>,
    keys: [LoadKey; 3],
    began: Instant,
}

impl Trial {
    pub fn start(row: &'static Row) -> Self {
        let began = Instant::now();
        let mut fixture = (row.start)();
        let keys = load::create_keys(fixture.cluster());
        Self { row, fixture, keys, began }
    }

    /// Panics unless the cell holds. Leaves a healthy cluster.
    pub fn run(&mut self, failure: Failure, expectation: &Expectation) {
        let symptoms = expectation.symptoms;
        self.fixture.prepare(failure);
        let baseline = self.wait_without("a healthy neighbour", |problem| {
            symptoms.iter().any(|symptom| symptom.code == problem.code)
        });
        self.note(failure, "begins");
        match expectation.keeps_serving {
            true => self.serve_through(failure, symptoms),
            false => self.recover_from(failure, symptoms),
        }
        self.wait_without("doctor to report nothing new", |problem| {
            !baseline.iter().any(|old| old.code == problem.code && old.subject == problem.subject)
        });
        self.start_load(&ALL).stop();
        self.note(failure, "holds");
    }

    fn serve_through(&mut self, failure: Failure, symptoms: &[Symptom]) {
        let load = self.start_load(&ALL);
        self.outlast_loops(failure);
        load.assert_running();
        self.wait_for_symptoms(failure, symptoms, &ALL);
        self.fixture.assert_effect(failure);
        load.stop();

        // The leader has the most calls that can hang. Its successor meets the failure too, and
        // must then catch up without the help of a fresh process.
        let leader = self.fixture.cluster().leader();
        self.terminate(failure, &leader);
        let others: Vec<_> = ALL.into_iter().filter(|id| *id != leader).collect();
        let load = self.start_load(&others);
        self.wait_for_symptoms(failure, symptoms, &others);
        self.fixture.repair(failure);
        self.fixture.wait_caught_up(failure, &others);
        self.note(failure, "has caught up");
        load.stop();
        self.start_stopped_nodes();
    }

    /// A cell in which the nodes stop serving, and may exit.
    fn recover_from(&mut self, failure: Failure, symptoms: &[Symptom]) {
        self.outlast_loops(failure);
        self.fixture.assert_effect(failure);
        self.wait_for_symptoms(failure, symptoms, &ALL);
        if let Some(id) = ALL.into_iter().find(|id| !self.fixture.cluster().has_exited(id)) {
            self.terminate(failure, id);
        }
        self.fixture.repair(failure);
        self.start_stopped_nodes();
        self.fixture.wait_caught_up(failure, &ALL);
    }

    fn outlast_loops(&mut self, failure: Failure) {
        self.fixture.inject(failure);
        let end = Instant::now() + Duration::from_secs(self.row.slowest_loop_secs) + MARGIN;
        while Instant::now() < end {
            self.fixture.sustain(failure);
            thread::sleep(POLL_INTERVAL);
        }
    }

    fn wait_for_symptoms(&mut self, failure: Failure, symptoms: &[Symptom], running: &[&str]) {
        let report = eventually("doctor to name the neighbour", || {
            self.fixture.sustain(failure);
            let problems = self.ask_doctor();
            let report = describe(problems.iter().filter(|it| it.code != "share-not-proved"));
            match symptoms.iter().find(|symptom| !is_reported(symptom, &problems, running)) {
                Some(missing) => Err(format!("no {missing:?} at {running:?} in{report}")),
                None => Ok(report),
            }
        });
        self.note(failure, &format!("doctor reports{report}"));
    }

    /// Returns the remaining problems.
    fn wait_without(&mut self, what: &str, is_unwanted: impl Fn(&Problem) -> bool) -> Vec<Problem> {
        eventually(what, || {
            let problems = self.ask_doctor();
            let unwanted = describe(problems.iter().filter(|it| is_unwanted(it)));
            require(unwanted.is_empty(), unwanted).map(|()| problems)
        })
    }

    fn ask_doctor(&mut self) -> Vec<Problem> {
        let (_, mut report) = doctor(self.fixture.cluster().cli(), &["--timeout", "10"]);
        let mut problems: Vec<Problem> = serde_json::from_value(report["problems"].take()).unwrap();
        // The data directories are on the disk of the test machine, which others fill too.
        problems.retain(|problem| !problem.code.starts_with("disk-"));
        problems
    }

    fn terminate(&mut self, failure: Failure, id: &str) {
        let cluster = self.fixture.cluster();
        assert!(!cluster.has_exited(id), "{id} has exited by itself");
        cluster.signal(id, "-TERM");
        wait_for(&format!("SIGTERM to end {id}"), EXIT_TIMEOUT, || {
            cluster.has_exited(id).then_some(())
        });
        self.note(failure, &format!("SIGTERM has ended {id}"));
    }

    fn start_stopped_nodes(&mut self) {
        let cluster = self.fixture.cluster();
        let stopped: Vec<_> = ALL.into_iter().filter(|id| cluster.has_exited(id)).collect();
        stopped.iter().for_each(|id| self.fixture.launch(id));
        self.fixture.cluster().open_all(&stopped);
    }

    fn start_load(&mut self, nodes: &[&str]) -> Workers<()> {
        load::start(self.fixture.cluster(), &self.keys, nodes)
    }

    fn note(&self, failure: Failure, event: &str) {
        let seconds = self.began.elapsed().as_secs();
        eprintln!("[{seconds:3} s] {} {}: {event}", self.row.name, failure.heading());
    }
}

fn is_reported(symptom: &Symptom, problems: &[Problem], running: &[&str]) -> bool {
    let fits = |it: &Problem| it.code == symptom.code && it.message.contains(symptom.words);
    let is_on = |id: &&str| problems.iter().any(|it| fits(it) && it.subject.starts_with(id));
    if symptom.is_on_each_node { running.iter().all(is_on) } else { problems.iter().any(fits) }
}

fn describe<'a>(problems: impl Iterator<Item = &'a Problem>) -> String {
    problems.flat_map(|problem| ["\n    ", &problem.code, ": ", &problem.message]).collect()
}
