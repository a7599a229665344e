//! Accounts are isolated from each other, and from the administration of the domain.

mod actions;
mod completeness;
mod histories;
mod key_stores;
mod moves;

use conclave_proto::v1;
use serde_json::{Value, json};

use crate::common::{ACCOUNT, Service};

/// An account, with the prefix of its principals' names.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
struct Team {
    id: &'static str,
    prefix: &'static str,
}

const FIRST: Team = Team { id: ACCOUNT, prefix: "" };
const PAY: Team = Team { id: "111111111111", prefix: "pay." };
const SHOP: Team = Team { id: "222222222222", prefix: "shop." };

/// The principals of each account besides its operators `olga` and `otto`. The role `all` allows `*`.
const STAFF: [(&str, &str); 5] = [
    ("ada", "key-administrator"),
    ("ivy", "key-importer"),
    ("uma", "key-user"),
    ("aud", "auditor"),
    ("max", "all"),
];

impl Team {
    fn name(self, short: &str) -> String {
        format!("{}{short}", self.prefix)
    }

    fn kms_arn(self, resource: &str) -> String {
        format!("arn:aws:kms:eu:{}:{resource}", self.id)
    }

    fn iam_arn(self, resource: &str) -> String {
        format!("arn:aws:iam::{}:{resource}", self.id)
    }
}

fn policy(statements: &[Value]) -> String {
    json!({ "Version": "2012-10-17", "Statement": statements }).to_string()
}

fn allow_principal(principal: &str) -> Value {
    json!({ "Effect": "Allow", "Principal": { "AWS": principal }, "Action": "kms:*", "Resource": "*" })
}

fn allow_resource(resource: &str) -> Value {
    json!({ "Effect": "Allow", "Action": "*", "Resource": resource })
}

fn create_role(name: &str, statements: &[Value]) -> v1::CreateRoleRequest {
    let policies = [("p".to_owned(), policy(statements))].into();
    v1::CreateRoleRequest { name: name.to_owned(), policies, ..Default::default() }
}

fn create_principal(name: String, role: &str) -> v1::CreatePrincipalRequest {
    v1::CreatePrincipalRequest { name, roles: vec![role.to_owned()], ..Default::default() }
}

/// A domain with three accounts, each with the same staff.
fn three_teams() -> Service {
    add_teams(Service::new())
}

fn add_teams(mut service: Service) -> Service {
    service.must("olga", create_principal("otto".to_owned(), "operator"));
    for team in [PAY, SHOP] {
        let request = v1::CreateAccountRequest {
            name: team.prefix.trim_end_matches('.').to_owned(),
            id: team.id.to_owned(),
            operators: vec![team.name("olga"), team.name("otto")],
            keys_max: Some(6),
            ..Default::default()
        };
        service.must("olga", request);
    }
    for team in [FIRST, PAY, SHOP] {
        let operator = team.name("olga");
        service.must(&operator, create_role("all", &[allow_resource("*")]));
        // The first account has its other principals already.
        for (name, role) in STAFF.into_iter().filter(|(name, _)| team != FIRST || *name == "max") {
            service.must(&operator, create_principal(team.name(name), role));
        }
    }
    service
}

/// Marks the people `olga` and `otto` in each account, and lets them approve its trusts.
fn add_terms(mut service: Service) -> Service {
    service.enable_new_ca();
    let terms = service.terms_with_people(&[
        "olga",
        "otto",
        "pay.olga",
        "pay.otto",
        "shop.olga",
        "shop.otto",
    ]);
    service.must("olga", terms);
    service.set_trust_terms("two-person", &[], "").reply.unwrap();
    service
}
