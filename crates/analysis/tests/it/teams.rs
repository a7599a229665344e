//! Generated domains in which teams share two keys, and tags, aliases and roles decide the access.

use std::collections::BTreeMap;
use std::sync::Arc;

use conclave_analysis::access::Key;
use conclave_kms::access::Settings;
use conclave_kms::{Caller, Refusal, Request};
use conclave_policy::{Policy, PolicyKind};
use conclave_proto::Feature;
use conclave_proto::v1;
use conclave_seeds::{Levels, Seeds};
use conclave_test_domain::TestDomain;
use serde_json::{Value, json};

use crate::common::*;

pub(crate) const USERS: [&str; 4] = ["ann", "bob", "cid", "dee"];
pub(crate) const ROLES: [&str; 3] = ["r0", "r1", "r2"];
/// The team of each key, which is also its alias.
pub(crate) const TEAMS: [&str; 2] = ["a", "b"];
pub(crate) const TENANTS: [&str; 2] = ["x", "y"];

const ACTIONS: [&[&str]; 12] = [
    &["kms:*"],
    &["kms:Decrypt"],
    &["kms:Decrypt"],
    &["kms:Encrypt"],
    &["kms:Encrypt", "kms:Decrypt"],
    &["kms:*crypt*"],
    &["kms:ReEncrypt*"],
    &["kms:TagResource"],
    &["kms:*agResource", "kms:Decrypt"],
    &["kms:*Alias", "kms:Encrypt"],
    &["kms:PutKeyPolicy", "kms:CreateGrant"],
    &["kms:CreateKey"],
];
const CONDITIONS: [[&str; 3]; 12] = [
    ["StringEquals", "aws:ResourceTag/team", "a"],
    ["StringEquals", "aws:ResourceTag/team", "b"],
    ["StringEquals", "aws:ResourceTag/team", "${aws:PrincipalTag/team}"],
    ["StringNotEquals", "aws:ResourceTag/team", "a"],
    ["Null", "aws:ResourceTag/stage", "true"],
    ["StringEquals", "aws:ResourceTag/stage", "live"],
    ["ForAnyValue:StringEquals", "kms:ResourceAliases", "alias/b"],
    ["ForAnyValue:StringLike", "kms:ResourceAliases", "alias/n*"],
    ["ForAllValues:StringNotEquals", "kms:ResourceAliases", "alias/a"],
    ["StringEquals", "kms:EncryptionContext:tenant", "x"],
    ["StringNotEquals", "kms:EncryptionContext:tenant", "x"],
    ["StringEqualsIfExists", "aws:RequestTag/team", "b"],
];

/// A domain with a key for each team, and nothing else.
pub(crate) struct Teams {
    pub(crate) domain: TestDomain,
    pub(crate) keys: Vec<v1::KeyMetadata>,
    /// By the key's position and the tenant.
    ciphertexts: BTreeMap<(usize, &'static str), Vec<u8>>,
}

/// The access configuration, as statements that a test can edit.
#[derive(Clone, Debug)]
pub(crate) struct Rules {
    pub(crate) mode: &'static str,
    pub(crate) has_approver: bool,
    /// In the order of `ROLES`.
    pub(crate) roles: Vec<Vec<Value>>,
    /// In the order of `TEAMS`.
    pub(crate) key_policies: Vec<Vec<Value>>,
    pub(crate) users: Vec<v1::CreatePrincipalRequest>,
    /// Has a temporary role from k operators.
    pub(crate) backed_user: &'static str,
    pub(crate) temporary_role: &'static str,
    pub(crate) trusted_role: &'static str,
    grantee: String,
}

/// The result of [`Teams::install`].
pub(crate) struct Installed {
    /// The users, and a session.
    pub(crate) callers: Vec<Caller>,
    pub(crate) keys: Vec<Key>,
}

impl Teams {
    fn new(level: u32) -> Self {
        let domain = TestDomain::at_level(level);
        let keys = TEAMS.map(|team| {
            let tags = vec![tag("team", team), tag("stage", "live")];
            let alias = format!("alias/{team}");
            create_key(&domain, v1::CreateKeyRequest { alias, tags, ..Default::default() })
        });
        let mut teams = Self { domain, keys: keys.into(), ciphertexts: BTreeMap::new() };
        for key in 0..TEAMS.len() {
            for tenant in TENANTS {
                let response = teams.domain.run("admin", &teams.encrypt(key, tenant)).unwrap();
                let blob = v1::EncryptResponse::try_from(response).unwrap().ciphertext_blob;
                teams.ciphertexts.insert((key, tenant), blob);
            }
        }
        teams
    }

