//! Runs a test with its own network, mounts and process ids. However the test ends, even by
//! SIGKILL, the kernel then ends all its processes and removes all its mounts.

use std::path::Path;
use std::process::{Command, Stdio};
use std::{env, fs, thread};

use super::tool;

const INSIDE_VARIABLE: &str = "CONCLAVE_TEST_IN_NAMESPACES";

/// Returns whether this process has namespaces of its own. If not, runs the test in such a process.
pub fn enter_namespaces() -> bool {
    if env::var_os(INSIDE_VARIABLE).is_some() {
        release_disks_of_other_tests();
        tool("ip", &["link", "set", "lo", "up"]);
        // libfaketime names its shared memory after the process id, which is no longer unique.
        tool("mount", &["-t", "tmpfs", "tmpfs", "/dev/shm"]);
        return true;
    }
    let scratch = tempfile::tempdir().unwrap();
    let output = Command::new("setpriv")
        .args(["--pdeathsig", "KILL", "unshare", "--net", "--mount", "--pid"])
        .args(["--mount-proc", "--kill-child"])
        .arg(env::current_exe().unwrap())
        .args(["--exact", thread::current().name().unwrap(), "--nocapture", "--include-ignored"])
        .env(INSIDE_VARIABLE, "1")
        .env("TMPDIR", scratch.path())
        .env("AWS_EC2_METADATA_DISABLED", "true")
        .stderr(Stdio::inherit())
        .output()
        .unwrap();
    let report = String::from_utf8_lossy(&output.stdout);
    assert!(output.status.success() && report.contains("1 passed"), "{report}");
    false
}

/// A new namespace has a private copy of each mount, which would keep the failed disk of another
/// test alive when that test mounts it anew.
fn release_disks_of_other_tests() {
    let mounts = fs::read_to_string("/proc/self/mounts").unwrap();
    for point in mounts.lines().filter_map(|line| line.split(' ').nth(1)) {
        if point.contains("/conclave-test-") && Path::new(point).ends_with("disk") {
            // The other test may have removed the directory meanwhile.
            let _ = Command::new("umount").args(["--lazy", point]).output();
        }
    }
}
