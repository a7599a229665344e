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
    assert!(stdout.contains("\nDone. The leader was lost with its whole region"));
    assert_eq!(stdout.matches("entries, all as they were committed").count(), 2);
    assert!(stdout.lines().count() <= 24 && complained.is_empty(), "{complained}");
    let mut runs = stdout.split(|c: char| !c.is_ascii_hexdigit());
    assert_eq!(runs.find(|run| run.len() >= 12), None, "a hash");
}
