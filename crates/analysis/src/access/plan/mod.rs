//! Derives the changes that make the cluster match a folder.
//!
//! Each step needs only earlier steps: roles, principals, settings (with approvers and schedules),
//! keys, deletions, and replications last. A plan is not one transaction, so principals and subjects leave before a role gains
//! rights.

mod keys;
mod replicas;
pub(super) mod residency;
pub(super) mod trusts;

use std::{
    collections::{BTreeMap, BTreeSet, HashMap},
    sync::Arc,
};

use conclave_kms::access::{Role, Settings};
use conclave_policy::Policy;
use conclave_proto::v1;
use uuid::Uuid;

use super::{
    across::warnings_before_write,
    manifest::{InvalidPlan, Manifest, PrincipalTable},
    model::Model,
    step::{Call, Step},
    use_counts::warn_of_lost_counts,
    wording::settings_text,
};
use crate::text::{canonical, diff, printable};

/// The actions on a key without which the caller could not apply the folder again.
const NEEDED_ON_KEYS: [&str; 4] =
    ["kms:PutKeyPolicy", "kms:DescribeKey", "kms:GetKeyPolicy", "kms:GetKeyRotationStatus"];

/// The steps from the present configuration to the desired one.
pub struct Plan {
    /// Pairs of operation name and step, in the order of execution.
    pub steps: Vec<(&'static str, Step)>,
    /// The configuration after the changes.
    pub model: Model,
    /// The reasons why the caller cannot apply the plan, or could not apply the next plan.
    pub obstacles: Vec<String>,
    /// The rights that the files do not control, and the traps in the policies of the files.
    pub warnings: Vec<String>,
    /// The warnings about differences from the files that no step removes.
    pub drift: Vec<String>,
    /// The steps that give subjects rights, as their approvers see them.
    pub widenings: Vec<v1::PlannedStep>,
    /// The checked key policies by their text, so that keys share them. `None` is the default policy.
    key_policies: HashMap<Option<Arc<str>>, Arc<Policy>>,
    /// The random part of the ids of new keys.
    id_base: Uuid,
}

impl Plan {
    /// Fails if no caller could apply the folder.
    pub fn new(current: &Model, manifest: &Manifest, prune: bool) -> Result<Self, InvalidPlan> {
        if current.account.is_further() {
            refuse_domain_tables(manifest)?;
        }
        let mut plan = Self {
            steps: Vec::new(),
            model: current.clone(),
            obstacles: Vec::new(),
            warnings: Vec::new(),
            drift: Vec::new(),
            widenings: Vec::new(),
            key_policies: HashMap::new(),
            id_base: Uuid::new_v4(),
        };
        if prune {
            // The approvers must still approve the new settings.
            plan.prune_principals(manifest, &current.settings.info().approvers)?;
        }
        for (name, table) in &manifest.principals {
            plan.leave_changing_roles(name, table, manifest)?;
        }
        for (name, role) in &manifest.roles {
            let trusts = manifest.trusts.get(name);
            if let Some(wanted) = trusts {
                plan.remove_trusts(name, wanted)?;
            }
            plan.put_role(role)?;
            for trust in trusts.into_iter().flatten() {
                plan.add_trust(name, trust)?;
            }
        }
        for (name, table) in &manifest.principals {
            if prune
                && manifest.kinds.roles
                && let Some(role) = table.roles.iter().find(|role| {
                    current.roles.contains_key(*role) && !manifest.roles.contains_key(*role)
                })
            {
                return Err(invalid(
                    &format!("principal {name}"),
                    format!("--prune would delete the role {role}"),
                ));
            }
            plan.put_principal(name, table)?;
        }
        if let Some(settings) = &manifest.settings {
            plan.put_settings(settings)?;
        }
        for (alias, table) in &manifest.keys {
            plan.put_key(alias, table, manifest)?;
        }
        if prune {
            plan.prune(manifest)?;
        }
        for (alias, table) in &manifest.keys {
            plan.put_replicas(alias, table)?;
        }
        plan.check_lockout(current, manifest);
        plan.review_policies(manifest);
        Ok(plan)
    }