    pub(crate) fn generate(&self, dice: &mut Dice) -> Rules {
        let mut roles = Vec::new();
        for _ in ROLES {
            let count = 2 + dice.below(3);
            roles.push((0..count).map(|_| self.statement(dice, PolicyKind::Identity)).collect());
        }
        let mut key_policies = Vec::new();
        for _ in TEAMS {
            let count = 1 + dice.below(4);
            let mut list: Vec<_> =
                (0..count).map(|_| self.statement(dice, PolicyKind::Key)).collect();
            if dice.chance(60) {
                let account = json!({ "AWS": iam("root") });
                list.push(json!({ "Effect": "Allow", "Principal": account, "Action": "kms:*", "Resource": "*" }));
            }
            key_policies.push(list);
        }
        let users = USERS.map(|name| {
            let mut roles = vec![dice.pick(&ROLES).to_owned()];
            roles.extend(
                ["operator", "key-user"].into_iter().filter(|_| dice.chance(15)).map(str::to_owned),
            );
            let tags = [("team".to_owned(), dice.pick(&TEAMS).to_owned())].into();
            v1::CreatePrincipalRequest { name: name.into(), roles, tags, ..Default::default() }
        });
        Rules {
            mode: dice.pick(&["strict", "strict", "aws"]),
            has_approver: dice.chance(30),
            roles,
            key_policies,
            users: users.into(),
            backed_user: dice.pick(&USERS),
            temporary_role: dice.pick(&["auditor", "key-administrator"]),
            trusted_role: dice.pick(&ROLES),
            grantee: name(dice),
        }
    }

    /// Applies the rules to the fresh domain. Run it in `with_rollback`.
    pub(crate) fn install(&self, rules: &Rules) -> Installed {
        let domain = &self.domain;
        // A policy needs a statement, even after an edit.
        let document = |statements: &[Value], filler: Value| {
            let kept = statements.iter().filter(|statement| !statement.is_null());
            policy(kept.cloned().chain([filler]).collect())
        };
        let filler = json!({ "Effect": "Allow", "Action": "kms:ListKeys", "Resource": "*" });
        for (role, statements) in ROLES.iter().zip(&rules.roles) {
            create_role(domain, role, document(statements, filler.clone()));
        }
        for user in &rules.users {
            must(domain, "operator", user.clone());
        }
        give_role(domain, rules.backed_user, rules.temporary_role);
        let mut callers = USERS.map(caller).to_vec();
        callers.push(log_in(domain, rules.trusted_role, "job:1"));

        let mut keys = Vec::new();
        for (metadata, statements) in self.keys.iter().zip(&rules.key_policies) {
            must(domain, "admin", grant(&metadata.arn, &rules.grantee, &["Decrypt"]));
            let mut filler = filler.clone();
            filler["Principal"] = json!({ "AWS": iam("user/auditor") });
            keys.push(finish_key(domain, metadata.clone(), document(statements, filler)));
        }
        must(domain, "operator", rules.settings(rules.mode, 0));
        Installed { callers, keys }
    }

    pub(crate) fn encrypt(&self, key: usize, tenant: &str) -> Request {
        request(v1::EncryptRequest {
            key_id: self.keys[key].arn.clone(),
            plaintext: vec![1],
            encryption_context: context(Some(tenant)),
            ..Default::default()
        })
    }

    pub(crate) fn decrypt(&self, key: usize, tenant: &'static str) -> Request {
        request(v1::DecryptRequest {
            ciphertext_blob: self.ciphertexts[&(key, tenant)].clone(),
            encryption_context: context(Some(tenant)),
            ..Default::default()
        })
    }

    /// Moves a ciphertext to the other key.
    pub(crate) fn re_encrypt(&self, key: usize, tenant: &'static str) -> Request {
        request(v1::ReEncryptRequest {
            ciphertext_blob: self.ciphertexts[&(key, tenant)].clone(),
            source_encryption_context: context(Some(tenant)),
            destination_key_id: self.keys[1 - key].arn.clone(),
            destination_encryption_context: context(Some(tenant)),
            ..Default::default()
        })
    }

