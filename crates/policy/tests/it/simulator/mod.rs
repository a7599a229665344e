//! Compares the evaluator with the public simulator `@cloud-copilot/iam-simulate` on generated cases.
//! `scripts/checks/compare-policies` runs the long size.

mod deviations;
mod process;

use std::collections::BTreeMap;

use conclave_policy::{Layer, Mode, Outcome};

use crate::case::Case;
use crate::generator::generate;
use deviations::DEVIATIONS;
use process::{Simulator, simulation};

const BATCH_CASES: usize = 1500;

#[test]
fn the_simulator_agrees_except_for_known_deviations() {
    let requested = std::env::var("CONCLAVE_POLICY_CASES").ok();
    let count = requested.as_ref().map_or(BATCH_CASES, |text| text.parse().unwrap());
    let Some(simulator) = Simulator::install() else {
        assert!(requested.is_none(), "the npm registry cannot be reached");
        return eprintln!(
            "!! THE POLICY SIMULATOR WAS NOT RUN: the npm registry cannot be reached."
        );
    };
    let mut outcomes = BTreeMap::<String, usize>::new();
    let mut differences = Vec::new();
    for start in (0..count).step_by(BATCH_CASES) {
        let seeds = start..count.min(start + BATCH_CASES);
        let cases: Vec<_> = seeds.map(|seed| generate(seed as u64)).collect();
        for (case, result) in cases.iter().zip(simulator.run(&cases)) {
            let outcome = our_outcome(case);
            *outcomes.entry(format!("{} {outcome:?}", case.mode.name())).or_default() += 1;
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

/// The simulator gets a caller from another account for the mode `strict`. The same result must
/// follow from `strict` within an account, and from `aws` across accounts.
fn our_outcome(case: &Case) -> Outcome {
    let outcome = Case { resource_account: case.account, ..case.clone() }.verdict(None).outcome;
    assert_eq!(Case { mode: Mode::Aws, ..case.clone() }.verdict(None).outcome, outcome, "{case:?}");
    outcome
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