    /// Adds a step, and checks the step against the configuration after the earlier steps.
    fn push(
        &mut self,
        subject: &str,
        resource: &str,
        call: Call,
        old: &str,
        new: &str,
    ) -> Result<(), InvalidPlan> {
        let action =
            call.validate().map_err(|refusal| invalid(subject, refusal.to_string()))?.action();
        if let Some(denial) = self.model.denial_of_caller(&action.policy_name(), resource) {
            self.obstacles.push(format!("{subject}: you may not call {}. {denial}", action.name()));
        }
        let (subject, resource) = (subject.to_owned(), resource.to_owned());
        self.steps.push((action.name(), Step { call, subject, resource, diff: diff(old, new) }));
        Ok(())
    }

    fn warn_of_drift(&mut self, warning: String) {
        let warning = printable(&warning);
        self.warnings.push(warning.clone());
        self.drift.push(warning);
    }

    fn put_role(&mut self, role: &Arc<Role>) -> Result<(), InvalidPlan> {
        let v1::RoleInfo { name, description, policies, .. } = role.info().clone();
        let old = self.model.roles.get(&name).map(|old| old.info());
        let (old_text, new_text) = (old.map(role_text).unwrap_or_default(), role_text(role.info()));
        if old_text != new_text
            && let Some(trusts) = self.model.trusts.get(&name)
            && old.is_some_and(|old| old.policies != policies)
        {
            self.widenings.push(v1::PlannedStep {
                adds_trust: false,
                role: name.clone(),
                policies: policies.clone(),
                trusts: trusts.clone(),
            });
        }
        let call = match old {
            None => Call::CreateRole(v1::CreateRoleRequest {
                name: name.clone(),
                description,
                policies,
            }),
            Some(_) if old_text == new_text => return Ok(()),
            Some(old) => Call::UpdateRole(v1::UpdateRoleRequest {
                name: name.clone(),
                description: Some(description),
                detach: missing_from(&policies, &old.policies),
                attach: policies,
                approvals: Vec::new(),
            }),
        };
        self.push_role(&name, call, &old_text, &new_text)?;
        let old = self.model.roles.insert(name, Arc::clone(role));
        self.warnings.extend(old.and_then(|old| warn_of_lost_counts(&old, role)));
        Ok(())
    }

    fn push_role(
        &mut self,
        name: &str,
        call: Call,
        old: &str,
        new: &str,
    ) -> Result<(), InvalidPlan> {
        let holds = |caller: &v1::PrincipalInfo| {
            let temporary = caller.temporary_roles.iter().map(|held| &held.role);
            caller.roles.iter().chain(temporary).any(|held| held == name)
        };
        if self.model.principals.get(&self.model.caller).is_some_and(holds) {
            self.obstacles.push(format!(
                "role {name}: you hold this role; another operator must change the role."
            ));
        }
        self.push(&format!("role {name}"), &self.model.domain.role_arn(name), call, old, new)
    }

    fn put_principal(&mut self, name: &str, table: &PrincipalTable) -> Result<(), InvalidPlan> {
        if let Some(role) = table.roles.iter().find(|role| self.model.role(role).is_none()) {
            return Err(invalid(&format!("principal {name}"), format!("no role is named {role}")));
        }
        let (roles, tags) = (Vec::from_iter(table.roles.clone()), table.tags.clone());
        let new = [list_text("role", &roles), tags_text(&tags)];
        let principal = v1::PrincipalInfo {
            name: name.to_owned(),
            roles: roles.clone(),
            tags: tags.clone(),
            ..Default::default()
        };
        let Some(old) = self.model.principals.get(name).cloned() else {
            if let Some(prefix) = self.model.account.missing_prefix(name) {
                return Err(invalid(
                    &format!("principal {name}"),
                    format!(
                        "the names in your account begin with '{prefix}'; write [principals.\"{prefix}{name}\"]"
                    ),
                ));
            }
            let call = Call::CreatePrincipal(v1::CreatePrincipalRequest {
                name: name.to_owned(),
                roles,
                tags,
                ..Default::default()
            });
            self.push_principal(name, call, "", &new.concat())?;
            self.model.principals.insert(name.to_owned(), principal);
            return Ok(());
        };
        if old.tags != tags {
            let call =
                Call::SetPrincipalTags(v1::SetPrincipalTagsRequest { name: name.to_owned(), tags });
            self.push_principal(name, call, &tags_text(&old.tags), &new[1])?;
        }
        if BTreeSet::from_iter(old.roles.clone()) != table.roles {
            let call = Call::SetPrincipalRoles(v1::SetPrincipalRolesRequest {
                name: name.to_owned(),
                roles,
            });
            self.push_principal(name, call, &list_text("role", &old.roles), &new[0])?;
        }
        let v1::PrincipalInfo { roles, tags, .. } = principal;
        self.model.principals.insert(name.to_owned(), v1::PrincipalInfo { roles, tags, ..old });
        Ok(())
    }

