//! Finds every Deny that applies, and the nearest Allow of each layer.

use super::excess::{Excess, can_name_resource, can_vary};
use super::remedy::{Remedy, Restriction, key_name, quote, user_arn};
use super::report::{Explanation, Obstacle, StatementLocation};
use super::request_change::find_request_change;
use crate::condition_key::ConditionKey;
use crate::context::{AccessRequest, Context, Reading};
use crate::decision::matcher::Matcher;
use crate::decision::readings::Readings;
use crate::decision::truth::Truth;
use crate::decision::{Layer, Located, Outcome, Policies};
use crate::syntax::condition::Condition;
use crate::syntax::document::{Statement, StatementEffect};

/// With more mismatches, a new statement is a smaller change than edits.
const EDITS_MAX: usize = 2;

impl Policies<'_> {
    /// Explains a denied request. `context` needs the values of [`Self::all_condition_keys`].
    ///
    /// Across accounts, the explanation covers only the layer in the outcome, so that it quotes the
    /// policies of only one side.
    pub fn explain(&self, request: &AccessRequest<'_>, context: &Context) -> Explanation {
        let layer = match self.evaluate(request, context, None).outcome {
            Outcome::Allow => return Explanation::default(),
            Outcome::ExplicitDeny(layer) | Outcome::ImplicitDeny(layer) => layer,
        };
        if request.crosses_accounts() {
            return self.explain_one_side(layer, request, context);
        }
        let key = self.compare(Layer::KeyPolicy, request, context);
        let identity = self.compare(Layer::Identity, request, context);
        let denies =
            key.iter().chain(&identity).filter(|c| !c.is_allow() && c.mismatches.is_empty());
        let mut obstacles: Vec<_> = denies.map(|deny| deny.as_deny(request, context)).collect();

        let mut needs_identity = true;
        if self.key_policy.is_some() {
            let nearest = nearest_allow(&key, request);
            let obstacle = missing_allow(Layer::KeyPolicy, nearest, request, context);
            // Every remedy names the caller.
            let names_only_account = obstacle.is_none()
                && nearest.is_some_and(|allow| !allow.statement.names_caller(request));
            needs_identity = names_only_account || !self.key_policy_can_suffice(request);
            obstacles.extend(obstacle);
        }
        if needs_identity {
            let nearest = nearest_allow(&identity, request);
            obstacles.extend(missing_allow(Layer::Identity, nearest, request, context));
        }
        // The search evaluates the policies many times, and every denial pays for its explanation.
        let is_cheap = key.iter().chain(&identity).all(|candidate| candidate.is_cheap);
        let request_change =
            is_cheap.then(|| find_request_change(self, request, context)).flatten();
        Explanation { obstacles, request_change, crosses_accounts: false }
    }

    fn explain_one_side(
        &self,
        layer: Layer,
        request: &AccessRequest<'_>,
        context: &Context,
    ) -> Explanation {
        let candidates = self.compare(layer, request, context);
        let denies = candidates.iter().filter(|c| !c.is_allow() && c.mismatches.is_empty());
        let mut obstacles: Vec<_> = denies.map(|deny| deny.as_deny(request, context)).collect();
        let nearest = nearest_allow(&candidates, request);
        if let Some(mut obstacle) = missing_allow(layer, nearest, request, context) {
            obstacle.details.push(NO_WILDCARD.to_owned());
            obstacles.push(obstacle);
        }
        Explanation { obstacles, request_change: None, crosses_accounts: true }
    }

    /// Compares every statement of a layer with the request.
    fn compare(
        &self,
        layer: Layer,
        request: &AccessRequest<'_>,
        context: &Context,
    ) -> Vec<Candidate<'_>> {
        let policies: Vec<_> = match layer {
            Layer::KeyPolicy => self.key_policy.iter().map(|policy| (None, *policy)).collect(),
            Layer::Identity => {
                self.identity.iter().map(|owner| (Some(owner), owner.policy)).collect()
            }
        };
        let action = request.action.to_ascii_lowercase();
        let mut candidates = Vec::new();
        for (policy_index, (owner, policy)) in policies.into_iter().enumerate() {
            // `deciding` spends its budget exactly as in `evaluate`, so both find the same statements.
            let (deciding, diagnosing) = (Matcher::new(context), Matcher::new(context));
            let mut readings = Readings::new(self.meaning, request, context);
            let is_built_in = owner.is_some_and(|owner| owner.is_built_in);
            for (index, statement) in policy.statements.iter().enumerate() {
                let located = Located { owner, index, statement };
                if !located.can_decide(request, context) {
                    continue;
                }
                let mut mismatches = Vec::new();
                if !statement.matches_principal(request, self.meaning) {
                    mismatches.push(Mismatch::Principal);
                }
                if !statement.matches_action(&action) {
                    mismatches.push(Mismatch::Action);
                }
                let applies = mismatches.is_empty() && deciding.applies(statement, request);
                let reading = mismatches.is_empty().then(|| readings.find(statement)).flatten();
                if !applies && reading.is_none() {
                    mismatches.extend(other_mismatches(statement, request, &diagnosing));
                    if mismatches.is_empty() || diagnosing.is_exhausted() {
                        mismatches.push(Mismatch::Cost);
                    }
                }
                let name = located.name();
                let location = StatementLocation { name, policy: policy_index, index };
                let is_too_expensive = deciding.is_exhausted();
                candidates.push(Candidate {
                    layer,
                    location,
                    statement,
                    mismatches,
                    reading,
                    is_built_in,
                    is_too_expensive,
                    is_cheap: deciding.is_cheap() && diagnosing.is_cheap(),
                });
            }
        }
        candidates
    }
}

