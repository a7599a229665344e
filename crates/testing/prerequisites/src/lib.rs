//! Lets a test skip itself if the machine lacks a *prerequisite*, such as root or a program.
//!
//! Each function returns whether the test can go on. If not, it has printed a line that begins with
//! `!!`. So `cargo test` passes with only Rust and gcc, and says what it has left out.
//!
//! A run that has installed the tools must not pass without them. So a missing prerequisite fails
//! the test if root runs it under nextest, as `scripts/test` does, or with `CONCLAVE_REQUIRE_TOOLS=1`.

use std::io::{self, Write};
use std::process::Command;
use std::{env, thread};

use rustix::process::geteuid;

/// Set this variable to 1 to skip the tests that need root.
const NO_FAULTS_VARIABLE: &str = "CONCLAVE_NO_FAULTS";
/// Set this variable to 1 to fail the tests that lack a prerequisite.
const REQUIRE_VARIABLE: &str = "CONCLAVE_REQUIRE_TOOLS";

/// Returns `is_present`, and reports the skipped test if `prerequisite` is missing.
///
/// # Panics
/// If it is missing in a run that requires all tools.
pub fn has(prerequisite: &str, is_present: bool) -> bool {
    if !is_present {
        let is_required = is_set(REQUIRE_VARIABLE) || (geteuid().is_root() && is_set("NEXTEST"));
        assert!(!is_required, "this test needs {prerequisite}; see docs/testing.md");
        report_skip(prerequisite);
    }
    is_present
}

/// Whether all these programs are on the `PATH`.
pub fn has_programs(programs: &[&str]) -> bool {
    let path = env::var_os("PATH").unwrap_or_default();
    let is_found = |name: &str| env::split_paths(&path).any(|dir| dir.join(name).is_file());
    let missing: Vec<_> = programs.iter().copied().filter(|name| !is_found(name)).collect();
    has(&missing.join(", "), missing.is_empty())
}

/// Whether the test may mount disks, enter namespaces and read the memory of other processes.
pub fn has_root() -> bool {
    if is_set(NO_FAULTS_VARIABLE) {
        report_skip("root");
        return false;
    }
    // Root in a container may lack the right to mount.
    has("root", geteuid().is_root() && succeeds("unshare", &["--mount", "--net", "true"]))
}

/// Whether Python can install packages into a virtual environment.
pub fn has_python() -> bool {
    let probe = "import sys, venv, ensurepip; sys.exit(sys.version_info < (3, 11))";
    has("Python 3.11 with venv", succeeds("python3", &["-c", probe]))
}

/// Whether `program` exists, and exits with 0.
pub fn succeeds(program: &str, arguments: &[&str]) -> bool {
    Command::new(program).args(arguments).output().is_ok_and(|output| output.status.success())
}

/// Reports that the running test, or a part of it, is left out for lack of `prerequisite`.
pub fn report_skip(prerequisite: &str) {
    let thread = thread::current();
    let line = format!("!! Skipped, needs {prerequisite}: {}\n", thread.name().unwrap_or_default());
    // `cargo test` would hide the output of `eprintln!`, because the test passes.
    let _ = io::stderr().write_all(line.as_bytes());
}

fn is_set(variable: &str) -> bool {
    env::var_os(variable).is_some_and(|value| value == "1")
}
