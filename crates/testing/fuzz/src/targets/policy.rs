//! The target for key policies.

use conclave_policy::{
    AccessRequest, Context, DenyMeaning, Environment, Mode, Policies, Policy, PolicyKind,
};

use crate::Target;
use crate::fixture::ACCOUNT;

pub(super) const KEY_POLICY: Target =
    Target { name: "key_policy", run: key_policy, valid: policies, smoke_cases: 18_000 };

/// A policy with every type of element and condition value.
pub(super) const DOCUMENT: &str = r#"{
  "Version": "2012-10-17", "Id": "a-policy",
  "Statement": [
    {"Sid": "all", "Effect": "Allow", "Principal": {"AWS": "arn:aws:iam::000000000001:root"},
     "Action": "kms:*", "Resource": "*"},
    {"Effect": "Deny", "NotPrincipal": {"AWS": ["000000000001", "arn:aws:iam::000000000001:user/ada"]},
     "NotAction": ["kms:De?rypt", "kms:Describe*"], "NotResource": "arn:aws:kms:*:*:key/*",
     "Condition": {
       "ForAnyValue:StringLikeIfExists": {"kms:EncryptionContextKeys": ["a*", "b"]},
       "NumericLessThan": {"conclave:MfaAge": 1.5}, "Bool": {"aws:SecureTransport": true},
       "DateLessThan": {"aws:CurrentTime": ["2026-01-01T00:00:00Z", 1700000000, "2026-01-01"]},
       "IpAddress": {"aws:SourceIp": ["192.0.2.0/24", "2001:db8::/32"]}}}
  ]
}"#;

/// Parses and evaluates a policy. Errors must be short.
fn key_policy(input: &[u8]) -> bool {
    let Ok(text) = std::str::from_utf8(input) else { return false };
    match Policy::parse(text, PolicyKind::Key) {
        Ok(policy) => {
            assert!(!policy.statements.is_empty());
            let _ = policy.check_account(ACCOUNT);
            let (principal, action) = ("ada", "kms:PutKeyPolicy");
            let resource = "arn:aws:kms:eu:000000000001:key/12345678-1234-4234-9234-123456789012";
            let (account, resource_account, roles) = (ACCOUNT, ACCOUNT, &["app".to_owned()]);
            let request =
                AccessRequest { account, principal, roles, action, resource, resource_account };
            let policies = Policies {
                mode: Mode::Aws,
                meaning: DenyMeaning::WithAws,
                key_policy: Some(&policy),
                identity: &[],
            };
            let mut context = Context::default();
            for key in policies.all_condition_keys().into_iter().step_by(2) {
                context.insert(key.clone(), vec!["1".to_owned()]);
            }
            let _ = (
                policy.warnings(&Environment::default()),
                policies.evaluate(&request, &context, None),
            );
            assert!(policies.explain(&request, &context).to_string().len() <= 2_000);
            true
        }
        Err(error) => {
            assert!(error.to_string().len() < 1_024, "the error message is too long");
            false
        }
    }
}

fn policies() -> Vec<Vec<u8>> {
    let small = r#"{"Statement":{"Effect":"Allow","Principal":"*","Action":"*","Resource":"*"}}"#;
    [DOCUMENT, small].map(|text| text.as_bytes().to_vec()).to_vec()
}
