//! The steps of a plan that change the residency rules.
//!
//! A change that needs approvals is the first step. So wrong approvals stop the plan before any
//! other change, and the tags can use the looser rules. All other changes come when the new keys
//! of the plan have their ids, and only the replications follow.

use std::collections::{BTreeMap, BTreeSet};

use conclave_kms::{
    KeyId,
    residency::{LISTED_KEYS_MAX, Loosening, ResidencyRefusal, Rule, RuleChange, Rules},
};
use conclave_proto::{record, v1};

use super::{Plan, invalid};
use crate::access::{
    manifest::{DeclaredRule, InvalidPlan, Manifest, StoredRules, refused},
    model::{Key, Model},
    step::Call,
};
use crate::copies::Copies;

/// The rules after a plan.
pub struct PlannedRules {
    /// With made-up ids for new keys.
    pub rules: Rules,
    /// The change in the plan's first step, if the change needs approvals.
    pub to_approve: Option<(RuleChange, Loosening)>,
}

impl Plan {
    /// Adds the steps for the folder's rules, and checks the planned keys and tags against the rules.
    pub fn put_rules(
        &mut self,
        current: &Model,
        stored: &StoredRules,
        manifest: &Manifest,
        prune: bool,
    ) -> Result<PlannedRules, InvalidPlan> {
        let is_new = |key: &&Key| !current.keys.contains_key(&key.metadata.arn);
        let new_keys: BTreeSet<_> = self.model.keys.values().filter(is_new).map(key_id).collect();
        let wanted = self.wanted_rules(stored, manifest, prune, &new_keys)?;
        let change_to = |rules: &[record::ResidencyRule]| {
            let next = Rules::parse(stored.rules.version(), rules).map_err(refused)?;
            Ok::<_, InvalidPlan>(RuleChange { current: stored.rules.clone(), next })
        };
        let mut last = change_to(&wanted)?;
        if last.next != last.current {
            last.check_coverage(&stored.allowed).map_err(refused)?;
        }
        let first = change_to(&without_planned_keys(wanted, stored, &new_keys))?;
        let loosening = first.find_loosening(|key| stored.destroyed.contains(&key));
        if loosening.is_some() {
            self.push_rules(&first, &new_keys)?;
            self.steps.rotate_right(1);
            let version = stored.rules.version() + 1;
            last.current = Rules::parse(version, &first.next.to_record().rules).map_err(refused)?;
        }
        self.check_keys(current, &last, stored)?;
        if !last.current.iter().eq(last.next.iter()) {
            self.push_rules(&last, &new_keys)?;
            self.steps.sort_by_key(|(_, step)| step.call.is_replication());
        }
        Ok(PlannedRules { rules: last.next, to_approve: loosening.map(|reason| (first, reason)) })
    }

    /// The lists of rules for ListResidencyViolations that find all violations after the plan.
    ///
    /// The cluster judges by the present tags. So further lists name the replicated keys that only
    /// a planned tag pins.
    pub fn rules_to_check(
        &self,
        current: &Model,
        rules: &Rules,
    ) -> Vec<Vec<record::ResidencyRule>> {
        let mut lists = vec![rules.to_record().rules];
        for rule in rules.iter() {
            let mut tagged = Vec::new();
            for (arn, old) in &current.keys {
                let is_replicated = Copies::of(&old.metadata).is_some_and(Copies::is_replicated);
                let will_pin = self.model.keys.get(arn).is_some_and(|new| pins(rule, new));
                if is_replicated && will_pin && !pins(rule, old) {
                    let key_id = key_id(old).to_string();
                    tagged.push(record::ListedKey { key_id, alias: String::new() });
                }
            }
            for keys in tagged.chunks(LISTED_KEYS_MAX) {
                let record::ResidencyRule { name, regions, .. } = rule.to_record();
                let keys = keys.to_vec();
                lists.push(vec![record::ResidencyRule {
                    name,
                    regions,
                    keys,
                    ..Default::default()
                }]);
            }
        }
        lists
    }

