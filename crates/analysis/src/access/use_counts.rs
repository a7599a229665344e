//! Counts past requests against the limits of a model, as the state machine would have.

use std::collections::{BTreeMap, BTreeSet};

use conclave_audit::parameters::parameter;
use conclave_audit::subject::session_role;
use conclave_kms::UseCounter;
use conclave_kms::access::Role;
use conclave_policy::{Context, Watch};
use conclave_proto::audit::{AccessCheck, Entry, Outcome};
use serde::Serialize;

use super::model::Decision;
use crate::text::escaped;

/// The key or the role, the holder of the role, and the limit.
type CounterName = (String, String, String);

/// A fold over requests in the order of the log. All counts begin at zero.
#[derive(Default)]
pub(super) struct UseCounts {
    counters: BTreeMap<CounterName, UseCounter>,
    /// By the statement, and for a key policy by the key.
    statements: BTreeMap<(String, String), WatchReport>,
}

/// The check that denies a request.
pub(super) struct Denial {
    /// The position in the entry.
    pub(super) check: usize,
    /// The count of the limit that denies, if any.
    pub(super) values: Context,
}

/// What a limit or an alert would have done.
#[derive(Clone, Serialize)]
#[cfg_attr(feature = "typescript", derive(ts_rs::TS))]
pub(super) struct WatchReport {
    statement: String,
    /// The ARN of the key, for a statement of a key policy.
    key: Option<String>,
    effect: String,
    /// `None` for an alert without a limit.
    uses_max: Option<u32>,
    /// The highest count, and the principal whose request has brought it about.
    highest_uses: u32,
    highest_principal: String,
    /// The requests that the statement denies or reports.
    requests: u64,
}

impl UseCounts {
    /// Decides a request, and counts it if it would have succeeded.
    pub(super) fn decide(
        &mut self,
        entry: &Entry,
        decide: impl Fn(&AccessCheck) -> Decision,
    ) -> Option<Denial> {
        let mut matched = BTreeMap::new();
        for (check, past) in entry.checks.iter().enumerate() {
            let decision = decide(past);
            let mut values = Context::default();
            if !decision.allowed {
                return Some(Denial { check, values });
            }
            for watch in decision.watches {
                let key = watch.role.is_none().then(|| past.resource.clone());
                let name = name_counter(&watch, entry, past);
                let counter = name.as_ref().and_then(|name| self.counters.get(name));
                let uses = counter.map_or(0, |counter| counter.uses(entry.time_ms));
                if watch.denial_after(uses).is_some() {
                    self.report(&watch, key).requests += 1;
                    values.insert_uses(watch.name, uses);
                    return Some(Denial { check, values });
                }
                matched.insert((watch.name.clone(), key), (watch, name, uses));
            }
        }
        // A denied request never got to its operation, which would probably have succeeded.
        if entry.outcome() == Outcome::Refused || parameter(entry, "DryRun").is_some() {
            return None;
        }
        for ((_, key), (watch, name, uses)) in matched {
            let report = self.report(&watch, key);
            report.requests += u64::from(watch.applies_after(uses));
            let Some(name) = name else { continue };
            if uses >= report.highest_uses {
                report.highest_uses = uses.saturating_add(1);
                report.highest_principal.clone_from(&entry.principal);
            }
            self.counters.entry(name).or_default().add(entry.time_ms);
        }
        None
    }

    /// The statements that have matched a request.
    pub(super) fn into_reports(self) -> Vec<WatchReport> {
        self.statements.into_values().collect()
    }

    fn report(&mut self, watch: &Watch, key: Option<String>) -> &mut WatchReport {
        let place = (watch.name.clone(), key.clone().unwrap_or_default());
        self.statements.entry(place).or_insert_with(|| WatchReport {
            statement: watch.name.clone(),
            key,
            effect: watch.effect.name().to_owned(),
            uses_max: watch.limit.as_ref().map(|limit| limit.uses_max),
            highest_uses: 0,
            highest_principal: String::new(),
            requests: 0,
        })
    }
}

impl WatchReport {
    /// A line for people.
    pub(super) fn to_text(&self) -> String {
        let Self { statement, effect, highest_uses, highest_principal, requests, .. } = self;
        let of_key = self.key.as_ref().map(|arn| format!(" of {arn}")).unwrap_or_default();
        let mut line = format!("{effect} {statement}{of_key}: applies to {requests} requests");
        if let Some(uses_max) = self.uses_max {
            line +=
                &format!("; highest count: {highest_uses} of {uses_max}, by {highest_principal}");
        }
        escaped(&line).to_string()
    }
}

/// Warns if a role replaces a limit by another, because a new name of the file or the `Sid` is enough.
pub(super) fn warn_of_lost_counts(old: &Role, new: &Role) -> Option<String> {
    let [old, new] = [old, new].map(|role| {
        let mut names = BTreeSet::new();
        for owner in role.identity_policies() {
            names.extend(Watch::limits_of(Some(&owner), owner.policy).map(|limit| limit.name));
        }
        names
    });
    let (ended, begun) = old.difference(&new).next().zip(new.difference(&old).next())?;
    Some(escaped(&format!(
        "the limit {begun} starts at 0, without the uses that {ended} has counted"
    )))
}

fn name_counter(watch: &Watch, entry: &Entry, past: &AccessCheck) -> Option<CounterName> {
    let limit = watch.limit.as_ref()?.counter.clone();
    Some(match &watch.role {
        None => (past.resource.clone(), String::new(), limit),
        Some(role) if session_role(entry).is_some() => (role.clone(), String::new(), limit),
        Some(role) => (role.clone(), entry.principal.clone(), limit),
    })
}
