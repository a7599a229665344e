//! The answers in a domain with several accounts, compared with the real engine.

mod folds;
mod rights;

use conclave_analysis::access::{Key, Model};
use conclave_analysis::account::CallerAccount;
use conclave_kms::access::BuiltInRole;
use conclave_policy::{Policy, PolicyKind};
use conclave_proto::v1;
use conclave_test_domain::{ACCOUNT, NAME, TestDomain};
use serde_json::{Value, json};

use crate::common::*;

/// An account, as a test drives it.
#[derive(Clone, Copy, Debug, PartialEq)]
struct Team {
    /// Empty for the first account.
    name: &'static str,
    id: &'static str,
}

const FIRST: Team = Team { name: "", id: ACCOUNT };
const PAY: Team = Team { name: "pay", id: "111111111111" };
const SHOP: Team = Team { name: "shop", id: "222222222222" };

/// In each account, the principal `admin` has all built-in roles.
fn domain_with_teams() -> TestDomain {
    add_teams(TestDomain::default())
}

fn add_teams(domain: TestDomain) -> TestDomain {
    for team in [PAY, SHOP] {
        let request = v1::CreateAccountRequest {
            name: team.name.into(),
            id: team.id.into(),
            operators: vec![team.principal("operator"), team.admin()],
            keys_max: None,
            ..Default::default()
        };
        must(&domain, "operator", request);
        let roles = BuiltInRole::ALL.map(|role| role.name().to_owned()).to_vec();
        let request = v1::SetPrincipalRolesRequest { name: team.admin(), roles };
        must(&domain, &team.principal("operator"), request);
    }
    domain
}

impl Team {
    fn principal(self, name: &str) -> String {
        if self == FIRST { name.to_owned() } else { format!("{}.{name}", self.name) }
    }

    fn admin(self) -> String {
        self.principal("admin")
    }

    fn iam(self, resource: &str) -> String {
        format!("arn:aws:iam::{}:{resource}", self.id)
    }

    fn all_keys(self) -> String {
        format!("arn:aws:kms:{NAME}:{}:key/*", self.id)
    }

    fn model(self, domain: &TestDomain) -> Model {
        let account = match self == FIRST {
            true => CallerAccount::First { further: 2, names: Vec::new() },
            false => CallerAccount::Further { id: self.id.into(), name: self.name.into() },
        };
        read_model_as(domain, &self.admin(), account)
    }

    /// Creates a role that allows every action on `resource`.
    fn create_role(self, domain: &TestDomain, name: &str, resource: &str) {
        let text = policy(json!([{ "Effect": "Allow", "Action": "kms:*", "Resource": resource }]));
        let policies = [("p".into(), text)].into();
        let request = v1::CreateRoleRequest { name: name.into(), policies, ..Default::default() };
        must(domain, &self.admin(), request);
    }

    fn create_principal(self, domain: &TestDomain, name: &str, roles: &[&str]) {
        let roles = roles.iter().map(|role| (*role).to_owned()).collect();
        let tags = [("team".into(), name.into())].into();
        let request = v1::CreatePrincipalRequest {
            name: self.principal(name),
            roles,
            tags,
            ..Default::default()
        };
        must(domain, &self.admin(), request);
    }

    fn create_key(self, domain: &TestDomain, alias: &str) -> v1::KeyMetadata {
        let request = v1::CreateKeyRequest { alias: alias.into(), ..Default::default() };
        domain.call::<v1::CreateKeyResponse>(&self.admin(), request).unwrap().key_metadata.unwrap()
    }

    /// Reads the grants, and then puts a policy with the `statements`.
    fn finish_key(self, domain: &TestDomain, metadata: v1::KeyMetadata, statements: Value) -> Key {
        let request = v1::ListGrantsRequest { key_id: metadata.arn.clone(), ..Default::default() };
        let grants = domain.call::<v1::ListGrantsResponse>(&self.admin(), request).unwrap().grants;
        let policy_text = policy(statements);
        must(domain, &self.admin(), put_policy(&metadata.arn, &policy_text));
        let policy = Policy::parse(&policy_text, PolicyKind::Key).unwrap().into();
        Key { metadata, policy_text, policy, grants, knows_grants: true, rotation_days: None }
    }
}

fn allow(principal: &str) -> Value {
    json!({ "Effect": "Allow", "Principal": { "AWS": principal }, "Action": "kms:*", "Resource": "*" })
}

fn encryption(key: &str, tenant: Option<&str>) -> v1::EncryptRequest {
    v1::EncryptRequest {
        key_id: key.into(),
        plaintext: vec![1],
        encryption_context: context(tenant),
        ..Default::default()
    }
}
