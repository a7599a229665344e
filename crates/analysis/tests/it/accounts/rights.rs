//! Compares "who can use this key" with the real requests of other accounts.

use conclave_analysis::access::{Right, who_can};
use conclave_kms::Request;
use conclave_proto::Feature;
use conclave_proto::v1;
use conclave_seeds::{Levels, Seeds};
use conclave_test_domain::TestDomain;
use serde_json::{Value, json};

use super::{FIRST, PAY, SHOP, Team, add_teams, allow, encryption};
use crate::common::*;

/// The principals of each account, with their roles. `r0` and `r1` name the key's account, and
/// `key-user` has only a wildcard.
const USERS: [(&str, &[&str]); 4] =
    [("ann", &["r0"]), ("bob", &["r1"]), ("cid", &["r0", "r1"]), ("dee", &["key-user"])];
const CONDITIONS: [[&str; 3]; 6] = [
    ["StringEquals", "kms:EncryptionContext:tenant", "a"],
    ["StringEquals", "aws:PrincipalTag/team", "ann"],
    ["StringLike", "aws:username", "*bob"],
    ["StringEquals", "kms:CallerAccount", SHOP.id],
    ["StringNotEquals", "aws:PrincipalAccount", SHOP.id],
    ["StringEquals", "aws:ResourceAccount", PAY.id],
];

/// The facts of a request that the answer leaves open.
#[derive(Debug)]
struct Situation {
    team: Team,
    user: &'static str,
    roles: &'static [&'static str],
    tenant: Option<&'static str>,
}

impl Situation {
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
        if let Some(names) = condition.strip_prefix("the caller is not ") {
            return !self.is_among(names);
        }
        if let Some(names) = condition.strip_prefix("the caller is ") {
            return self.is_among(names);
        }
        match condition.replace('"', "").as_str() {
            "a role of the caller allows it for this account's key" => self.user != "dee",
            "kms:EncryptionContext:tenant StringEquals a" => self.tenant == Some("a"),
            "aws:PrincipalTag/team StringEquals ann" => self.user == "ann",
            "aws:username StringLike *bob" => self.user == "bob",
            other => panic!("{other}"),
        }
    }

    fn is_among(&self, names: &str) -> bool {
        names.split(" or ").any(|name| match name.split_once('/').unwrap() {
            ("user", user) => user == self.team.principal(self.user),
            (_, role) => self.roles.contains(&role),
        })
    }
}

/// A user or a role of any account.
fn pick_caller(dice: &mut Dice) -> String {
    let team = dice.pick(&[FIRST, PAY, SHOP]);
    match dice.chance(50) {
        true => team.iam(&format!("user/{}", team.principal(dice.pick(&USERS).0))),
        false => team.iam(dice.pick(&["role/r0", "role/r1", "role/key-user"])),
    }
}

fn statement(dice: &mut Dice) -> Value {
    let denies = dice.chance(25);
    let mut statement = json!({
        "Effect": if denies { "Deny" } else { "Allow" },
        "Action": dice.pick(&["kms:*", "kms:*", "kms:Encrypt", "kms:Generate*"]),
        "Resource": "*",
    });
    let named = json!({ "AWS": [pick_caller(dice), pick_caller(dice)] });
    let account = json!({ "AWS": dice.pick(&[FIRST, PAY, SHOP]).iam("root") });
    match denies && dice.chance(25) {
        true => statement["NotPrincipal"] = named,
        false => statement["Principal"] = dice.pick(&[named, account, json!("*")]),
    }
    if dice.chance(40) {
        let [operator, key, value] = dice.pick(&CONDITIONS);
        statement["Condition"][operator][key] = json!(value);
    }
    statement
}

fn domain_with_users(owner: Team, level: u32) -> TestDomain {
    let domain = add_teams(TestDomain::at_level(level));
    for team in [FIRST, PAY, SHOP] {
        for role in ["r0", "r1"] {
            team.create_role(&domain, role, &owner.all_keys());
        }
        for (name, roles) in USERS {
            team.create_principal(&domain, name, roles);
        }
    }
    domain
}

