//! Signals to `conclave dev --exec`.

use std::fs;
use std::os::unix::process::CommandExt;
use std::path::Path;

use rustix::process::{Pid, Signal, kill_process_group};

use super::{Dev, dev, node_processes, start};
use crate::harness::{LONG, wait_for};

/// Runs `script` in `root`, and waits until the script has written process ids to the file `pids`.
fn start_script(root: &Path, script: &str) -> (Dev, Vec<String>) {
    let mut command = dev(&root.join("cluster"), 1);
    command.args(["--agent", "0", "--exec", script]).current_dir(root).process_group(0);
    let dev = start(command);
    let pids = wait_for("the script", LONG, || {
        fs::read_to_string(root.join("pids")).ok().filter(|text| text.ends_with('\n'))
    });
    (dev, pids.split_whitespace().map(str::to_owned).collect())
}

fn is_gone(pid: &str) -> bool {
    !Path::new("/proc").join(pid).exists()
}

fn assert_nothing_is_left(root: &Path, pids: &[String]) {
    assert!(pids.iter().all(|pid| is_gone(pid)), "{pids:?}");
    assert_eq!(node_processes(root), Vec::<u32>::new());
}

#[test]
fn sigterm_ends_the_command_with_its_children_and_orphans() {
    let root = tempfile::tempdir().unwrap();
    let script = "orphan=$(setsid sleep 100 >/dev/null & echo $!)
        sleep 100 & echo $$ $! $orphan >pids; wait";
    let (mut dev, pids) = start_script(root.path(), script);
    assert_eq!(dev.end_by("-TERM").code(), Some(143));
    assert_nothing_is_left(root.path(), &pids);
}

#[test]
fn the_command_cleans_up_while_the_cluster_serves_and_its_exit_code_is_passed_on() {
    let root = tempfile::tempdir().unwrap();
    let script = "trap 'kill $!; conclave key create >/dev/null && exit 9' TERM
        sleep 100 & echo $$ $! >pids; wait";
    let (mut dev, pids) = start_script(root.path(), script);
    assert_eq!(dev.end_by("-TERM").code(), Some(9));
    assert_nothing_is_left(root.path(), &pids);
}

#[test]
fn ctrl_c_also_ends_a_process_that_ignores_signals() {
    let root = tempfile::tempdir().unwrap();
    let script = "sh -c 'trap \"\" INT TERM HUP; echo $PPID $$ >pids; exec sleep 100' & wait";
    let (mut dev, pids) = start_script(root.path(), script);
    // A terminal signals the whole group.
    kill_process_group(Pid::from_child(&dev.0), Signal::INT).unwrap();
    assert_eq!(dev.0.wait().unwrap().code(), Some(130));
    assert_nothing_is_left(root.path(), &pids);
}

#[test]
fn an_orphan_of_the_command_does_not_stay_as_a_zombie() {
    let root = tempfile::tempdir().unwrap();
    let (mut dev, pids) = start_script(root.path(), "(sleep 0.2 & echo $! >pids); exec sleep 100");
    wait_for("the orphan to be reaped", LONG, || is_gone(&pids[0]).then_some(()));
    assert_eq!(dev.end_by("-INT").code(), Some(130));
}

#[test]
fn without_an_agent_the_exit_codes_are_those_of_the_release() {
    let root = tempfile::tempdir().unwrap();
    let mut stopped = dev(&root.path().join("a"), 1);
    stopped.args(["--exec", "exec sleep 100"]);
    assert_eq!(start(stopped).end_by("-TERM").code(), Some(0));
    let killed = dev(&root.path().join("b"), 1).args(["--exec", "kill -9 $$"]).output().unwrap();
    assert_eq!(killed.status.code(), Some(1));
}
