//! The classes of cases in which the simulator departs from the IAM User Guide.
//!
//! Each class rewrites a case into a form that has the same meaning according to the guide. A
//! difference counts as explained only if the simulator confirms our verdict for the rewritten case.

use conclave_policy::{ConditionKey, Context};
use serde_json::{Value, json};

use crate::case::Case;

pub(super) struct Deviation {
    pub(super) name: &'static str,
    rewrite: Rewrite,
}

enum Rewrite {
    Condition(fn(&mut Condition, &Context)),
    Case(fn(&mut Case)),
}

struct Condition {
    operator: String,
    key: ConditionKey,
    values: Vec<String>,
}

pub(super) const DEVIATIONS: &[Deviation] = &[
    condition("ForAnyValue with IfExists, and no key", any_value_if_exists),
    condition("date in seconds", date_in_seconds),
    condition("network 0.0.0.0/0", whole_network),
    condition("NotIpAddress with the other IP version", other_ip_version),
    condition("negated operator with an unset variable", unset_variable),
    condition("escaped wildcard in StringEquals", escaped_wildcard),
    Deviation {
        name: "NotResource with an unset variable",
        rewrite: Rewrite::Case(unset_resource),
    },
    Deviation { name: "negated ARN operator, and no ARN", rewrite: Rewrite::Case(malformed_arn) },
];

const fn condition(name: &'static str, rewrite: fn(&mut Condition, &Context)) -> Deviation {
    Deviation { name, rewrite: Rewrite::Condition(rewrite) }
}

impl Deviation {
    pub(super) fn apply(&self, mut case: Case) -> Case {
        match self.rewrite {
            Rewrite::Case(rewrite) => rewrite(&mut case),
            Rewrite::Condition(rewrite) => rewrite_conditions(&mut case, rewrite),
        }
        case
    }
}

fn rewrite_conditions(case: &mut Case, rewrite: fn(&mut Condition, &Context)) {
    let context = case.context.clone();
    for statement in case.statements_mut() {
        let Some(Value::Object(operators)) = statement.get("Condition") else { continue };
        let mut rewritten = json!({});
        for (operator, keys) in operators {
            for (name, values) in keys.as_object().unwrap() {
                let key = ConditionKey::parse(name).unwrap();
                let values = serde_json::from_value(values.clone()).unwrap();
                let mut condition = Condition { operator: operator.clone(), key, values };
                rewrite(&mut condition, &context);
                rewritten[condition.operator][name] = json!(condition.values);
            }
        }
        statement["Condition"] = rewritten;
    }
}

/// With `IfExists`, a condition holds if the key is absent. The simulator lets `ForAnyValue` win.
fn any_value_if_exists(condition: &mut Condition, context: &Context) {
    if condition.operator.ends_with("IfExists") && context.get(&condition.key).is_empty() {
        condition.operator = condition.operator.replace("ForAnyValue:", "ForAllValues:");
    }
}

/// Date operators accept epoch time. The simulator misreads such a value.
fn date_in_seconds(condition: &mut Condition, _: &Context) {
    for value in &mut condition.values {
        if let (true, Ok(seconds)) = (condition.operator.contains("Date"), value.parse()) {
            *value = jiff::Timestamp::from_second(seconds).unwrap().to_string();
        }
    }
}

/// The block `0.0.0.0/0` contains every IPv4 address. The simulator finds no address in the block.
fn whole_network(condition: &mut Condition, _: &Context) {
    if condition.values.iter().any(|value| value == "0.0.0.0/0") {
        condition.values.retain(|value| value != "0.0.0.0/0");
        condition.values.extend(["0.0.0.0/1", "128.0.0.0/1"].map(String::from));
    }
}

/// An IPv6 address is outside every IPv4 block, and the reverse. The simulator's `NotIpAddress` fails.
fn other_ip_version(condition: &mut Condition, context: &Context) {
    let Some(address) = context.get(&condition.key).first() else { return };
    let is_v6 = address.contains(':');
    for value in &mut condition.values {
        if condition.operator.contains("NotIpAddress") && value.contains(':') != is_v6 {
            *value = if is_v6 { "2001:dbf::/32" } else { "203.0.113.0/24" }.to_owned();
        }
    }
}

/// A variable without a value matches nothing, so a negated operator holds. The simulator's negated
/// operators fail.
fn unset_variable(condition: &mut Condition, context: &Context) {
    let is_unset = context.get(&ConditionKey::PrincipalTag("team".to_owned())).is_empty();
    for value in &mut condition.values {
        let has_variable = value.to_lowercase().contains("${aws:principaltag/team}");
        if condition.operator.contains("Not") && is_unset && has_variable {
            *value = "arn:aws:iam::999999999999:user/nobody".to_owned();
        }
    }
}

/// `${*}` stands for an asterisk with every string operator. The simulator needs `StringLike`.
fn escaped_wildcard(condition: &mut Condition, _: &Context) {
    if condition.operator.contains("String") && condition.operator.contains("Equals") {
        for value in &mut condition.values {
            *value = value.replace("${*}", "*");
        }
    }
}

/// A resource with an unset variable matches nothing, so `NotResource` excludes nothing. The simulator
/// skips the statement.
fn unset_resource(case: &mut Case) {
    if !case.context.get(&ConditionKey::PrincipalTag("key".to_owned())).is_empty() {
        return;
    }
    for statement in case.statements_mut() {
        let Some(Value::Array(resources)) = statement.get_mut("NotResource") else { continue };
        for resource in resources {
            *resource =
                json!(resource.as_str().unwrap().replace("${aws:PrincipalTag/key}", "none"));
        }
    }
}

/// A value that is no ARN matches no ARN pattern, so a negated operator holds. The simulator's negated
/// operators fail. The generator uses this key only with ARN operators and `Null`.
fn malformed_arn(case: &mut Case) {
    let key = ConditionKey::EncryptionContext("source".to_owned());
    if case.context.get(&key) == ["red"] {
        case.context.insert(key, vec!["arn:none:none:none:none:none".to_owned()]);
    }
}
