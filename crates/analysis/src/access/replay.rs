//! Finds the past requests that a folder of files would decide differently.
//!
//! Each request is decided twice: with the current configuration, and with the configuration after
//! `apply`. The past outcome is not the baseline, because earlier changes are not the files' fault.
//! For the same reason, both decisions use the current feature level, also for an older entry.
//! Each configuration counts the uses against its own limits, from the start of the period.

use std::collections::{BTreeMap, BTreeSet};

use conclave_audit::action::AuditAction;
use conclave_audit::aliases::AliasHistory;
use conclave_audit::parameters::{PLAN_APPROVALS, parameter};
use conclave_audit::repeats::RepeatDetector;
use conclave_kms::access::MEMBER_REGION;
use conclave_policy::{ConditionKey, Context};
use conclave_proto::audit::{AccessCheck, Entry, Outcome};
use conclave_proto::v1::ListAuditRequest;
use serde::Serialize;
use serde_json::{Value, json};

use super::{
    model::{Check, Key, Model},
    reach::{Reach, Selection, has_watches},
    unknown_versions::{UnknownVersions, find_check_without_version},
    use_counts::{Denial, UseCounts, WatchReport},
};
use crate::text::{escaped, indented, key_id, utc};

/// The decisions that a change would turn around.
#[derive(Default)]
pub struct ReplayReport {
    replayed: u64,
    flips: BTreeMap<Group, Flip>,
    /// The limits and alerts after the change.
    watches: Vec<WatchReport>,
    /// The requests for these keys were not replayed.
    unreadable_keys: BTreeSet<String>,
    /// Reasons why the log lacks requests of the period.
    pub warnings: Vec<String>,
}

/// A group of requests whose decision changes. The details are those of the last request, or of the
/// last successful request.
#[derive(Clone, Default, Serialize)]
#[cfg_attr(feature = "typescript", derive(ts_rs::TS))]
struct Flip {
    principal: String,
    action: String,
    resource: String,
    alias: Option<String>,
    /// The decision with the files.
    allowed: bool,
    requests: u64,
    /// The number of the requests that had succeeded.
    successes: u64,
    request_id: String,
    time_ms: u64,
    decided_by: Vec<String>,
    explanation: String,
}

/// The new decision (denials sort first), the principal, the action and the resource of a [`Flip`].
type Group = (bool, String, String, String);

/// The request that explains its group.
struct Example {
    /// A success comes before any other request, and then the latest in the log.
    rank: (bool, u64),
    entry: Entry,
    /// The position of the deciding check in the entry.
    check: usize,
    /// The count of the limit that denies the request after the change, if any.
    values: Context,
}

/// A fold over past requests.
pub struct Replay {
    reach: Reach,
    selections: Vec<Selection>,
    current: Model,
    planned: Model,
    current_counts: UseCounts,
    planned_counts: UseCounts,
    /// Also the keys that are gone or unreadable.
    seen_keys: BTreeSet<String>,
    examples: BTreeMap<Group, Example>,
    repeats: RepeatDetector,
    /// The number of the requests whose caller or key is in another account.
    across_accounts: u64,
    unknown_versions: UnknownVersions,
    report: ReplayReport,
}

/// The report of a replay, as scripts and the console get it.
#[derive(Serialize)]
#[cfg_attr(feature = "typescript", derive(ts_rs::TS), ts(rename = "Replay"))]
pub struct ReplayJson {
    replayed: u64,
    broken: u64,
    flips: Vec<Flip>,
    limits: Vec<WatchReport>,
    unreadable_keys: BTreeSet<String>,
    warnings: Vec<String>,
}

