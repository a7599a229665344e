//! Finds the statements that count or report an allowed request.

use super::matcher::Matcher;
use super::policies::{IdentityPolicy, Layer, Located, Outcome, Policies, Verdict};
use super::readings::Readings;
use crate::context::{AccessRequest, Context};
use crate::syntax::document::{Policy, StatementEffect};

/// A limit or an alert that matches a request, apart from its count.
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct Watch {
    /// As in [`Verdict::decided_by`].
    pub name: String,
    /// The role with the statement. `None` for the key policy.
    pub role: Option<String>,
    /// `Deny` or `Alert`.
    pub effect: StatementEffect,
    /// `None` for an alert on every request that matches.
    pub limit: Option<UseLimit>,
}

/// A limit of a key or a role.
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct UseLimit {
    /// Unique within the key or the role: `POLICY#SID`, where a key's policy has an empty name.
    pub counter: String,
    /// The statement applies once so many uses count.
    pub uses_max: u32,
}

impl Watch {
    /// Whether the statement applies after `uses` earlier uses.
    pub fn applies_after(&self, uses: u32) -> bool {
        self.limit.as_ref().is_none_or(|limit| uses >= limit.uses_max)
    }

    /// The verdict after `uses` earlier uses, if this statement then denies the request.
    pub fn denial_after(&self, uses: u32) -> Option<Verdict> {
        (self.effect == StatementEffect::Deny && self.applies_after(uses)).then(|| {
            let layer = if self.role.is_some() { Layer::Identity } else { Layer::KeyPolicy };
            Verdict { outcome: Outcome::ExplicitDeny(layer), decided_by: vec![self.name.clone()] }
        })
    }

    /// All limits of a policy, whatever they match. `owner` is `None` for a key policy.
    pub fn limits_of<'a>(
        owner: Option<&'a IdentityPolicy<'a>>,
        policy: &'a Policy,
    ) -> impl Iterator<Item = Self> {
        let statements = policy.statements.iter().enumerate();
        let limits = statements.filter(|(_, statement)| statement.uses_max().is_some());
        limits.map(move |(index, statement)| Self::of(Located { owner, index, statement }))
    }

    fn of(located: Located<'_>) -> Self {
        let Located { owner, index, statement } = located;
        let limit = statement.uses_max().map(|uses_max| UseLimit {
            counter: [owner.map_or("", |it| it.name), "#", &statement.label(index)].concat(),
            uses_max,
        });
        let role = owner.map(|owner| owner.role.to_owned());
        Self { name: located.name(), role, effect: statement.effect, limit }
    }
}

impl Policies<'_> {
    /// The limits and alerts that match a request, which [`Self::evaluate`] has allowed. As for any
    /// Deny, a doubtful comparison counts as a match.
    pub fn find_watches(&self, request: &AccessRequest<'_>, context: &Context) -> Vec<Watch> {
        let mut watches = Vec::new();
        let of_roles = self.identity.iter().map(|owner| (Some(owner), owner.policy));
        for (owner, policy) in self.key_policy.map(|it| (None, it)).into_iter().chain(of_roles) {
            // Each effect has a budget of its own, so that no alert makes a limit count.
            for effect in [StatementEffect::Deny, StatementEffect::Alert] {
                let statements = policy.statements.iter().enumerate();
                let mut candidates = statements
                    .filter(|(_, it)| it.effect == effect)
                    .filter(|(_, it)| effect == StatementEffect::Alert || it.uses_max().is_some())
                    .peekable();
                if candidates.peek().is_none() {
                    continue;
                }
                let action = request.action.to_ascii_lowercase();
                let matcher = Matcher::new(context);
                let mut readings = Readings::new(self.meaning, request, context);
                for (index, statement) in candidates {
                    if statement.matches_principal(request, self.meaning)
                        && statement.matches_action(&action)
                        && statement.can_count(request.action)
                        && (matcher.applies(statement, request)
                            || readings.find(statement).is_some())
                    {
                        watches.push(Watch::of(Located { owner, index, statement }));
                    }
                }
            }
        }
        watches
    }
}
