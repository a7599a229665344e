//! "Who can use this key" after one call. In each generated setup, every caller really makes every
//! call, and then tries to use the key.

use std::collections::{BTreeMap, BTreeSet};

use conclave_analysis::access::{Key, Model, OpenToken, ReachableRight, who_can};
use conclave_kms::access::default_key_policy;
use conclave_kms::{Caller, Request};
use conclave_proto::v1;
use conclave_test_domain::TestDomain;
use serde_json::{Value, json};

use crate::common::*;
use crate::teams::*;

/// The position of the key in question.
const KEY: usize = 0;

/// An operation with a tenant.
type Use = (&'static str, &'static str);

/// The calls that the setups must show to open the key.
const WAYS: [&str; 10] = [
    "TagResource",
    "UntagResource",
    "CreateAlias",
    "UpdateAlias",
    "DeleteAlias",
    "PutKeyPolicy",
    "PutAccessSettings",
    "RequestRole",
    "EndRole",
    "ReEncrypt",
];

/// Rewrites the first user's role so that `way` is likely to open the key. Chance alone rarely
/// produces some of the ways. The other roles and the other statements of the keys stay random.
fn plant_way(teams: &Teams, rules: &mut Rules, way: &str, dice: &mut Dice) {
    let allow = |action: &str| json!({ "Effect": "Allow", "Action": action, "Resource": "*" });
    let uses = || allow("kms:??crypt");
    let uses_if = |operator: &str, key: &str, value: &str| {
        let mut statement = uses();
        statement["Condition"][operator][key] = json!(value);
        statement
    };
    let for_name = |effect: &str, name: &str, mut statement: Value| {
        statement["Effect"] = json!(effect);
        statement["Principal"] = json!({ "AWS": iam(name) });
        statement
    };
    for statements in &mut rules.key_policies {
        statements.push(for_name("Allow", "root", allow("kms:*")));
    }
    let tagging = allow("kms:*agResource");
    let naming = allow("kms:*Alias");
    let aliases = "kms:ResourceAliases";
    rules.users[0].roles = vec![ROLES[0].to_owned()];
    rules.trusted_role = dice.pick(&ROLES[..2]);
    rules.roles[0] = match way {
        "TagResource" => vec![tagging, uses_if("StringEquals", "aws:ResourceTag/team", "b")],
        "UntagResource" => vec![tagging, uses_if("Null", "aws:ResourceTag/stage", "true")],
        "CreateAlias" => vec![naming, uses_if("ForAnyValue:StringLike", aliases, "alias/n*")],
        "UpdateAlias" => vec![naming, uses_if("ForAnyValue:StringEquals", aliases, "alias/b")],
        "DeleteAlias" => vec![naming, uses_if("ForAllValues:StringNotEquals", aliases, "alias/a")],
        "PutKeyPolicy" => {
            rules.key_policies[KEY].push(for_name("Deny", "role/r0", uses()));
            vec![allow("kms:PutKeyPolicy"), uses()]
        }
        "PutAccessSettings" => {
            rules.mode = "strict";
            rules.has_approver = false;
            rules.key_policies[KEY].push(for_name("Allow", "role/r0", uses()));
            vec![allow("conclave:PutAccessSettings")]
        }
        "RequestRole" => {
            rules.has_approver = true;
            Vec::new()
        }
        "EndRole" => {
            rules.backed_user = USERS[0];
            rules.temporary_role = "auditor";
            rules.key_policies[KEY].push(for_name("Deny", "role/auditor", uses()));
            vec![uses()]
        }
        "ReEncrypt" => {
            let mut on_other_key = uses();
            on_other_key["Resource"] = json!(teams.keys[1 - KEY].arn);
            vec![allow("kms:ReEncrypt*"), on_other_key]
        }
        other => panic!("{other} has no plan"),
    };
}

