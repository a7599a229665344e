//! Situations from real installations, each with real certificates. The names are the promises.

use conclave_input::time::unix_time;
use serde_json::Value;
use tokio::io::{AsyncReadExt, AsyncWriteExt};

use crate::harness::Cluster;
use crate::harness::shell::{Shell, administration, assert_contains, key_rule, policy, rule, when};
use crate::harness::tls::{Ca, Certificate, handshake, tcp_from, tls};

const ENCRYPT: &str = "encrypt alias/data --in plain --out sealed";
const DECRYPT: &str = "decrypt --in sealed";

impl Shell {
    /// Creates `alias/data`. The policy also lets key administrators manage the key.
    fn create_key(&self, statements: impl IntoIterator<Item = Value>) {
        self.text(0, "key-administrator", "key create --alias alias/data");
        self.put_policy(statements);
    }

    fn put_policy(&self, statements: impl IntoIterator<Item = Value>) {
        self.write("key.json", policy([administration()].into_iter().chain(statements)));
        self.text(0, "key-administrator", "key policy put alias/data --in key.json");
    }

    /// Asserts the exit code of a command at every node.
    fn at_each_node(&self, codes: [i32; 3], principal: &str, line: &str) {
        for (node, code) in self.0.nodes.iter().zip(codes) {
            let text =
                self.text(code, principal, &format!("--endpoints https://{} {line}", node.api));
            assert!(
                code == 0 || text.contains("AccessDenied") || text.contains("disabled"),
                "{text}"
            );
        }
    }

    /// Runs a command that lacks approvals, and returns the id of the approval request.
    fn request_approval(&self, principal: &str, line: &str) -> String {
        let text = self.text(1, principal, line);
        text.split_once("approval approve ").expect(&text).1[..32].to_owned()
    }

    /// Calls GenerateDataKey in the AWS API from the address 127.0.0.`host`. Returns the response.
    fn data_key_from(&self, host: u8, principal: &str) -> String {
        let body = r#"{"KeyId": "alias/data", "KeySpec": "AES_256"}"#;
        let request = format!(
            "POST / HTTP/1.1\r\nhost: x\r\nconnection: close\r\nx-amz-target: TrentService.GenerateDataKey\r\n\
             content-type: application/x-amz-json-1.1\r\nx-forwarded-for: 127.0.0.20\r\n\
             content-length: {}\r\n\r\n{body}",
            body.len()
        );
        let (own, ca) = (Certificate::load(&self.0.pki(), principal), Ca::of(&self.0.pki()));
        tokio::runtime::Runtime::new().unwrap().block_on(async {
            let stream = tcp_from(host, &self.0.nodes[0].api).await.unwrap();
            let mut stream = handshake(stream, tls(Some(&own), &ca, b"http/1.1")).await.unwrap();
            stream.write_all(request.as_bytes()).await.unwrap();
            let mut response = String::new();
            stream.read_to_string(&mut response).await.unwrap();
            response
        })
    }
}

fn users() -> Value {
    key_rule(
        "Use",
        "Allow",
        &["role/key-user"],
        &["kms:Encrypt", "kms:Decrypt", "kms:GenerateDataKey"],
    )
}

#[test]
fn only_the_loan_service_decrypts_the_records_of_a_bank() {
    let shell = Shell::start(&["loans", "storage"]);
    shell.write("all.json", policy([rule("All", "Allow", &["kms:*"])]));
    shell.text(0, "operator", "role create powerful --policy all.json");
    shell.text(0, "operator", "principal create loans --role key-user");
    shell.text(0, "operator", "principal create storage --role key-user --role powerful");
    shell.create_key([
        key_rule("Loans", "Allow", &["user/loans"], &["kms:Encrypt", "kms:Decrypt"]),
        key_rule("Backups", "Allow", &["user/storage"], &["kms:DescribeKey", "kms:Encrypt"]),
    ]);
    shell.text(0, "loans", ENCRYPT);
    assert_eq!(shell.text(0, "loans", DECRYPT), "secret");

    // The storage administrator has every KMS action in a role, and owns a second key.
    shell.text(0, "storage", "key create --alias alias/own");
    for line in [
        DECRYPT,
        "re-encrypt --to alias/own --in sealed --out moved",
        "key policy put alias/data --in key.json",
        "grant create alias/data --grantee storage --operation Decrypt",
        "alias update alias/data alias/own",
    ] {
        assert_contains(&shell.text(1, "storage", line), &["the key policy does not allow"]);
    }
    shell.text(
        0,
        "key-administrator",
        "grant create alias/data --grantee key-administrator --operation Decrypt",
    );
    assert_contains(&shell.text(1, "key-administrator", DECRYPT), &["AccessDenied"]);
}

