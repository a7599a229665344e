//! A check: one action on one resource. A request is allowed if all its checks are allowed.

use std::collections::BTreeSet;
use std::sync::Arc;

use conclave_audit::accounts::explanation_part;
use conclave_input::time::DAY_MS;
use conclave_policy::{
    AccessRequest, ConditionKey, Context, DenyMeaning, Explanation, IdentityPolicy, Layer, Outcome,
    Policies, Policy, Watch,
};
use conclave_proto::audit::AccessCheck;

use super::evaluation::Evaluation;
use super::limits::{Counted, Match, Owner};
use super::subject::Subject;
use crate::engine::audit_fields::Target;
use crate::engine::plan::DecideError;
use crate::engine::txn_builder::{Abort, TxnBuilder};
use crate::model::access::{BuiltInRole, Facts, KeyFacts, deny_meaning, is_protection};
use crate::model::action::Action;
use crate::model::aws_enum::AwsEnum;
use crate::model::key_ref::{AliasName, KeyId};
use crate::model::records::{KeyPolicyRecord, KeyRecord};
use crate::model::stored_key::endangers_stored_keys;

/// Equally true for a foreign key that exists and for one that does not.
const NOT_SHARED: &str = "The key does not exist, or its account does not share it with the caller \
    for this action.\nThe key policy or a grant must name the caller, and a role of the caller must \
    name the key's account in Resource. No wildcard stands for an account.";

/// Follows from the caller's own roles alone.
const LACKS_ROLE: &str = "No role of the caller names the key's account in Resource, and no wildcard \
    stands for an account.\nGive the caller a role that allows the action on the key's ARN. The key \
    policy or a grant must also name the caller.";

pub(super) struct Check {
    pub(super) action: String,
    /// An ARN or `*`.
    pub(super) resource: String,
    /// The resource for a denial's message, if the caller has not named `resource`. A denial must
    /// not reveal the key behind an alias.
    pub(super) named: Option<String>,
    /// Without a key, the identity policies decide alone.
    key: Option<(Arc<KeyRecord>, Arc<KeyPolicyRecord>)>,
    /// The alias of a key that is about to be created.
    planned_alias: Option<String>,
    /// Whether `resource` is a key or an alias that does not exist.
    pub(super) is_missing: bool,
    /// The account of the resource, unless it is the subject's. Empty if the caller must not learn
    /// the account.
    pub(super) other_account: Option<String>,
    /// Whether the request names `other_account`, and no role of the subject does.
    pub(super) lacks_role_for_account: bool,
}

impl Check {
    /// Resolves the targets of a request. The first check always has the request's own action.
    pub(super) fn resolve_all(
        txn: &mut TxnBuilder<'_>,
        subject: &Subject,
        action: Action,
        targets: Vec<(String, Target)>,
    ) -> Result<Vec<Self>, Abort> {
        let (domain, mut checks) = (subject.domain(txn.domain), Vec::new());
        for (name, target) in targets {
            let check = match target {
                Target::Domain => Self::new(name, "*".to_owned()),
                Target::Key(key_ref) => Self::of_key_ref(txn, subject, action, name, &key_ref)?,
                Target::Alias(alias) => Self::new(name, domain.alias_arn(&alias)),
                Target::KeyOfAlias(alias) => {
                    let Some(stored) = txn.reads.alias(&alias)? else { continue };
                    let Some(key) = txn.reads.key(stored.key)? else { continue };
                    let named = Some(format!("the key of {alias}"));
                    Self { named, ..Self::of_key(txn, subject, name, key)? }
                }
                Target::Caller => Self::new(name, domain.principal_arn(&txn.caller.principal)),
                Target::Principal(principal) => Self::new(name, domain.principal_arn(&principal)),
                Target::AccessKey(id) => {
                    let owner = txn.reads.principal_at(id.principal_record())?;
                    let owner = owner.filter(|it| it.account == subject.account);
                    let arn = owner.map_or("*".to_owned(), |it| domain.principal_arn(&it.name));
                    Self { named: Some(id.to_string()), ..Self::new(name, arn) }
                }
                Target::Role(role) => Self::new(name, domain.role_arn(&role)),
            };
            let further = check.for_transit_keys(txn, subject, action)?;
            checks.push(check);
            checks.extend(further);
        }
        let own = action.policy_name();
        if checks.first().is_none_or(|first| first.action != own) {
            checks.insert(0, Self::new(own, "*".to_owned()));
        }
        Ok(checks)
    }

