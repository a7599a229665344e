//! Compares the evaluator with the public simulator `@cloud-copilot/iam-simulate` on generated cases.
//! `scripts/checks/compare-policies` runs the long size.

mod deviations;
mod process;

use std::collections::BTreeMap;

use conclave_policy::{ConditionKey, DenyMeaning, Layer, Mode, Outcome};
use conclave_prerequisites::{has_programs, report_skip};
use serde_json::{Value, json};

use crate::case::Case;
use crate::generator::generate;
use deviations::DEVIATIONS;
use process::{Simulator, simulation};

const BATCH_CASES: usize = 1500;

#[test]
fn the_simulator_agrees_except_for_known_deviations() {
    let requested = std::env::var("CONCLAVE_POLICY_CASES").ok();
    let count = requested.as_ref().map_or(BATCH_CASES, |text| text.parse().unwrap());
    if requested.is_none() && !has_programs(&["node", "npm"]) {
        return;
    }
    let Some(simulator) = Simulator::install() else {
        assert!(requested.is_none(), "the npm registry cannot be reached");
        return report_skip("the npm registry");
    };
    let mut outcomes = BTreeMap::<String, usize>::new();
    let mut differences = Vec::new();
    let mut shared = 0;
    let mut further_denials = 0;
    for start in (0..count).step_by(BATCH_CASES) {
        let seeds = start..count.min(start + BATCH_CASES);
        let mut cases: Vec<_> = seeds.map(case_for).collect();
        let readings = Vec::from_iter(cases.iter().flat_map(denying_reading));
        further_denials += readings.len();
        cases.extend(readings);
        // Where a wildcard may be the reason for an Allow, the simulator also judges the names alone.
        let allowed = cases.iter().filter(|case| outcome_within_account(case) == Outcome::Allow);
        let narrowed = allowed.filter_map(|case| Some(only_names(case)).filter(|it| it != case));
        cases.extend(narrowed.collect::<Vec<_>>());
        for (case, result) in cases.iter().zip(simulator.run(&cases)) {
            let outcome = our_outcome(case);
            *outcomes.entry(format!("{} {outcome:?}", case.mode.name())).or_default() += 1;
            shared += usize::from(case.account != case.resource_account && case.is_allowed());
            if result != result_name(outcome) {
                differences.push((case.clone(), result));
            }
        }
    }
    println!("{count} cases: {outcomes:#?}");
    let mut classes = BTreeMap::<&str, usize>::new();
    let mut unexplained = Vec::new();
    for ((case, result), class) in differences.iter().zip(classify(&simulator, &differences)) {
        *classes.entry(class.unwrap_or("UNEXPLAINED")).or_default() += 1;
        if class.is_none() {
            unexplained.push(format!(
                "{:?}, simulator {result}: {}",
                our_outcome(case),
                simulation(case)
            ));
        }
    }
    println!("{} differences: {classes:#?}", differences.len());
    unexplained.sort_by_key(String::len);
    unexplained.truncate(20);
    assert!(unexplained.is_empty(), "{}", unexplained.join("\n"));

    assert!(shared > count / 50, "only {shared} cases are allowed across accounts");
    assert!(further_denials > 0, "no Deny applies only under a further reading");
    for mode in ["strict", "aws"] {
        let share =
            |outcome: Outcome| outcomes[&format!("{mode} {outcome:?}")] as f64 / count as f64;
        assert!(share(Outcome::Allow) > 0.10, "too few cases are allowed");
        for layer in [Layer::KeyPolicy, Layer::Identity] {
            let shares = [Outcome::ExplicitDeny(layer), Outcome::ImplicitDeny(layer)].map(share);
            assert!(shares.iter().all(|share| *share > 0.008), "too few denials: {shares:?}");
        }
    }
}

/// The simulator gets a caller from another account for the mode `strict`, and its result must follow
/// from `strict` within an account. Across accounts, Conclave never allows more than that, and agrees
/// exactly once the wildcards in each Allow are gone.
fn our_outcome(case: &Case) -> Outcome {
    let outcome = outcome_within_account(case);
    let as_given = Case { mode: Mode::Aws, ..case.clone() }.verdict(None).outcome;
    assert_eq!(as_given, outcome_within_account(&only_names(case)), "{case:?}");
    assert!(as_given != Outcome::Allow || outcome == Outcome::Allow, "{case:?}");
    outcome
}

fn outcome_within_account(case: &Case) -> Outcome {
    Case { resource_account: case.account, ..case.clone() }.verdict(None).outcome
}

