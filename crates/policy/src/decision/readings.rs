//! The further readings of a request, under which a Deny applies too. An Allow has a single reading.
//!
//! In AWS, a caller is either a user or the session of one role. Here, a caller is a user and holds
//! several roles. So a Deny from AWS is compared with the user, and with a session of each role.

use super::matcher::Matcher;
use crate::condition_key::ConditionKey;
use crate::context::{AccessRequest, Context, DenyMeaning, Reading};
use crate::syntax::document::{Policy, Statement};
use crate::syntax::operator::Comparison;
use crate::syntax::pattern::Pattern;
use crate::syntax::principal::Principal;

/// The value of `aws:PrincipalType` for the session of a role.
pub(crate) const ASSUMED_ROLE: &str = "AssumedRole";
/// The keys that have another value in AWS.
pub(crate) const DIFFERING_KEYS: [ConditionKey; 3] =
    [ConditionKey::PrincipalArn, ConditionKey::PrincipalType, ConditionKey::MultiFactorAuthPresent];

impl Policy {
    /// Whether the [`DenyMeaning`] can matter for a decision. Cheap enough for every request.
    pub fn depends_on_meaning(&self) -> bool {
        self.statements.iter().any(|statement| {
            let mut principals = statement.principals.iter().flat_map(|named| &named.values);
            statement.effect.is_restrictive()
                && (principals.any(Principal::has_path) || statement.has_aws_readings())
        })
    }
}

impl Statement {
    fn has_aws_readings(&self) -> bool {
        self.condition_keys().any(|key| DIFFERING_KEYS.contains(key))
            || self.conditions.iter().any(|it| {
                !it.without_paths.is_empty()
                    || it.key == ConditionKey::Username
                        && it.operator.comparison == Comparison::Null
            })
    }
}

/// Compares the Deny statements of a single policy with the further readings of a request.
pub(crate) struct Readings<'a> {
    meaning: DenyMeaning,
    request: &'a AccessRequest<'a>,
    context: &'a Context,
    /// Has a budget of its own, so the readings leave the budget of the first reading alone.
    matcher: Matcher<'a>,
}

impl<'a> Readings<'a> {
    pub(crate) fn new(
        meaning: DenyMeaning,
        request: &'a AccessRequest<'a>,
        context: &'a Context,
    ) -> Self {
        Self { meaning, request, context, matcher: Matcher::new(context) }
    }

    /// The work of the comparisons so far.
    pub(crate) fn steps(&self) -> usize {
        self.matcher.steps()
    }

    /// The first further reading under which the resource and the conditions of a Deny match.
    pub(crate) fn find(&mut self, statement: &Statement) -> Option<Reading> {
        if !statement.effect.is_restrictive() {
            return None;
        }
        let reads = |key: &ConditionKey| statement.condition_keys().any(|read| read == key);
        let mut readings = Vec::new();
        for (key, value) in self.context.alternatives().filter(|(key, _)| reads(key)) {
            vary(&mut readings, key, std::slice::from_ref(value));
        }
        if self.meaning == DenyMeaning::Literal || !statement.has_aws_readings() {
            return readings.into_iter().find(|reading| self.applies(statement, reading));
        }
        let second_factor = ConditionKey::MultiFactorAuthPresent;
        if reads(&second_factor) && self.context.get(&second_factor) == ["false"] {
            vary(&mut readings, &second_factor, &[]);
        }
        let mut users = [vec![Reading::default()], readings].concat();
        users.iter_mut().for_each(|user| user.ignores_paths = true);
        if let Some(user) = users.iter().find(|user| self.applies(statement, user)) {
            return Some(user.clone());
        }
        let AccessRequest { account, roles, .. } = *self.request;
        for user in &users {
            if self.exempts_by_name(statement, user) {
                continue;
            }
            for role in roles {
                let arn = format!("arn:aws:iam::{account}:role/{role}");
                let mut session = user
                    .clone()
                    .with(ConditionKey::PrincipalArn, vec![arn])
                    .with(ConditionKey::PrincipalType, vec![ASSUMED_ROLE.to_owned()]);
                session.role = Some(role.clone());
                if self.applies(statement, &session) {
                    return Some(session);
                }
            }
        }
        None
    }

    fn applies(&mut self, statement: &Statement, reading: &Reading) -> bool {
        self.matcher.reading = reading.clone();
        self.matcher.applies(statement, self.request)
    }

    /// Whether a negated element exempts the user's ARN. The exemption covers the user's roles too.
    /// Otherwise "deny everybody except ada" would deny ada, who needs a role for any access.
    fn exempts_by_name(&mut self, statement: &Statement, user: &Reading) -> bool {
        self.matcher.reading = user.clone();
        let is_arn = |key: &ConditionKey| *key == ConditionKey::PrincipalArn;
        let Statement { resources, conditions, effect, .. } = statement;
        let by_resource = resources.negated
            && resources.values.iter().flat_map(Pattern::variables).any(is_arn)
            && !self.matcher.resource(statement, self.request).satisfies(*effect);
        by_resource
            || conditions.iter().any(|condition| {
                condition.operator.comparison.is_negated()
                    && (is_arn(&condition.key) || condition.variables().any(is_arn))
                    && !self.matcher.condition(condition).satisfies(*effect)
            })
    }
}

/// Adds a copy of each reading, and of the request as it is, with other values for `key`.
fn vary(readings: &mut Vec<Reading>, key: &ConditionKey, values: &[String]) {
    let known = [vec![Reading::default()], readings.clone()].concat();
    readings.extend(known.into_iter().map(|known| known.with(key.clone(), values.to_vec())));
}