    /// The same check on the latest version, if the key is another version of a transit key. The
    /// loss of a version's alias would end this bond, and so needs the check too.
    fn for_transit_keys(
        &self,
        txn: &mut TxnBuilder<'_>,
        subject: &Subject,
        action: Action,
    ) -> Result<Vec<Self>, DecideError> {
        let is_bound = action.use_number().is_some()
            || matches!(action, Action::UpdateAlias | Action::DeleteAlias);
        let mut checks = Vec::new();
        let Some((key, _)) = self.key.as_ref().filter(|_| is_bound) else { return Ok(checks) };
        for transit in txn.reads.transit_keys_above(key)? {
            let Some(latest) = transit.latest else { continue };
            let named = Some(match self.other_account {
                None => txn.domain.alias_arn(&transit.name),
                Some(_) => self.named.as_ref().unwrap_or(&self.resource).clone(),
            });
            checks.push(Self { named, ..Self::of_key(txn, subject, self.action.clone(), latest)? });
        }
        Ok(checks)
    }

    pub(super) fn new(action: String, resource: String) -> Self {
        Self {
            action,
            resource,
            named: None,
            key: None,
            planned_alias: None,
            is_missing: false,
            other_account: None,
            lacks_role_for_account: false,
        }
    }

    /// A check of a key that is about to be created.
    pub(super) fn of_planned_key(
        (action, resource): (String, String),
        key: (Arc<KeyRecord>, Arc<KeyPolicyRecord>),
        alias: &AliasName,
    ) -> Self {
        Self {
            key: Some(key),
            planned_alias: Some(alias.to_string()),
            ..Self::new(action, resource)
        }
    }

    pub(super) fn of_key(
        txn: &mut TxnBuilder<'_>,
        subject: &Subject,
        action: String,
        key: Arc<KeyRecord>,
    ) -> Result<Self, DecideError> {
        let is_repair = matches!(action.as_str(), "kms:GetKeyPolicy" | "kms:PutKeyPolicy")
            && subject.has_from_operators(BuiltInRole::KeyAdministrator, txn.now_ms);
        let stored = txn.reads.key_policy(key.id)?.filter(|_| !is_repair);
        let owner = txn.domain_of(key.account);
        let policy = stored.unwrap_or_else(|| txn.cache.default_key_policy(&owner));
        let resource = txn.key_arn(&key);
        let other_account = (key.account != subject.account).then(|| owner.account.clone());
        Ok(Self { key: Some((key, policy)), other_account, ..Self::new(action, resource) })
    }

    pub(super) fn key(&self) -> Option<&KeyRecord> {
        self.key.as_ref().map(|(key, _)| &**key)
    }

    pub(super) fn key_policy(&self) -> Option<&Policy> {
        self.key.as_ref().map(|(_, stored)| &stored.policy)
    }

    pub(super) fn key_id(&self) -> Option<KeyId> {
        self.key.as_ref().map(|(key, _)| key.id)
    }

    pub(super) fn to_audit(&self) -> AccessCheck {
        let (action, resource) = (self.action.clone(), self.resource.clone());
        AccessCheck { action, resource, ..Default::default() }
    }

    /// Explains a denial. Adds the values that the explanation has read to `evaluation`.
    pub(super) fn explain(
        &self,
        txn: &mut TxnBuilder<'_>,
        subject: &Subject,
        evaluation: &mut Evaluation,
    ) -> Result<String, DecideError> {
        let identity = subject.identity_policies();
        let policies = self.policies(txn, subject, &identity)?;
        let keys = policies.all_condition_keys();
        evaluation.context = self.context(txn, subject, keys, evaluation.approvals)?;
        for (name, uses) in evaluation.matches.iter().filter_map(Match::count) {
            evaluation.context.insert_uses(name.to_owned(), uses);
        }
        let request = self.request(&subject.domain(txn.domain).account, subject);
        let is_explicit = matches!(evaluation.verdict.outcome, Outcome::ExplicitDeny(_));
        let has_grant = is_explicit && self.find_grant(txn, subject)?.is_some();
        let explanation = match self.is_missing {
            true if self.lacks_role_for_account => LACKS_ROLE.to_owned(),
            true if self.other_account.is_some() => NOT_SHARED.to_owned(),
            // A remedy would widen a policy, and the request would still fail.
            true => explain_missing(&self.resource),
            false => {
                let whole = policies.explain(&request, &evaluation.context).with_grant(has_grant);
                match self.other_account {
                    Some(_) => explain_each_side(&whole, &request),
                    None => whole.to_string(),
                }
            }
        };
        // Only a caller who could otherwise delete the key may learn that the key is in use.
        if matches!(&evaluation.verdict.decided_by[..], [only] if is_protection(only)) {
            let mut unused = evaluation.context.clone();
            unused.insert(ConditionKey::DaysSinceLastUse, Vec::new());
            unused.insert(ConditionKey::DaysUnusedBeforeExemption, Vec::new());
            let verdict = policies.evaluate(&request, &unused, None);
            if verdict.outcome != Outcome::Allow {
                evaluation.verdict = verdict;
            }
        }
        Ok(explanation)
    }