impl Replay {
    /// Compares two configurations, as they will be once all suspended principals are back.
    pub fn new(mut current: Model, mut planned: Model) -> Self {
        for principal in current.principals.values_mut().chain(planned.principals.values_mut()) {
            principal.suspended_ms = 0;
        }
        let reach = Reach::between(&current, &planned);
        let (selections, seen_keys) = (reach.selections(), current.keys.keys().cloned().collect());
        Self {
            reach,
            selections,
            current,
            planned,
            current_counts: UseCounts::default(),
            planned_counts: UseCounts::default(),
            seen_keys,
            examples: BTreeMap::new(),
            repeats: RepeatDetector::default(),
            across_accounts: 0,
            unknown_versions: UnknownVersions::default(),
            report: ReplayReport::default(),
        }
    }

    /// Also reports on the limits and alerts that the change leaves alone, so that people can tune them.
    pub fn with_all_limits(mut self) -> Self {
        let (roles, keys) = (self.planned.roles.keys(), self.planned.keys.keys());
        self.reach.has_watches |= has_watches(&self.planned, roles, keys);
        self.selections = self.reach.selections();
        self
    }

    /// Searches that together find every entry that [`Self::includes`].
    pub fn searches(&self, since_ms: u64) -> Vec<ListAuditRequest> {
        self.selections.iter().map(|selection| selection.request(since_ms)).collect()
    }

    /// The searches for [`Self::warn_of_moved_aliases`].
    pub fn alias_searches(&self, since_ms: u64) -> Vec<ListAuditRequest> {
        let request = |action: AuditAction| ListAuditRequest {
            action: action.name().to_owned(),
            outcome: "success".to_owned(),
            since_ms,
            ..ListAuditRequest::default()
        };
        match self.reach.keys.is_empty() {
            true => Vec::new(),
            false => vec![request(AuditAction::UpdateAlias), request(AuditAction::DeleteAlias)],
        }
    }

