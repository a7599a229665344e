//! Policies, grants, approvals and second factors, through the engine. `crates/policy` tests the
//! evaluator alone.

mod access_keys;
mod approvals;
mod client_hold;
mod denials;
mod feature_level;
mod grants;
mod guards;
pub(crate) mod identity;
mod key_pages;
mod key_versions;
mod mfa;
mod policies;
mod recipes;
mod roles;
mod roles_page;
mod search;
mod statements;
pub(crate) mod suspension;
mod unknown_names;
mod use_limits;

use conclave_input::time::DAY_MS;
use conclave_kms::access::Settings;
use conclave_kms::{Refusal, Request};
use conclave_proto::v1;
use serde_json::{Value, json};

use crate::common::{ACCOUNT, Service};

const DENIED: &str = "AccessDeniedException";

fn user(name: &str) -> String {
    format!("arn:aws:iam::{ACCOUNT}:user/{name}")
}

fn document(statements: Value) -> String {
    json!({ "Version": "2012-10-17", "Statement": statements }).to_string()
}

fn strings(texts: &[&str]) -> Vec<String> {
    texts.iter().map(|text| (*text).to_owned()).collect()
}

/// A key policy with the default statement and one more statement for all principals.
fn key_policy(key: &str, effect: &str, action: &str, condition: Value) -> v1::PutKeyPolicyRequest {
    let policy = document(json!([
        { "Effect": "Allow", "Principal": { "AWS": ACCOUNT }, "Action": "kms:*", "Resource": "*" },
        { "Sid": "Rule", "Effect": effect, "Principal": "*", "Action": action, "Resource": "*", "Condition": condition },
    ]));
    v1::PutKeyPolicyRequest { key_id: key.to_owned(), policy, ..Default::default() }
}

impl Service {
    /// `ok`, or the name of the exception.
    fn outcome(
        &mut self,
        principal: &str,
        request: impl TryInto<Request, Error = Refusal>,
    ) -> &'static str {
        self.call(principal, request).reply.map_or_else(|refusal| refusal.name(), |_| "ok")
    }

    pub(crate) fn must(
        &mut self,
        principal: &str,
        request: impl TryInto<Request, Error = Refusal>,
    ) {
        self.call(principal, request).reply.unwrap();
    }

    pub(crate) fn add_principal(&mut self, name: &str, roles: &[&str]) {
        let (name, roles) = (name.to_owned(), strings(roles));
        self.must("olga", v1::CreatePrincipalRequest { name, roles, ..Default::default() });
    }

    /// Creates a role, and a principal of the same name who holds the role.
    fn add_holder(&mut self, name: &str, statements: Value) {
        let policies = [("p".to_owned(), document(statements))].into();
        self.must(
            "olga",
            v1::CreateRoleRequest { name: name.to_owned(), policies, ..Default::default() },
        );
        self.add_principal(name, &[name]);
    }
}

fn settings(change: impl FnOnce(&mut v1::AccessSettings)) -> v1::PutAccessSettingsRequest {
    let mut settings = Settings::default().info().clone();
    change(&mut settings);
    v1::PutAccessSettingsRequest { settings: Some(settings) }
}
