//! Runs `scripts/quickstart` from the README with the binary under test, skipping the build.

use std::path::Path;
use std::process::Command;

#[test]
fn the_quickstart_runs_to_its_end() {
    let script = Path::new(env!("CARGO_MANIFEST_DIR")).join("../../scripts/quickstart");
    let output =
        Command::new(script).env("CONCLAVE_BIN", crate::harness::binary()).output().unwrap();
    let stdout = String::from_utf8_lossy(&output.stdout);
    println!("{stdout}");
    let complained = String::from_utf8_lossy(&output.stderr);
    assert!(output.status.success(), "{}: {complained}", output.status);
    for step in 1..=7 {
        assert!(stdout.contains(&format!("\n{step}. ")), "no step {step}");
    }
    let last = stdout.trim_end().lines().next_back().unwrap();
    assert!(last.starts_with("Done. ") && last.contains("its whole region"), "{last}");
}
