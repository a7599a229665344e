//! Compares "who can use this key" with real requests. The test reads the printed conditions as a
//! person would, so a conditional answer must predict each request too.

use std::collections::BTreeMap;

use conclave_analysis::access::{Key, Right, who_can};
use conclave_kms::Caller;
use conclave_kms::access::default_key_policy;
use conclave_proto::{Feature, v1};
use conclave_seeds::{Levels, Seeds};
use conclave_test_domain::TestDomain;
use serde_json::{Value, json};

use crate::common::*;

const USERS: [&str; 4] = ["ann", "bob", "cid", "dee"];
const ROLES: [&str; 5] = ["r0", "r1", "r2", "key-user", "key-administrator"];
const NAMES: [&str; 8] = [
    "user/ann",
    "user/bob",
    "user/cid",
    "user/admin",
    "role/r0",
    "role/r1",
    "role/team/r2",
    "role/key-user",
];
const TENANTS: [Option<&str>; 3] = [None, Some("a"), Some("b")];
const CONDITIONS: [[&str; 3]; 19] = [
    ["IpAddress", "aws:SourceIp", "10.0.0.0/8"],
    ["NotIpAddress", "aws:SourceIp", "10.0.0.0/8"],
    ["StringEquals", "kms:EncryptionContext:tenant", "a"],
    ["StringNotEquals", "kms:EncryptionContext:tenant", "b"],
    ["StringEquals", "kms:EncryptionContext:tenant", "${aws:PrincipalTag/team}"],
    ["StringEquals", "aws:ResourceTag/team", "${kms:EncryptionContext:tenant}"],
    ["Null", "kms:EncryptionContext:tenant", "true"],
    ["DateLessThan", "aws:CurrentTime", "2001-01-01T00:00:00Z"],
    ["Bool", "aws:MultiFactorAuthPresent", "false"],
    ["NumericLessThan", "conclave:Approvals", "1"],
    ["StringEquals", "aws:PrincipalTag/team", "b"],
    ["StringNotEquals", "aws:ResourceTag/team", "${aws:PrincipalTag/team}"],
    ["ArnLike", "aws:PrincipalArn", "arn:aws:iam::*:role/r0"],
    ["ArnNotLike", "aws:PrincipalArn", "arn:aws:iam::*:user/ann"],
    ["StringEquals", "aws:PrincipalType", "User"],
    ["StringLike", "aws:username", "*d*"],
    ["Null", "aws:username", "true"],
    ["ForAnyValue:StringEquals", "kms:ResourceAliases", "alias/a"],
    ["StringEquals", "kms:KeySpec", "SYMMETRIC_DEFAULT"],
];

/// The facts of a request that the answer leaves open.
#[derive(Debug)]
struct Situation<'a> {
    is_inside: bool,
    tenant: Option<&'a str>,
    team: Option<&'a str>,
}

impl Situation<'_> {
    fn meets(&self, right: &Right) -> bool {
        right.conditions.iter().all(|text| match text.split_once(' ').unwrap() {
            ("if", condition) => self.holds(condition),
            ("unless", rest) => {
                !rest.rsplit_once(" (").unwrap().0.split(" and ").all(|it| self.holds(it))
            }
            _ => panic!("{text}"),
        })
    }

    fn holds(&self, condition: &str) -> bool {
        match condition.replace("kms:EncryptionContext:", "").replace('"', "").as_str() {
            "aws:SourceIp IpAddress 10.0.0.0/8" => self.is_inside,
            "aws:SourceIp NotIpAddress 10.0.0.0/8" => !self.is_inside,
            "tenant StringEquals a"
            | "aws:ResourceTag/team StringEquals ${tenant}"
            | "the context includes {tenant: a}" => self.tenant == Some("a"),
            "the context equals {tenant: b}" => self.tenant == Some("b"),
            "tenant StringNotEquals b" => self.tenant != Some("b"),
            "tenant StringEquals ${aws:PrincipalTag/team}" => {
                self.tenant.is_some() && self.tenant == self.team
            }
            "tenant Null true" => self.tenant.is_none(),
            "aws:CurrentTime DateLessThan 2001-01-01T00:00:00Z" => false,
            "aws:MultiFactorAuthPresent Bool false" | "conclave:Approvals NumericLessThan 1" => {
                true
            }
            other => other
                .strip_prefix("the new grant allows at most")
                .expect(condition)
                .contains("DescribeKey"),
        }
    }
}