/// Every user of the other accounts, with and without a tenant.
fn list_situations(owner: Team) -> Vec<Situation> {
    let mut situations = Vec::new();
    for team in [FIRST, PAY, SHOP].into_iter().filter(|team| *team != owner) {
        for (user, roles) in USERS {
            let tenants = [None, Some("a")];
            situations.extend(tenants.map(|tenant| Situation { team, user, roles, tenant }));
        }
    }
    situations
}

fn request(operation: &str, arn: &str, tenant: Option<&str>) -> Request {
    let request = match operation {
        "Encrypt" => encryption(arn, tenant).try_into(),
        "GenerateDataKey" => v1::GenerateDataKeyRequest {
            key_id: arn.into(),
            number_of_bytes: Some(1),
            encryption_context: context(tenant),
            ..Default::default()
        }
        .try_into(),
        _ => put_policy(arn, &policy(json!([allow("*")]))).try_into(),
    };
    request.unwrap()
}

#[test]
fn the_answer_predicts_real_requests_of_other_accounts() {
    let mut allowed = 0;
    let levels = Levels::having(Feature::Accounts);
    let seeds = Seeds::from_env((0..8).chain(levels.older_seeds()));
    for seed in seeds.iter() {
        let level = levels.draw(seed);
        for owner in [FIRST, PAY] {
            // A domain that served all seeds would reach its quota of keys in a long search.
            let domain = &domain_with_users(owner, level);
            let model = &owner.model(domain);
            let dice = &mut Dice::new(seed);
            let metadata = owner.create_key(domain, "");
            for _ in 0..dice.below(3) {
                let grantees = [pick_caller(dice), SHOP.iam("root")];
                let request = v1::CreateGrantRequest {
                    grantee_principal: dice.pick(&grantees),
                    ..grant(&metadata.arn, "", &[dice.pick(&["Encrypt", "GenerateDataKey"])])
                };
                must(domain, &owner.admin(), request);
            }
            let statements = (0..=dice.below(5)).map(|_| statement(dice)).collect();
            let key = owner.finish_key(domain, metadata, statements);
            let answer = who_can(model, &key);
            for situation in &list_situations(owner) {
                let account = format!("account/{}", situation.team.id);
                let caller = situation.team.principal(situation.user);
                for operation in ["Encrypt", "GenerateDataKey", "PutKeyPolicy"] {
                    let request = request(operation, &key.metadata.arn, situation.tenant);
                    let is_allowed = domain.run(&caller, &request).is_ok();
                    let is_predicted = answer.rights.iter().any(|right| {
                        right.principal == account
                            && right.actions.contains(&operation)
                            && situation.meets(right)
                    });
                    assert_eq!(
                        is_predicted, is_allowed,
                        "seed {seed}, {operation} on a key of {owner:?}: {situation:?}\n{}\n{answer:#?}",
                        key.policy_text
                    );
                    allowed += u64::from(is_allowed);
                }
            }
        }
    }
    assert!(!seeds.expects_coverage() || allowed > 25, "only {allowed} requests have crossed");
}

#[test]
fn a_further_account_has_no_route_through_the_settings_and_no_foreign_name_counts_as_its_own() {
    let domain = domain_with_users(PAY, Feature::LEVEL_MAX);
    PAY.create_principal(&domain, "olga", &["operator"]);
    let named = [PAY.iam("user/pay.olga"), SHOP.iam("user/shop.ann"), SHOP.iam("role/r0")];
    let statements = named.iter().map(|arn| allow(arn)).collect();
    let key = PAY.finish_key(&domain, PAY.create_key(&domain, ""), statements);
    let answer = who_can(&PAY.model(&domain), &key);

    // In the first account, the operator would be one change of the mode away from the key.
    assert!(answer.after_one_call.iter().all(|it| it.call.action != "PutAccessSettings"));
    // pay.ann holds a role r0 too.
    assert!(answer.rights.iter().all(|it| it.principal == "account/222222222222"), "{answer:#?}");
    assert!(domain.run("pay.ann", &request("Encrypt", &key.metadata.arn, None)).is_err());
    let notes = answer.notes.concat();
    assert!(notes.contains("pay (111111111111)") && !notes.contains("do not exist"), "{notes}");
}
