//! At the limit of locked memory, secrets go to weaker pages and the process lives. A limit cannot
//! be raised again, so each test runs its body in a child process.

#![allow(clippy::unwrap_used, reason = "a test fails where this does")]

use std::env;
use std::process::Command;

use conclave_memory::{PageKind, ProcessHardening, SecretBytes, prepare, usage};
use rustix::process::{Resource, Rlimit, Uid, getrlimit, getuid, setrlimit};
use rustix::thread::set_thread_uid;

/// The limit of the child, in KiB.
const LIMIT_VARIABLE: &str = "CONCLAVE_TEST_MEMLOCK_KIB";
/// Set for the second process of a user.
const SECOND_VARIABLE: &str = "CONCLAVE_TEST_SECOND_PROCESS";

#[test]
fn secrets_beyond_the_limit_are_usable_and_counted() {
    let Some(limit) = apply_limit() else {
        for kib in [0, 4, 64, 100, 300] {
            run(child("secrets_beyond_the_limit_are_usable_and_counted", kib, &[]));
        }
        return;
    };
    leave_root(54_400 + limit as u32 / 1024);
    assert_eq!(prepare(PageKind::Secret) == PageKind::Heap, limit < 64 << 10);
    let secrets = fill_secrets();
    let full = usage();
    // `memfd_secret` and `mlock` may each have a budget of their own.
    assert!(full.mapped as u64 <= 2 * limit, "{full:?}");
    assert!(full.on_heap > 0 && full.on_heap_total == full.on_heap as u64, "{full:?}");
    drop(secrets);
    assert_eq!((usage().on_heap, usage().on_heap_total), (0, full.on_heap_total));
}

#[test]
fn a_process_falls_back_if_another_process_of_the_user_has_the_pages() {
    let name = "a_process_falls_back_if_another_process_of_the_user_has_the_pages";
    if apply_limit().is_none() {
        return run(child(name, 256, &[]));
    }
    let mut second = child(name, 256, &[]);
    second.env(SECOND_VARIABLE, "1");
    // The main thread keeps its user, and so can still reach the program.
    let fill = || {
        leave_root(54_399);
        assert_ne!(prepare(PageKind::Secret), PageKind::Heap);
        fill_secrets()
    };
    let _held = std::thread::spawn(fill).join().unwrap();
    if env::var_os(SECOND_VARIABLE).is_none() {
        run(second);
    }
}

#[test]
fn the_capability_in_a_user_namespace_does_not_lock_all_memory() {
    let Some(limit) = apply_limit() else {
        let unshare = ["unshare", "--user", "--map-root-user"];
        let probe = Command::new(unshare[0]).args(&unshare[1..]).arg("true").output();
        if probe.is_ok_and(|probe| probe.status.success()) {
            let name = "the_capability_in_a_user_namespace_does_not_lock_all_memory";
            run(child(name, 64, &unshare));
        }
        return;
    };
    let hardening = ProcessHardening::apply();
    assert_eq!((hardening.locked, hardening.lock_limit), (false, Some(limit)));
    assert_eq!(getrlimit(Resource::Memlock).current, Some(limit));
    fill_secrets();
}

/// Writes to 2 MiB of secrets in slots, and to a secret with a mapping of its own.
fn fill_secrets() -> Vec<SecretBytes> {
    let lengths = [4_096; 512].into_iter().chain([32, 200_000]);
    let mut secrets: Vec<_> = lengths.map(SecretBytes::zeroed).collect();
    secrets.iter_mut().for_each(|secret| secret.fill(7));
    secrets
}

/// In a child, lowers the limit and returns it in bytes.
fn apply_limit() -> Option<u64> {
    let bytes = env::var(LIMIT_VARIABLE).ok()?.parse::<u64>().unwrap() * 1024;
    setrlimit(Resource::Memlock, Rlimit { current: Some(bytes), maximum: Some(bytes) }).unwrap();
    Some(bytes)
}

/// Gives the calling thread an unused user, because no limit applies to root.
fn leave_root(user: u32) {
    if getuid().is_root() {
        set_thread_uid(Uid::from_raw(user)).unwrap();
    }
}

fn child(test: &str, limit_kib: u64, wrapper: &[&str]) -> Command {
    let mut command = Command::new("env");
    command.args(wrapper).arg(env::current_exe().unwrap());
    command.args(["--exact", &format!("limit::{test}")]).env(LIMIT_VARIABLE, limit_kib.to_string());
    command
}

fn run(mut command: Command) {
    let output = command.output().unwrap();
    let text = String::from_utf8_lossy(&output.stdout);
    assert!(text.contains("1 passed"), "{command:?}: {}\n{text}", output.status);
}
