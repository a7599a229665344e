//! `conclave policy explain` and `conclave policy simulate`, for real denials.

use conclave_input::time::unix_time;
use serde_json::Value;

use crate::harness::shell::{
    Shell, administration, assert_contains, iam, key_rule, policy, rule, when,
};

const PEOPLE: &str = r#"
[roles]
app.policies = ["app.json"]
reader.policies = ["reader.json"]
frozen.policies = ["frozen.json"]
helpdesk.policies = ["helpdesk.json"]

[principals]
ann = { roles = ["app"], tags = { team = "sales" } }
bob.roles = ["reader"]
cid.roles = ["app", "frozen"]
dan.roles = ["helpdesk"]
"#;

/// A denied request. Each denial has its own key, which replaces `KEY` in the texts.
struct Denial {
    /// The key policy, without the statement for administrators.
    statements: Vec<Value>,
    principal: &'static str,
    command: &'static str,
    /// The same request for `policy simulate`.
    simulation: &'static str,
    /// The statement that the explanation must name.
    statement: &'static str,
    /// The smallest change, within the named statement.
    change: String,
}

/// Ann encrypts, and the last statement is the cause of the denial.
fn by_key_policy(statement: Value, change: &str) -> Denial {
    let base = key_rule("Base", "Allow", &["role/app"], &["kms:Encrypt"]);
    Denial {
        statements: if statement["Effect"] == "Deny" {
            vec![base, statement]
        } else {
            vec![statement]
        },
        principal: "ann",
        command: "encrypt KEY --in plain --context tenant=b",
        simulation: "--action kms:Encrypt --key KEY --context tenant=b",
        statement: "key-policy#Cause",
        change: change.to_owned(),
    }
}

/// The key policy leaves the decision to the identity policies.
fn by_role(principal: &'static str, statement: &'static str, change: &str) -> Denial {
    let open = key_rule("Account", "Allow", &["root"], &["kms:*"]);
    Denial { principal, statement, ..by_key_policy(open, change) }
}