    fn statement(&self, dice: &mut Dice, kind: PolicyKind) -> Value {
        let denies = dice.chance(15);
        let mut statement = json!({ "Effect": if denies { "Deny" } else { "Allow" } });
        let element = if denies && dice.chance(20) { "NotAction" } else { "Action" };
        statement[element] = json!(dice.pick(&ACTIONS));
        statement["Resource"] = json!("*");
        match kind {
            PolicyKind::Identity if dice.chance(25) => {
                statement["Resource"] = json!(dice.pick(&self.keys).arn);
            }
            PolicyKind::Identity => {}
            PolicyKind::Key if denies && dice.chance(30) => {
                statement["NotPrincipal"] = json!({ "AWS": iam(&name(dice)) });
            }
            PolicyKind::Key => {
                let named = if dice.chance(20) { "root".to_owned() } else { name(dice) };
                statement["Principal"] = json!({ "AWS": iam(&named) });
            }
        }
        if dice.chance(65) {
            let [operator, key, value] = dice.pick(&CONDITIONS);
            statement["Condition"][operator][key] = json!(value);
        }
        statement
    }
}

impl Rules {
    /// The request that replaces this `version` of the settings.
    pub(crate) fn settings(&self, mode: &str, version: u64) -> v1::PutAccessSettingsRequest {
        let settings = v1::AccessSettings {
            version,
            mode: mode.into(),
            approvers: self.has_approver.then(|| "auditor".to_owned()).into_iter().collect(),
            approval_threshold: self.has_approver.into(),
            ..Settings::default().info().clone()
        };
        v1::PutAccessSettingsRequest { settings: Some(settings) }
    }

    /// The caller's stored role.
    pub(crate) fn role_of(&self, principal: &str) -> &str {
        let user = self.users.iter().find(|user| user.name == principal);
        user.map_or(self.trusted_role, |user| &user.roles[0])
    }
}

pub(crate) fn request(message: impl TryInto<Request, Error = Refusal>) -> Request {
    message.try_into().unwrap()
}

pub(crate) fn tag(name: &str, value: &str) -> v1::Tag {
    v1::Tag { tag_key: name.into(), tag_value: value.into() }
}

/// A key with these statements as its policy.
pub(crate) fn with_statements(key: &Key, statements: Value) -> Key {
    let policy = Policy::parse(&policy(statements), PolicyKind::Key).unwrap();
    Key { policy: Arc::new(policy), ..key.clone() }
}

/// How often each situation has occurred.
#[derive(Debug, Default)]
pub(crate) struct Tally(BTreeMap<String, u64>);

impl Tally {
    pub(crate) fn count(&mut self, situation: &str) {
        *self.0.entry(situation.to_owned()).or_default() += 1;
    }
}

/// Checks the [`Seeds`], of which `count` are fixed, and a few more while one of the `situations`
/// has not occurred.
pub(crate) fn check_seeds(
    count: u64,
    situations: &[&str],
    check: impl Fn(&Teams, u64, &mut Tally),
) {
    const FURTHER_SEEDS_MAX: u64 = 60;
    // Each setup has a session.
    let levels = Levels::having(Feature::WorkloadIdentity);
    let seeds = Seeds::from_env((0..count).chain(levels.older_seeds()));
    let mut by_level = BTreeMap::new();
    let mut check = |seed, tally: &mut Tally| {
        let level = levels.draw(seed);
        check(by_level.entry(level).or_insert_with(|| Teams::new(level)), seed, tally);
    };
    let mut tally = Tally::default();
    for seed in seeds.iter() {
        check(seed, &mut tally);
    }
    if !seeds.expects_coverage() {
        return;
    }
    let mut further = count..count + if seeds.is_fixed() { FURTHER_SEEDS_MAX } else { 0 };
    while let Some(missing) = situations.iter().find(|it| !tally.0.contains_key(**it)) {
        let Some(seed) = further.next() else { panic!("no setup has produced {missing:?}") };
        check(seed, &mut tally);
    }
}

fn name(dice: &mut Dice) -> String {
    match dice.chance(55) {
        true => format!("user/{}", dice.pick(&USERS)),
        false => format!("role/{}", dice.pick(&["r0", "r1", "r2", "auditor"])),
    }
}
