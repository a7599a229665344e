//! The commands for roles, principals, settings, approvals and second factors.

use conclave_crypto::totp;
use conclave_input::time::unix_time;
use serde_json::json;

use crate::common::CliFixture;
use crate::harness::shell::{Shell, administration, assert_contains, key_rule, policy, rule, when};

#[test]
fn policy_check_needs_no_cluster_and_detects_the_kind_of_a_policy() {
    let cli = CliFixture::without_node();
    let write = |name, statement| std::fs::write(cli.path(name), policy([statement]).to_string());
    let allow = key_rule("A", "Allow", &["root"], &["kms:Decrypt"]);
    write(
        "key.json",
        when(allow.clone(), "ForAllValues:StringEquals", "kms:EncryptionContextKeys", "a"),
    )
    .unwrap();
    write("role.json", rule("A", "Allow", &["conclave:ListRoles"])).unwrap();
    let report = cli.ok(&["policy", "check", "."]);
    assert_contains(
        &report,
        &["key.json: valid key policy\n    warning:", "role.json: valid identity policy"],
    );

    write("key.json", when(allow, "StringEquals", "kms:ViaService", "s3")).unwrap();
    let output = cli.run(&["policy", "check", "key.json", "role.json"]);
    assert_eq!(output.status.code(), Some(1));
    assert_contains(
        &String::from_utf8_lossy(&output.stdout),
        &["invalid key policy", "kms:ViaService"],
    );
}

#[test]
fn roles_tags_schedules_and_a_second_factor_are_managed_by_commands() {
    let shell = Shell::start(&["ann"]);
    shell.write("random.json", policy([rule("Random", "Allow", &["kms:GenerateRandom"])]));
    let no_mfa =
        when(rule("Mfa", "Deny", &["kms:*"]), "Bool", "aws:MultiFactorAuthPresent", "false");
    shell.write("mfa.json", policy([no_mfa]));
    for (code, principal, line, expected) in [
        (0, "operator", "role create dice --policy random.json --description Rolls", "created"),
        (0, "operator", "role list", "Rolls"),
        (0, "operator", "principal create ann --tag team=a", "team=a"),
        (1, "ann", "random --bytes 8", "AccessDenied"),
        (2, "operator", "principal set-roles ann", "--role"),
        (0, "operator", "principal set-roles ann --role dice", "dice"),
        (0, "operator", "principal set-tags ann --tag team=b", "replaced"),
        (0, "auditor", "principal list", "team=b"),
        (0, "ann", "random --bytes 8", ""),
        (0, "operator", "role attach-policy dice --policy mfa.json --name strong", "attached"),
        (0, "operator", "role attach-policy dice --policy mfa.json --name strong", "replaced"),
        (0, "auditor", "role show dice", "policy strong:"),
        (1, "ann", "random --bytes 8", "explicit deny"),
    ] {
        assert_contains(&shell.text(code, principal, line), &[expected]);
    }

    let enrolled = shell.json(0, "ann", "mfa enroll");
    let secret = enrolled["secret"].as_str().unwrap();
    assert_contains(enrolled["uri"].as_str().unwrap(), &["otpauth://totp/", secret]);
    let step = unix_time().as_secs() / 30;
    let verify = format!("mfa verify {:06}", totp::code(&decode_base32(secret), step));
    let schedule =
        "schedule set office --days mon-wed --opens 08:00 --for 10h --time-zone Europe/Berlin";
    for (code, principal, line, expected) in [
        (0, "ann", verify.as_str(), "second factor"),
        (0, "ann", "random --bytes 8", ""),
        (0, "operator", "mfa reset ann", "deleted"),
        (1, "ann", "random --bytes 8", "explicit deny"),
        (0, "operator", "role detach-policy dice strong", "detached"),
        (0, "ann", "random --bytes 8", ""),
        (0, "operator", "principal set-roles ann --none", "ann"),
        (0, "operator", "role delete dice", "deleted"),
        (0, "operator", "principal remove ann", "stays taken"),
        (0, "operator", schedule, "mon,tue,wed 08:00 for 10h"),
        (0, "operator", "access set --deletion-protection-days 5 --mode aws", "5 days"),
        (0, "operator", "access set --deletion-protection-except shred=yes", "shred=yes"),
        (0, "auditor", "access settings", "exempts the tag: shred=yes"),
        (0, "operator", "access set --no-deletion-protection-except", "5 days"),
        (0, "auditor", "schedule list", "Europe/Berlin"),
        (0, "operator", "schedule delete office", "aws"),
        (1, "operator", "schedule delete office", "no schedule"),
        (0, "dev", "bench --seconds 1 --clients 1", "The temporary key is disabled"),
    ] {
        assert_contains(&shell.text(code, principal, line), &[expected]);
    }
}

