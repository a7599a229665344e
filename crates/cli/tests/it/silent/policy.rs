//! A statement that cannot mean what its author wrote is reported wherever the statement passes.

use serde_json::json;

use crate::common::CliFixture;
use crate::harness::shell::{
    Shell, administration, assert_contains, iam, key_rule, policy, rule, when,
};

#[test]
fn policy_check_finds_what_a_write_would_refuse() {
    let cli = CliFixture::without_node();
    let check = |args: &[&str], code: i32, expected: &str| {
        let output = cli.run(&[&["policy", "check"], args].concat());
        assert_contains(&String::from_utf8_lossy(&output.stdout), &[expected]);
        assert_eq!(output.status.code(), Some(code), "{expected}");
    };
    let mut foreign = key_rule("A", "Allow", &[], &["kms:*"]);
    foreign["Principal"]["AWS"] = json!("111111111111");
    let nobody = json!({"Effect": "Deny", "NotPrincipal": {"AWS": iam("root")}, "Action": "*", "Resource": "*"});
    for (statements, flags, code, expected) in [
        (vec![administration(), foreign], &[][..], 1, "invalid principals"),
        (vec![administration()], &["--account", "111111111111"], 1, "invalid principals"),
        (vec![administration(), nobody], &[], 1, "exempts the whole account"),
        (vec![key_rule("A", "Allow", &["root"], &["kms:Sign"])], &[], 0, "--bypass-lockout-check"),
    ] {
        std::fs::write(cli.path("key.json"), policy(statements).to_string()).unwrap();
        check(&[&["key.json"], flags].concat(), code, expected);
    }
    std::fs::create_dir(cli.path("f")).unwrap();
    for (toml, code, expected) in [
        ("principals.Ann.roles = []", 1, "principal Ann"),
        ("keys.a.spec = 'RSA2048'", 1, "RSA2048"),
        ("keys.a.rotation_days = 1", 1, "key alias/a"),
        ("keys.a = { imported = true, rotation_days = 90 }", 1, "no rotation_days"),
        ("keys.a.imported = true\nprincipals.ann.roles = ['stored']", 0, "f: valid folder"),
    ] {
        std::fs::write(cli.path("f/a.toml"), toml).unwrap();
        check(&["f"], code, expected);
    }
}

#[test]
fn every_write_and_doctor_report_a_deny_that_denies_nobody() {
    let shell = Shell::start(&[]);
    let doctor = |principal| String::from_utf8(shell.run(principal, "doctor").stdout).unwrap();
    assert_contains(&doctor("auditor"), &["ok    policies"]);

    let typo = |statement| when(statement, "StringEquals", "kms:KeySpec", "RSA2048");
    let deny = typo(key_rule("Typo", "Deny", &["root"], &["kms:Sign"]));
    shell.write("f/key.json", policy([administration(), deny]));
    shell.write("f/role.json", policy([typo(rule("Typo", "Deny", &["kms:Sign"]))]));
    shell.write("f/a.toml", "keys.b.policy = 'key.json'");
    shell.text(0, "dev", "key create --alias a");
    for line in [
        "key policy put a --in f/key.json",
        "role create r --policy f/role.json",
        "role attach-policy r --policy f/role.json",
        "apply -f f --yes",
        "policy check --stored",
    ] {
        assert_contains(&shell.text(0, "dev", line), &["warning: ", "is never 'RSA2048'"]);
    }
    let written = shell.json(0, "dev", "key policy put a --in f/key.json");
    assert_contains(written["warnings"][0].as_str().unwrap(), &["Statement Typo"]);

    assert_eq!(doctor("auditor").matches("WARN  policies: ").count(), 3);
    // An operator may read roles, but no key policies.
    let report = doctor("operator");
    assert_contains(&report, &["WARN  policies: role r", "not checked: the key policies"]);
    assert_contains(&shell.text(1, "operator", "policy check --stored"), &["not checked"]);
    assert!(!shell.text(0, "auditor", "audit list --outcome denied").contains("operator"));
}

#[test]
fn an_auditor_lists_drills_but_cannot_run_them() {
    let shell = Shell::start(&[]);
    assert_eq!(shell.json(0, "auditor", "drill list")["drills"], json!([]));
    assert_contains(&shell.text(1, "auditor", "drill abort"), &["only conclave:RunDrill"]);
}
