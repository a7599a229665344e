//! `conclave apply` and `conclave policy replay`.

use serde_json::{Value, json};

use crate::harness::shell::{Shell, administration, assert_contains, key_rule, policy, rule, when};

const PEOPLE: &str = r#"
[roles.app]
policies = ["use.json"]
[principals.billing]
roles = ["app"]
tags = { team = "money" }
[principals.shop]
roles = ["app"]
"#;

const KEYS: &str = r#"
[keys.invoices]
description = "Invoices"
policy = "invoices.json"
rotation_days = 90
aliases = ["bills"]
tags = { team = "money", tier = "1" }
[keys.orders]
"#;

fn start() -> Shell {
    let shell = Shell::start(&["billing", "shop"]);
    shell.write("all/people.toml", PEOPLE);
    shell.write(
        "all/use.json",
        policy([rule("Use", "Allow", &["kms:Encrypt", "kms:GenerateDataKey"])]),
    );
    shell.write("all/keys/keys.toml", KEYS);
    shell.write("all/keys/invoices.json", policy([administration(), apps()]));
    shell
}

fn apps() -> Value {
    key_rule("Apps", "Allow", &["role/app"], &["kms:Encrypt", "kms:GenerateDataKey"])
}

fn operations(result: &Value) -> String {
    let changes = result["changes"].as_array().unwrap().iter();
    changes.map(|change| change["operation"].as_str().unwrap()).collect::<Vec<_>>().join(" ")
}

#[test]
fn apply_plans_asks_changes_and_then_finds_nothing_to_change() {
    let shell = start();
    shell.write(
        "all/settings.toml",
        r#"[settings]
        schedules.office = { days = "mon-fri", opens = "08:00", for = "10h", time_zone = "Europe/Berlin" }"#,
    );
    let plan = shell.text(0, "dev", "apply -f all --plan");
    assert_contains(
        &plan,
        &["role app: CreateRole", "+ tag team=money", "+ deletion protection: 30 days"],
    );
    assert_contains(&shell.text(2, "dev", "apply -f all"), &["give --yes"]);
    assert_eq!(
        operations(&shell.json(0, "dev", "apply -f all --yes")),
        "CreateRole CreatePrincipal CreatePrincipal PutAccessSettings CreateKey EnableKeyRotation CreateAlias CreateKey"
    );
    shell.text(0, "billing", "encrypt bills --in plain --out blob");

    // The layout of a policy is no difference.
    shell.write("all/keys/invoices.json", format!("{:#}", policy([administration(), apps()])));
    assert_eq!(shell.text(0, "dev", "apply -f all"), "no changes\n");

    // A key administrator applies the keys alone, without a denied call.
    let changed = r#"
        [keys.invoices]
        tags = { tier = "2" }
        [keys.orders]
        aliases = ["bills"]"#;
    shell.write("all/keys/keys.toml", changed);
    let applied = shell.json(0, "key-administrator", "apply -f all/keys --yes");
    assert_eq!(
        operations(&applied),
        "UpdateKeyDescription DisableKeyRotation TagResource UntagResource PutKeyPolicy UpdateAlias"
    );
    assert_eq!(applied["replay"], Value::Null);
    assert_eq!(shell.json(0, "auditor", "audit list --outcome denied")["entries"], json!([]));
    assert_eq!(shell.text(0, "dev", "apply -f all"), "no changes\n");

    // Only --prune deletes, and never a key.
    let mut people = String::from("[roles]\n[principals.billing]\ntags = { team = \"money\" }\n");
    for principal in shell.json(0, "dev", "principal list")["principals"].as_array().unwrap() {
        if principal["roles"] != json!(["app"]) {
            people +=
                &format!("[principals.{}]\nroles = {}\n", principal["name"], principal["roles"]);
        }
    }
    shell.write("all/people.toml", people);
    shell.write("all/keys/keys.toml", "[keys.orders]");
    let allowed = "apply -f all --allow-breaking";
    assert_eq!(
        operations(&shell.json(0, "dev", &format!("{allowed} --plan"))),
        "SetPrincipalRoles"
    );
    assert_eq!(
        operations(&shell.json(0, "dev", &format!("{allowed} --prune --yes"))),
        "DeletePrincipal SetPrincipalRoles DeleteAlias DeleteRole"
    );
    assert_eq!(shell.text(0, "dev", "apply -f all --prune"), "no changes\n");
    assert_eq!(shell.json(0, "dev", "key describe invoices")["state"], "Enabled");
}