    /// Warns of each changed key whose alias has named another key. A request is replayed with the
    /// key that it has reached, although the same request would reach the changed key today.
    pub fn warn_of_moved_aliases<'a>(&mut self, entries: impl IntoIterator<Item = &'a Entry>) {
        let mut history = AliasHistory::default();
        for entry in entries {
            history.add(entry);
        }
        for key in self.reach.keys.iter().filter_map(|arn| self.current.keys.get(arn)) {
            for alias in &key.metadata.aliases {
                let mut former =
                    history.former_keys_of(self.current.account.further_id(), alias).into_iter();
                if let Some(last) = former.rfind(|it| it.key_id != key_id(&key.metadata.arn)) {
                    self.report.warnings.push(format!(
                        "{alias} named another key before {}; the requests of that time were not replayed with its present key",
                        utc(last.until_ms)
                    ));
                }
            }
        }
    }

    /// Several searches can find an entry, and only the first counts.
    pub fn first_search_of(&self, entry: &Entry) -> Option<usize> {
        self.selections.iter().position(|selection| selection.finds(entry))
    }

    /// Whether the two configurations can decide `entry` differently.
    pub fn includes(&self, entry: &Entry) -> bool {
        !entry.checks.is_empty()
            && self.reach.includes(entry)
            && self.current.is_concerned_by(entry)
    }

    /// The ARNs of the keys that first appear in `entry`, for [`Self::add_key`]. Nobody can read
    /// the policy of another account's key, so such a key gets a stand-in instead.
    pub fn take_new_keys(&mut self, entry: &Entry) -> Vec<String> {
        let mut own = Vec::new();
        for arn in key_arns(entry).filter(|arn| self.seen_keys.insert((*arn).clone())) {
            if self.current.owns(arn) {
                own.push(arn.clone());
            } else {
                self.current.add_foreign_key(arn);
                self.planned.add_foreign_key(arn);
            }
        }
        own
    }

    /// Adds a key that the change leaves alone, or `None` if the caller may not read the key.
    pub fn add_key(&mut self, arn: String, key: Option<Key>) {
        match key {
            Some(key) => {
                self.current.keys.insert(arn.clone(), key.clone());
                self.planned.keys.insert(arn, key);
            }
            None => drop(self.report.unreadable_keys.insert(arn)),
        }
    }

    /// Whether all keys of `entry` are known.
    pub fn has_keys_of(&self, entry: &Entry) -> bool {
        key_arns(entry).all(|arn| self.current.keys.contains_key(arn))
    }

    /// Decides a request whose keys are known.
    pub fn decide(&mut self, index: u64, mut entry: Entry) {
        let is_repeat = self.repeats.is_repeat(&entry);
        self.report.replayed += u64::from(!is_repeat);
        let outsider = self.current.foreign_caller(&entry);
        let crosses = outsider.is_some() || key_arns(&entry).any(|arn| !self.current.owns(arn));
        self.across_accounts += u64::from(crosses && !is_repeat);
        // The key's account does not learn the roles of a caller from outside.
        if let Some(account) = outsider.filter(|_| entry.roles.is_empty()) {
            let keys = key_arns(&entry).filter_map(|arn| self.current.keys.get(arn));
            let roles = keys.flat_map(|key| key.roles_allowed_in(account)).collect();
            entry.roles = roles;
        }
        if let Some(past) = find_check_without_version(&entry).filter(|_| !is_repeat)
            && with_check(&entry, past, |it| self.planned.reads(it, &ConditionKey::KeyVersion))
        {
            self.unknown_versions.add(&entry, past);
        }
        let first_denial = |model: &Model, counts: &mut UseCounts| {
            let decide =
                |past: &AccessCheck| with_check(&entry, past, |it| model.decide(it, false));
            match self.reach.has_watches {
                true => counts.decide(&entry, decide),
                // The searches find only a part of the uses, so nothing can be counted.
                false => UseCounts::default().decide(&entry, decide),
            }
        };
        let before = first_denial(&self.current, &mut self.current_counts);
        let after = first_denial(&self.planned, &mut self.planned_counts);
        let (allowed, Denial { check, values }) = match (before, after) {
            (None, Some(denial)) => (false, denial),
            (Some(denial), None) => (true, Denial { values: Context::default(), ..denial }),
            _ => return,
        };
        let past = &entry.checks[check];
        let group = (allowed, entry.principal.clone(), past.action.clone(), past.resource.clone());
        let is_success = entry.outcome() == Outcome::Success;
        let flip = self.report.flips.entry(group.clone()).or_default();
        // A repeat from another network can be the only attempt whose decision changes.
        if !is_repeat || flip.requests == 0 {
            flip.requests += 1;
            flip.successes += u64::from(is_success);
        }
        let rank = (is_success, index);
        if self.examples.get(&group).is_none_or(|example| example.rank < rank) {
            self.examples.insert(group, Example { rank, entry, check, values });
        }
    }

    /// Explains only one request of each group, because an explanation costs many evaluations.
    pub fn finish(self) -> ReplayReport {
        let Self {
            planned,
            planned_counts,
            examples,
            repeats,
            across_accounts,
            unknown_versions,
            mut report,
            ..
        } = self;
        report.watches = planned_counts.into_reports();
        report.warnings.extend(unknown_versions.into_warnings());
        report.warnings.extend(repeats.note());
        report.warnings.extend((across_accounts > 0).then(|| {
            format!(
                "{across_accounts} of the requests crossed accounts, and were replayed only against this account's policies, without the other side's tags and key properties"
            )
        }));
        for (flip, Example { entry, check, values, .. }) in
            report.flips.values_mut().zip(examples.into_values())
        {
            let past = &entry.checks[check];
            let decision = with_check(&entry, past, |check| {
                planned.explain(&Check { values: &values, ..*check })
            });
            let key = planned.keys.get(&past.resource);
            *flip = Flip {
                action: past.action.clone(),
                resource: past.resource.clone(),
                alias: key.and_then(|key| key.metadata.aliases.first().cloned()),
                principal: entry.principal,
                request_id: entry.request_id,
                time_ms: entry.time_ms,
                allowed: decision.allowed,
                decided_by: decision.decided_by,
                explanation: decision.explanation,
                ..*flip
            };
        }
        report
    }
}