/// A statement, compared with the request.
struct Candidate<'a> {
    layer: Layer,
    location: StatementLocation,
    statement: &'a Statement,
    /// Empty if the statement applies.
    mismatches: Vec<Mismatch<'a>>,
    /// A further reading of the request under which the Deny applies.
    reading: Option<Reading>,
    is_built_in: bool,
    is_too_expensive: bool,
    is_cheap: bool,
}

#[derive(PartialEq)]
enum Mismatch<'a> {
    Principal,
    Action,
    Resource,
    Condition(&'a Condition),
    /// The comparison exceeds the limit on work.
    Cost,
}

const NO_WILDCARD: &str = "The key and the caller are in different accounts, so each side must name \
    the other. No wildcard stands for an account";
const TOO_EXPENSIVE: &str = "Comparing the policy with this request takes too long, which counts \
    against the caller. Use fewer wildcards or shorter values";

fn other_mismatches<'a>(
    statement: &'a Statement,
    request: &AccessRequest<'_>,
    matcher: &Matcher<'_>,
) -> Vec<Mismatch<'a>> {
    let fails = |truth: Truth| !truth.satisfies(statement.effect);
    let resource = fails(matcher.resource(statement, request)).then_some(Mismatch::Resource);
    let conditions = statement.conditions.iter().filter(|c| fails(matcher.condition(c)));
    resource.into_iter().chain(conditions.map(Mismatch::Condition)).collect()
}

/// The Allow with the fewest mismatches. A statement for other callers and other actions is unrelated,
/// and so is a built-in statement that does not apply.
/// Among equals, a statement for the caller wins, because an edit then affects fewer permissions.
fn nearest_allow<'c, 'a>(
    candidates: &'c [Candidate<'a>],
    request: &AccessRequest<'_>,
) -> Option<&'c Candidate<'a>> {
    let is_unrelated = |c: &Candidate<'_>| {
        c.mismatches.starts_with(&[Mismatch::Principal, Mismatch::Action])
            || c.is_built_in && !c.mismatches.is_empty()
    };
    candidates.iter().filter(|c| c.is_allow() && !is_unrelated(c)).min_by_key(|c| {
        (
            c.mismatches.len(),
            !c.statement.names_caller(request),
            c.mismatches.contains(&Mismatch::Principal),
        )
    })
}

/// Returns `None` if the nearest Allow applies.
fn missing_allow(
    layer: Layer,
    nearest: Option<&Candidate<'_>>,
    request: &AccessRequest<'_>,
    context: &Context,
) -> Option<Obstacle> {
    let Some(nearest) = nearest else {
        return Some(Obstacle {
            layer,
            is_explicit: false,
            statement: None,
            details: Vec::new(),
            remedies: vec![Remedy::new_statement(layer, request, &[])],
            excess: Excess::of_allow(request, &[]),
        });
    };
    (!nearest.mismatches.is_empty()).then(|| nearest.as_nearest_allow(request, context))
}