#[test]
fn the_keys_of_a_hospital_work_only_from_its_network_in_working_hours() {
    let shell = Shell::start(&[]);
    let deny = |sid| key_rule(sid, "Deny", &["role/key-user"], &["kms:GenerateDataKey"]);
    shell.create_key([
        users(),
        when(deny("Network"), "NotIpAddress", "aws:SourceIp", "127.0.0.16/29"),
        when(deny("Hours"), "ForAllValues:StringNotEquals", "conclave:Schedules", "work"),
    ]);
    // Tokyo is 9 hours ahead of UTC in all seasons.
    let hour = unix_time().as_secs() / 3600 + 9;
    let open_at = |hour: u64| {
        let opens = format!("--opens {:02}:00 --for 3h --time-zone Asia/Tokyo", hour % 24);
        shell.text(0, "operator", &format!("schedule set work --days mon-sun {opens}"));
    };
    open_at(hour - 1);
    assert_contains(&shell.data_key_from(20, "key-user"), &["200 OK", "Plaintext"]);
    assert_contains(&shell.data_key_from(30, "key-user"), &["explicit deny in the key policy"]);
    open_at(hour + 3);
    assert_contains(&shell.data_key_from(20, "key-user"), &["explicit deny in the key policy"]);
    let audit = shell.text(0, "auditor", "--output json audit list --action GenerateDataKey");
    assert_contains(
        &audit,
        &["key-policy#Network", "127.0.0.30", "key-policy#Hours", "time zone data"],
    );
}

#[test]
#[ignore = "long: processor time"]
fn regions_departures_and_disabled_keys_hold_on_every_node() {
    let shell = Shell::on(Cluster::start_with(3, &["--regions", "eu,eu,us"]), &["lea", "thief"]);
    shell.text(0, "operator", "principal create lea --role key-user");
    let elsewhere = key_rule("Residency", "Deny", &["root"], &["kms:Decrypt"]);
    shell.create_key([users(), when(elsewhere, "StringNotEquals", "conclave:NodeRegion", "eu")]);
    shell.text(0, "lea", ENCRYPT);
    // A key works only on the nodes of its region.
    shell.at_each_node([0, 0, 1], "lea", DECRYPT);

    // After a person leaves, every node refuses the next call, and the name cannot return.
    shell.put_policy([users()]);
    shell.text(0, "key-administrator", "grant create alias/data --grantee lea --operation Decrypt");
    shell.at_each_node([0, 0, 0], "lea", DECRYPT);
    shell.text(0, "operator", "principal remove lea");
    shell.at_each_node([1, 1, 1], "lea", DECRYPT);
    assert_contains(&shell.text(1, "lea", DECRYPT), &["was removed", "principal create NEW-NAME"]);
    assert_contains(&shell.text(1, "operator", "principal create lea"), &["stays taken"]);

    // A copy of the data is useless after a disable, even with a valid certificate.
    shell.text(0, "operator", "principal create thief --role key-user");
    shell.write("plain", "large ".repeat(2000));
    shell.text(0, "key-user", "encrypt alias/data --in plain --out copy");
    shell.at_each_node([0, 0, 0], "thief", "decrypt --in copy");
    shell.text(0, "key-administrator", "key disable alias/data");
    shell.at_each_node([1, 1, 1], "thief", "decrypt --in copy");
    shell.at_each_node([1, 1, 1], "thief", DECRYPT);
}

/// Starts a cluster with the approvers amy, bob and cat, and the threshold 2.
fn with_approvers() -> Shell {
    let shell = Shell::start(&["amy", "bob", "cat"]);
    for name in ["amy", "bob", "cat"] {
        shell.text(0, "operator", &format!("principal create {name}"));
    }
    shell.text(
        0,
        "operator",
        "access set --approver amy --approver bob --approver cat --threshold 2",
    );
    shell
}