fn key_arns(entry: &Entry) -> impl Iterator<Item = &String> {
    entry.checks.iter().map(|check| &check.resource).filter(|arn| arn.contains(":key/"))
}

/// Calls `decide` with a past check. The second factor and the key's last use are past state
/// outside the request, and come from the recorded condition values.
fn with_check<T>(entry: &Entry, past: &AccessCheck, decide: impl FnOnce(&Check<'_>) -> T) -> T {
    let text = |name: &str| past.values.iter().find(|value| value.key == name)?.values.first();
    let recorded = |key: ConditionKey| text(key.definition().name)?.parse::<u64>().ok();
    decide(&Check {
        entry,
        action: &past.action,
        resource: &past.resource,
        approvals: count_approvals(entry),
        mfa_age_seconds: recorded(ConditionKey::MfaAge).filter(|age| *age != u64::from(u32::MAX)),
        days_since_use: recorded(ConditionKey::DaysSinceLastUse)
            .or_else(|| recorded(ConditionKey::TrailingDaysWithoutKeyUsage))
            .or_else(|| recorded(ConditionKey::DaysUnusedBeforeExemption)),
        member_region: text(MEMBER_REGION).map(String::as_str),
        values: &Context::default(),
    })
}

impl ReplayReport {
    /// Describes the past successes that the files would deny.
    pub fn breakage(&self) -> Option<String> {
        let broken = self.broken();
        (broken > 0)
            .then(|| format!("the files would deny {broken} of the requests that have succeeded"))
    }

    fn broken(&self) -> u64 {
        self.flips.values().filter(|flip| !flip.allowed).map(|flip| flip.successes).sum()
    }

    /// The report for scripts.
    pub fn to_json(&self) -> Value {
        json!(self.summarize())
    }

    /// The typed form of [`Self::to_json`].
    pub fn summarize(&self) -> ReplayJson {
        ReplayJson {
            replayed: self.replayed,
            broken: self.broken(),
            flips: self.flips.values().cloned().collect(),
            limits: self.watches.clone(),
            unreadable_keys: self.unreadable_keys.clone(),
            warnings: self.warnings.clone(),
        }
    }

    /// The report for people.
    pub fn to_text(&self) -> String {
        let mut text = String::new();
        for flip in self.flips.values() {
            let Flip { principal, action, requests, successes, request_id, .. } = flip;
            let label = if flip.allowed { "newly allowed" } else { "newly DENIED" };
            let resource = flip.alias.as_ref().unwrap_or(&flip.resource);
            let reason = if flip.allowed {
                format!("Allowed by {}.", flip.decided_by.join(" and "))
            } else {
                flip.explanation.clone()
            };
            let details = format!(
                "requests: {requests}, succeeded: {successes}, last: {request_id} at {}\n{reason}",
                utc(flip.time_ms)
            );
            text += &format!(
                "{label}: {}\n{}\n",
                escaped(&format!("{principal} {action} {resource}")),
                indented(&details)
            );
        }
        text.extend(self.watches.iter().map(|watch| watch.to_text() + "\n"));
        for arn in &self.unreadable_keys {
            text += &format!(
                "warning: you may not read {}, so the key's requests were not replayed.\n",
                escaped(arn)
            );
        }
        for warning in &self.warnings {
            text += &format!("warning: {warning}\n");
        }
        let flipped: u64 = self.flips.values().map(|flip| flip.requests).sum();
        text + &format!(
            "Replayed {} requests; the files change the decision for {flipped}.\n",
            self.replayed
        )
    }
}

/// A step of a plan has no signatures of its own.
fn count_approvals(entry: &Entry) -> u32 {
    match &entry.approval {
        Some(approval) => approval.signatures.len() as u32,
        None => parameter(entry, PLAN_APPROVALS).and_then(|count| count.parse().ok()).unwrap_or(0),
    }
}
