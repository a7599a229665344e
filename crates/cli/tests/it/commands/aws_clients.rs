//! `scripts/aws-clients`: real AWS clients against a cluster, with the binary that is under test. The AWS
//! SDK for Rust takes part only in `scripts/soak`, because its build takes minutes.

use std::path::Path;
use std::process::Command;

use conclave_prerequisites::{has_programs, has_python, report_skip};

use crate::harness::is_soak_run;

#[test]
#[ignore = "long: third-party programs"]
fn aws_clients_find_what_they_know() {
    if !has_python() || !has_programs(&["node", "npm"]) {
        return;
    }
    let script = Path::new(env!("CARGO_MANIFEST_DIR")).join("../../scripts/aws-clients");
    let with_rust = if is_soak_run() { "yes" } else { "no" };
    let output = Command::new(script)
        .env("CONCLAVE_BIN", crate::harness::binary())
        .env("CONCLAVE_AWS_RUST", with_rust)
        .output()
        .unwrap();
    let stdout = String::from_utf8_lossy(&output.stdout);
    println!("{stdout}");
    let complained = String::from_utf8_lossy(&output.stderr);
    assert!(output.status.success(), "{}: {complained}", output.status);
    let last = stdout.trim_end().lines().next_back().unwrap();
    if let Some(skipped) = last.strip_prefix("!! SKIPPED, NOT TESTED: ") {
        report_skip(&format!("a package registry for {}", skipped.trim_end_matches('.')));
    } else {
        assert!(last.starts_with("Done. "), "{last}");
    }
}
