//! An exhaustive, breadth-first search over the states of a protocol.
//!
//! A *model* describes the nodes, the network and the operators around the product's own rules. The
//! models are this crate's tests. Each runs with small bounds by default, and with its full bounds
//! if `CONCLAVE_FULL_BOUNDS` is set.

use std::collections::HashSet;
use std::fmt::{self, Debug, Display};
use std::hash::{BuildHasherDefault, Hash, Hasher};
use std::time::{Duration, Instant};

use siphasher::sip128::{Hasher128, SipHasher13};

/// A protocol with its surroundings, within bounds.
pub trait Model {
    /// Everything that decides what can happen next.
    type State: Clone + Hash;
    /// One line of a trace.
    type Step: Debug;

    /// The states in which the search begins.
    fn first_states(&self) -> Vec<Self::State>;

    /// Passes each possible step to `emit`, with the state after it. Must be deterministic.
    fn steps(&self, state: &Self::State, emit: &mut dyn FnMut(Self::Step, Self::State));

    /// Checks the invariants, once for each state.
    ///
    /// # Errors
    /// The invariant that `state` breaks.
    fn check(&self, state: &Self::State) -> Result<(), String>;

    /// Hashes what tells `state` from other states. A model can leave out the names of
    /// interchangeable nodes, so that the search visits only one of several symmetric states.
    fn identify(&self, state: &Self::State, mut hasher: &mut dyn Hasher) {
        state.hash(&mut hasher);
    }
}

/// The result of a search.
#[derive(Debug)]
pub struct Report {
    /// The number of distinct states that were checked.
    pub states: usize,
    /// The number of steps to the most distant of them.
    pub depth: usize,
    /// The elapsed time.
    pub time: Duration,
    /// The first broken invariant. The search stops there.
    pub counterexample: Option<Counterexample>,
}

/// A shortest way to break an invariant.
#[derive(Debug)]
pub struct Counterexample {
    /// The error of [`Model::check`].
    pub violation: String,
    /// The steps from a first state.
    pub trace: Vec<String>,
}

/// Whether the models run with their full bounds, which takes minutes in an optimized build.
pub fn has_full_bounds() -> bool {
    std::env::var_os("CONCLAVE_FULL_BOUNDS").is_some()
}

/// Visits every state of `model`, nearest first.
///
/// The search keeps only a 128-bit hash of a visited state. Among a billion states, the chance that
/// a collision hides one is below 10⁻²⁰.
pub fn search<M: Model>(model: &M) -> Report {
    let began = Instant::now();
    let mut visited = Visited::default();
    let mut frontier = Vec::new();
    let mut found = None;
    for (choice, state) in model.first_states().into_iter().enumerate() {
        visited.visit(model, state, Origin::new(None, choice), &mut frontier, &mut found);
    }
    let mut depth = 0;
    while found.is_none() {
        let mut next = Vec::new();
        for (number, state) in frontier {
            let mut choice = 0;
            model.steps(&state, &mut |_, after| {
                let origin = Origin::new(Some(number), choice);
                visited.visit(model, after, origin, &mut next, &mut found);
                choice += 1;
            });
            if found.is_some() {
                break;
            }
        }
        if next.is_empty() {
            break;
        }
        frontier = next;
        depth += 1;
    }
    let counterexample = found.map(|(number, violation)| Counterexample {
        violation,
        trace: replay(model, &visited.choices_to(number)),
    });
    Report { states: visited.origins.len(), depth, time: began.elapsed(), counterexample }
}

impl Report {
    /// Prints the report under the name `bounds`.
    ///
    /// # Panics
    /// If the search has found a counterexample.
    #[track_caller]
    #[expect(clippy::print_stdout, reason = "the output of a test")]
    pub fn assert_holds(&self, bounds: impl Debug) {
        assert!(self.counterexample.is_none(), "{bounds:?}: {self}");
        println!("{bounds:?}: {self}");
    }

