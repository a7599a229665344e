//! A row of the table, its cells, and what its fixture must do.

use crate::harness::Cluster;
use crate::harness::faults::mount::Mount;

/// A kind of neighbour. All texts are Markdown for the manual.
pub struct Row {
    pub name: &'static str,
    /// What waits while the neighbour is down.
    pub impact: &'static str,
    /// The longest pause of a loop that uses the neighbour, under the fixture's settings.
    pub slowest_loop_secs: u64,
    pub start: fn() -> Box<dyn Fixture>,
    pub hangs: Cell,
    pub fails: Cell,
    pub full: Cell,
    pub empty: Cell,
}

/// A column.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum Failure {
    Hangs,
    Fails,
    Full,
    Empty,
}

pub enum Cell {
    Tested(Expectation),
    /// With the reason.
    Impossible(&'static str),
}

pub struct Expectation {
    /// `doctor` must report all of them.
    pub symptoms: &'static [Symptom],
    /// Whether Decrypt and DisableKey must keep working.
    pub keeps_serving: bool,
    /// How and why the cell differs from the rule. Its fixture asserts what this text says.
    pub exception: Option<&'static str>,
}

/// A problem in the report of `doctor`.
#[derive(Debug)]
pub struct Symptom {
    pub code: &'static str,
    /// The part of the message that names the neighbour.
    pub words: &'static str,
    /// False if only the leader uses the neighbour.
    pub is_on_each_node: bool,
}

/// A cluster with a neighbour that can fail. The methods are in the order of their calls.
pub trait Fixture {
    fn cluster(&mut self) -> &mut Cluster;

    /// Runs before the load begins, and so may restart nodes.
    fn prepare(&mut self, _failure: Failure) {}

    /// Lets the neighbour fail for all nodes, and gives them work that needs it.
    fn inject(&mut self, failure: Failure);

    /// Runs every few seconds during the failure.
    fn sustain(&mut self, _failure: Failure) {}

    /// Asserts, without `doctor`, that the failure has had its effect.
    fn assert_effect(&mut self, failure: Failure);

    /// Repairs the neighbour, and leaves the nodes alone.
    fn repair(&mut self, failure: Failure);

    /// Waits until the `running` nodes have done the work that the failure has held up.
    fn wait_caught_up(&mut self, failure: Failure, running: &[&str]);

    /// Starts a stopped node.
    fn launch(&mut self, id: &str) {
        self.cluster().launch(id, &[]);
    }
}

impl Row {
    pub fn cell(&self, failure: Failure) -> &Cell {
        match failure {
            Failure::Hangs => &self.hangs,
            Failure::Fails => &self.fails,
            Failure::Full => &self.full,
            Failure::Empty => &self.empty,
        }
    }
}

impl Failure {
    pub const ALL: [Self; 4] = [Self::Hangs, Self::Fails, Self::Full, Self::Empty];

    /// The columns in `CONCLAVE_FAILURES`, or all.
    pub fn selected() -> Vec<Self> {
        let Ok(names) = std::env::var("CONCLAVE_FAILURES") else { return Self::ALL.to_vec() };
        let parse = |name| {
            let found = Self::ALL.into_iter().find(|it| format!("{it:?}").to_lowercase() == name);
            found.expect("CONCLAVE_FAILURES is a list of hangs, fails, full and empty")
        };
        names.split(',').map(parse).collect()
    }

    pub fn heading(self) -> &'static str {
        match self {
            Self::Hangs => "hangs",
            Self::Fails => "fails",
            Self::Full => "fills up",
            Self::Empty => "returns empty",
        }
    }

    pub fn inject_into(self, mount: &mut Mount) {
        match self {
            Self::Hangs => mount.hang(),
            Self::Fails => mount.fail(),
            Self::Full => mount.fill(),
            Self::Empty => mount.unmount(),
        }
    }
}

impl Cell {
    /// A cell that follows the rule.
    pub const fn reports(symptoms: &'static [Symptom]) -> Self {
        assert!(!symptoms.is_empty());
        Self::Tested(Expectation { symptoms, keeps_serving: true, exception: None })
    }

    /// The nodes keep serving, but another part of the rule does not hold.
    pub const fn differs(symptoms: &'static [Symptom], reason: &'static str) -> Self {
        Self::Tested(Expectation { symptoms, keeps_serving: true, exception: Some(reason) })
    }

    pub const fn stops_service(symptoms: &'static [Symptom], reason: &'static str) -> Self {
        Self::Tested(Expectation { symptoms, keeps_serving: false, exception: Some(reason) })
    }
}

pub const fn on_each_node(code: &'static str, words: &'static str) -> Symptom {
    Symptom { code, words, is_on_each_node: true }
}

pub const fn on_any_node(code: &'static str, words: &'static str) -> Symptom {
    Symptom { code, words, is_on_each_node: false }
}