    pub(super) fn evaluate(
        &self,
        txn: &mut TxnBuilder<'_>,
        subject: &Subject,
        policies: Policies<'_>,
        approvals: u32,
    ) -> Result<Evaluation, DecideError> {
        let request = self.request(&subject.domain(txn.domain).account, subject);
        let keys = policies.condition_keys(&request);
        let reads_schedules = keys.contains(&ConditionKey::Schedules);
        let context = self.context(txn, subject, keys, approvals)?;
        let mut verdict = policies.evaluate(&request, &context, None);
        if matches!(verdict.outcome, Outcome::ImplicitDeny(_))
            && let Some(grant) = self.find_grant(txn, subject)?
        {
            verdict = policies.evaluate(&request, &context, Some(&grant.to_string()));
        }
        let mut matches = Vec::new();
        if verdict.outcome == Outcome::Allow {
            for watch in policies.find_watches(&request, &context) {
                let owner = self.owner_of(&watch, subject, &policies, &request);
                matches.extend(owner.map(|owner| Match::read(txn, watch, &owner)));
            }
            verdict = matches.iter().find_map(Match::denial).unwrap_or(verdict);
        }
        let member_region = txn.member_region.map(str::to_owned);
        Ok(Evaluation { verdict, matches, context, approvals, reads_schedules, member_region })
    }

    /// `None` for the policy of a key that does not exist yet, and so has no uses.
    fn owner_of<'a>(
        &self,
        watch: &Watch,
        subject: &Subject,
        policies: &Policies<'a>,
        request: &AccessRequest<'a>,
    ) -> Option<Owner<'a>> {
        let Some(role) = &watch.role else {
            return Some(Owner {
                account: request.resource_account,
                counted: Counted::Key(self.key_id()?),
                policies: vec![(None, policies.key_policy?)],
            });
        };
        let of_role = policies.identity.iter().filter(|owner| owner.role == role);
        let principal = (!subject.is_session).then_some(request.principal);
        Some(Owner {
            account: request.account,
            counted: Counted::Holder { role: of_role.clone().next()?.role, principal },
            policies: of_role.map(|owner| (Some(owner), owner.policy)).collect(),
        })
    }

    pub(super) fn request<'a>(
        &'a self,
        account: &'a str,
        subject: &'a Subject,
    ) -> AccessRequest<'a> {
        AccessRequest {
            account,
            principal: &subject.principal.name,
            roles: &subject.role_names,
            action: &self.action,
            resource: &self.resource,
            resource_account: self.other_account.as_deref().unwrap_or(account),
        }
    }

    fn policies<'a>(
        &'a self,
        txn: &mut TxnBuilder<'_>,
        subject: &Subject,
        identity: &'a [IdentityPolicy<'a>],
    ) -> Result<Policies<'a>, DecideError> {
        let key_policy = self.key_policy();
        let all = identity.iter().map(|owner| owner.policy).chain(key_policy);
        let meaning = read_meaning(txn, all)?;
        Ok(Policies { mode: subject.settings.mode, meaning, key_policy, identity })
    }

    /// Resolves the condition keys. Reads and guards a key's aliases and last use only if a policy
    /// asks for them.
    fn context(
        &self,
        txn: &mut TxnBuilder<'_>,
        subject: &Subject,
        mut keys: BTreeSet<&ConditionKey>,
        mut approvals: u32,
    ) -> Result<Context, DecideError> {
        if subject.mfa_age_seconds.is_some() {
            // For a replay of the request under other policies.
            keys.insert(&ConditionKey::MfaAge);
        }
        if keys.is_empty() {
            return Ok(Context::default());
        }
        if self.action == "conclave:PutAccessSettings"
            && subject.has_from_operators(BuiltInRole::Operator, txn.now_ms)
        {
            approvals = subject.settings.info().approval_threshold;
        }
        let is_read = |key: ConditionKey| keys.contains(&key) && key.applies_to(&self.action);
        let (mut aliases, mut days_since_use) = (Vec::new(), None);
        if let Some(key) = self.key_id() {
            if is_read(ConditionKey::ResourceAliases) {
                aliases = txn.reads.aliases_of(key)?;
                aliases.extend(self.planned_alias.clone());
            }
            let is_exempting = is_read(ConditionKey::DaysUnusedBeforeExemption)
                && self.key().is_some_and(|it| self.facts(txn, subject).exempts_key(&it.tags));
            if is_read(ConditionKey::DaysSinceLastUse)
                && !self.is_for_pending_material(txn, subject)
                || is_read(ConditionKey::TrailingDaysWithoutKeyUsage)
                || is_exempting
            {
                let last = txn.reads.unguarded_last_use(key);
                let created_ms = self.key.as_ref().map_or(0, |(key, _)| key.created_ms);
                let unknown_ms = txn.reads.uses_unknown_until_ms(created_ms)?;
                let last_ms = last.map(|last| last.time.0).max(unknown_ms);
                days_since_use = last_ms.map(|last_ms| txn.now_ms.saturating_sub(last_ms) / DAY_MS);
                // A further use leaves the value 0 unchanged, and a busy key would fail every guard.
                if days_since_use != Some(0) {
                    txn.reads.guard_last_use(key, last.as_ref());
                    if (is_exempting || endangers_stored_keys(&self.action))
                        && txn.reads.has_stored_keys(key)
                    {
                        days_since_use = Some(0);
                    }
                }
            }
        }
        let key = self.key.as_ref().map(|(key, _)| KeyFacts {
            account: self.other_account.as_ref().unwrap_or(&subject.domain(txn.domain).account),
            spec: key.spec.name(),
            usage: key.usage.name(),
            origin: key.origin().name(),
            multi_region: key.multi_region,
            is_replica: !key.is_primary(),
            tags: &key.tags,
            aliases: &aliases,
            age_days: txn.now_ms.saturating_sub(key.created_ms) / DAY_MS,
            days_since_use,
        });
        Ok(Facts { key, approvals, ..self.facts(txn, subject) }.context(&keys))
    }

    /// Whether the request names imported material that has never been current, and so is unused.
    /// Only the primary can know that.
    fn is_for_pending_material(&self, txn: &TxnBuilder<'_>, subject: &Subject) -> bool {
        let primary = self.key.as_ref().filter(|(key, _)| key.is_primary());
        let pending = primary.and_then(|(key, _)| key.pending.as_ref());
        pending.is_some_and(|it| {
            self.facts(txn, subject).list("KeyMaterialId") == [hex::encode(it.id)]
        })
    }

    pub(super) fn facts<'a>(&'a self, txn: &'a TxnBuilder<'_>, subject: &'a Subject) -> Facts<'a> {
        Facts {
            domain: subject.domain(txn.domain),
            entry: &txn.entry,
            member_region: txn.member_region,
            action: &self.action,
            principal_tags: &subject.principal.tags,
            key: None,
            settings: &subject.settings,
            approvals: 0,
            mfa_age_seconds: subject.mfa_age_seconds,
        }
    }
}