    /// Prints the counterexample.
    ///
    /// # Panics
    /// Unless the search has found a violation that contains the text `violation`.
    #[track_caller]
    #[expect(clippy::print_stdout, reason = "the output of a test")]
    pub fn assert_finds(&self, violation: &str) {
        let found = self.counterexample.as_ref();
        let is_found = found.is_some_and(|found| found.violation.contains(violation));
        assert!(is_found, "expected the violation {violation:?}: {self}");
        println!("{self}");
    }
}

impl Display for Report {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        let Self { states, depth, time, counterexample } = self;
        write!(f, "{states} states, {depth} steps deep, {:.1} s, ", time.as_secs_f64())?;
        let Some(Counterexample { violation, trace }) = counterexample else {
            return write!(f, "no counterexample");
        };
        write!(f, "COUNTEREXAMPLE: {violation}")?;
        trace.iter().zip(1..).try_for_each(|(step, number)| write!(f, "\n{number:4}. {step}"))
    }
}

/// The position of a state in the order of the visits.
type StateNumber = u32;

/// How the search first reached a state.
#[derive(Clone, Copy)]
struct Origin {
    /// [`Origin::NO_PARENT`] for a first state.
    parent: StateNumber,
    /// The position among the parent's steps, or among the first states.
    choice: u32,
}

impl Origin {
    const NO_PARENT: StateNumber = StateNumber::MAX;

    fn new(parent: Option<StateNumber>, choice: usize) -> Self {
        let choice = choice.try_into().expect("a state has fewer than 2^32 steps");
        Self { parent: parent.unwrap_or(Self::NO_PARENT), choice }
    }
}

#[derive(Default)]
struct Visited {
    hashes: HashSet<u128, BuildHasherDefault<LowBits>>,
    origins: Vec<Origin>,
    /// The bytes that identify the latest state. One call hashes them faster than many small ones.
    identity: Bytes,
}

impl Visited {
    /// Checks a state that is new, and adds it to `frontier`.
    fn visit<M: Model>(
        &mut self,
        model: &M,
        state: M::State,
        origin: Origin,
        frontier: &mut Vec<(StateNumber, M::State)>,
        found: &mut Option<(StateNumber, String)>,
    ) {
        self.identity.0.clear();
        model.identify(&state, &mut self.identity);
        let mut hasher = SipHasher13::new();
        hasher.write(&self.identity.0);
        if found.is_some() || !self.hashes.insert(hasher.finish128().as_u128()) {
            return;
        }
        let number = self.origins.len().try_into().expect("memory ends before 2^32 states");
        self.origins.push(origin);
        *found = model.check(&state).err().map(|violation| (number, violation));
        frontier.push((number, state));
    }

    fn choices_to(&self, mut number: StateNumber) -> Vec<u32> {
        let mut choices = Vec::new();
        while number != Origin::NO_PARENT {
            let origin = self.origins[number as usize];
            choices.push(origin.choice);
            number = origin.parent;
        }
        choices.reverse();
        choices
    }
}

/// Describes the steps that `choices` select. The first choice selects a first state.
fn replay<M: Model>(model: &M, choices: &[u32]) -> Vec<String> {
    let mut state = model.first_states().swap_remove(choices[0] as usize);
    let mut trace = Vec::new();
    for &wanted in &choices[1..] {
        let mut steps = Vec::new();
        model.steps(&state, &mut |step, after| steps.push((step, after)));
        let (step, after) = steps.swap_remove(wanted as usize);
        trace.push(format!("{step:?}"));
        state = after;
    }
    trace
}

/// Collects the bytes that a value hashes.
#[derive(Default)]
struct Bytes(Vec<u8>);

impl Hasher for Bytes {
    fn write(&mut self, bytes: &[u8]) {
        self.0.extend_from_slice(bytes);
    }

    fn finish(&self) -> u64 {
        SipHasher13::new().hash(&self.0).h1
    }
}

/// The hash of a key that is a hash already.
#[derive(Default)]
struct LowBits(u64);

impl Hasher for LowBits {
    fn write(&mut self, bytes: &[u8]) {
        self.0 = bytes.first_chunk().map_or(0, |low| u64::from_ne_bytes(*low));
    }

    fn finish(&self) -> u64 {
        self.0
    }
}
