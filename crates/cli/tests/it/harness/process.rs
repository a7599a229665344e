//! Runs commands, waits for conditions, and reads test settings from the environment.

use std::collections::BTreeMap;
use std::ffi::OsString;
use std::io::Write;
use std::process::{Command, Output, Stdio};
use std::time::{Duration, Instant};

use serde_json::Value;

/// The binary under test. `scripts/soak` names a release build in `CONCLAVE_BIN`.
pub fn binary() -> OsString {
    std::env::var_os("CONCLAVE_BIN").unwrap_or_else(|| env!("CARGO_BIN_EXE_conclave").into())
}

pub fn conclave() -> Command {
    Command::new(binary())
}

/// The binary of a node with the environment `env`. `CONCLAVE_BIN` there selects another version.
pub fn conclave_in(env: &BTreeMap<String, String>) -> Command {
    env.get("CONCLAVE_BIN").map_or_else(conclave, Command::new)
}

/// Runs a command that must succeed, and returns stdout.
pub fn run(command: &mut Command) -> Vec<u8> {
    let output = command.output().unwrap();
    assert!(
        output.status.success(),
        "{command:?} failed with {}: {}",
        output.status,
        String::from_utf8_lossy(&output.stderr)
    );
    output.stdout
}

/// Runs a command with `input` on stdin.
pub fn run_with_input(command: &mut Command, input: &[u8]) -> Output {
    let mut child = command
        .stdin(Stdio::piped())
        .stdout(Stdio::piped())
        .stderr(Stdio::piped())
        .spawn()
        .unwrap();
    // The command may exit before reading all input. The exit status reports the reason.
    let _ = child.stdin.take().unwrap().write_all(input);
    child.wait_with_output().unwrap()
}

/// Runs a command and parses stdout as JSON. A failure returns stderr.
pub fn json(command: &mut Command) -> Result<Value, String> {
    let output = command.output().unwrap();
    if !output.status.success() {
        return Err(String::from_utf8_lossy(&output.stderr).into_owned());
    }
    serde_json::from_slice(&output.stdout).map_err(|error| error.to_string())
}

/// The output of `conclave status`, with or without a quorum. Returns `None` if no node responds.
pub fn status_by(command: &mut Command) -> Option<Value> {
    let output = command.args(["--timeout", "3", "--output", "json", "status"]).output().unwrap();
    serde_json::from_slice(&output.stdout).ok()
}

/// Polls `condition` for a value. Panics after `limit`.
pub fn wait_for<T>(what: &str, limit: Duration, mut condition: impl FnMut() -> Option<T>) -> T {
    let began = Instant::now();
    loop {
        if let Some(value) = condition() {
            return value;
        }
        assert!(began.elapsed() < limit, "waited {limit:?} for {what}");
        // Most conditions start a process, so a long wait with short pauses would occupy a core. A
        // soak run measures times, and keeps the short pause.
        let pause_ms = if is_soak_run() { 0 } else { began.elapsed().as_millis() as u64 / 5 };
        std::thread::sleep(Duration::from_millis(pause_ms.clamp(50, 400)));
    }
}

/// Whether `scripts/soak` runs the test, with a release build on an idle machine. Measurements are
/// always printed, but only a soak run asserts the promised limits.
pub fn is_soak_run() -> bool {
    std::env::var_os("CONCLAVE_SOAK").is_some()
}

/// Reads a count from the environment, so a test can have a short and a long size.
pub fn count_from(name: &str, default: usize) -> usize {
    std::env::var(name).map_or(default, |text| text.parse().expect("a whole number"))
}
