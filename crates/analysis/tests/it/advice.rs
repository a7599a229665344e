//! Follows the proposals in the explanations of real denials, as a person would from their text.
//! Real requests before and after then show everything that a proposal has allowed.

use std::collections::{BTreeMap, BTreeSet};

use conclave_kms::{Caller, Request};
use conclave_proto::v1;
use serde_json::{Value, json};

use crate::common::*;
use crate::teams::*;

/// The denials that the test repairs in each setup.
const REPAIRS: usize = 3;

/// One check of a real request.
#[derive(Clone, Debug, PartialEq, Eq, PartialOrd, Ord)]
struct Check {
    principal: String,
    action: String,
    resource: String,
    /// The position of the request in `requests`.
    request: usize,
}

#[derive(Default)]
struct Verdicts {
    allowed: BTreeSet<Check>,
    /// The denials with a whole proposal.
    explained: Vec<(Check, String)>,
}

fn requests(teams: &Teams) -> Vec<Request> {
    let tags = || vec![tag("team", "b")];
    let mut all = vec![
        request(v1::CreateKeyRequest { tags: tags(), ..Default::default() }),
        request(v1::ListAliasesRequest::default()),
    ];
    for (key, metadata) in teams.keys.iter().enumerate() {
        let key_id = || metadata.arn.clone();
        all.extend(TENANTS.map(|tenant| teams.decrypt(key, tenant)));
        all.extend([
            teams.encrypt(key, TENANTS[0]),
            teams.re_encrypt(key, TENANTS[1]),
            request(v1::TagResourceRequest { key_id: key_id(), tags: tags() }),
            request(v1::CreateAliasRequest {
                alias_name: format!("alias/n{key}"),
                target_key_id: key_id(),
            }),
            request(v1::DisableKeyRequest { key_id: key_id() }),
        ]);
    }
    all
}

fn judge(teams: &Teams, rules: &Rules) -> Verdicts {
    let mut verdicts = Verdicts::default();
    teams.domain.with_rollback(|| {
        for from in teams.install(rules).callers {
            judge_caller(teams, &from, &mut verdicts);
        }
    });
    verdicts
}

fn judge_caller(teams: &Teams, from: &Caller, verdicts: &mut Verdicts) {
    for (request, message) in requests(teams).into_iter().enumerate() {
        let entry = teams.domain.with_rollback(|| {
            let is_done = execute(&teams.domain, from, message).is_ok();
            let entry = teams.domain.last_entry().unwrap();
            assert_eq!(is_done, entry.checks.iter().all(|check| check.allowed), "{entry:?}");
            entry
        });
        for it in entry.checks {
            let principal = from.principal.clone();
            let check = Check { principal, action: it.action, resource: it.resource, request };
            if it.allowed {
                verdicts.allowed.insert(check);
            } else if it.explanation.contains("To allow") && !it.explanation.ends_with("omitted.") {
                verdicts.explained.push((check, it.explanation));
            }
        }
    }
}

/// The rules after all edits in the explanation.
fn follow(teams: &Teams, rules: &Rules, denied: &Check, explanation: &str) -> Rules {
    let mut edited = rules.clone();
    let position_of = |role: &str| ROLES.iter().position(|name| *name == role).unwrap();
    for line in explanation.lines().filter_map(|it| it.strip_prefix("  To allow the request: in "))
    {
        let (place, edit) = line.strip_suffix('.').unwrap().split_once(", ").unwrap();
        let (place, number) = place.split_once('#').unwrap_or((place, ""));
        let statements = match place {
            "the key policy" | "key-policy" => {
                let key = teams.keys.iter().position(|key| key.arn == denied.resource);
                &mut edited.key_policies[key.unwrap()]
            }
            "a role of the caller" => {
                &mut edited.roles[position_of(rules.role_of(&denied.principal))]
            }
            policy => {
                &mut edited.roles[position_of(&policy["role:".len()..policy.len() - "/p".len()])]
            }
        };
        match edit.strip_prefix("add the statement ") {
            Some(json) => statements.push(serde_json::from_str(json).unwrap()),
            None => edit_statement(&mut statements[number.parse::<usize>().unwrap() - 1], edit),
        }
    }
    edited
}