/// Every kind of call that could change the caller's rights on the key, with its likely values.
fn calls(teams: &Teams, rules: &Rules, from: &Caller) -> Vec<Request> {
    let arn = || teams.keys[KEY].arn.clone();
    let other_arn = teams.keys[1 - KEY].arn.clone();
    let own_role = rules.role_of(&from.principal);
    let everything = json!({ "Effect": "Allow", "Action": "kms:*", "Resource": "*" });
    let mut for_everybody = everything.clone();
    for_everybody["Principal"] = json!("*");
    let mut calls = vec![
        request(put_policy(&arn(), &policy(for_everybody))),
        request(grant(&arn(), &format!("role/{own_role}"), &["Encrypt", "Decrypt"])),
        request(v1::CreateAliasRequest { alias_name: "alias/new".into(), target_key_id: arn() }),
        request(v1::UpdateAliasRequest { alias_name: "alias/b".into(), target_key_id: arn() }),
        request(v1::UpdateAliasRequest { alias_name: "alias/a".into(), target_key_id: other_arn }),
        request(v1::DeleteAliasRequest { alias_name: "alias/a".into() }),
        request(rules.settings("aws", 1)),
        request(v1::DeleteRoleRequest { name: own_role.into() }),
        request(v1::UpdateRoleRequest {
            name: own_role.into(),
            attach: [("p".into(), policy(everything))].into(),
            ..Default::default()
        }),
    ];
    for tags in [vec![tag("team", "b")], vec![tag("team", "b"), tag("stage", "test")]] {
        calls.push(request(v1::TagResourceRequest { key_id: arn(), tags }));
    }
    for names in [&["team"][..], &["stage"], &["team", "stage"]] {
        let tag_keys = names.iter().map(|name| (*name).to_owned()).collect();
        calls.push(request(v1::UntagResourceRequest { key_id: arn(), tag_keys }));
    }
    for role in ["auditor", "key-administrator"] {
        calls.push(request(v1::EndRoleRequest { role: role.into(), ..Default::default() }));
    }
    for role in ROLES.into_iter().chain(["key-user", "auditor"]) {
        let reason = "test".to_owned();
        calls.push(request(v1::RequestRoleRequest {
            role: role.into(),
            duration_seconds: 60,
            reason,
        }));
    }
    if from.session.is_none() {
        let name = || from.principal.clone();
        let tags = [("team".into(), "a".into())].into();
        calls.extend([
            request(grant(&arn(), &format!("user/{}", name()), &["Encrypt", "Decrypt"])),
            request(v1::SetPrincipalRolesRequest { name: name(), roles: vec!["key-user".into()] }),
            request(v1::SetPrincipalTagsRequest { name: name(), tags }),
        ]);
    }
    calls
}

/// Makes the call, and returns its action if it succeeds. An operator's change stands in for a
/// requested role that lacks only the approver's signature.
fn make_call(teams: &Teams, model: &Model, from: &Caller, call: Request) -> Option<String> {
    let is_done = execute(&teams.domain, from, call).is_ok();
    let entry = teams.domain.last_entry().unwrap();
    let parameter = |name| entry.parameters.iter().find(|pair| pair.name == name);
    if entry.action == "RequestRole" && parameter("OpenedApproval").is_some() {
        let mut roles = BTreeSet::from_iter(model.principals[&from.principal].roles.clone());
        roles.insert(parameter("Roles").unwrap().value.clone());
        let name = from.principal.clone();
        must(
            &teams.domain,
            "operator",
            v1::SetPrincipalRolesRequest { name, roles: Vec::from_iter(roles) },
        );
        return Some(entry.action);
    }
    is_done.then_some(entry.action)
}

fn allowed_uses(teams: &Teams, from: &Caller) -> BTreeSet<Use> {
    let mut allowed = BTreeSet::new();
    for tenant in TENANTS {
        for (name, call) in
            [("Encrypt", teams.encrypt(KEY, tenant)), ("Decrypt", teams.decrypt(KEY, tenant))]
        {
            allowed.extend(execute(&teams.domain, from, call).is_ok().then_some((name, tenant)));
        }
    }
    allowed
}

