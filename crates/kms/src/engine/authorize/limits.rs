//! Limits on uses, and alerts.
//!
//! A decision reads each counter from its own, possibly stale view. A count that has reached its
//! number stays there, so a denial or an alert needs no guard. Below the number, a guard makes the
//! transaction conflict once other uses have taken the rest.

use std::collections::BTreeMap;

use conclave_audit::alerts::foreign_alert;
use conclave_policy::{
    ConditionKey, IdentityPolicy, Policy, StatementEffect, USE_LIMITS_MAX, Verdict, Watch,
};
use conclave_proto::audit::ConditionValue;
use conclave_proto::v1;
use conclave_store::limits::{MAX_GROUPS_PER_TXN, MAX_LIMITS_PER_GROUP};
use conclave_store::{CountedUse, CounterId, MAX_GUARDS_PER_TXN};

use crate::engine::txn_builder::{LimitEffects, TxnBuilder};
use crate::model::access::Role;
use crate::model::key_ref::KeyId;
use crate::model::refusal::Refusal;

const _: () = assert!(USE_LIMITS_MAX == MAX_LIMITS_PER_GROUP);

/// The guards that a transaction can still gain after its operation.
const LATE_GUARDS_MAX: usize = 4;

/// Whose uses a group of counters counts.
#[derive(Clone, Copy)]
pub(crate) enum Counted<'a> {
    Key(KeyId),
    /// `None` stands for all sessions of the role, because an attacker may be able to vary a subject.
    Holder {
        role: &'a str,
        principal: Option<&'a str>,
    },
}

/// The key or the role that has a statement.
pub(super) struct Owner<'a> {
    /// 12 digits.
    pub(super) account: &'a str,
    pub(super) counted: Counted<'a>,
    /// All its policies, each with its place in the role.
    pub(super) policies: Vec<(Option<&'a IdentityPolicy<'a>>, &'a Policy)>,
}

/// A limit or an alert that matches a check.
pub(super) struct Match {
    watch: Watch,
    /// The account of the statement.
    account: String,
    /// `None` for an alert without a limit.
    counter: Option<CounterId>,
    /// All limits of the counter's group.
    siblings: Vec<u64>,
    uses: u32,
}

impl Match {
    pub(super) fn read(txn: &TxnBuilder<'_>, watch: Watch, owner: &Owner<'_>) -> Self {
        let account = owner.account.to_owned();
        let Some(limit) = &watch.limit else {
            return Self { watch, account, counter: None, siblings: Vec::new(), uses: 0 };
        };
        let counter = counter_id(txn, &account, owner.counted, &limit.counter);
        let all = owner.policies.iter().flat_map(|(place, it)| Watch::limits_of(*place, it));
        let siblings = all.filter_map(|it| it.limit).map(|other| match other == *limit {
            true => counter.limit,
            false => limit_id(txn, &account, &other.counter),
        });
        let siblings = siblings.collect();
        let uses = txn.reads.unguarded_counted_uses(&counter, txn.now_ms);
        Self { watch, account, counter: Some(counter), siblings, uses }
    }

    /// The verdict, if this is a limit that denies the request.
    pub(super) fn denial(&self) -> Option<Verdict> {
        self.watch.denial_after(self.uses)
    }

    /// The name and the count of a limit.
    pub(super) fn count(&self) -> Option<(&str, u32)> {
        self.counter.map(|_| (self.watch.name.as_str(), self.uses))
    }

    /// The count as the deciding node has seen it. Concurrent uses may commit in between.
    pub(super) fn audit_value(&self) -> Option<ConditionValue> {
        let (name, uses) = self.count()?;
        let key = format!("{} {name}", ConditionKey::UsesInHour);
        Some(ConditionValue { key, values: vec![uses.to_string()] })
    }

    fn raise(&self, txn: &mut TxnBuilder<'_>) {
        let name = match self.account == txn.domain.account {
            true => self.watch.name.clone(),
            false => foreign_alert(&self.account, &self.watch.name),
        };
        txn.limit_effects.alerts.insert(name, self.account.clone());
    }
}

