//! Finds every Deny that applies, and the nearest Allow of each layer.

use super::remedy::{Remedy, key_name, quote, user_arn};
use super::report::{Explanation, Obstacle, StatementLocation};
use super::request_change::find_request_change;
use crate::context::{AccessRequest, Context, Reading};
use crate::decision::matcher::Matcher;
use crate::decision::readings::Readings;
use crate::decision::truth::Truth;
use crate::decision::{Layer, Located, Outcome, Policies};
use crate::syntax::condition::Condition;
use crate::syntax::document::{Statement, StatementEffect};
use crate::syntax::element::Selector;
use crate::syntax::pattern::Pattern;
use crate::syntax::principal::Principal;

/// With more mismatches, a new statement is a smaller change than edits.
const EDITS_MAX: usize = 2;

impl Policies<'_> {
    /// Explains a denied request. `context` needs the values of [`Self::all_condition_keys`].
    pub fn explain(&self, request: &AccessRequest<'_>, context: &Context) -> Explanation {
        if self.evaluate(request, context, None).outcome == Outcome::Allow {
            return Explanation { obstacles: Vec::new(), request_change: None };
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
            let names_only_account = nearest.is_some_and(|allow| {
                allow.is_editable()
                    && allow.has_narrow_edits(request)
                    && !allow.mismatches.contains(&Mismatch::Principal)
                    && !allow.statement.names_caller(request)
            });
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
        Explanation { obstacles, request_change }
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
                let mut mismatches = Vec::new();
                if !statement.matches_principal(request, self.meaning) {
                    mismatches.push(Mismatch::Principal);
                }
                if !statement.matches_action(&action) {
                    mismatches.push(Mismatch::Action);
                }
                let applies =
                    mismatches.is_empty() && deciding.applies(statement, request.resource);
                let reading = mismatches.is_empty().then(|| readings.find(statement)).flatten();
                if !applies && reading.is_none() {
                    mismatches.extend(other_mismatches(statement, request, &diagnosing));
                    if mismatches.is_empty() || diagnosing.is_exhausted() {
                        mismatches.push(Mismatch::Cost);
                    }
                }
                let name = Located { owner, index, statement }.name();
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

const TOO_EXPENSIVE: &str = "Comparing the policy with this request takes too long, which counts \
    against the caller. Use fewer wildcards or shorter values";

fn other_mismatches<'a>(
    statement: &'a Statement,
    request: &AccessRequest<'_>,
    matcher: &Matcher<'_>,
) -> Vec<Mismatch<'a>> {
    let fails = |truth: Truth| !truth.satisfies(statement.effect);
    let resource =
        fails(matcher.resource(statement, request.resource)).then_some(Mismatch::Resource);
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
    let remedies = vec![Remedy::new_statement(layer, request, &[])];
    let mut obstacle =
        Obstacle { layer, is_explicit: false, statement: None, details: Vec::new(), remedies };
    let Some(nearest) = nearest else { return Some(obstacle) };
    if nearest.mismatches.is_empty() {
        return None;
    }
    obstacle.statement = Some(nearest.location.clone());
    let (details, edits): (_, Vec<_>) =
        nearest.mismatches.iter().map(|m| nearest.diagnose(m, request, context)).unzip();
    obstacle.details = details;
    if nearest.is_editable() && nearest.has_narrow_edits(request) {
        obstacle.remedies = edits.into_iter().flatten().collect();
    } else if nearest.is_editable() {
        // The new statement keeps the restrictions that the request meets.
        let mut kept: Vec<_> = nearest.statement.conditions.iter().collect();
        kept.retain(|condition| !nearest.mismatches.contains(&Mismatch::Condition(condition)));
        obstacle.remedies = vec![Remedy::new_statement(layer, request, &kept)];
    }
    Some(obstacle)
}

impl Candidate<'_> {
    fn is_allow(&self) -> bool {
        self.statement.effect == StatementEffect::Allow
    }

    /// Removing an entry from `NotAction` or `NotResource` may allow far more than the request.
    fn is_editable(&self) -> bool {
        let has_edit = |mismatch: &Mismatch<'_>| match mismatch {
            Mismatch::Principal | Mismatch::Condition(_) => true,
            Mismatch::Action => !self.statement.actions.negated,
            Mismatch::Resource => !self.statement.resources.negated,
            Mismatch::Cost => false,
        };
        self.mismatches.len() <= EDITS_MAX && self.mismatches.iter().all(has_edit)
    }

    /// Whether the edits give no further action, on no further resource, to no further principal.
    /// For example, a place in the statement for administrators would give a user every action.
    fn has_narrow_edits(&self, request: &AccessRequest<'_>) -> bool {
        let Statement { principals, actions, resources, .. } = self.statement;
        let is_only = |named: &Selector<Pattern>, text: &str| {
            !named.negated && named.values.iter().all(|it| it.as_str().eq_ignore_ascii_case(text))
        };
        self.mismatches.iter().all(|mismatch| match (mismatch, principals) {
            (Mismatch::Principal | Mismatch::Resource, _) => is_only(actions, request.action),
            (Mismatch::Action, Some(named)) => {
                matches!(named.values[..], [Principal::User(_) | Principal::Role { .. }])
            }
            (Mismatch::Action, None) => is_only(resources, request.resource),
            (Mismatch::Condition(_) | Mismatch::Cost, _) => true,
        })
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
        let conditions = self.statement.conditions.iter();
        let mut details: Vec<_> =
            conditions.map(|it| describe(it, "holds", reading.get(&it.key, context))).collect();
        if let Some(role) = &reading.role {
            details.push(format!("The caller holds the role {role}, and counts as its session"));
        }
        // An exception for the values of one reading would leave the other readings denied.
        let values = self.reading.is_none().then_some(context);
        let mut remedies = vec![Remedy::exempt(self.statement, request, values)];
        if self.is_built_in {
            details.push("The statement is built in, and follows the access settings".to_owned());
            remedies.clear();
        } else if self.is_too_expensive {
            details = vec![TOO_EXPENSIVE.to_owned()];
            remedies = vec![Remedy::RemoveStatement];
        }
        let statement = Some(self.location.clone());
        Obstacle { layer: self.layer, is_explicit: true, statement, details, remedies }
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