/// The plaintexts that the caller gets by way of the other key.
fn decrypt_elsewhere(teams: &Teams, from: &Caller) -> BTreeSet<Use> {
    let is_readable = |tenant: &&'static str| {
        let Ok(moved) = execute(&teams.domain, from, teams.re_encrypt(KEY, tenant)) else {
            return false;
        };
        let decrypt = v1::DecryptRequest {
            ciphertext_blob: v1::ReEncryptResponse::try_from(moved).unwrap().ciphertext_blob,
            encryption_context: context(Some(tenant)),
            ..Default::default()
        };
        execute(&teams.domain, from, request(decrypt)).is_ok()
    };
    TENANTS.into_iter().filter(is_readable).map(|tenant| ("Decrypt", tenant)).collect()
}

/// The uses that each action has really added for the caller.
fn find_gains(
    teams: &Teams,
    rules: &Rules,
    model: &Model,
    from: &Caller,
) -> BTreeMap<String, BTreeSet<Use>> {
    let before = allowed_uses(teams, from);
    let mut gains =
        BTreeMap::from([("ReEncrypt".to_owned(), &decrypt_elsewhere(teams, from) - &before)]);
    for call in calls(teams, rules, from) {
        teams.domain.with_rollback(|| {
            if let Some(action) = make_call(teams, model, from, call) {
                gains.entry(action).or_default().extend(&allowed_uses(teams, from) - &before);
            }
        });
    }
    gains
}

fn check_setup(teams: &Teams, seed: u64, tally: &mut Tally) {
    let dice = &mut Dice::new(seed);
    let mut rules = teams.generate(dice);
    // The last two seeds of each round stay wholly random.
    if let Some(way) = WAYS.get(seed as usize % (WAYS.len() + 2)) {
        plant_way(teams, &mut rules, way, dice);
    }
    let installed = teams.install(&rules);
    let model = read_model(&teams.domain);
    let answer = who_can(&model, &installed.keys[KEY]);
    for from in &installed.callers {
        let name = &from.principal;
        let rows = || answer.after_one_call.iter().filter(|row| row.principals.contains(name));
        let gains = find_gains(teams, &rules, &model, from);
        for (action, uses) in &gains {
            for (operation, _) in uses {
                assert!(
                    rows().any(|row| row.call.action == action && row.actions.contains(operation)),
                    "seed {seed}: {name} gains {operation} by {action}\n{rules:#?}\n{answer:#?}"
                );
                let kind = if from.session.is_some() { "session" } else { action.as_str() };
                tally.count(kind);
            }
        }
        // An answer that named everybody would pass so far.
        for row in rows().filter(|row| row.conditions.is_empty() && row.call.conditions.is_empty())
        {
            let usable = &gains.get(row.call.action).cloned().unwrap_or_default()
                | &allowed_uses(teams, from);
            for operation in row.actions.iter().filter(|it| ["Encrypt", "Decrypt"].contains(it)) {
                assert!(
                    TENANTS.iter().all(|tenant| usable.contains(&(*operation, *tenant))),
                    "seed {seed}: {name} does not gain {operation}\n{rules:#?}\n{row:#?}"
                );
                tally.count("confirmed row");
            }
        }
        if rows().next().is_none() {
            tally.count("no row");
        }
    }
}

#[test]
fn the_answer_names_everybody_whose_real_requests_reach_the_key_after_one_call() {
    let situations = [&WAYS[..], &["session", "confirmed row", "no row"][..]].concat();
    check_seeds(24, &situations, |teams, seed, tally| {
        teams.domain.with_rollback(|| check_setup(teams, seed, tally));
    });
}