/// Evaluates all checks as if the request had this number of approvals.
pub(super) fn evaluate_all(
    txn: &mut TxnBuilder<'_>,
    subject: &Subject,
    checks: &[Check],
    approvals: u32,
) -> Result<Vec<Evaluation>, DecideError> {
    let identity = subject.identity_policies();
    let evaluate = |check: &Check| {
        let policies = check.policies(txn, subject, &identity)?;
        check.evaluate(txn, subject, policies, approvals)
    };
    checks.iter().map(evaluate).collect()
}

/// A part for each account with an obstacle, so that its auditors can get that part alone. Values
/// that satisfy both sides belong to neither.
fn explain_each_side(whole: &Explanation, request: &AccessRequest<'_>) -> String {
    let mut parts = Vec::new();
    for (layer, account) in
        [(Layer::KeyPolicy, request.resource_account), (Layer::Identity, request.account)]
    {
        let obstacles: Vec<_> =
            whole.obstacles.iter().filter(|it| it.layer == layer).cloned().collect();
        if !obstacles.is_empty() {
            let text =
                Explanation { obstacles, request_change: None, crosses_accounts: true }.to_string();
            parts.push(explanation_part(account, &text));
        }
    }
    parts.join("\n")
}

fn explain_missing(arn: &str) -> String {
    let is_managed = arn.rsplit(':').next().and_then(AliasName::service_in).is_some();
    let next_step = match is_managed {
        true => {
            "A managed key is created at the first use by its service. Check `conclave service \
             list`, and that a role of the service allows the use."
        }
        false => "Check the name in the request, or create the key.",
    };
    format!(
        "{} does not exist in this domain, so no statement about the key can match.\n{next_step}",
        arn.escape_debug()
    )
}

/// Reads and guards the feature level only if the level matters for a policy.
pub(super) fn read_meaning<'a>(
    txn: &mut TxnBuilder<'_>,
    policies: impl IntoIterator<Item = &'a Policy>,
) -> Result<DenyMeaning, DecideError> {
    match policies.into_iter().any(Policy::depends_on_meaning) {
        true => txn.reads.feature_level().map(deny_meaning),
        false => Ok(DenyMeaning::Literal),
    }
}
