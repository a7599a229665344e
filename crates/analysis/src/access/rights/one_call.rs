//! Who is one call away from a key.
//!
//! For each action with an [`AccessChange`], the search finds who may make the call, and asks again for
//! their routes in the *scene* after the call. If the caller chooses the new values, as for a tag,
//! the conditions on these values become open, and the answer prints them.

use std::collections::{BTreeMap, BTreeSet};
use std::sync::{Arc, LazyLock};

use conclave_audit::subject::split_subject_name;
use conclave_kms::Action;
use conclave_kms::access::{BuiltInRole, default_key_policy};
use conclave_policy::{ConditionKey, Mode, Policy, PolicyKind, Principal, without_role_path};
use conclave_proto::v1::PrincipalInfo;
use serde::Serialize;

use super::access_change::{AccessChange, classify};
use super::clause::describes_principal;
use super::question::{Candidate, Question, Route, Scene, Target};
use crate::access::model::{Key, Model};

/// Up to this number of relevant tags, the search tries the removal of every subset.
const TAGS_TRIED_MAX: usize = 3;

/// The widest key policy that a caller can put.
static NEW_POLICY: LazyLock<Arc<Policy>> = LazyLock::new(|| {
    let text = r#"{"Statement":
        {"Sid": "(new)", "Effect": "Allow", "Principal": "*", "Action": "*", "Resource": "*"}}"#;
    Arc::new(Policy::parse(text, PolicyKind::Key).expect("the policy is a valid constant"))
});

/// A route that principals can open for themselves with one call.
#[derive(Clone, Debug, PartialEq, Eq, PartialOrd, Ord, Serialize)]
#[cfg_attr(feature = "typescript", derive(ts_rs::TS))]
pub struct ReachableRight {
    /// Named as in [`Right`](super::Right).
    pub principals: Vec<String>,
    /// The call that opens the route.
    pub call: OwnCall,
    /// The uses after the call, as in policies, without `kms:`.
    pub actions: Vec<&'static str>,
    /// The statements or the grant that then allow the uses. Empty for a use outside this key.
    pub through: Vec<String>,
    /// The conditions of the use. Each begins with `if` or `unless`.
    pub conditions: Vec<String>,
}

/// A call, with the route that allows the call.
#[derive(Clone, Debug, PartialEq, Eq, PartialOrd, Ord, Serialize)]
#[cfg_attr(feature = "typescript", derive(ts_rs::TS))]
pub struct OwnCall {
    /// As in the audit log.
    pub action: &'static str,
    /// The role, the tags, the alias or the mode that the call names. Empty if the caller chooses.
    pub object: String,
    /// The trust, and the statements or the grant.
    pub through: Vec<String>,
    /// Each begins with `if` or `unless`.
    pub conditions: Vec<String>,
}

/// The result of the search.
pub(super) struct OneCallAway {
    pub(super) rights: Vec<ReachableRight>,
    /// The principals who can change the rights of others.
    pub(super) administrators: BTreeSet<String>,
}

pub(super) fn find_one_call_away(
    model: &Model,
    key: &Key,
    uses: &[&'static str],
    candidates: &[Candidate],
) -> OneCallAway {
    let now = Scene::of_key(model, key);
    let mut search = Search {
        model,
        key,
        uses,
        candidates,
        now,
        present: now.ask_all(uses),
        found: BTreeMap::new(),
        administrators: BTreeSet::new(),
    };
    for action in Action::ALL {
        search.try_action(*action);
    }
    let mut groups: BTreeMap<_, Vec<String>> = BTreeMap::new();
    for (Finding { principal, call, route }, actions) in search.found {
        groups.entry((call, route, actions)).or_default().push(principal);
    }
    let rights = groups.into_iter().map(|((call, route, actions), principals)| ReachableRight {
        principals,
        call,
        actions,
        through: route.through,
        conditions: route.conditions,
    });
    OneCallAway { rights: rights.collect(), administrators: search.administrators }
}

struct Search<'a> {
    model: &'a Model,
    key: &'a Key,
    uses: &'a [&'static str],
    candidates: &'a [Candidate],
    now: Scene<'a>,
    /// In the order of `uses`.
    present: Vec<Question<'a>>,
    found: BTreeMap<Finding, Vec<&'static str>>,
    administrators: BTreeSet<String>,
}

