//! The rule that combines the two layers of policies and a grant.

use std::collections::BTreeSet;

use super::matcher::Matcher;
use super::readings::Readings;
use crate::condition_key::{ActionScope, ConditionKey};
use crate::context::{AccessRequest, Context, DenyMeaning};
use crate::syntax::document::{Policy, Statement, StatementEffect};
use crate::syntax::principal::Principal;

/// The cost of comparing a request with one principal or action of a statement.
const STEPS_PER_NAME: usize = 8;

/// All policies that govern a request.
#[derive(Debug, Clone, Copy)]
pub struct Policies<'a> {
    /// The mode of the domain.
    pub mode: Mode,
    /// The meaning of a Deny at the domain's feature level.
    pub meaning: DenyMeaning,
    /// `None` if the resource is not a key. The identity policies then decide alone, and allow
    /// nothing in another account.
    pub key_policy: Option<&'a Policy>,
    /// The policies of the caller's roles.
    pub identity: &'a [IdentityPolicy<'a>],
}

/// A policy of a role that the caller holds.
#[derive(Debug, Clone, Copy)]
pub struct IdentityPolicy<'a> {
    /// The name of the role.
    pub role: &'a str,
    /// The name of the policy within the role.
    pub name: &'a str,
    /// A policy of the kind [`Identity`](crate::PolicyKind::Identity).
    pub policy: &'a Policy,
    /// Whether Conclave supplies the policy. Explanations propose no edit of such a policy.
    pub is_built_in: bool,
}

/// Determines whether a key policy can allow a request without an identity policy.
#[derive(Debug, Clone, Copy, Default, PartialEq, Eq)]
pub enum Mode {
    /// Both layers must allow, as for a caller from another account in AWS.
    #[default]
    Strict,
    /// Within an account, a key policy that names the caller, a role of the caller or `*` is enough.
    Aws,
}

/// The result of an evaluation.
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct Verdict {
    /// Whether the request is allowed.
    pub outcome: Outcome,
    /// The first deciding statement of each layer, as `key-policy#SID` or `role:ROLE/POLICY#SID`. Names
    /// `grant:ID` only if the policies alone do not allow the request. Empty for an implicit deny.
    pub decided_by: Vec<String>,
}

/// The decision about a request.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub enum Outcome {
    /// The policies or a grant allow the request, and no Deny applies.
    Allow,
    /// A Deny applies. Names the key policy if both layers deny.
    ExplicitDeny(Layer),
    /// A layer lacks an Allow. Names the identity policies if both layers lack an Allow.
    ImplicitDeny(Layer),
}

/// A layer of policies.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub enum Layer {
    /// The policy of the key.
    KeyPolicy,
    /// The policies of the caller's roles.
    Identity,
}

impl Mode {
    /// The name in settings and audit entries.
    pub fn name(self) -> &'static str {
        match self {
            Self::Strict => "strict",
            Self::Aws => "aws",
        }
    }

    /// The inverse of [`Self::name`].
    pub fn parse(name: &str) -> Option<Self> {
        [Self::Strict, Self::Aws].into_iter().find(|mode| mode.name() == name)
    }
}

impl<'a> Policies<'a> {
    /// The keys that [`Self::evaluate`] may read for the request: the keys of the conditions and
    /// variables in the statements whose principal and action match.
    pub fn condition_keys(&self, request: &AccessRequest<'_>) -> BTreeSet<&'a ConditionKey> {
        let action = request.action.to_ascii_lowercase();
        let mut keys = BTreeSet::new();
        for statement in self.statements() {
            if statement.matches_principal(request, self.meaning)
                && statement.matches_action(&action)
            {
                keys.extend(statement.condition_keys());
            }
        }
        keys
    }

    /// The keys of all statements, which [`Self::explain`] may read.
    pub fn all_condition_keys(&self) -> BTreeSet<&'a ConditionKey> {
        self.statements().flat_map(Statement::condition_keys).collect()
    }

    /// Decides a request. `grant` is the id of a grant that covers the request. A grant counts as an
    /// Allow in both layers, so a Deny still wins. Across accounts, a grant replaces only the key
    /// policy.
    pub fn evaluate(
        &self,
        request: &AccessRequest<'_>,
        context: &Context,
        grant: Option<&str>,
    ) -> Verdict {
        self.evaluate_counting(request, context, grant, &mut 0)
    }

    /// Like [`Self::evaluate`], and adds the work to `steps`, in the unit of
    /// [`MATCH_STEPS_MAX`](crate::MATCH_STEPS_MAX).
    pub fn evaluate_counting(
        &self,
        request: &AccessRequest<'_>,
        context: &Context,
        grant: Option<&str>,
        steps: &mut usize,
    ) -> Verdict {
        let action = request.action.to_ascii_lowercase();
        let (mut key, mut identity) = (Findings::default(), Findings::default());
        if let Some(policy) = self.key_policy {
            key.add(None, policy, self.meaning, request, &action, context);
        }
        for owner in self.identity {
            identity.add(Some(owner), owner.policy, self.meaning, request, &action, context);
        }
        *steps += key.steps + identity.steps;
        let verdict = |outcome, statements: &[Option<Located<'_>>]| Verdict {
            outcome,
            decided_by: statements.iter().flatten().map(Located::name).collect(),
        };
        if key.deny.is_some() || identity.deny.is_some() {
            let layer = if key.deny.is_some() { Layer::KeyPolicy } else { Layer::Identity };
            return verdict(Outcome::ExplicitDeny(layer), &[key.deny, identity.deny]);
        }
        if self.key_policy_can_suffice(request) && key.direct_allow.is_some() {
            return verdict(Outcome::Allow, &[key.direct_allow]);
        }
        if request.crosses_accounts() && key.allow.is_none() && identity.allow.is_some() {
            let Some(id) = grant else {
                return verdict(Outcome::ImplicitDeny(Layer::KeyPolicy), &[]);
            };
            let mut allowed = verdict(Outcome::Allow, &[identity.allow]);
            allowed.decided_by.insert(0, format!("grant:{id}"));
            return allowed;
        }
        let lacking = match (key.allow, identity.allow) {
            (_, None) => Layer::Identity,
            (None, _) if self.key_policy.is_some() => Layer::KeyPolicy,
            _ => return verdict(Outcome::Allow, &[key.allow, identity.allow]),
        };
        match grant.filter(|_| !request.crosses_accounts()) {
            Some(id) => {
                Verdict { outcome: Outcome::Allow, decided_by: vec![format!("grant:{id}")] }
            }
            None => verdict(Outcome::ImplicitDeny(lacking), &[]),
        }
    }