#[test]
fn a_principal_leaves_a_role_before_the_role_grows_and_a_plan_shows_grants() {
    let shell = start();
    shell.text(0, "dev", "apply -f all --yes");
    shell.text(0, "dev", "grant create invoices --grantee shop --operation Decrypt");
    shell.write("all/use.json", policy([rule("Use", "Allow", &["kms:*"])]));
    shell.write(
        "all/people.toml",
        PEOPLE.replace("[principals.shop]\nroles = [\"app\"]", "[principals.shop]"),
    );
    shell.write("all/keys/invoices.json", policy([administration()]));
    let plan = shell.json(0, "dev", "apply -f all --plan");
    assert_eq!(operations(&plan), "SetPrincipalRoles UpdateRole PutKeyPolicy");
    assert_contains(&plan["warnings"].to_string(), &["still allows Decrypt", "user/shop"]);
}

#[test]
fn a_lockout_or_an_invalid_file_is_refused_before_the_first_change() {
    let shell = start();
    shell.text(0, "dev", "apply -f all --yes");
    shell.text(
        0,
        "operator",
        "principal set-roles dev --role operator --role key-administrator --role app",
    );
    shell.text(0, "dev", "key create --external --alias alias/planted");
    shell.write("bad/a.toml", "[roles.first]");
    shell.write("bad/apps.json", policy([apps()]));
    let put_only = key_rule("Put", "Allow", &["user/dev"], &["kms:PutKeyPolicy"]);
    shell.write("bad/put.json", policy([put_only]));
    for (code, file, message) in [
        (1, "[keys.orders]\npolicy = 'apps.json'", "lock you out of kms:PutKeyPolicy"),
        (1, "[keys.new]\npolicy = 'put.json'", "lock you out of kms:DescribeKey"),
        (1, "[principals.dev]\nroles = ['auditor']", "your own principal"),
        (1, "[principals]", "your own principal"),
        (1, "[roles.app]", "you hold this role"),
        (1, "[settings]\napprovers = ['dev', 'shop']\nthreshold = 2", "too few approvers"),
        (2, "[keys.orders]\npolcy = 'apps.json'", "unknown field `polcy`"),
        (2, "[keys.orders]\nspec = 'HMAC_256'", "cannot change"),
        (2, "[keys.planted]", "the origin is EXTERNAL"),
        (2, "[keys.new]\nrotation_days = 5", "key alias/new"),
        (2, "[keys.bills]\n[keys.invoices]", "name the same key"),
        (2, "[principals.eve]\nroles = ['typo']", "no role is named typo"),
        (2, "[roles.second]\npolicies = ['apps.json']", "apps.json"),
        (2, "[roles.first]", "defined twice"),
    ] {
        shell.write("bad/b.toml", file);
        assert_contains(&shell.text(code, "dev", "apply -f bad --prune --yes"), &[message]);
    }
    // An operator may create the role, but not the key.
    shell.write("bad/b.toml", "[keys.new]");
    shell.text(1, "operator", "apply -f bad --yes");
    shell.text(1, "dev", "role show first");
    assert_eq!(shell.text(0, "dev", "apply -f all"), "no changes\n");
}