fn edit_statement(statement: &mut Value, edit: &str) {
    if edit == "remove the statement" {
        *statement = Value::Null;
    } else if let Some(condition) = edit.strip_prefix("remove the condition ") {
        // A generated statement has at most one condition.
        let (operator, _) = condition.split_once(' ').unwrap();
        statement["Condition"].as_object_mut().unwrap().remove(operator).unwrap();
    } else {
        let (entries, place) = edit.strip_prefix("add ").unwrap().split_once(" to ").unwrap();
        let element = match place.strip_prefix("the condition ").and_then(|it| it.split_once(' ')) {
            Some((operator, key)) => &mut statement["Condition"][operator][key],
            None if place.ends_with("Principal") => &mut statement[place]["AWS"],
            None => &mut statement[place],
        };
        let mut list = match element.take() {
            Value::Null => Vec::new(),
            Value::Array(list) => list,
            single => vec![single],
        };
        list.extend(entries.split(", ").map(|entry| json!(entry.trim_matches('\''))));
        *element = list.into();
    }
}

fn kind_of(denied: &Check, explanation: &str) -> &'static str {
    if denied.action == "kms:TagResource" && denied.resource == "*" {
        "tags of a new key"
    } else if explanation.contains("denies the request") {
        "exemption"
    } else if explanation.lines().any(|line| line.contains("To allow") && line.contains('#')) {
        "edit"
    } else if explanation.contains("The condition") {
        "new statement after a failed condition"
    } else {
        "new statement"
    }
}

/// Picks denials of different kinds, because a few kinds make up most denials.
fn pick_denials<'a>(dice: &mut Dice, verdicts: &'a Verdicts) -> Vec<&'a (Check, String)> {
    let mut by_kind: BTreeMap<_, Vec<_>> = BTreeMap::new();
    for denial in &verdicts.explained {
        by_kind.entry(kind_of(&denial.0, &denial.1)).or_default().push(denial);
    }
    let mut picked: Vec<_> = by_kind.values().map(|denials| dice.pick(denials)).collect();
    while picked.len() > REPAIRS {
        picked.swap_remove(dice.below(picked.len() as u64) as usize);
    }
    picked
}

fn check_setup(teams: &Teams, seed: u64, tally: &mut Tally) {
    let dice = &mut Dice::new(seed);
    let mut rules = teams.generate(dice);
    // Only a caller who may create keys is denied the tags of a new key.
    if dice.chance(50) {
        rules.roles[0]
            .push(json!({ "Effect": "Allow", "Action": "kms:CreateKey", "Resource": "*" }));
    }
    let before = judge(teams, &rules);
    for (denied, explanation) in pick_denials(dice, &before) {
        let story = format!("seed {seed}: {denied:?}\n{explanation}\n{rules:?}");
        let after = judge(teams, &follow(teams, &rules, denied, explanation));
        assert!(after.allowed.contains(denied), "the proposal does not help: {story}");
        let kind = kind_of(denied, explanation);
        tally.count(kind);
        for gained in after.allowed.difference(&before.allowed) {
            for (differs, warning) in [
                (gained.principal != denied.principal, "other principals"),
                (gained.action != denied.action, "other actions"),
                (gained.resource != denied.resource, "other keys"),
            ] {
                if differs {
                    let line = format!("Warning: the change also applies to {warning}");
                    assert!(explanation.contains(&line), "silently allows {gained:?}: {story}");
                    tally.count(warning);
                }
            }
        }
        // A warning is no excuse where an exact change exists.
        let is_wide = explanation.contains("other actions") || explanation.contains("other keys");
        assert!(!is_wide || explanation.contains("denies the request"), "{story}");
    }
}

#[test]
fn real_requests_gain_nothing_from_a_proposal_that_it_does_not_announce() {
    let situations = [
        "tags of a new key",
        "exemption",
        "edit",
        "new statement",
        "new statement after a failed condition",
        "other principals",
        "other actions",
        "other keys",
    ];
    check_seeds(8, &situations, check_setup);
}
