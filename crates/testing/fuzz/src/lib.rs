//! Fuzz targets for every parser of untrusted bytes: messages, files, exports, shares,
//! configuration, certificates and addresses.
//!
//! For any input, a target must return without a panic and within the memory limit of [`check`]. If
//! the format has an encoder, parsed values must survive a round trip. Fuzzing starts from
//! [`Target::seeds`]: valid inputs, and past failures from `regressions/TARGET/`.
//! `tests/it/smoke.rs` runs every target deterministically for a second or two, and `scripts/fuzz`
//! runs libFuzzer for a chosen time.
//!
//! Not covered: protocols that span several calls, and database files (sled).

#![expect(clippy::disallowed_methods, reason = "tests look at secrets")]

use std::path::PathBuf;

use peak_alloc::PeakAlloc;

mod fixture;
mod input;
pub mod mutate;
mod targets;

pub use targets::TARGETS;

#[global_allocator]
static ALLOCATED: PeakAlloc = PeakAlloc;

/// A fuzz target: a parser, or several parsers selected by the first byte of the input.
pub struct Target {
    /// The name of the target and of its corpus directory.
    pub name: &'static str,
    /// Parses the input and asserts the invariants. Returns whether the input was accepted.
    pub run: fn(&[u8]) -> bool,
    /// Generates valid inputs. `run` must accept them all, or the target would not get past the
    /// first check.
    pub valid: fn() -> Vec<Vec<u8>>,
    /// The number of inputs in the smoke test: a second or two in a debug build.
    pub smoke_cases: u32,
}

impl Target {
    /// The starting points for mutation: valid inputs and past failures.
    ///
    /// # Panics
    /// If a file in `regressions` cannot be read.
    pub fn seeds(&self) -> Vec<Vec<u8>> {
        let mut seeds = (self.valid)();
        seeds.push(Vec::new());
        let dir = PathBuf::from(env!("CARGO_MANIFEST_DIR")).join("regressions").join(self.name);
        let files = dir.read_dir().into_iter().flatten();
        let mut paths: Vec<PathBuf> =
            files.map(|file| file.expect("a directory that is there can be read").path()).collect();
        paths.sort();
        seeds.extend(paths.iter().map(|path| std::fs::read(path).expect("a seed can be read")));
        seeds
    }
}

/// Memory allowed for any input, in bytes: covers fixed-size tables and error messages.
const MEMORY_BASE: usize = 4 << 20;
/// Additional memory allowed per input byte. An empty message in a list takes two bytes on the wire
/// and up to about 200 in memory, and a growing list doubles its capacity.
const MEMORY_PER_BYTE: usize = 512;

/// Runs `target` on `input` and returns whether the input was accepted.
///
/// # Panics
/// If the target panics or exceeds the memory limit.
pub fn check(target: &Target, input: &[u8]) -> bool {
    ALLOCATED.reset_peak_usage();
    let before = ALLOCATED.current_usage();
    let accepted = (target.run)(input);
    let took = ALLOCATED.peak_usage().saturating_sub(before);
    let allowed = MEMORY_BASE + MEMORY_PER_BYTE * input.len();
    assert!(took <= allowed, "{} bytes of input took {took} bytes of memory", input.len());
    accepted
}