#[test]
fn approvers_review_and_sign_requests_and_an_auditor_verifies_the_signatures() {
    let shell = Shell::start(&[]);
    let only_request = || {
        let listed = shell.json(0, "auditor", "approval list");
        let [request] = &listed["requests"].as_array().unwrap()[..] else { panic!("{listed}") };
        request["id"].as_str().unwrap().to_owned()
    };
    shell.text(0, "operator", "access set --approver auditor --approver key-user --threshold 1");

    let request = "access request key-user --for 1h --reason outage\u{202e}";
    let refusal = shell.text(1, "operator", request);
    let approve = format!("approval approve {}", only_request());
    assert_contains(&refusal, &[&approve]);
    assert_contains(
        &shell.text(2, "auditor", &approve),
        &["RequestRole", r"outage\u{202e}", "--yes"],
    );
    shell.text(0, "auditor", &format!("{approve} --yes"));
    assert_contains(&shell.text(0, "operator", request), &["You hold key-user until"]);
    assert_contains(&shell.text(0, "auditor", "principal list"), &["key-user (until"]);
    shell.text(0, "operator", "access end key-user");
    shell.text(1, "operator", "random --bytes 8");

    // An approver sees the new policy, and `apply` continues after the approval.
    let deny = key_rule("FourEyes", "Deny", &["root"], &["kms:PutKeyPolicy"]);
    shell.write("f/k.toml", "keys.k.policy = 'k.json'");
    shell.write(
        "f/k.json",
        policy([administration(), when(deny, "NumericLessThan", "conclave:Approvals", "1")]),
    );
    shell.text(0, "dev", "apply -f f --yes");
    shell.write("f/k.json", policy([administration()]));
    assert_contains(&shell.text(1, "dev", "apply -f f --yes"), &["Stopped at PutKeyPolicy"]);
    shell.text(0, "auditor", &format!("approval reject {}", only_request()));
    shell.text(1, "dev", "apply -f f --yes");
    let shown = shell.json(0, "key-user", &format!("approval show {}", only_request()));
    assert_eq!(shown["documents"], json!([policy([administration()]).to_string()]));
    shell.text(0, "key-user", &format!("approval approve {} --yes", only_request()));
    shell.text(0, "dev", "apply -f f --yes");

    shell.text(0, "auditor", "audit export --out log");
    for line in ["audit verify", "audit verify --in log"] {
        assert_eq!(shell.json(0, "auditor", line)["approval_signatures"], 2);
    }
}

fn decode_base32(text: &str) -> Vec<u8> {
    let value = |letter| "ABCDEFGHIJKLMNOPQRSTUVWXYZ234567".find(letter).unwrap();
    let bits: String = text.chars().map(|letter| format!("{:05b}", value(letter))).collect();
    (0..bits.len() / 8).map(|byte| u8::from_str_radix(&bits[byte * 8..][..8], 2).unwrap()).collect()
}

#[test]
fn a_key_policy_hides_neither_other_keys_nor_the_history_of_its_key() {
    let shell = Shell::start(&[]);
    shell.text(0, "dev", "key create --alias alias/open");
    let key = shell.json(0, "dev", "key create --alias alias/private");
    shell.write("own.json", policy([key_rule("Own", "Allow", &["user/dev"], &["kms:*"])]));
    shell.text(0, "dev", "key policy put alias/private --in own.json");
    shell.text(1, "key-user", "encrypt alias/private --in plain");
    assert_contains(&shell.text(0, "auditor", "key list"), &["alias/open", "AccessDenied"]);
    let sorted = shell.json(0, "auditor", "key list --sort created --reverse");
    let last = sorted["keys"].as_array().unwrap().last().unwrap();
    assert_eq!(sorted["keys"][0]["aliases"][0], "alias/open");
    assert!(last["key_id"] == key["key_id"] && last["state"] == "AccessDenied", "{sorted}");
    let filtered = shell.json(0, "auditor", "key list --alias-contains private");
    assert!(filtered["total"] == 0 && filtered["unsearched"] == 1, "{filtered}");
    for name in ["key_id", "arn"] {
        let history =
            shell.text(0, "auditor", &format!("audit list {}", key[name].as_str().unwrap()));
        assert_contains(&history, &["PutKeyPolicy", "key-user"]);
    }
}
