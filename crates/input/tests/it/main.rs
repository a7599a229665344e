//! The reader, with inputs as people save, paste and type them.

#![expect(clippy::unwrap_used, reason = "a failed step fails the test")]

mod folders;
mod limits;
mod saved_forms;
mod tokens;

use proptest::test_runner::{Config, RngSeed};

/// The same cases in every run.
fn seeded() -> Config {
    Config { rng_seed: RngSeed::Fixed(1), failure_persistence: None, ..Config::default() }
}