fn statement(dice: &mut Dice, is_of_key: bool) -> Value {
    let denies = dice.chance(25);
    let mut statement = json!({ "Effect": if denies { "Deny" } else { "Allow" } });
    let actions = [
        "kms:*",
        "kms:*",
        "kms:Decrypt",
        "kms:*crypt*",
        "kms:Generate*",
        "kms:ReEncryptTo",
        "kms:CreateGrant",
    ];
    match dice.chance(10) {
        true => statement["NotAction"] = json!(dice.pick(&actions[2..])),
        false => statement["Action"] = json!([dice.pick(&actions), dice.pick(&actions)]),
    }
    statement["Resource"] =
        json!(dice.pick(&["*", "*", "*", "arn:aws:kms:*:*:key/*", "arn:aws:kms:other:*:key/*"]));
    if is_of_key {
        let named = json!({ "AWS": [iam(dice.pick(&NAMES)), iam(dice.pick(&NAMES))] });
        match denies && dice.chance(25) {
            true => statement["NotPrincipal"] = named,
            false => {
                statement["Principal"] =
                    dice.pick(&[named, json!({ "AWS": iam("root") }), json!("*")])
            }
        }
    }
    for _ in 0..dice.below(3) {
        let [operator, key, value] = dice.pick(&CONDITIONS);
        statement["Condition"][operator][key] = json!(value);
    }
    statement
}

struct Setup {
    domain: TestDomain,
    key: Key,
    /// Absent below the level of workload identity.
    session: Option<Caller>,
    /// By tenant. Empty for an HMAC key.
    ciphertexts: BTreeMap<Option<&'static str>, Vec<u8>>,
}

impl Setup {
    fn generate(dice: &mut Dice, level: u32) -> Self {
        let domain = TestDomain::at_level(level);
        let mut settings = conclave_kms::access::Settings::default().info().clone();
        settings.mode = dice.pick(&["strict", "aws"]).into();
        must(&domain, "operator", v1::PutAccessSettingsRequest { settings: Some(settings) });
        for role in &ROLES[..3] {
            create_role(
                &domain,
                role,
                policy((0..=dice.below(3)).map(|_| statement(dice, false)).collect()),
            );
        }
        for name in USERS {
            let roles = ROLES.into_iter().filter(|_| dice.chance(35)).map(str::to_owned).collect();
            let tags =
                dice.pick(&TENANTS).map(|team| ("team".into(), team.into())).into_iter().collect();
            must(
                &domain,
                "operator",
                v1::CreatePrincipalRequest { name: name.into(), roles, tags, ..Default::default() },
            );
        }
        give_role(&domain, dice.pick(&USERS), "key-user");
        let session = Feature::WorkloadIdentity.is_in(level).then(|| {
            log_in(
                &domain,
                dice.pick(&["r0", "r1", "key-user", "key-administrator"]),
                dice.pick(&["job:1", "job:*"]),
            )
        });

        let is_hmac = dice.chance(15);
        let (spec, usage) = if is_hmac { ("HMAC_256", "GENERATE_VERIFY_MAC") } else { ("", "") };
        let metadata = create_key(
            &domain,
            v1::CreateKeyRequest {
                alias: dice.pick(&["alias/a", "alias/b"]).into(),
                tags: vec![v1::Tag { tag_key: "team".into(), tag_value: "a".into() }],
                key_spec: spec.into(),
                key_usage: usage.into(),
                ..Default::default()
            },
        );
        let mut ciphertexts = BTreeMap::new();
        for tenant in TENANTS.into_iter().filter(|_| !is_hmac) {
            let request = v1::EncryptRequest {
                key_id: metadata.arn.clone(),
                plaintext: vec![1],
                encryption_context: context(tenant),
                ..Default::default()
            };
            ciphertexts.insert(
                tenant,
                domain.call::<v1::EncryptResponse>("admin", request).unwrap().ciphertext_blob,
            );
        }
        for _ in 0..dice.below(5) {
            let mut operations = vec![if is_hmac {
                "GenerateMac"
            } else {
                dice.pick(&["Encrypt", "Decrypt", "ReEncryptFrom"])
            }];
            operations
                .extend(["CreateGrant", "DescribeKey"].into_iter().filter(|_| dice.chance(50)));
            let mut request = grant(&metadata.arn, dice.pick(&NAMES), &operations);
            request.constraints = dice
                .pick(&[
                    None,
                    Some(v1::GrantConstraints {
                        encryption_context_subset: context(Some("a")),
                        ..Default::default()
                    }),
                    Some(v1::GrantConstraints {
                        encryption_context_equals: context(Some("b")),
                        ..Default::default()
                    }),
                ])
                .filter(|_| !is_hmac);
            // An issuer without the right leaves no grant.
            let other = session.clone().unwrap_or_else(|| caller("bob"));
            let issuer = dice.pick(&[caller("admin"), caller("admin"), caller("ann"), other]);
            let _ = execute(&domain, &issuer, request.try_into().unwrap());
        }
        if dice.chance(15) {
            must(&domain, "operator", v1::DeleteRoleRequest { name: "r2".into() });
        }
        let key = finish_key(
            &domain,
            metadata,
            policy((0..=dice.below(5)).map(|_| statement(dice, true)).collect()),
        );
        Self { domain, key, session, ciphertexts }
    }