    /// Joins the violations that [`Self::rules_to_check`] has `found`, by key. Drops those that the
    /// planned tags end before the rule begins.
    pub fn lasting_violations(
        &self,
        current: &Model,
        rules: &Rules,
        found: Vec<v1::ResidencyViolation>,
    ) -> Vec<v1::ResidencyViolation> {
        let mut by_key = BTreeMap::<String, v1::ResidencyViolation>::new();
        for mut violation in found {
            let versions = current.key(&violation.key_id).zip(self.model.key(&violation.key_id));
            if let Some((old, new)) = versions {
                let is_ended = |rule: &Rule| pins(rule, old) && !pins(rule, new);
                violation.rules.retain(|name| !rules.get(name).is_some_and(is_ended));
            }
            if violation.rules.is_empty() {
                continue;
            }
            let joined = by_key.entry(violation.key_id.clone()).or_default();
            joined.key_id = violation.key_id;
            add_sorted(&mut joined.rules, violation.rules);
            add_sorted(&mut joined.copies, violation.copies);
        }
        by_key.into_values().collect()
    }

    /// The rules of the files with key ids, and the stored rules that stay.
    fn wanted_rules(
        &mut self,
        stored: &StoredRules,
        manifest: &Manifest,
        prune: bool,
        new_keys: &BTreeSet<KeyId>,
    ) -> Result<Vec<record::ResidencyRule>, InvalidPlan> {
        let Some(declared) = &manifest.residency else { return Ok(stored.rules.to_record().rules) };
        let mut wanted = Vec::new();
        for (name, DeclaredRule { rule, keys, except }) in declared {
            let mut rule = rule.clone();
            for key in keys {
                rule.keys.push(self.resolve_key(stored, name, key)?.1);
            }
            for key in except {
                let (id, listed) = self.resolve_key(stored, name, key)?;
                if new_keys.contains(&id) {
                    let reason = format!(
                        "an exception needs an existing key; first create {key} without the rule's tag"
                    );
                    return Err(invalid(&format!("residency rule {name}"), reason));
                }
                rule.except.push(listed);
            }
            if rule.keys.is_empty() && rule.tag_key.is_empty() {
                self.warnings
                    .push(format!("residency rule {name} pins no key; give `tag` or `keys`"));
            }
            wanted.push(rule);
        }
        for rule in stored.rules.iter().filter(|rule| !prune && !declared.contains_key(rule.name()))
        {
            let name = rule.name();
            self.warnings
                .push(format!("residency rule {name} is in no file, and stays without --prune"));
            wanted.push(rule.to_record());
        }
        Ok(wanted)
    }

    /// The key that `name` has after the plan. An alias that no longer exists, for example of a
    /// destroyed key, still names the key that the stored rule has under this alias.
    fn resolve_key(
        &mut self,
        stored: &StoredRules,
        rule: &str,
        name: &str,
    ) -> Result<(KeyId, record::ListedKey), InvalidPlan> {
        let alias = alias_of(name);
        let mut found = self.model.key(name).map(key_id).or(stored.key_ids.get(name).copied());
        if found.is_none() && !alias.is_empty() && name == alias {
            let mut listed = stored.rules.get(rule).into_iter().flat_map(Rule::listed_keys);
            found = listed.find(|(_, known)| *known == alias).map(|(id, _)| id);
            if let Some(id) = found.filter(|id| !stored.destroyed.contains(id)) {
                self.warnings.push(format!(
                    "residency rule {rule}: {name} no longer exists; the rule keeps the key {id}"
                ));
            }
        }
        let unknown = || ResidencyRefusal::UnknownKey { rule: rule.into(), key: name.into() };
        let id = found.ok_or_else(|| refused(unknown()))?;
        if stored.destroyed.contains(&id) {
            self.warnings.push(format!(
                "residency rule {rule}: the key {name} was destroyed; you can remove it without approvals"
            ));
        }
        Ok((id, record::ListedKey { key_id: id.to_string(), alias: alias.to_owned() }))
    }