#[test]
#[ignore = "long: processor time"]
fn replay_finds_the_only_past_request_that_a_change_would_break() {
    let shell = start();
    shell.text(0, "dev", "apply -f all --yes");
    // The grant, not the statement `Apps`, allows the requests of `key-user`.
    shell.text(0, "dev", "grant create invoices --grantee role/key-user --operation Encrypt");
    for round in 0..9 {
        for key in ["invoices", "orders"] {
            shell.text(
                0,
                "billing",
                &format!("encrypt {key} --in plain --context tenant=t{round}"),
            );
            shell.text(0, "shop", &format!("encrypt {key} --in plain --context tenant=t{round}"));
            shell.text(0, "key-user", &format!("encrypt {key} --in plain"));
        }
        if round == 4 {
            shell.text(
                0,
                "shop",
                "encrypt invoices --in plain --context job=export --request-id needle",
            );
            shell.text(1, "shop", "key disable invoices");
        }
    }
    assert_eq!(shell.json(0, "auditor", "policy replay -f all")["flips"], json!([]));

    let for_tenants = when(apps(), "StringLike", "kms:EncryptionContext:tenant", "t*");
    shell.write("all/keys/invoices.json", policy([administration(), for_tenants]));
    let report = shell.json(1, "auditor", "policy replay -f all --since 90d");
    // All 29 requests for the changed key and some reads, but none of the 27 for the other key.
    assert!((29..29 + 27).contains(&report["replayed"].as_u64().unwrap()), "{report}");
    let [flip] = &report["flips"].as_array().unwrap()[..] else { panic!("{report}") };
    assert_eq!(
        ["request_id", "principal", "action", "alias", "requests"].map(|field| &flip[field]),
        [&json!("needle"), &json!("shop"), &json!("kms:Encrypt"), &json!("alias/bills"), &json!(1)]
    );
    assert_contains(flip["explanation"].as_str().unwrap(), &["key-policy#Apps", "tenant"]);

    let granted = "policy simulate --principal key-user --action kms:Encrypt --key invoices -f all";
    assert_contains(&shell.text(0, "auditor", granted), &["decided by: grant:"]);
    let simulate = "policy simulate --principal shop --action kms:Encrypt --key invoices";
    shell.text(0, "auditor", simulate);
    shell.text(1, "auditor", &format!("{simulate} -f all"));
    assert_contains(&shell.text(1, "dev", "apply -f all --yes"), &["needle", "--allow-breaking"]);
    shell.text(0, "shop", "encrypt invoices --in plain");
    shell.text(0, "dev", "apply -f all --yes --allow-breaking");
    shell.text(1, "shop", "encrypt invoices --in plain");

    // A wider policy is reported too, but breaks nothing.
    shell.write("all/keys/invoices.json", policy([administration(), apps()]));
    assert_contains(&shell.text(0, "auditor", "policy replay -f all"), &["newly allowed: shop"]);

    // A changed role reaches every key that its holders have used. A request counts once, although
    // the searches for the key and for the principal both find the request.
    shell.write("all/use.json", policy([rule("Use", "Allow", &["kms:GenerateDataKey"])]));
    let report = shell.json(1, "auditor", "policy replay -f all");
    let flips = report["flips"].as_array().unwrap().iter();
    let flips = flips.map(|flip| json!([flip["principal"], flip["alias"], flip["requests"]]));
    let expected = ["billing", "shop"].map(|name| {
        ["alias/bills", "alias/orders"].map(|alias| json!([name, alias, 9]).to_string())
    });
    let mut flips: Vec<_> = flips.map(|flip| flip.to_string()).collect();
    flips.sort();
    assert_eq!(flips, expected.concat(), "{report}");

    // A plan for one key reads no other key.
    let reads = || shell.json(0, "dev", "audit list --action GetKeyPolicy --limit 1000");
    shell.write("one/keys.toml", "[keys.orders]\ntags = { tier = \"3\" }");
    let before = reads()["entries"].as_array().unwrap().len();
    assert_contains(&shell.text(0, "dev", "apply -f one --plan"), &["Replayed"]);
    assert_eq!(reads()["entries"].as_array().unwrap().len(), before + 1);
}