    /// Whether the engine allows the request. No request changes a right.
    fn allows(&self, from: &Caller, operation: &str, situation: &Situation<'_>) -> bool {
        let key_id = self.key.metadata.arn.clone();
        let encryption_context = context(situation.tenant);
        let ciphertext_blob = self.ciphertexts.get(&situation.tenant).cloned().unwrap_or_default();
        let request = match operation {
            "Encrypt" => v1::EncryptRequest {
                key_id,
                plaintext: vec![1],
                encryption_context,
                ..Default::default()
            }
            .try_into(),
            "Decrypt" => {
                v1::DecryptRequest { ciphertext_blob, encryption_context, ..Default::default() }
                    .try_into()
            }
            "GenerateDataKey" => v1::GenerateDataKeyRequest {
                key_id,
                number_of_bytes: Some(1),
                encryption_context,
                ..Default::default()
            }
            .try_into(),
            "ReEncryptFrom ReEncryptTo" => v1::ReEncryptRequest {
                ciphertext_blob,
                destination_key_id: key_id,
                source_encryption_context: encryption_context.clone(),
                destination_encryption_context: encryption_context,
                ..Default::default()
            }
            .try_into(),
            "GenerateMac" => v1::GenerateMacRequest {
                key_id,
                message: vec![1],
                mac_algorithm: "HMAC_SHA_256".into(),
                ..Default::default()
            }
            .try_into(),
            "CreateGrant" => {
                let constraints = situation.tenant.map(|_| v1::GrantConstraints {
                    encryption_context_equals: encryption_context,
                    ..Default::default()
                });
                v1::CreateGrantRequest {
                    constraints,
                    ..grant(&key_id, "user/auditor", &["DescribeKey"])
                }
                .try_into()
            }
            _ => put_policy(&key_id, &self.key.policy_text).try_into(),
        };
        let source_address =
            if situation.is_inside { "10.1.2.3:1" } else { "192.0.2.1:1" }.to_owned();
        let result =
            execute(&self.domain, &Caller { source_address, ..from.clone() }, request.unwrap());
        result
            .inspect_err(|error| {
                assert!(error.to_string().contains("not authorized"), "{operation}: {error}")
            })
            .is_ok()
    }
}