impl Candidate<'_> {
    fn is_allow(&self) -> bool {
        self.statement.effect == StatementEffect::Allow
    }

    /// Proposes edits if they are exact, and otherwise a new statement with the same restrictions.
    fn as_nearest_allow(&self, request: &AccessRequest<'_>, context: &Context) -> Obstacle {
        let (details, edits): (_, Vec<_>) =
            self.mismatches.iter().map(|m| self.diagnose(m, request, context)).unzip();
        let is_edited = self.has_exact_edits(request);
        let is_too_expensive = self.mismatches.contains(&Mismatch::Cost);
        let mut restrictions = Vec::new();
        let mut dropped = Vec::new();
        for condition in &self.statement.conditions {
            if is_too_expensive {
                dropped.push(condition);
            } else if !self.mismatches.contains(&Mismatch::Condition(condition)) {
                let can_matter = condition.key.applies_to(request.action);
                restrictions.extend(can_matter.then(|| Restriction::keep(condition)));
            } else if can_vary(condition, request) {
                match Restriction::adapt(condition, context) {
                    Some(restriction) => restrictions.push(restriction),
                    None => dropped.push(condition),
                }
            }
        }
        Obstacle {
            layer: self.layer,
            is_explicit: false,
            statement: Some(self.location.clone()),
            details,
            remedies: match is_edited {
                true => edits.into_iter().flatten().collect(),
                false => vec![Remedy::new_statement(self.layer, request, &restrictions)],
            },
            excess: Excess::of_allow(request, &dropped),
        }
    }

    /// Whether a few edits allow the request, and no other principal, action or resource. A new entry
    /// combines with all entries of the other elements: a place in the statement for administrators
    /// would give a user every action.
    fn has_exact_edits(&self, request: &AccessRequest<'_>) -> bool {
        let statement = self.statement;
        let only_caller = statement.has_only_caller(request);
        let only_action = statement.has_only_action(request);
        let only_resource = statement.has_only_resource(request);
        let is_exact = |mismatch: &Mismatch<'_>| match mismatch {
            Mismatch::Principal => only_action && only_resource,
            Mismatch::Action => !statement.actions.negated && only_caller && only_resource,
            Mismatch::Resource => {
                !statement.resources.negated
                    && can_name_resource(request)
                    && only_caller
                    && only_action
            }
            Mismatch::Condition(_) => only_caller && only_action && only_resource,
            Mismatch::Cost => false,
        };
        self.mismatches.len() <= EDITS_MAX && self.mismatches.iter().all(is_exact)
    }

    /// The description of a mismatch of an Allow, and the edit that removes the mismatch.
    fn diagnose(
        &self,
        mismatch: &Mismatch<'_>,
        request: &AccessRequest<'_>,
        context: &Context,
    ) -> (String, Option<Remedy>) {
        let (element, negated, entry) = match mismatch {
            Mismatch::Principal => ("Principal", false, user_arn(request)),
            Mismatch::Action => {
                ("Action", self.statement.actions.negated, request.action.to_owned())
            }
            Mismatch::Resource => {
                ("Resource", self.statement.resources.negated, request.resource.to_owned())
            }
            Mismatch::Condition(condition) => {
                return (
                    describe(condition, "fails", context.get(&condition.key)),
                    Some(Remedy::satisfy(condition, context)),
                );
            }
            Mismatch::Cost => return (TOO_EXPENSIVE.to_owned(), None),
        };
        if negated {
            return (format!("Not{element} excludes {entry}"), None);
        }
        (format!("{element} does not include {entry}"), Some(Remedy::AddEntry { element, entry }))
    }

    fn as_deny(&self, request: &AccessRequest<'_>, context: &Context) -> Obstacle {
        let reading = self.reading.clone().unwrap_or_default();
        let conditions =
            self.statement.conditions.iter().filter(|it| it.key != ConditionKey::UsesInHour);
        let mut details: Vec<_> =
            conditions.map(|it| describe(it, "holds", reading.get(&it.key, context))).collect();
        if let Some(role) = &reading.role {
            details.push(format!("The caller holds the role {role}, and counts as its session"));
        }
        // An exception for the values of one reading would leave the other readings denied.
        let values = self.reading.is_none().then_some(context);
        let mut remedies = vec![Remedy::exempt(self.statement, request, values)];
        if let Some(uses_max) = self.statement.uses_max() {
            let uses = context.uses(|| self.location.name.clone());
            details.push(format!(
                "The statement allows {uses_max} uses in an hour, and {uses} count now. A use stops \
                 counting after 60 to 65 minutes; to allow more, raise the number"
            ));
            remedies.clear();
        } else if self.is_built_in {
            details.push("The statement is built in, and follows the access settings".to_owned());
            remedies.clear();
        } else if self.is_too_expensive {
            details = vec![TOO_EXPENSIVE.to_owned()];
            remedies = vec![Remedy::RemoveStatement];
        }
        let excess =
            remedies.iter().flat_map(|it| Excess::of_exemption(self.statement, it, request));
        Obstacle {
            layer: self.layer,
            is_explicit: true,
            statement: Some(self.location.clone()),
            details,
            excess: excess.collect(),
            remedies,
        }
    }
}

fn describe(condition: &Condition, result: &str, values: &[String]) -> String {
    let Condition { operator, key, written, .. } = condition;
    let actual = match values {
        [] => "lacks the key".to_owned(),
        values if values.len() > 1 && !key.definition().multivalued => {
            format!("has {} under names that differ only in case", quote(values))
        }
        values => format!("has {}", quote(values)),
    };
    format!(
        "The condition {operator} {} {} {result}: the request {actual}",
        key_name(key),
        quote(written)
    )
}