    /// Takes away the roles that the principal loses and that the plan also changes.
    fn leave_changing_roles(
        &mut self,
        name: &str,
        table: &PrincipalTable,
        manifest: &Manifest,
    ) -> Result<(), InvalidPlan> {
        let Some(old) = self.model.principals.get(name) else { return Ok(()) };
        let changes = |role: &String| {
            let versions = self.model.roles.get(role).zip(manifest.roles.get(role));
            versions.is_some_and(|(old, new)| role_text(old.info()) != role_text(new.info()))
        };
        let stays = |role: &&String| {
            table.roles.contains(*role) || self.model.role(role).is_some() && !changes(role)
        };
        if !old.roles.iter().any(|role| !table.roles.contains(role) && changes(role)) {
            return Ok(());
        }
        let roles = old.roles.iter().filter(stays).cloned().collect();
        self.put_principal(name, &PrincipalTable { roles, tags: old.tags.clone() })
    }

    fn push_principal(
        &mut self,
        name: &str,
        call: Call,
        old: &str,
        new: &str,
    ) -> Result<(), InvalidPlan> {
        if name == self.model.caller {
            self.obstacles.push(format!(
                "principal {name}: this is your own principal. List the principal with the current roles and tags, or ask another operator."
            ));
        }
        self.push(
            &format!("principal {name}"),
            &self.model.domain.principal_arn(name),
            call,
            old,
            new,
        )
    }

    fn put_settings(&mut self, new: &Settings) -> Result<(), InvalidPlan> {
        let old = self.model.settings.info().clone();
        let changed_days = new.info().access_key_days.filter(|days| *days != old.access_key_days());
        if changed_days.is_some() {
            let supported =
                conclave_proto::Feature::ExpiringAccessKeys.require(self.model.feature_level);
            supported.map_err(|too_early| InvalidPlan(too_early.to_string()))?;
        }
        let access_key_days = changed_days.or(old.access_key_days);
        let given = new.info().deletion_protection_except.clone();
        let changed_tag = given.filter(|tag| tag.as_str() != old.deletion_protection_except());
        if changed_tag.is_some() {
            let supported =
                conclave_proto::Feature::ProtectionExceptions.require(self.model.feature_level);
            supported.map_err(|too_early| InvalidPlan(too_early.to_string()))?;
        }
        let info = v1::AccessSettings {
            version: old.version,
            access_key_days,
            deletion_protection_except: changed_tag
                .or_else(|| old.deletion_protection_except.clone()),
            ..new.info().clone()
        };
        if info != old {
            // Unlike `new`, these have the values that the files leave unchanged.
            let planned = Settings::parse(info.clone())
                .map_err(|refusal| invalid("settings", refusal.to_string()))?;
            let (old, text) = (settings_text(&old), settings_text(&info));
            let call =
                Call::PutAccessSettings(v1::PutAccessSettingsRequest { settings: Some(info) });
            self.push("settings", "*", call, &old, &text)?;
            self.model.settings = Arc::new(planned);
        }
        Ok(())
    }

    /// Deletes the aliases of the folder's keys, the principals and the roles that no file lists.
    fn prune(&mut self, manifest: &Manifest) -> Result<(), InvalidPlan> {
        self.prune_aliases(manifest)?;
        self.prune_principals(manifest, &[])?;
        if manifest.kinds.roles {
            for name in missing_from(&manifest.roles, &self.model.roles) {
                let old = role_text(self.model.roles[&name].info());
                self.push_role(
                    &name,
                    Call::DeleteRole(v1::DeleteRoleRequest { name: name.clone() }),
                    &old,
                    "",
                )?;
                self.model.roles.remove(&name);
            }
        }
        Ok(())
    }

