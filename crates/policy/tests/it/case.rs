//! A request with its policies as JSON, so that tests can edit the policies.

use conclave_policy::{
    AccessRequest, ConditionKey, Context, DenyMeaning, IdentityPolicy, Mode, Outcome, Policies,
    Policy, PolicyKind, Verdict,
};
use serde_json::{Value, json};

pub(crate) const ACCOUNT: &str = "111111111111";
pub(crate) const OTHER_ACCOUNT: &str = "222222222222";
pub(crate) const KEY: &str = "arn:aws:kms:eu-west-1:111111111111:key/1234abcd";
pub(crate) const ROOT: &str = "arn:aws:iam::111111111111:root";
pub(crate) const UMA: &str = "arn:aws:iam::111111111111:user/uma";
pub(crate) const ADA: &str = "arn:aws:iam::111111111111:user/ada";

/// A request by the user `uma`, who holds the role `app`.
#[derive(Debug, Clone, PartialEq)]
pub(crate) struct Case {
    pub(crate) mode: Mode,
    pub(crate) meaning: DenyMeaning,
    pub(crate) account: &'static str,
    pub(crate) resource_account: &'static str,
    pub(crate) action: &'static str,
    pub(crate) resource: &'static str,
    /// The statements of the key policy, or `None` if the resource is not a key.
    pub(crate) key_policy: Option<Vec<Value>>,
    /// The statements of the role's policies `p0`, `p1` and so on.
    pub(crate) identity: Vec<Vec<Value>>,
    pub(crate) context: Context,
}

impl Case {
    /// A Decrypt in the mode `strict`, with a single identity policy unless `identity` is empty.
    pub(crate) fn new(key_policy: &[Value], identity: &[Value]) -> Self {
        let case = Self {
            mode: Mode::Strict,
            meaning: DenyMeaning::WithAws,
            account: ACCOUNT,
            resource_account: ACCOUNT,
            action: "kms:Decrypt",
            resource: KEY,
            key_policy: Some(key_policy.to_vec()),
            identity: if identity.is_empty() { vec![] } else { vec![identity.to_vec()] },
            context: Context::default(),
        };
        case.with("aws:PrincipalArn", &[UMA])
    }

    pub(crate) fn with(mut self, key: &str, values: &[&str]) -> Self {
        let values = values.iter().map(|value| value.to_string()).collect();
        self.context.insert(ConditionKey::parse(key).unwrap(), values);
        self
    }

    pub(crate) fn run<T>(
        &self,
        function: impl FnOnce(&Policies<'_>, &AccessRequest<'_>) -> T,
    ) -> T {
        let key_policy = self.key_policy.as_ref().map(|list| parse(list, PolicyKind::Key));
        let parsed: Vec<_> =
            self.identity.iter().map(|list| parse(list, PolicyKind::Identity)).collect();
        let named = parsed.iter().zip(["p0", "p1", "p2"]);
        let identity: Vec<_> = named
            .map(|(policy, name)| IdentityPolicy { role: "app", name, policy, is_built_in: false })
            .collect();
        let request = AccessRequest {
            account: self.account,
            principal: "uma",
            roles: &["app".to_owned()],
            action: self.action,
            resource: self.resource,
            resource_account: self.resource_account,
        };
        function(
            &Policies {
                mode: self.mode,
                meaning: self.meaning,
                key_policy: key_policy.as_ref(),
                identity: &identity,
            },
            &request,
        )
    }

    pub(crate) fn verdict(&self, grant: Option<&str>) -> Verdict {
        self.run(|policies, request| policies.evaluate(request, &self.context, grant))
    }

    pub(crate) fn is_allowed(&self) -> bool {
        self.verdict(None).outcome == Outcome::Allow
    }

    pub(crate) fn statements_mut(&mut self) -> impl Iterator<Item = &mut Value> {
        self.key_policy.iter_mut().chain(&mut self.identity).flatten()
    }
}

pub(crate) fn document(statements: &[Value]) -> Value {
    json!({"Version": "2012-10-17", "Statement": statements})
}

pub(crate) fn parse(statements: &[Value], kind: PolicyKind) -> Policy {
    let text = document(statements).to_string();
    Policy::parse(&text, kind).unwrap_or_else(|error| panic!("{error}\n{text}"))
}

/// An Allow with the given elements, for all actions and resources unless the elements say otherwise.
pub(crate) fn allow(elements: Value) -> Value {
    statement("Allow", elements)
}

pub(crate) fn deny(elements: Value) -> Value {
    statement("Deny", elements)
}

fn statement(effect: &str, mut elements: Value) -> Value {
    elements["Effect"] = json!(effect);
    for name in ["Action", "Resource"] {
        if elements.get(name).is_none() && elements.get(format!("Not{name}")).is_none() {
            elements[name] = json!("*");
        }
    }
    elements
}