/// The matches of an authorized request. They take effect only if the request succeeds.
#[derive(Default)]
pub(crate) struct Matches(pub(super) Vec<Match>);

impl Matches {
    /// Raises an alert for each limit that denies the request.
    pub(super) fn report_denials(&self, txn: &mut TxnBuilder<'_>) {
        self.0.iter().filter(|it| it.denial().is_some()).for_each(|it| it.raise(txn));
    }

    /// Counts a successful request once for each limit, and raises its alerts.
    ///
    /// # Errors
    /// If the transaction has no room for every limit that can deny. An alert without room never
    /// changes the decision, and so can come late.
    pub(crate) fn count(mut self, txn: &mut TxnBuilder<'_>) -> Result<(), Refusal> {
        if self.0.is_empty() {
            return Ok(());
        }
        self.0.sort_by_key(|it| it.watch.effect != StatementEffect::Deny);
        let guards_max =
            MAX_GUARDS_PER_TXN.saturating_sub(txn.reads.guards_len() + LATE_GUARDS_MAX);
        let mut guards = BTreeMap::new();
        let mut groups = BTreeMap::new();
        for found in &self.0 {
            let Some((counter, limit)) = found.counter.zip(found.watch.limit.as_ref()) else {
                continue;
            };
            let is_counted =
                groups.len() < MAX_GROUPS_PER_TXN || groups.contains_key(&counter.group);
            if is_counted {
                let counted = groups.entry(counter.group).or_insert_with(|| CountedUse {
                    group: counter.group,
                    matched: Vec::new(),
                    unmatched: found.siblings.clone(),
                });
                counted.matched.extend(counted.unmatched.extract_if(.., |it| *it == counter.limit));
            }
            if found.uses >= limit.uses_max {
                continue;
            }
            if is_counted && (guards.len() < guards_max || guards.contains_key(&counter)) {
                guards.insert(counter, limit.uses_max);
            } else if found.watch.effect == StatementEffect::Deny {
                return Err(Refusal::TooManyLimits { max: guards.len() });
            }
        }
        txn.limit_effects = LimitEffects {
            guards,
            counted: groups.into_values().collect(),
            ..LimitEffects::default()
        };
        self.0.iter().filter(|it| it.watch.applies_after(it.uses)).for_each(|it| it.raise(txn));
        Ok(())
    }
}

/// The limits of a role of the caller's account, with the uses that count for `principal` now.
pub(crate) fn list_limits(
    txn: &TxnBuilder<'_>,
    role: &Role,
    principal: Option<&str>,
) -> Vec<v1::LimitUse> {
    let counted = Counted::Holder { role: &role.info().name, principal };
    let mut listed = Vec::new();
    for owner in role.identity_policies() {
        for Watch { name, effect, limit, .. } in Watch::limits_of(Some(&owner), owner.policy) {
            let Some(limit) = limit else { continue };
            let counter = counter_id(txn, &txn.domain.account, counted, &limit.counter);
            listed.push(v1::LimitUse {
                statement: name,
                effect: effect.name().to_owned(),
                uses: txn.reads.unguarded_counted_uses(&counter, txn.now_ms),
                uses_max: limit.uses_max,
            });
        }
    }
    listed
}

/// Snapshots keep these ids, so never change a name. No name of a role or a principal has a space.
fn counter_id(txn: &TxnBuilder<'_>, account: &str, counted: Counted<'_>, limit: &str) -> CounterId {
    let group = match counted {
        Counted::Key(id) => format!("key {id}"),
        Counted::Holder { role, principal } => {
            ["role ", role, " ", principal.unwrap_or("")].concat()
        }
    };
    CounterId {
        group: txn.keyring.counter_id(account, &group),
        limit: limit_id(txn, account, limit),
    }
}

fn limit_id(txn: &TxnBuilder<'_>, account: &str, limit: &str) -> u64 {
    let id = txn.keyring.counter_id(account, &["limit ", limit].concat());
    u64::from_be_bytes(*id.first_chunk().expect("an id has 16 bytes"))
}