    fn prune_principals(
        &mut self,
        manifest: &Manifest,
        spared: &[String],
    ) -> Result<(), InvalidPlan> {
        for name in missing_from(&manifest.principals, &self.model.principals) {
            if manifest.kinds.principals && !spared.contains(&name) {
                let old = list_text("role", &self.model.principals[&name].roles);
                let call = Call::DeletePrincipal(v1::DeletePrincipalRequest { name: name.clone() });
                self.push_principal(&name, call, &old, "")?;
                self.model.principals.remove(&name);
            }
        }
        Ok(())
    }

    /// Adds the warnings about the folder's policies, for the configuration after the changes.
    fn review_policies(&mut self, manifest: &Manifest) {
        let mut environment = self.model.environment();
        for owner in manifest.roles.values().flat_map(|role| role.identity_policies()) {
            for warning in owner.policy.warnings(&environment) {
                self.warnings
                    .push(format!("role {}, policy {}: {warning}", owner.role, owner.name));
            }
        }
        for alias in manifest.keys.keys() {
            let Some(key) = self.model.key(alias) else { continue };
            environment.key_arn = Some(key.metadata.arn.clone());
            for warning in warnings_before_write(&key.policy, &environment) {
                self.warnings.push(format!("key {alias}: {warning}"));
            }
        }
    }

    /// Finds the rights that the caller would lose. The caller's own roles never change.
    fn check_lockout(&mut self, current: &Model, manifest: &Manifest) {
        let after = &self.model;
        for (alias, key) in
            manifest.keys.keys().filter_map(|alias| Some((alias, after.key(alias)?)))
        {
            let arn = &key.metadata.arn;
            let had = |action: &&str| {
                !current.keys.contains_key(arn) || current.denial_of_caller(action, arn).is_none()
            };
            let mut needed = NEEDED_ON_KEYS.into_iter().filter(had);
            if let Some((action, denial)) =
                needed.find_map(|action| Some((action, after.denial_of_caller(action, arn)?)))
            {
                self.obstacles.push(format!(
                    "key {alias}: the plan would lock you out of {action}. {denial}"
                ));
            }
        }
        let lacks_approvers = |model: &Model| {
            let v1::AccessSettings { approvers, approval_threshold, .. } = model.settings.info();
            let exists =
                |name: &String| !model.known.principals || model.principals.contains_key(name);
            let others = approvers.iter().filter(|name| **name != model.caller && exists(name));
            others.count() < *approval_threshold as usize
        };
        if lacks_approvers(after) && !lacks_approvers(current) {
            self.obstacles.push(
                "settings: the plan would lock you out, with too few approvers besides you. Add approvers, or lower the threshold.".to_owned(),
            );
        }
    }
}

/// Refuses the tables that a further account cannot have.
fn refuse_domain_tables(manifest: &Manifest) -> Result<(), InvalidPlan> {
    let reason = || "only the first account administers the domain; remove the table".to_owned();
    if manifest.settings.is_some() {
        return Err(invalid("[settings]", reason()));
    }
    if manifest.residency.is_some() {
        return Err(invalid("[residency]", reason()));
    }
    match manifest.keys.iter().find(|(_, table)| table.multi_region) {
        Some((alias, _)) => Err(invalid(
            &format!("key {alias}"),
            "only the first account has multi-region keys".to_owned(),
        )),
        None => Ok(()),
    }
}

/// The names in `old` that `new` lacks.
fn missing_from<A, B>(new: &BTreeMap<String, A>, old: &BTreeMap<String, B>) -> Vec<String> {
    old.keys().filter(|name| !new.contains_key(*name)).cloned().collect()
}

fn role_text(role: &v1::RoleInfo) -> String {
    let policies =
        role.policies.iter().map(|(name, text)| format!("policy {name}: {}", canonical(text)));
    description_text(&role.description) + &policies.collect::<String>()
}

fn description_text(text: &str) -> String {
    if text.is_empty() { String::new() } else { format!("description {text:?}\n") }
}

fn tags_text(tags: &BTreeMap<String, String>) -> String {
    tags.iter().map(|(name, value)| format!("tag {name}={value}\n")).collect()
}

fn list_text(label: &str, items: &[String]) -> String {
    items.iter().map(|item| format!("{label} {item}\n")).collect()
}

fn invalid(subject: &str, reason: String) -> InvalidPlan {
    InvalidPlan(format!("{subject}: {reason}"))
}
