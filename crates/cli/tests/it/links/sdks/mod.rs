//! `scripts/checks/aws-links`: real AWS clients use two linked domains, while the link is cut.

use std::path::Path;
use std::process::Command;

use conclave_prerequisites::has_python;

use crate::harness::machine::Machine;
use crate::harness::{binary, faults};

#[test]
#[ignore = "long: third-party programs"]
fn sdks_decrypt_in_both_domains_across_cuts() {
    run_lanes(&["short"]);
}

#[test]
#[ignore = "long: third-party programs"]
fn sdks_and_terraform_meet_a_cut_at_each_step_of_every_operation() {
    run_lanes(&[]);
}

fn run_lanes(lanes: &[&str]) {
    if !faults::ready() || !has_python() {
        return;
    }
    // All lanes together run six pairs of domains.
    let _alone = lanes.is_empty().then(Machine::reserve);
    let script = Path::new(env!("CARGO_MANIFEST_DIR")).join("../../scripts/checks/aws-links");
    let output = Command::new(script).args(lanes).env("CONCLAVE_BIN", binary()).output().unwrap();
    println!("{}", String::from_utf8_lossy(&output.stdout));
    assert!(output.status.success(), "{}", String::from_utf8_lossy(&output.stderr));
}