    /// Whether AWS's rule for a caller in the key's account applies.
    pub(crate) fn key_policy_can_suffice(&self, request: &AccessRequest<'_>) -> bool {
        self.mode == Mode::Aws && !request.crosses_accounts()
    }

    pub(crate) fn statements(&self) -> impl Iterator<Item = &'a Statement> {
        let identity = self.identity.iter().map(|owner| owner.policy);
        self.key_policy.into_iter().chain(identity).flat_map(|policy| &policy.statements)
    }
}

/// The first applying statements of a layer.
#[derive(Default)]
struct Findings<'a> {
    deny: Option<Located<'a>>,
    allow: Option<Located<'a>>,
    /// An Allow that names the caller, and not only the caller's account.
    direct_allow: Option<Located<'a>>,
    /// The work that the layer has cost.
    steps: usize,
}

impl<'a> Findings<'a> {
    fn add(
        &mut self,
        owner: Option<&'a IdentityPolicy<'a>>,
        policy: &'a Policy,
        meaning: DenyMeaning,
        request: &AccessRequest<'_>,
        lowercase_action: &str,
        context: &Context,
    ) {
        let matcher = Matcher::new(context);
        let mut readings = Readings::new(meaning, request, context);
        for (index, statement) in policy.statements.iter().enumerate() {
            let found = Located { owner, index, statement };
            if !found.can_decide(request, context) {
                continue;
            }
            let principals = statement.principals.as_ref().map_or(0, |named| named.values.len());
            self.steps += STEPS_PER_NAME * (principals + statement.actions.values.len());
            let applies = statement.matches_principal(request, meaning)
                && statement.matches_action(lowercase_action)
                && (matcher.applies(statement, request) || readings.find(statement).is_some());
            if !applies {
                continue;
            }
            match statement.effect {
                StatementEffect::Allow => {
                    self.allow.get_or_insert(found);
                    if statement.names_caller(request) {
                        self.direct_allow.get_or_insert(found);
                    }
                }
                StatementEffect::Deny => {
                    self.deny.get_or_insert(found);
                    break;
                }
                StatementEffect::Alert => {}
            }
        }
        self.steps += matcher.steps() + readings.steps();
    }
}

impl Policy {
    /// Whether the effect on `action` can differ between two keys of one account, for otherwise equal
    /// requests. May be true although it cannot.
    pub fn depends_on_key(&self, action: &str) -> bool {
        let action = action.to_ascii_lowercase();
        self.statements.iter().filter(|it| it.matches_action(&action)).any(|statement| {
            statement.resources.values.iter().any(|resource| resource.as_str() != "*")
                || statement.condition_keys().any(|it| it.definition().actions != ActionScope::All)
        })
    }

    /// Whether an Allow names the other side of a request across accounts, for whatever action and
    /// under whatever conditions: the caller in a key policy, or the resource's account in an
    /// identity policy.
    pub fn names_other_side(&self, request: &AccessRequest<'_>) -> bool {
        self.statements.iter().any(|statement| {
            let mut resources = statement.resources.values.iter();
            statement.effect == StatementEffect::Allow
                && statement.matches_principal(request, DenyMeaning::Literal)
                && resources.any(|it| statement.crosses_with(it, request.resource_account))
        })
    }
}

impl Statement {
    /// Whether a principal other than the caller's account includes the caller.
    pub(crate) fn names_caller(&self, request: &AccessRequest<'_>) -> bool {
        let mut principals = self.principals.iter().flat_map(|selector| &selector.values);
        principals
            .any(|named| !matches!(named, Principal::Account(_)) && named.matches(request, false))
    }
}

/// A statement and its place.
#[derive(Clone, Copy)]
pub(crate) struct Located<'a> {
    /// `None` for the key policy.
    pub(crate) owner: Option<&'a IdentityPolicy<'a>>,
    pub(crate) index: usize,
    pub(crate) statement: &'a Statement,
}

impl Located<'_> {
    /// False for an alert, and for a limit that is not reached. They must not even spend the budget
    /// of the comparisons.
    pub(crate) fn can_decide(&self, request: &AccessRequest<'_>, context: &Context) -> bool {
        let is_reached = |uses_max| {
            self.statement.can_count(request.action) && context.uses(|| self.name()) >= uses_max
        };
        self.statement.effect != StatementEffect::Alert
            && self.statement.uses_max().is_none_or(is_reached)
    }

    pub(crate) fn name(&self) -> String {
        let label = self.statement.label(self.index);
        match self.owner {
            None => ["key-policy#", &label].concat(),
            Some(owner) => ["role:", owner.role, "/", owner.name, "#", &label].concat(),
        }
    }
}