#[derive(PartialEq, Eq, PartialOrd, Ord)]
struct Finding {
    principal: String,
    call: OwnCall,
    route: Route,
}

/// A principal with one route to a call.
struct Caller<'a> {
    principal: &'a PrincipalInfo,
    action: Action,
    route: Route,
}

impl<'a> Search<'a> {
    fn try_action(&mut self, action: Action) {
        let Self { key, now, uses, .. } = *self;
        match classify(action) {
            AccessChange::SetsTags => {
                let after = Scene { is_open: is_resource_tag, ..now };
                self.add(&self.callers(now, action), "", after);
            }
            AccessChange::RemovesTags => self.try_removing_tags(action),
            AccessChange::SetsAlias => {
                let after = Scene { is_open: |key| *key == ConditionKey::ResourceAliases, ..now };
                self.add(&self.alias_callers(action), "", after);
            }
            AccessChange::RemovesAlias if self.is_read(&ConditionKey::ResourceAliases) => {
                let callers = self.alias_callers(action);
                for alias in &key.metadata.aliases {
                    let mut after = key.clone();
                    after.metadata.aliases.retain(|other| other != alias);
                    self.add(&callers, alias, Scene::of_key(self.model, &after));
                }
            }
            AccessChange::MovesPrimary if key.is_primary() => {
                let after =
                    Scene { is_open: |key| *key == ConditionKey::MultiRegionKeyType, ..now };
                self.add(&self.callers(now, action), "", after);
            }
            AccessChange::ReplacesPolicy => self.try_replacing_policy(action),
            AccessChange::ChangesMode if now.mode == Mode::Strict => {
                let callers = self.callers(Scene { target: Target::Other("*"), ..now }, action);
                self.add(&callers, "mode aws", Scene { mode: Mode::Aws, ..now });
            }
            AccessChange::AddsOwnRole => self.try_requesting_roles(action),
            AccessChange::EndsOwnRole => self.try_ending_roles(action),
            AccessChange::Enrols => self.try_enrolling(action),
            AccessChange::ReEncrypts if uses.contains(&"Decrypt") => {
                let condition = "if the caller can decrypt with the destination key";
                self.add_elsewhere(action, &["Decrypt"], condition);
            }
            AccessChange::Replicates if key.is_primary() => {
                let condition =
                    "if a linked domain knows the caller, and allows the use of the replica";
                self.add_elsewhere(action, uses, condition);
            }
            // ImportTransitKey has the same permission.
            AccessChange::Imports
                if key.metadata.origin == "EXTERNAL" && action == Action::ImportKeyMaterial =>
            {
                let condition = "if the caller's material becomes the key's, even outside Conclave";
                self.add_elsewhere(action, uses, condition);
            }
            AccessChange::Administers => {
                let callers = self.callers(Scene { target: Target::Any, ..now }, action);
                self.administrators.extend(callers.iter().map(|it| it.principal.name.clone()));
            }
            AccessChange::RemovesAlias
            | AccessChange::MovesPrimary
            | AccessChange::ChangesMode
            | AccessChange::ReEncrypts
            | AccessChange::Replicates
            | AccessChange::Imports
            | AccessChange::Grants
            | AccessChange::AlreadyCovered
            | AccessChange::NeedsShares
            | AccessChange::Nothing => {}
        }
    }

    fn try_removing_tags(&mut self, action: Action) {
        let mut names: Vec<_> = self.key.tags().into_iter().map(|(name, _)| name).collect();
        names.retain(|name| self.is_read(&ConditionKey::ResourceTag(name.to_lowercase())));
        if names.is_empty() {
            return;
        }
        let callers = self.callers(self.now, action);
        if names.len() > TAGS_TRIED_MAX {
            return self.add(&callers, "", Scene { is_open: is_resource_tag, ..self.now });
        }
        for subset in 1..1_u32 << names.len() {
            let chosen = names.iter().enumerate().filter(|(bit, _)| subset & (1_u32 << *bit) != 0);
            let removed: Vec<_> = chosen.map(|(_, name)| name.clone()).collect();
            let mut after = self.key.clone();
            after.metadata.tags.retain(|tag| !removed.contains(&tag.tag_key));
            self.add(&callers, &removed.join(", "), Scene::of_key(self.model, &after));
        }
    }