fn denials() -> Vec<Denial> {
    let app = iam("role/app");
    let statement = |effect, principal| key_rule("Cause", effect, &[principal], &["kms:Encrypt"]);
    let allow_if = |operator, key, value, change: &str| {
        by_key_policy(when(statement("Allow", "user/ann"), operator, key, value), change)
    };
    let deny_if = |operator, key, value, change: &str| {
        by_key_policy(when(statement("Deny", "root"), operator, key, value), change)
    };
    let add_ann = format!("add {} to Principal", iam("user/ann"));
    let exempt =
        |name: &str| format!("add '{}' to the condition ArnNotEquals aws:PrincipalArn", iam(name));
    vec![
        by_key_policy(statement("Deny", "user/ann"), "remove the statement"),
        by_key_policy(statement("Deny", "role/app"), &exempt("user/ann")),
        by_key_policy(
            key_rule("Cause", "Allow", &["user/ann"], &["kms:Decrypt"]),
            "add kms:Encrypt to Action",
        ),
        by_key_policy(statement("Allow", "user/bob"), &add_ann),
        allow_if(
            "StringEquals",
            "kms:EncryptionContext:tenant",
            "a",
            "add 'b' to the condition StringEquals kms:EncryptionContext:tenant",
        ),
        allow_if(
            "StringEquals",
            "kms:EncryptionContext:job",
            "a",
            "remove the condition StringEquals kms:EncryptionContext:job",
        ),
        allow_if(
            "ForAllValues:StringEquals",
            "kms:EncryptionContextKeys",
            "job",
            "add 'tenant' to the condition ForAllValues:StringEquals",
        ),
        allow_if(
            "IpAddress",
            "aws:SourceIp",
            "10.0.0.0/8",
            "add '127.0.0.1' to the condition IpAddress",
        ),
        deny_if(
            "NotIpAddress",
            "aws:SourceIp",
            "10.0.0.0/8",
            "add '127.0.0.1' to the condition NotIpAddress",
        ),
        allow_if(
            "ForAnyValue:StringEquals",
            "conclave:Schedules",
            "later",
            "remove the condition ForAnyValue:StringEquals conclave:Schedules",
        ),
        deny_if(
            "StringNotEquals",
            "conclave:NodeRegion",
            "mars",
            "to the condition StringNotEquals conclave:NodeRegion",
        ),
        allow_if(
            "NumericLessThan",
            "conclave:MfaAge",
            "300",
            "remove the condition NumericLessThan conclave:MfaAge",
        ),
        allow_if(
            "NumericGreaterThan",
            "conclave:Approvals",
            "1",
            "remove the condition NumericGreaterThan conclave:Approvals",
        ),
        allow_if(
            "StringEquals",
            "aws:PrincipalTag/team",
            "loans",
            "add 'sales' to the condition StringEquals aws:PrincipalTag/team",
        ),
        allow_if(
            "StringEquals",
            "aws:ResourceTag/stage",
            "test",
            "add 'live' to the condition StringEquals aws:ResourceTag/stage",
        ),
        allow_if(
            "StringEquals",
            "kms:RequestAlias",
            "alias/other",
            "add 'alias/KEY' to the condition StringEquals kms:RequestAlias",
        ),
        allow_if(
            "DateLessThan",
            "aws:CurrentTime",
            "2020-01-01T00:00:00Z",
            "remove the condition DateLessThan aws:CurrentTime",
        ),
        by_role("bob", "a role of the caller", "add the statement"),
        by_role("cid", "role:frozen/frozen#Freeze", &exempt("user/cid")),
        Denial {
            command: "principal set-tags ann --none",
            simulation: "--action conclave:SetPrincipalTags --resource arn:aws:iam::000000000000:user/ann",
            ..by_role(
                "dan",
                "a role of the caller",
                &format!(r#""Resource":"{}""#, iam("user/ann")),
            )
        },
        deny_if("ArnEquals", "aws:PrincipalArn", &app, &exempt("user/ann")),
        deny_if("Null", "aws:MultiFactorAuthPresent", "true", &exempt("user/ann")),
    ]
}

fn configure(shell: &Shell, denials: &[Denial]) {
    let mut guests = rule("Guests", "Allow", &["conclave:SetPrincipalTags"]);
    guests["Resource"] = iam("user/guest-*").into();
    shell.write("f/app.json", policy([rule("Use", "Allow", &["kms:Encrypt"])]));
    shell.write("f/reader.json", policy([rule("Read", "Allow", &["kms:Decrypt"])]));
    shell.write("f/frozen.json", policy([rule("Freeze", "Deny", &["kms:Encrypt"])]));
    shell.write("f/helpdesk.json", policy([guests]));
    shell.write("f/people.toml", PEOPLE);
    // The schedule opens in three days. 1 January 1970 was a Thursday.
    let today = unix_time().as_secs() / 86_400;
    let day = ["sun", "mon", "tue", "wed", "thu", "fri", "sat"][today as usize % 7];
    let mut toml = format!(
        "settings.schedules.later = {{ days = '{day}', opens = '08:00', for = '1h', time_zone = 'UTC' }}\n"
    );
    for (number, denial) in denials.iter().enumerate() {
        let statements = denial.statements.iter().cloned().chain([administration()]);
        shell.write(&format!("f/k{number}.json"), policy(statements));
        toml += &format!("keys.k{number} = {{ policy = 'k{number}.json', tags.stage = 'live' }}\n");
    }
    shell.write("f/keys.toml", toml);
    shell.text(0, "dev", "apply -f f --yes");
}

#[test]
#[ignore = "long: processor time"]
fn explain_and_simulate_name_the_statement_and_the_smallest_change_for_each_denial() {
    let (shell, denials) = (Shell::start(&["ann", "bob", "cid", "dan"]), denials());
    assert!(denials.len() >= 20);
    configure(&shell, &denials);
    for (number, denial) in denials.iter().enumerate() {
        let Denial { principal, command, simulation, statement, change, .. } = denial;
        let fill = |text: &str| text.replace("KEY", &format!("k{number}"));
        let refusal =
            shell.text(1, principal, &fill(&format!("{command} --request-id KEY-denied")));
        assert_contains(&refusal, &["AccessDeniedException"]);

        let explained = shell.json(0, "auditor", &fill("policy explain KEY-denied"));
        let entry = explained["entries"].as_array().unwrap().last().unwrap();
        assert_eq!([&entry["principal"], &entry["outcome"]], [principal, &"denied"]);
        let explanation = entry["checks"][0]["explanation"].as_str().unwrap();
        let remedy = format!("To allow the request: in {statement}, ");
        let (_, rest) =
            explanation.split_once(&remedy).unwrap_or_else(|| panic!("{number}: {explanation}"));
        assert_contains(rest.lines().next().unwrap(), &[&fill(change)]);

        let line =
            format!("policy simulate --principal {principal} --source-ip 127.0.0.1 {simulation}");
        let simulated = shell.json(1, "auditor", &fill(&line));
        // Only the time differs between the request and the simulation.
        if !explanation.contains("aws:CurrentTime") {
            assert_eq!(simulated["explanation"], explanation, "{number}");
        }
    }

    // Each option of the simulation can remove the cause of a denial.
    for options in [
        "k4 --context tenant=a",
        "k7 --source-ip 10.1.2.3",
        "k9 --value conclave:Schedules=later",
        "k10 --node-region mars",
        "k11 --mfa-age 1m",
        "k12 --approvals 2",
        "k16 --at 2019-06-01",
    ] {
        let line = format!("policy simulate --principal ann --action encrypt --key {options}");
        assert_contains(&shell.text(0, "auditor", &line), &["allow", "role:app/app#Use"]);
    }

    // Another principal can choose the same request id.
    shell.text(0, "dev", "encrypt k0 --in plain --request-id k0-denied");
    let text = shell.text(0, "auditor", "policy explain k0-denied");
    assert_contains(&text, &["principal: ann", "principal: dev", "decided by: key-policy#Cause"]);
    assert_contains(&shell.text(1, "auditor", "policy explain unknown"), &["no request unknown"]);
}