#[test]
fn two_people_must_agree_to_a_deletion_and_a_removed_approver_does_not_count() {
    let shell = with_approvers();
    let deny =
        key_rule("FourEyes", "Deny", &["root"], &["kms:ScheduleKeyDeletion", "kms:PutKeyPolicy"]);
    shell.create_key([when(deny, "NumericLessThan", "conclave:Approvals", "2")]);
    let (admin, delete) = ("key-administrator", "key schedule-deletion alias/data --days 7");
    // Neither the administrator nor an operator can remove the rule alone.
    shell.request_approval(admin, "key policy put alias/data --in key.json");
    shell.request_approval("operator", "access set --no-approvers");

    let id = shell.request_approval(admin, delete);
    let approve = format!("approval approve {id} --yes");
    shell.text(1, admin, &approve);
    shell.text(0, "amy", &approve);
    assert_contains(&shell.text(1, admin, delete), &["1 of 2 approvals"]);
    shell.text(0, "bob", &approve);
    shell.text(0, "operator", "principal remove bob");
    assert_contains(&shell.text(1, admin, delete), &["1 of 2 approvals"]);
    shell.text(0, "cat", &approve);
    assert_contains(&shell.text(0, admin, delete), &["PendingDeletion"]);

    shell.text(0, admin, "key cancel-deletion alias/data");
    assert_contains(&shell.text(1, admin, delete), &["0 of 2 approvals"]);
    shell.text(0, "auditor", "audit verify");
}

#[test]
fn a_break_glass_session_leaves_a_trail() {
    let shell = with_approvers();
    shell.create_key([users()]);
    shell.text(0, "key-user", ENCRYPT);
    shell.text(1, "cat", DECRYPT);

    let request = "access request key-user --for 1h --reason incident-7";
    let approve = format!("approval approve {} --yes", shell.request_approval("cat", request));
    assert_contains(&shell.text(1, "cat", &approve), &["the requester never counts"]);
    shell.text(0, "amy", &approve);
    shell.text(0, "bob", &approve);
    shell.text(0, "cat", request);
    assert_eq!(shell.text(0, "cat", DECRYPT), "secret");
    shell.text(0, "operator", "access end key-user --principal cat");
    shell.text(1, "cat", DECRYPT);

    // No approver can be reached. Three of the five operators sign, for amy alone.
    let share = |number| format!("--share-file {}", shell.0.share_file(number).display());
    let signed =
        format!("access request key-user --for 1h --reason incident-8 {} {}", share(1), share(2));
    shell.text(1, "amy", &signed);
    let mut request = "access request key-user --reason incident-8".to_owned();
    let until = unix_time().as_secs() + 3600;
    let until = time::UtcDateTime::from_unix_timestamp(until as i64).unwrap();
    let until = format!("--until {}T{:02}:{:02}:00Z", until.date(), until.hour(), until.minute());
    for number in 1..=3 {
        let line = format!(
            "operator approve --give-role key-user --principal amy {until} {}",
            share(number)
        );
        shell.write(&format!("approval-{number}"), shell.text(0, "operator", &line));
        request += &format!(" --approval approval-{number}");
    }
    request = format!("{request} {until}");
    shell.text(1, "bob", &request);
    shell.text(1, "amy", &request.replace("key-user", "operator"));
    shell.text(0, "amy", &request);
    assert_eq!(shell.text(0, "amy", DECRYPT), "secret");
    shell.text(0, "amy", "access end key-user");
    assert_contains(&shell.text(1, "amy", &request), &["has ended"]);
    shell.text(1, "amy", DECRYPT);

    let table = shell.text(0, "auditor", "audit list --emergency --action Decrypt");
    assert_contains(&table, &["cat (EMERGENCY: key-user)", "amy (EMERGENCY: key-user)"]);
    assert_eq!(table.matches("Decrypt").count(), 2, "{table}");
    let trail = shell.json(0, "auditor", "audit list --emergency").to_string();
    assert_contains(
        &trail,
        &["incident-7", "incident-8", r#""approver":"bob""#, "approval:operators", "1,2,3"],
    );
    shell.text(0, "auditor", "audit verify");
}