/// Across accounts, replaces each wildcard, negation and variable that an Allow uses for the other
/// side with an ARN that matches nothing.
fn only_names(case: &Case) -> Case {
    let mut case = case.clone();
    if case.account == case.resource_account {
        return case;
    }
    let account = format!(":{}:", case.resource_account);
    let nobody = format!("arn:aws:iam::{}:user/nobody", case.account);
    let nothing = format!("arn:aws:kms:eu-west-1{account}key/none");
    for statement in case.statements_mut().filter(|it| it["Effect"] == "Allow") {
        let is_of_key = statement.get("Principal").is_some();
        if is_of_key {
            let text = statement["Principal"].to_string().replace('*', &nobody);
            let named: Value = serde_json::from_str(&text).unwrap();
            statement["Principal"] = if named.is_string() { json!({"AWS": named}) } else { named };
        }
        if statement.as_object_mut().unwrap().remove("NotResource").is_some() {
            statement["Resource"] = json!(nothing);
        }
        let resources = match &mut statement["Resource"] {
            Value::Array(list) => list.as_mut_slice(),
            single => std::slice::from_mut(single),
        };
        for resource in resources {
            let text = resource.as_str().unwrap();
            if text.contains("${") || !(is_of_key || text.contains(&account)) {
                *resource = json!(nothing);
            }
        }
    }
    case
}

/// If a Deny decides the case only with AWS's meaning, the request to which it applies literally:
/// that of the role's session, or one without the key for the second factor.
fn denying_reading(case: &Case) -> Option<Case> {
    let outcome = outcome_within_account(&Case { meaning: DenyMeaning::WithAws, ..case.clone() });
    if outcome == outcome_within_account(case) {
        return None;
    }
    assert!(matches!(outcome, Outcome::ExplicitDeny(_)), "{case:?}");
    let role = format!("arn:aws:iam::{}:role/app", case.account);
    let mut session = case.clone().with("aws:PrincipalArn", &[&role]);
    // A session has no user name for `Null`, but keeps it for all other purposes.
    let nulls = session.statements_mut().filter_map(|it| it.pointer_mut("/Condition/Null"));
    for keys in nulls.filter_map(Value::as_object_mut) {
        let name = keys.keys().find(|key| key.eq_ignore_ascii_case("aws:username")).cloned();
        if let Some(values) = name.and_then(|name| keys.remove(&name)) {
            keys.insert("aws:PrincipalTag/absent".to_owned(), values);
        }
    }
    let mut readings = vec![case.clone(), session];
    if case.context.get(&ConditionKey::MultiFactorAuthPresent) == ["false"] {
        let without = readings.clone().into_iter();
        readings.extend(without.map(|it| it.with("aws:MultiFactorAuthPresent", &[])));
    }
    let denying = readings.into_iter().find(|it| outcome_within_account(it) == outcome);
    assert!(denying.is_some(), "no request in AWS meets this Deny: {case:?}");
    denying
}

/// A generated case with the literal meaning, because the simulator has a single reading of a request.
/// Half of the foreign callers name the key's account in place of `*`.
fn case_for(seed: usize) -> Case {
    let mut case = Case { meaning: DenyMeaning::Literal, ..generate(seed as u64) };
    if case.account != case.resource_account && seed.is_multiple_of(2) {
        let named = format!("arn:aws:kms:*:{}:key/*", case.resource_account);
        for statement in case.identity.iter_mut().flatten().filter(|it| it["Resource"] == "*") {
            statement["Resource"] = named.as_str().into();
        }
    }
    case
}

fn result_name(outcome: Outcome) -> &'static str {
    match outcome {
        Outcome::Allow => "Allowed",
        Outcome::ExplicitDeny(_) => "ExplicitlyDenied",
        Outcome::ImplicitDeny(_) => "ImplicitlyDenied",
    }
}

/// For each difference, the deviation whose rewrite makes the simulator agree.
fn classify(simulator: &Simulator, differences: &[(Case, String)]) -> Vec<Option<&'static str>> {
    let (mut origins, mut rewritten) = (Vec::new(), Vec::new());
    for (index, (case, _)) in differences.iter().enumerate() {
        let mut combined = case.clone();
        for deviation in DEVIATIONS {
            let single = deviation.apply(case.clone());
            if single != *case {
                origins.push((index, deviation.name));
                rewritten.push(single);
                combined = deviation.apply(combined);
            }
        }
        origins.push((index, "several classes together"));
        rewritten.push(combined);
    }
    let mut classes = vec![None; differences.len()];
    for ((index, name), result) in origins.into_iter().zip(simulator.run(&rewritten)) {
        if result == result_name(our_outcome(&differences[index].0)) {
            classes[index].get_or_insert(name);
        }
    }
    classes
}