    /// Checks the planned keys against the rules before the last step, and after the last step.
    fn check_keys(
        &self,
        current: &Model,
        last: &RuleChange,
        stored: &StoredRules,
    ) -> Result<(), InvalidPlan> {
        for (arn, key) in &self.model.keys {
            let (id, new, allowed) = (key_id(key), tags(key), &stored.allowed);
            let checked = match current.keys.get(arn).map(tags) {
                None => last.next.check_new_key(id, &new, allowed),
                Some(old) => {
                    // The last step may begin a pin on a tag that the plan removes before.
                    let merged = [old.clone(), new.clone()].concat();
                    let now = last.current.check_tags(id, &old, &new, allowed);
                    now.and_then(|()| last.next.check_tags(id, &old, &merged, allowed))
                }
            };
            let subject = format!("key {}", key.metadata.aliases.first().unwrap_or(arn));
            checked.map_err(|refusal| invalid(&subject, refusal.to_string()))?;
        }
        Ok(())
    }

    fn push_rules(
        &mut self,
        change: &RuleChange,
        new_keys: &BTreeSet<KeyId>,
    ) -> Result<(), InvalidPlan> {
        let residency =
            record::Residency { version: change.current.version(), ..change.next.to_record() };
        let request =
            v1::PutResidencyRulesRequest { residency: Some(residency), approvals: Vec::new() };
        self.push("residency", "*", Call::PutResidencyRules(request), "", "")?;
        let mut diff = change.to_string();
        let listed = change.next.iter().flat_map(Rule::listed_keys).map(|(id, _)| id);
        for id in listed.filter(|id| new_keys.contains(id)) {
            diff = diff.replace(&id.to_string(), "(new)");
        }
        self.steps.last_mut().expect("just pushed").1.diff = diff;
        Ok(())
    }
}

/// The rules as the domain can store them before the plan's other steps: without the new keys, and
/// without the aliases that have yet to move.
fn without_planned_keys(
    mut rules: Vec<record::ResidencyRule>,
    stored: &StoredRules,
    new_keys: &BTreeSet<KeyId>,
) -> Vec<record::ResidencyRule> {
    for rule in &mut rules {
        rule.keys.retain(|key| KeyId::parse(&key.key_id).is_none_or(|id| !new_keys.contains(&id)));
        let old = stored.rules.get(&rule.name).into_iter().flat_map(Rule::listed_keys);
        let resolved = stored.key_ids.iter().map(|(name, id)| (*id, alias_of(name)));
        let known: BTreeSet<_> = old.chain(resolved).collect();
        for key in rule.keys.iter_mut().chain(&mut rule.except) {
            if KeyId::parse(&key.key_id).is_none_or(|id| !known.contains(&(id, key.alias.as_str())))
            {
                key.alias.clear();
            }
        }
    }
    rules
}

fn pins(rule: &Rule, key: &Key) -> bool {
    rule.pins(key_id(key), &tags(key))
}

fn add_sorted(names: &mut Vec<String>, more: Vec<String>) {
    names.extend(more);
    names.sort();
    names.dedup();
}

/// The alias in a name or an ARN. Empty for the id or the ARN of a key.
fn alias_of(name: &str) -> &str {
    name.find("alias/").map_or("", |start| &name[start..])
}

pub(super) fn key_id(key: &Key) -> KeyId {
    let id = key.metadata.arn.rsplit('/').next().and_then(KeyId::parse);
    id.expect("a key's ARN ends with the id")
}

pub(super) fn tags(key: &Key) -> Vec<(String, String)> {
    key.metadata.tags.iter().map(|tag| (tag.tag_key.clone(), tag.tag_value.clone())).collect()
}