    /// While the role `key-administrator` from k operators lasts, the default policy decides about the call.
    fn try_replacing_policy(&mut self, action: Action) {
        let mut callers = self.callers(self.now, action);
        let may_be_backed = |principal: &PrincipalInfo| {
            principal
                .temporary_roles
                .iter()
                .any(|held| held.role == BuiltInRole::KeyAdministrator.name())
        };
        if self.model.principals.values().any(may_be_backed) {
            let policy = Policy::parse(&default_key_policy(&self.model.domain), PolicyKind::Key);
            let policy = Arc::new(policy.expect("every node parses the default policy"));
            let repaired = Key { policy, ..self.key.clone() };
            let mut backed = self.callers(Scene::of_key(self.model, &repaired), action);
            backed.retain(|caller| may_be_backed(caller.principal));
            let condition =
                Route::condition("if k operators gave the temporary role key-administrator");
            callers.extend(
                backed.into_iter().map(|it| Caller { route: it.route.and(&condition), ..it }),
            );
        }
        let after = Key { policy: NEW_POLICY.clone(), ..self.key.clone() };
        self.add(&callers, "", Scene::of_key(self.model, &after));
    }

    fn try_requesting_roles(&mut self, action: Action) {
        let settings = self.model.settings.info();
        // A further account learns only the threshold, and none of its principals is an approver.
        let are_hidden = self.model.account.is_further() && settings.approval_threshold > 0;
        let has_approvers = |principal: &PrincipalInfo| {
            let others = settings.approvers.iter().filter(|name| **name != principal.name);
            are_hidden || others.count() >= settings.approval_threshold.max(1) as usize
        };
        if settings.approvers.is_empty() && !are_hidden {
            return;
        }
        for role in self.find_useful_roles() {
            let arn = self.model.domain.role_arn(role);
            let mut callers =
                self.callers(Scene { target: Target::Other(&arn), ..self.now }, action);
            callers.retain(|caller| has_approvers(caller.principal));
            self.add_with(&callers, role, self.now, |after| after.roles.push(role.to_owned()));
        }
    }

