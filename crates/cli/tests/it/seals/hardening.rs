//! A command forbids core dumps before it reads its first secret.

use std::fs;
use std::process::{Command, Stdio};

use rustix::fs::{Mode, OFlags};

use crate::harness::{LONG, conclave, run, wait_for};

/// Each command waits at a named pipe, which stands for its TLS key and for its other secrets.
#[test]
fn a_command_can_dump_no_core_when_it_opens_a_secret() {
    let dir = tempfile::tempdir().unwrap();
    let command = |line: &str| {
        let mut command = conclave();
        command.args(line.split(' ')).current_dir(dir.path());
        command
    };
    run(&mut command("pki init --cluster test --dir pki"));
    run(&mut command("pki issue client amy --dir pki"));
    let pipe = dir.path().join("secret");
    run(Command::new("mkfifo").args(["-m", "600"]).arg(&pipe));
    for line in [
        "operator approve --allow-regions paris --share-file secret",
        "domain set --regions paris --share-file secret",
        "key import alias/imported --in secret",
        "decrypt --in secret",
    ] {
        let mut child = command(line)
            .env("CONCLAVE_ENDPOINTS", "https://127.0.0.1:1")
            .env("CONCLAVE_CA_CERT", "pki/ca.pem")
            .env("CONCLAVE_CLIENT_CERT", "pki/amy.pem")
            .env("CONCLAVE_CLIENT_KEY", "secret")
            .stdin(Stdio::null())
            .spawn()
            .unwrap();
        // The call fails until the pipe has a reader.
        let open = || rustix::fs::open(&pipe, OFlags::WRONLY | OFlags::NONBLOCK, Mode::empty());
        let _writer = wait_for(line, LONG, || open().ok());
        let limits = fs::read_to_string(format!("/proc/{}/limits", child.id())).unwrap();
        child.kill().unwrap();
        child.wait().unwrap();
        let core = limits.lines().find_map(|row| row.strip_prefix("Max core file size")).unwrap();
        assert_eq!(core.split_whitespace().collect::<Vec<_>>(), ["0", "0", "bytes"], "{line}");
    }
}