/// A key with the default policy, and the model of its domain.
fn plain_key(domain: &TestDomain, request: v1::CreateKeyRequest) -> (Model, Key) {
    let model = read_model(domain);
    let key = finish_key(domain, create_key(domain, request), default_key_policy(&model.domain));
    (model, key)
}

/// Each row as `PRINCIPALS CALL`.
fn summarize(model: &Model, key: &Key) -> Vec<String> {
    let describe =
        |row: &ReachableRight| format!("{} {}", row.principals.join(","), row.call.action);
    who_can(model, key).after_one_call.iter().map(describe).collect()
}

#[test]
fn a_principal_who_can_put_its_own_tag_on_the_key_has_a_row() {
    let domain = TestDomain::default();
    let own = json!({ "StringEquals": { "aws:ResourceTag/team": "pay" } });
    let decrypt =
        json!({ "Effect": "Allow", "Action": "kms:Decrypt", "Resource": "*", "Condition": own });
    let mut tagging = json!({ "Effect": "Allow", "Action": "kms:TagResource", "Resource": "*" });
    create_role(&domain, "loose", policy(json!([tagging, decrypt])));
    tagging["Condition"] = own;
    create_role(&domain, "tight", policy(json!([tagging, decrypt])));
    domain.create_principal("ann", &["loose"]);
    domain.create_principal("bob", &["tight"]);
    let tags = vec![tag("team", "lend")];
    let (model, key) = plain_key(&domain, v1::CreateKeyRequest { tags, ..Default::default() });

    assert_eq!(summarize(&model, &key), ["ann TagResource"]);
    let answer = who_can(&model, &key);
    let root = "key-policy#Enable IAM User Permissions";
    let when = format!(
        r#"after calling TagResource ({root} + role:loose/p#1); if aws:ResourceTag/team StringEquals "pay""#
    );
    let row = ["ann", "Decrypt", &format!("{root} + role:loose/p#2"), &when];
    assert_eq!(*answer.to_table().rows.last().unwrap(), row);
    assert_eq!(answer.administrators, ["admin", "operator"]);
}

#[test]
fn a_replica_and_imported_material_are_ways_to_the_key() {
    let domain = TestDomain::default();
    let request = v1::CreateKeyRequest { origin: "EXTERNAL".into(), ..Default::default() };
    let (model, imported) = plain_key(&domain, request);
    assert_eq!(summarize(&model, &imported), ["key-importer ImportKeyMaterial"]);

    let (model, primary) =
        plain_key(&domain, v1::CreateKeyRequest { multi_region: true, ..Default::default() });
    assert_eq!(summarize(&model, &primary), ["key-administrator ReplicateKey"]);
    let only_on_replicas = with_statements(
        &primary,
        json!([
            { "Effect": "Allow", "Principal": "*", "Action": "kms:UpdatePrimaryRegion", "Resource": "*" },
            { "Effect": "Allow", "Principal": "*", "Action": "kms:Decrypt", "Resource": "*",
              "Condition": { "StringEquals": { "kms:MultiRegionKeyType": "REPLICA" } } },
        ]),
    );
    assert_eq!(summarize(&model, &only_on_replicas), ["admin UpdatePrimaryRegion"]);
}

#[test]
fn the_holder_of_an_open_token_has_a_row_unless_its_roles_rule_out_the_use() {
    let (mut model, key) = plain_key(&TestDomain::default(), v1::CreateKeyRequest::default());
    let token = |name: &str, role: Option<&str>| OpenToken {
        name: name.into(),
        serial: "0b".into(),
        roles: role.map(|role| vec![role.to_owned()]),
    };
    let tokens =
        [token("app", Some("key-user")), token("eve", Some("auditor")), token("old", None)];
    model.open_tokens = Some(tokens.into());
    assert_eq!(summarize(&model, &key), ["old EnrolClient", "app EnrolClient"]);

    model.open_tokens = None;
    let answer = who_can(&model, &key);
    assert!(!answer.complete && answer.notes[0].contains("enrolment tokens"), "{answer:?}");
}
