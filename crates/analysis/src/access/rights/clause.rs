//! Splits statements into a *fixed* part, which the principal and the key decide, and *open*
//! conditions, which only a request decides. The nodes' own evaluator judges the fixed part.

use std::collections::BTreeSet;
use std::sync::LazyLock;

use conclave_kms::access::Facts;
use conclave_policy::{
    AccessRequest, Comparison, Condition, ConditionKey, DenyMeaning, IdentityPolicy, Mode, Outcome,
    Pattern, Policies, Policy, PolicyKind, Statement, StatementEffect, Values,
};

use crate::text::utc_secs;

static ALLOW_ALL: LazyLock<Policy> = LazyLock::new(|| {
    let text = r#"{"Statement": {"Effect": "Allow", "Action": "*", "Resource": "*"}}"#;
    Policy::parse(text, PolicyKind::Identity).expect("the policy is a valid constant")
});

/// A statement, split for one action.
pub(super) struct Clause {
    /// As in the field `decided_by` of an audit entry.
    pub(super) name: String,
    pub(super) effect: StatementEffect,
    /// The statement applies if the fixed part and all open conditions hold.
    pub(super) open: Vec<String>,
    /// A policy with only the fixed part.
    fixed: Policy,
}

/// A principal's request, without the values of the open conditions.
pub(super) struct Probe<'a> {
    pub(super) request: AccessRequest<'a>,
    pub(super) facts: Facts<'a>,
    pub(super) mode: Mode,
    pub(super) meaning: DenyMeaning,
}

/// Determines which parts of a statement are open.
pub(super) struct Split<'a> {
    pub(super) action: &'a str,
    /// Selects the keys that are open although the principal and the key decide them.
    pub(super) is_open: fn(&ConditionKey) -> bool,
    pub(super) knows_resource: bool,
}

impl Split<'_> {
    /// The statements about the action in `policy`, which is at `place`.
    pub(super) fn clauses(&self, place: &str, policy: &Policy) -> Vec<Clause> {
        let any = &ALLOW_ALL.statements[0];
        let alone = |statement| Policy {
            kind: policy.kind,
            version: policy.version,
            id: None,
            statements: vec![statement],
        };
        let is_open_key = |key: &&ConditionKey| {
            key.applies_to(self.action) && (!key.is_fixed() || (self.is_open)(key))
        };
        // Also finds the keys in policy variables.
        let is_open = |part| keys_of(&alone(part)).iter().any(is_open_key);
        let action = self.action.to_ascii_lowercase();
        let mut clauses = Vec::new();
        for (number, statement) in (1..).zip(&policy.statements) {
            if statement.effect == StatementEffect::Alert
                || !statement.matches_action(&action)
                || statement.conditions.iter().any(never_holds)
            {
                continue;
            }
            let mut fixed = Statement { conditions: Vec::new(), ..statement.clone() };
            let mut open = Vec::new();
            if !self.knows_resource && fixed.resources != any.resources
                || is_open(Statement { resources: fixed.resources.clone(), ..any.clone() })
            {
                let element = if fixed.resources.negated { "NotResource" } else { "Resource" };
                open.push(format!("{element} {}", quote(&fixed.resources.values).join(", ")));
                fixed.resources = any.resources.clone();
            }
            for condition in &statement.conditions {
                match is_open(Statement { conditions: vec![condition.clone()], ..any.clone() }) {
                    true => open.push(describe(condition)),
                    false => fixed.conditions.push(condition.clone()),
                }
            }
            let sid = statement.sid.clone().filter(|sid| !sid.is_empty());
            let name = format!("{place}#{}", sid.unwrap_or_else(|| format!("{number}")));
            clauses.push(Clause { name, effect: statement.effect, open, fixed: alone(fixed) });
        }
        clauses
    }
}

impl Clause {
    /// Whether the fixed part holds.
    pub(super) fn can_apply(&self, probe: &Probe<'_>) -> bool {
        self.can_apply_with(probe, &ALLOW_ALL)
    }

    /// Like [`Self::can_apply`], with `identity` beside the statement of a key policy.
    pub(super) fn can_apply_with(&self, probe: &Probe<'_>, identity: &Policy) -> bool {
        let outcome = match self.fixed.kind {
            PolicyKind::Key => probe.evaluate(Some(&self.fixed), Some(identity)),
            PolicyKind::Identity => probe.evaluate(None, Some(&self.fixed)),
        };
        !matches!(outcome, Outcome::ImplicitDeny(_))
    }

    /// Whether this statement of a key policy needs no identity policy.
    pub(super) fn suffices(&self, probe: &Probe<'_>) -> bool {
        probe.evaluate(Some(&self.fixed), None) == Outcome::Allow
    }
}

impl Probe<'_> {
    fn evaluate(&self, key_policy: Option<&Policy>, identity: Option<&Policy>) -> Outcome {
        let identity = identity.map(|policy| IdentityPolicy {
            role: "",
            name: "",
            policy,
            is_built_in: false,
        });
        let policies = Policies {
            mode: self.mode,
            meaning: self.meaning,
            key_policy,
            identity: identity.as_slice(),
        };
        let context = self.facts.context(&policies.condition_keys(&self.request));
        policies.evaluate(&self.request, &context, None).outcome
    }
}

pub(super) fn describes_principal(key: &ConditionKey) -> bool {
    use ConditionKey as K;
    matches!(key, K::PrincipalArn | K::PrincipalType | K::PrincipalTag(_) | K::Username)
}

/// The access settings have such a condition while they require no approvals.
fn never_holds(condition: &Condition) -> bool {
    condition.key == ConditionKey::Approvals
        && condition.operator.comparison == Comparison::NumericLessThan
        && condition.values == Values::Number(vec![0.0])
}

fn keys_of(policy: &Policy) -> BTreeSet<&ConditionKey> {
    let (mode, meaning) = (Mode::Strict, DenyMeaning::Literal);
    Policies { mode, meaning, key_policy: Some(policy), identity: &[] }.all_condition_keys()
}

fn describe(condition: &Condition) -> String {
    let values = match &condition.values {
        Values::Text(patterns) => quote(patterns),
        Values::Number(numbers) => numbers.iter().map(f64::to_string).collect(),
        Values::Date(dates) => dates.iter().map(|date| utc_secs(date.unix_timestamp())).collect(),
        Values::Bool(values) => values.iter().map(bool::to_string).collect(),
        Values::Network(blocks) => {
            blocks.iter().map(|it| format!("{}/{}", it.address, it.prefix)).collect()
        }
    };
    format!("{} {} {}", condition.key, condition.operator, values.join(", "))
}

fn quote(patterns: &[Pattern]) -> Vec<String> {
    patterns.iter().map(|pattern| format!("{:?}", pattern.as_str())).collect()
}