    /// The roles that the key's policy or grants name, or that allow some principal a use of the key.
    /// Trying every role for every principal would take too long in a large domain.
    fn find_useful_roles(&self) -> Vec<&'a str> {
        let Self { model, key, .. } = *self;
        let open_key = Key { policy: NEW_POLICY.clone(), grants: Vec::new(), ..key.clone() };
        let scene = Scene {
            mode: Mode::Strict,
            is_open: describes_principal,
            ..Scene::of_key(model, &open_key)
        };
        let questions = scene.ask_all(self.uses);
        let is_useful = |role: &&str| {
            let arn = model.domain.role_arn(role);
            let holder = PrincipalInfo { roles: vec![(*role).to_owned()], ..Default::default() };
            key.policy
                .principals()
                .any(|it| matches!(it, Principal::Role { name, .. } if name == role))
                || key.grants.iter().any(|grant| without_role_path(&grant.grantee_principal) == arn)
                || questions.iter().any(|question| !question.routes(&holder, 0).is_empty())
        };
        let stored = model.roles.keys().map(String::as_str);
        stored.chain(BuiltInRole::ALL.map(BuiltInRole::name)).filter(is_useful).collect()
    }

    /// The end of a role also ends its Deny statements.
    fn try_ending_roles(&mut self, action: Action) {
        for candidate in self.candidates {
            for held in &candidate.principal.temporary_roles {
                let arn = self.model.domain.principal_arn(&candidate.principal.name);
                let scene = Scene { target: Target::Other(&arn), ..self.now };
                let callers = find_callers(std::slice::from_ref(candidate), scene, action);
                self.add_with(&callers, &held.role, self.now, |after| {
                    after.temporary_roles.retain(|other| other.role != held.role);
                });
            }
        }
    }

    fn try_enrolling(&mut self, action: Action) {
        for token in self.model.open_tokens.iter().flatten() {
            let roles = token.roles.clone().unwrap_or_default();
            // A token for an existing name also gets the principal's tags.
            let existing = self.model.principals.get(&token.name);
            let tags = existing.map(|it| it.tags.clone()).unwrap_or_default();
            let principal =
                PrincipalInfo { name: token.name.clone(), roles, tags, ..Default::default() };
            let route =
                Route { through: vec![format!("token:{}", token.serial)], ..Route::default() };
            let caller = Caller { principal: &principal, action, route };
            for (position, operation) in self.uses.iter().enumerate() {
                let routes = match token.roles {
                    Some(_) => self.present[position].routes(&principal, 0),
                    None => [Route::condition("if the token's name or roles allow the use")].into(),
                };
                for route in routes {
                    self.record(&caller, "", route, operation);
                }
            }
        }
    }

    fn callers(&self, scene: Scene<'_>, action: Action) -> Vec<Caller<'a>> {
        find_callers(self.candidates, scene, action)
    }

    /// These calls need the action on the key and on the alias.
    fn alias_callers(&self, action: Action) -> Vec<Caller<'a>> {
        let on_alias = Scene { target: Target::Any, ..self.now }.ask(&action.policy_name());
        let condition = Route::condition("if the caller also has the action on the alias");
        let mut callers = self.callers(self.now, action);
        callers.retain(|caller| !on_alias.routes(caller.principal, 0).is_empty());
        callers.into_iter().map(|it| Caller { route: it.route.and(&condition), ..it }).collect()
    }

    fn is_read(&self, condition_key: &ConditionKey) -> bool {
        let mut of_roles = self.model.roles.values().flat_map(|role| role.identity_policies());
        self.key.policy.reads(condition_key) || of_roles.any(|it| it.policy.reads(condition_key))
    }

    fn add(&mut self, callers: &[Caller<'_>], object: &str, after: Scene<'_>) {
        self.add_with(callers, object, after, |_| {});
    }

    /// Records the routes that the callers have in the scene `after`, with `change` applied to each.
    fn add_with(
        &mut self,
        callers: &[Caller<'_>],
        object: &str,
        after: Scene<'_>,
        change: impl Fn(&mut PrincipalInfo),
    ) {
        if callers.is_empty() {
            return;
        }
        let questions = after.ask_all(self.uses);
        for caller in callers {
            let mut changed = caller.principal.clone();
            change(&mut changed);
            for (position, question) in questions.iter().enumerate() {
                for route in question.routes(&changed, 0) {
                    if !self.has_use(caller.principal, position, &route) {
                        self.record(caller, object, route, self.uses[position]);
                    }
                }
            }
        }
    }

    /// Records a call that has the result of the `operations` without a further request for this key.
    fn add_elsewhere(&mut self, action: Action, operations: &[&str], condition: &str) {
        for caller in self.callers(self.now, action) {
            for (position, operation) in self.uses.iter().enumerate() {
                if operations.contains(operation)
                    && !self.has_use(caller.principal, position, &caller.route)
                {
                    self.record(&caller, "", Route::condition(condition), operation);
                }
            }
        }
    }

    /// Whether the principal already has a use, under no other conditions than those of `route`.
    fn has_use(&self, principal: &PrincipalInfo, position: usize, route: &Route) -> bool {
        let is_implied =
            |old: &Route| old.conditions.iter().all(|it| route.conditions.contains(it));
        self.present[position].routes(principal, 0).iter().any(is_implied)
    }

    fn record(&mut self, caller: &Caller<'_>, object: &str, route: Route, operation: &'static str) {
        let Route { through, conditions } = caller.route.clone();
        let call = OwnCall {
            action: caller.action.name(),
            object: object.to_owned(),
            through,
            conditions,
        };
        let finding = Finding { principal: caller.principal.name.clone(), call, route };
        let operations = self.found.entry(finding).or_default();
        if !operations.contains(&operation) {
            operations.push(operation);
        }
    }
}

fn find_callers<'a>(
    candidates: &'a [Candidate],
    scene: Scene<'_>,
    action: Action,
) -> Vec<Caller<'a>> {
    let name = action.policy_name();
    if scene.model.denial_by_scope(&name, false).is_some() {
        return Vec::new();
    }
    let question = scene.ask(&name);
    let mut callers = Vec::new();
    for Candidate { principal, entrance } in candidates {
        // Temporary credentials change nothing but keys.
        if split_subject_name(&principal.name).is_some() && !name.starts_with("kms:") {
            continue;
        }
        for route in question.routes(principal, 0) {
            callers.push(Caller { principal, action, route: entrance.and(&route) });
        }
    }
    callers
}

fn is_resource_tag(key: &ConditionKey) -> bool {
    matches!(key, ConditionKey::ResourceTag(_))
}
