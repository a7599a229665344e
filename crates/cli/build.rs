//! Tells the program from which commit it is built, and sets the size of its stack on Windows.
//!
//! The variable `CONCLAVE_COMMIT` has precedence, for builds from an archive; an empty value means
//! unknown. Otherwise git names the commit, with the suffix `-dirty` if the sources differ from it.

use std::path::Path;
use std::process::Command;

/// The files that the program is built from, relative to the workspace.
const SOURCES: [&str; 4] = ["Cargo.toml", "Cargo.lock", "crates", "proto"];
/// The digits of an abbreviated commit id. Fixed, so that every clone builds the same program.
const COMMIT_DIGITS: usize = 10;
const DIRTY: &str = "-dirty";

fn main() -> Result<(), String> {
    println!("cargo::rerun-if-env-changed=CONCLAVE_COMMIT");
    let commit = match std::env::var_os("CONCLAVE_COMMIT") {
        Some(given) => parse_given(&given.to_string_lossy())?,
        None => commit_of(Path::new("../..")).unwrap_or_default(),
    };
    let version = env!("CARGO_PKG_VERSION");
    println!("cargo::rustc-env=CONCLAVE_BUILD_COMMIT={commit}");
    match commit.as_str() {
        "" => println!("cargo::rustc-env=CONCLAVE_BUILD_VERSION={version}"),
        commit => println!("cargo::rustc-env=CONCLAVE_BUILD_VERSION={version} ({commit})"),
    }
    enlarge_windows_stack();
    Ok(())
}

/// Gives the main thread the 8 MiB that it has on Linux. The default of 1 MiB is too small for the
/// tree of commands.
fn enlarge_windows_stack() {
    const STACK_BYTES: usize = 8 << 20;
    if std::env::var_os("CARGO_CFG_WINDOWS").is_some() {
        let is_msvc = std::env::var("CARGO_CFG_TARGET_ENV").is_ok_and(|it| it == "msvc");
        let flag = if is_msvc { "/STACK:" } else { "-Wl,--stack," };
        println!("cargo::rustc-link-arg-bins={flag}{STACK_BYTES}");
    }
}

fn parse_given(given: &str) -> Result<String, String> {
    let given = given.trim();
    let id = given.strip_suffix(DIRTY).unwrap_or(given);
    if !id.bytes().all(|byte| byte.is_ascii_hexdigit()) || (id.is_empty() && id != given) {
        return Err(format!("CONCLAVE_COMMIT must be a commit id in hex digits, not {given}"));
    }
    let abbreviated = id.get(..COMMIT_DIGITS).unwrap_or(id).to_ascii_lowercase();
    Ok(format!("{abbreviated}{}", &given[id.len()..]))
}

/// `None` unless `workspace` is the root of a checkout. An archive that was unpacked inside another
/// repository must not take that repository's commit.
fn commit_of(workspace: &Path) -> Option<String> {
    let git = |arguments: &[&str]| {
        let mut command = Command::new("git");
        command.current_dir(workspace).arg("--no-optional-locks").args(arguments);
        let output = command.output().ok().filter(|output| output.status.success())?;
        Some(String::from_utf8(output.stdout).ok()?.trim().to_owned())
    };
    if !git(&["rev-parse", "--show-prefix"])?.is_empty() {
        return None;
    }
    // The log of HEAD grows with each commit and each checkout.
    let head = git(&["rev-parse", "--git-path", "HEAD", "--git-path", "logs/HEAD"])?;
    for path in head.lines().chain(SOURCES).map(|path| workspace.join(path)) {
        // Cargo would take a missing file for a change at every build.
        if path.exists() {
            println!("cargo::rerun-if-changed={}", path.display());
        }
    }
    let id = git(&["rev-parse", "HEAD"])?;
    let changes =
        git(&[&["status", "--porcelain", "--untracked-files=no", "--"], &SOURCES[..]].concat())?;
    let suffix = if changes.is_empty() { "" } else { DIRTY };
    Some(format!("{}{suffix}", id.get(..COMMIT_DIGITS)?))
}
