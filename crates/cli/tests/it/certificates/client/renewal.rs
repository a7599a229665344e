//! `certificate renew`, and the states in which a crash can leave the two files.

use std::fs::{self, File, Permissions};
use std::os::unix::fs::{PermissionsExt, symlink};
use std::process::{Command, Stdio};

use conclave_prerequisites::{has, succeeds};
use serde_json::json;

use super::{assert_fails, command_as, enable_ca, path, serial_in, succeed};
use crate::common::mode;
use crate::harness::files::read_tree;
use crate::harness::{Cluster, json};

/// Runs `command` in a private mount namespace, after the shell command `setup`.
fn after(setup: &str, command: &Command) -> Command {
    let mut outer = Command::new("unshare");
    outer.args([
        "--map-root-user",
        "--mount",
        "sh",
        "-c",
        &format!("{setup} && exec \"$@\""),
        "sh",
    ]);
    outer.arg(command.get_program()).args(command.get_args());
    for (name, value) in command.get_envs() {
        match value {
            Some(value) => outer.env(name, value),
            None => outer.env_remove(name),
        };
    }
    outer.current_dir(command.get_current_dir().unwrap());
    outer
}

#[test]
fn a_renewal_always_leaves_a_usable_pair() {
    let cluster = Cluster::start(1);
    succeed(&cluster, "pki issue client key-user --dir pki --days 7 --out app");
    let dir = path(&cluster, "app");
    let [cert, key, staged_cert, staged_key] = ["pem", "key", "pem.renewing", "key.renewing"]
        .map(|ending| dir.join(format!("key-user.{ending}")));
    for (target, link) in [(&cert, "link.pem"), (&key, "link.key")] {
        symlink(target, path(&cluster, link)).unwrap();
    }
    fs::set_permissions(&key, Permissions::from_mode(0o640)).unwrap();
    let app = |line| command_as(&cluster, "link", line);
    let renew = |line| json(&mut app(line)).unwrap()["renewed"].as_bool().unwrap();
    let first = (serial_in(&cluster, "link.pem"), read_tree(&dir));

    assert_fails(app("certificate renew"), 1, "no active issuing CA");
    enable_ca(&cluster, "1d");
    assert!(!renew("certificate renew --if-due"));
    let lock = File::open(&key).unwrap();
    lock.lock().unwrap();
    assert_fails(app("certificate renew --timeout 1"), 1, "another process");
    drop(lock);
    // Each obstacle stops the renewal before the issuance, as the list below shows.
    let obstacles = [
        ("mount --bind app/key-user.key app/key-user.key", "is a mount point"),
        ("mount --bind app/key-user.pem app/key-user.pem", "is a mount point"),
        ("mount --bind app app && mount -o remount,bind,ro app", "Read-only"),
        ("ulimit -f 8", "cannot write"),
    ];
    if has("user namespaces", succeeds("unshare", &["--map-root-user", "--mount", "true"])) {
        for (setup, cause) in obstacles {
            let output = after(setup, &app("certificate renew")).output().unwrap();
            assert!(String::from_utf8_lossy(&output.stderr).contains(cause), "{setup}: {output:?}");
        }
    }
    assert_eq!(read_tree(&dir), first.1);

    let old_key = fs::read(&key).unwrap();
    assert!(renew("certificate renew"));
    assert_ne!(fs::read(&key).unwrap(), old_key);
    assert!(path(&cluster, "link.key").is_symlink() && mode(&key) == 0o640);
    assert_eq!(serial_in(&cluster, "app/key-user.key.previous"), first.0);
    assert_eq!(mode(&dir.join("key-user.key.previous")), 0o640);
    let listed = succeed(&cluster, "certificate list --principal key-user")["certificates"].clone();
    assert_eq!((&listed[0]["renewed_from"], &listed[1]), (&json!(first.0), &json!(null)));
    for (flags, is_left_out) in [("", true), (" --output json", true), (" --all", false)] {
        let line = format!("certificate list --principal key-user{flags}");
        let output = cluster.cli().args(line.split(' ')).output().unwrap();
        let warning = String::from_utf8(output.stderr).unwrap();
        assert_eq!(warning.contains("leaves out 1; add --all"), is_left_out, "{line}: {warning}");
    }

    // A crash between the two renames.
    let renewed = read_tree(&dir);
    fs::rename(&key, &staged_key).unwrap();
    conclave_pki::write_private(&key, &old_key).unwrap();
    json(&mut app("access-key list")).unwrap();
    assert!(!renew("certificate renew --if-due"));
    assert_eq!(read_tree(&dir), renewed);

    // A crash before the first rename.
    fs::write(&staged_key, &old_key).unwrap();
    fs::write(&staged_cert, "-----BEGIN CERT").unwrap();
    json(&mut app("access-key list")).unwrap();
    assert!(!renew("certificate renew --if-due"));
    assert_eq!(read_tree(&dir), renewed);

    let lines = ["certificate renew", "access-key list"].repeat(3).into_iter();
    let running: Vec<_> =
        lines.map(|line| app(line).stdout(Stdio::null()).spawn().unwrap()).collect();
    for mut process in running {
        assert!(process.wait().unwrap().success());
    }
    assert_eq!(read_tree(&dir).len(), 3);

    let both = [&cert, &key].map(|file| fs::read(file).unwrap()).concat();
    fs::write(&key, both).unwrap();
    assert!(renew("certificate renew --client-cert link.key"));
    json(&mut app("access-key list --client-cert link.key")).unwrap();

    let revoked = succeed(&cluster, &format!("certificate revoke {}", first.0));
    assert_eq!(revoked["revoked_serials"].as_array().unwrap().len(), 6);
    assert_fails(app("certificate renew --client-cert link.key"), 1, "is revoked");
}
