//! Chooses the seeds of a *search*, a test that runs one random history for each seed.
//!
//! | variables | seeds |
//! |---|---|
//! | none | the search's fixed seeds |
//! | `CONCLAVE_FIRST_SEED=N CONCLAVE_SEARCH_SECS=S` | N, N + 1, …, until S seconds are over |
//! | `CONCLAVE_SEED=N` | only N |
//!
//! A seed that has begun runs to its end, so a search can exceed its time by the length of a seed.
//! [`Levels`] gives each seed its feature level.

mod levels;

use std::time::{Duration, Instant};

use parking_lot::Mutex;

pub use self::levels::Levels;

/// Searches derive other numbers from a seed by shifts and products, which must not overflow.
const SEED_MAX: u64 = 1 << 40;
/// The fixed seeds are known to reach every case. As many fresh seeds may miss one by chance, but
/// not this many times more.
const COVERAGE_FACTOR: usize = 10;

/// The seeds of one search. Threads can share it, and each seed is handed out once.
pub struct Seeds {
    mode: Mode,
    fixed: Vec<u64>,
    taken: Mutex<usize>,
}

enum Mode {
    Fixed,
    Fresh { first: u64, deadline: Instant },
    Single(u64),
}

impl Seeds {
    /// Reads the variables, and starts the time.
    ///
    /// # Panics
    /// If a variable is malformed, or the combination is not in the table.
    pub fn from_env(fixed: impl IntoIterator<Item = u64>) -> Self {
        Self::from_variables(fixed, |name| std::env::var(name).ok())
    }

    fn from_variables(
        fixed: impl IntoIterator<Item = u64>,
        variable: impl Fn(&str) -> Option<String>,
    ) -> Self {
        let number = |name| {
            variable(name).map(|text| match text.parse() {
                Ok(number) if number <= SEED_MAX => number,
                _ => panic!("{name} must be a number from 0 to {SEED_MAX}, not {text:?}"),
            })
        };
        let names = ["CONCLAVE_SEED", "CONCLAVE_FIRST_SEED", "CONCLAVE_SEARCH_SECS"];
        let mode = match names.map(number) {
            [None, None, None] => Mode::Fixed,
            [None, Some(first), Some(secs)] => {
                Mode::Fresh { first, deadline: Instant::now() + Duration::from_secs(secs) }
            }
            [Some(seed), None, None] => Mode::Single(seed),
            _ => panic!(
                "set either CONCLAVE_SEED, or both CONCLAVE_FIRST_SEED and CONCLAVE_SEARCH_SECS"
            ),
        };
        Self { mode, fixed: fixed.into_iter().collect(), taken: Mutex::new(0) }
    }

    /// The seeds that nobody has taken yet. There is at least one in all, however short the time.
    pub fn iter(&self) -> impl Iterator<Item = u64> {
        std::iter::from_fn(|| {
            let mut taken = self.taken.lock();
            let seed = match self.mode {
                Mode::Fixed => *self.fixed.get(*taken)?,
                Mode::Fresh { first, deadline } if *taken == 0 || Instant::now() < deadline => {
                    first + *taken as u64
                }
                Mode::Single(seed) if *taken == 0 => seed,
                Mode::Fresh { .. } | Mode::Single(_) => return None,
            };
            *taken += 1;
            Some(seed)
        })
    }

    /// Whether these are the fixed seeds.
    pub fn is_fixed(&self) -> bool {
        matches!(self.mode, Mode::Fixed)
    }

    /// Whether `CONCLAVE_SEED` repeats one seed.
    pub fn is_single(&self) -> bool {
        matches!(self.mode, Mode::Single(_))
    }

    /// Whether so many seeds have run that the search must have reached each of its cases.
    pub fn expects_coverage(&self) -> bool {
        self.is_fixed() || *self.taken.lock() >= COVERAGE_FACTOR * self.fixed.len()
    }

    fn summary(&self) -> Option<String> {
        let Mode::Fresh { first, .. } = self.mode else { return None };
        let count = *self.taken.lock();
        let last = first + count.checked_sub(1)? as u64;
        let note = if self.expects_coverage() { "" } else { ", too few to check the coverage" };
        Some(format!("searched the seeds {first} to {last} ({count} seeds{note})"))
    }
}

/// Prints the range of fresh seeds, also after a failure.
impl Drop for Seeds {
    #[expect(clippy::print_stdout, reason = "the output of a test")]
    fn drop(&mut self) {
        if let Some(summary) = self.summary() {
            println!("{summary}");
        }
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    fn seeds(variables: &[(&str, &str)]) -> Seeds {
        Seeds::from_variables([0, 77], |name| {
            let found = variables.iter().find(|(it, _)| name == format!("CONCLAVE_{it}"));
            found.map(|(_, value)| (*value).to_owned())
        })
    }

    #[test]
    fn the_fixed_seeds_are_the_default_and_one_seed_can_be_repeated() {
        let fixed = seeds(&[]);
        assert_eq!(Vec::from_iter(fixed.iter()), [0, 77]);
        assert!(fixed.expects_coverage());
        let single = seeds(&[("SEED", "5")]);
        assert_eq!(Vec::from_iter(single.iter()), [5]);
        assert!(!single.expects_coverage());
    }

    #[test]
    fn fresh_seeds_count_up_until_the_time_is_over() {
        let long = seeds(&[("FIRST_SEED", "40"), ("SEARCH_SECS", "3600")]);
        assert!(long.iter().take(4).chain(long.iter().take(16)).eq(40..60));
        assert_eq!(long.summary().unwrap(), "searched the seeds 40 to 59 (20 seeds)");
        let over = seeds(&[("FIRST_SEED", "40"), ("SEARCH_SECS", "0")]);
        assert_eq!(Vec::from_iter(over.iter()), [40]);
        assert!(!over.expects_coverage());
    }

    #[test]
    #[should_panic(expected = "or both")]
    fn a_time_limit_without_a_first_seed_is_refused() {
        seeds(&[("SEARCH_SECS", "60")]);
    }
}