#[test]
fn the_answer_predicts_real_requests_of_every_principal() {
    let levels = Levels::all();
    let seeds = Seeds::from_env((0..20).chain(levels.older_seeds()));
    let mut counts: BTreeMap<&str, u64> = BTreeMap::new();
    for seed in seeds.iter() {
        let dice = &mut Dice::new(seed);
        let setup = Setup::generate(dice, levels.draw(seed));
        let model = read_model(&setup.domain);
        let rights = who_can(&model, &setup.key).rights;
        let (uses, tenants): (&[&str], _) = match setup.ciphertexts.is_empty() {
            true => (&["GenerateMac"], &TENANTS[..1]),
            false => (
                &["Encrypt", "Decrypt", "GenerateDataKey", "ReEncryptFrom ReEncryptTo"],
                &TENANTS[..],
            ),
        };
        for from in model.principals.keys().map(|name| caller(name)).chain(setup.session.clone()) {
            let info = model.principals.get(&from.principal).cloned().unwrap_or_default();
            let own =
                || rights.iter().filter(|it| it.principal.replace('*', "1") == from.principal);
            // A role from operators overrides the key policy for a repair, as a note of the answer says.
            let repair = info.temporary_roles.is_empty().then_some(&"PutKeyPolicy");
            for operation in uses.iter().chain(&["CreateGrant"]).chain(repair) {
                let team = info.tags.get("team").map(String::as_str);
                let situation =
                    Situation { is_inside: dice.chance(50), tenant: dice.pick(tenants), team };
                let find =
                    |action| own().find(|it| it.actions.contains(&action) && situation.meets(it));
                let routes: Option<Vec<_>> = operation.split(' ').map(find).collect();
                assert_eq!(
                    routes.is_some(),
                    setup.allows(&from, operation, &situation),
                    "seed {seed}: {} {operation} in {situation:?}\n{}\n{rights:#?}",
                    from.principal,
                    setup.key.policy_text
                );
                let class = match routes.map(|routes| routes[0]) {
                    None if own().any(|it| it.actions.contains(operation)) => {
                        "denied by a condition"
                    }
                    None => "denied",
                    Some(right) if right.until_ms.is_some() => "temporary role",
                    Some(right) if right.through[0].starts_with("trust:") => "trust",
                    Some(right) if right.through[0].starts_with("grant:") => "grant",
                    Some(right) => right.access,
                };
                *counts.entry(class).or_default() += 1;
            }
        }
    }
    println!("{} requests: {counts:?}", counts.values().sum::<u64>());
    assert!(!seeds.expects_coverage() || counts.len() == 7, "the setups lack a kind of answer");
}

#[test]
fn a_route_has_the_names_of_the_audit_log_and_the_end_of_its_role() {
    let domain = TestDomain::default();
    let until_ms = give_role(&domain, "auditor", "key-user");
    give_role(&domain, "key-user", "auditor");
    let mut model = read_model(&domain);
    let mut key = finish_key(
        &domain,
        create_key(&domain, Default::default()),
        default_key_policy(&model.domain),
    );
    let answer = who_can(&model, &key);
    for (name, until_ms) in [("auditor", Some(until_ms)), ("key-user", None)] {
        must(
            &domain,
            name,
            v1::EncryptRequest {
                key_id: answer.key.clone(),
                plaintext: vec![1],
                ..Default::default()
            },
        );
        let right = answer.rights.iter().find(|it| it.principal == name).unwrap();
        assert_eq!(right.through, domain.entries().pop().unwrap().decided_by);
        assert_eq!((right.until_ms, &right.actions), (until_ms, &answer.uses));
    }
    key.knows_grants = false;
    assert!(answer.complete && !who_can(&model, &key).complete);
    model.known.roles = false;
    assert_eq!(who_can(&model, &key).rights, [], "an unread role is not guessed");
}

#[test]
fn a_note_names_those_who_have_both_actions_for_stored_keys() {
    let domain = TestDomain::default();
    for (name, actions) in
        [("both", json!(["kms:Get*", "kms:Decrypt"])), ("getter", json!("kms:Get*"))]
    {
        let statement = json!({ "Effect": "Allow", "Action": actions, "Resource": "*" });
        create_role(&domain, name, policy(statement));
        domain.create_principal(name, &[name]);
    }
    let model = read_model(&domain);
    let metadata = create_key(&domain, v1::CreateKeyRequest::default());
    let key = finish_key(&domain, metadata, default_key_policy(&model.domain));
    let notes = who_can(&model, &key).notes;
    assert!(notes.last().unwrap().ends_with("stored keys: both."), "{notes:?}");
}
