//! `conclave policy replay`: finds the past requests that a folder of files would decide differently.
//!
//! Each request is decided twice: with the current configuration, and with the configuration after
//! `apply`. The past outcome is not the baseline, because earlier changes are not the files' fault.
//! For the same reason, both decisions use the current feature level, also for an older entry.

mod reach;

use std::{
    collections::{BTreeMap, BTreeSet},
    path::PathBuf,
    time::SystemTime,
};

use clap::Args;
use conclave_client::Client;
use conclave_kms::access::MEMBER_REGION;
use conclave_policy::{ConditionKey, Context};
use conclave_proto::audit::{AccessCheck, Entry, Outcome};
use serde::Serialize;
use serde_json::{Value, json};

use self::reach::Reach;
use super::{
    load::{ACCESS_DENIED, NOT_FOUND, except, load, load_key},
    manifest::Manifest,
    model::{Check, Kinds, Model},
    plan::Plan,
};
use crate::{
    app::App,
    commands::audit::search::{Search, warn_of_migration},
    error::CliError,
    output::{escaped, indented},
    time::{PastTime, utc},
};

#[derive(Debug, Args)]
pub(crate) struct ReplayArgs {
    /// The folder for `conclave apply`.
    #[arg(short = 'f', long = "files", value_name = "DIR")]
    dir: PathBuf,
    /// The time of the oldest request: 2026-03-01T12:00:00Z, 2026-03-01, or 15m, 2h, 7d ago.
    #[arg(long, value_name = "TIME", default_value = "90d")]
    since: PastTime,
    /// Include the deletions of `conclave apply --prune`.
    #[arg(long)]
    prune: bool,
}

pub(super) async fn run(app: &App, args: &ReplayArgs) -> Result<(), CliError> {
    let manifest = Manifest::read(&args.dir)?;
    let client = app.client_without_request_id()?;
    let current = app.wait("reading the cluster", load(&client, Kinds::ALL, &manifest)).await?;
    let planned = Plan::new(&current, &manifest, args.prune)?.model;
    let since_ms = args.since.ms(SystemTime::now());
    let report = app.wait("replaying", replay(&client, current, planned, since_ms)).await?;
    app.show(&report.to_json(), |out| write!(out, "{}", report.to_text()))?;
    report.breakage().map_or(Ok(()), |breakage| Err(CliError::NotDone(breakage)))
}

#[derive(Default)]
pub(super) struct Report {
    replayed: u64,
    flips: BTreeMap<Group, Flip>,
    /// The requests for these keys were not replayed.
    unreadable_keys: BTreeSet<String>,
    /// Reasons why the log lacks requests of the period.
    warnings: Vec<String>,
}

/// A group of requests whose decision changes. The details are those of the last request, or of the
/// last successful request.
#[derive(Default, Serialize)]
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
}

struct Replay {
    current: Model,
    planned: Model,
    /// Also the keys that are gone or unreadable.
    seen_keys: BTreeSet<String>,
    examples: BTreeMap<Group, Example>,
    report: Report,
}

/// Replays the requests since `since_ms` that `planned` can decide differently.
pub(super) async fn replay(
    client: &Client,
    current: Model,
    planned: Model,
    since_ms: u64,
) -> Result<Report, CliError> {
    let reach = Reach::between(&current, &planned);
    let selections = reach.selections();
    let seen_keys = current.keys.keys().cloned().collect();
    let mut replay = Replay {
        current,
        planned,
        seen_keys,
        examples: BTreeMap::new(),
        report: Report::default(),
    };
    for (number, selection) in selections.iter().enumerate() {
        let mut search = Search::start(client, selection.request(since_ms)).await?;
        while let Some(item) = search.next().await? {
            let Some(entry) = item.entry.filter(|entry| !entry.checks.is_empty()) else { continue };
            // Several searches can find an entry, and only the first counts.
            let is_first = selections.iter().position(|it| it.finds(&entry)) == Some(number);
            if is_first && reach.includes(&entry) && replay.load_keys(client, &entry).await? {
                replay.decide(item.index, entry);
            }
        }
    }
    if !selections.is_empty() {
        replay.report.warnings.extend(warn_of_migration(client, since_ms).await?);
    }
    Ok(replay.explain())
}

impl Replay {
    /// Reads each key when the key first appears. Returns whether all keys of `entry` are known.
    async fn load_keys(&mut self, client: &Client, entry: &Entry) -> Result<bool, CliError> {
        let arns =
            || entry.checks.iter().map(|check| &check.resource).filter(|arn| arn.contains(":key/"));
        for arn in arns() {
            if !self.seen_keys.insert(arn.clone()) {
                continue;
            }
            match except(ACCESS_DENIED, except(NOT_FOUND, load_key(client, arn).await))? {
                Some(Some(key)) => {
                    self.current.keys.insert(arn.clone(), key.clone());
                    self.planned.keys.insert(arn.clone(), key);
                }
                Some(None) => {} // Destroyed keys have no future requests.
                None => drop(self.report.unreadable_keys.insert(arn.clone())),
            }
        }
        Ok(arns().all(|arn| self.current.keys.contains_key(arn)))
    }

    fn decide(&mut self, index: u64, entry: Entry) {
        self.report.replayed += 1;
        let first_denial = |model: &Model| {
            entry.checks.iter().position(|past| !with_check(&entry, past, |it| model.allows(it)))
        };
        let (allowed, check) = match (first_denial(&self.current), first_denial(&self.planned)) {
            (None, Some(check)) => (false, check),
            (Some(check), None) => (true, check),
            _ => return,
        };
        let past = &entry.checks[check];
        let group = (allowed, entry.principal.clone(), past.action.clone(), past.resource.clone());
        let is_success = entry.outcome() == Outcome::Success;
        let flip = self.report.flips.entry(group.clone()).or_default();
        flip.requests += 1;
        flip.successes += u64::from(is_success);
        let rank = (is_success, index);
        if self.examples.get(&group).is_none_or(|example| example.rank < rank) {
            self.examples.insert(group, Example { rank, entry, check });
        }
    }

    /// Explains only one request of each group, because an explanation costs many evaluations.
    fn explain(self) -> Report {
        let Self { planned, examples, mut report, .. } = self;
        for (flip, Example { entry, check, .. }) in
            report.flips.values_mut().zip(examples.into_values())
        {
            let past = &entry.checks[check];
            let decision = with_check(&entry, past, |check| planned.explain(check));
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

/// Calls `decide` with a past check. The second factor and the key's last use are past state
/// outside the request, and come from the recorded condition values.
fn with_check<T>(entry: &Entry, past: &AccessCheck, decide: impl FnOnce(&Check<'_>) -> T) -> T {
    let text = |name: &str| past.values.iter().find(|value| value.key == name)?.values.first();
    let recorded = |key: ConditionKey| text(key.definition().name)?.parse::<u64>().ok();
    decide(&Check {
        entry,
        action: &past.action,
        resource: &past.resource,
        approvals: entry.approval.as_ref().map_or(0, |approval| approval.signatures.len() as u32),
        mfa_age_seconds: recorded(ConditionKey::MfaAge).filter(|age| *age != u64::from(u32::MAX)),
        days_since_use: recorded(ConditionKey::DaysSinceLastUse)
            .or_else(|| recorded(ConditionKey::TrailingDaysWithoutKeyUsage)),
        member_region: text(MEMBER_REGION).map(String::as_str),
        values: &Context::default(),
    })
}

impl Report {
    /// Describes the past successes that the files would deny.
    pub(super) fn breakage(&self) -> Option<String> {
        let broken = self.broken();
        (broken > 0)
            .then(|| format!("the files would deny {broken} of the requests that have succeeded"))
    }

    fn broken(&self) -> u64 {
        self.flips.values().filter(|flip| !flip.allowed).map(|flip| flip.successes).sum()
    }

    pub(super) fn to_json(&self) -> Value {
        json!({
            "replayed": self.replayed,
            "broken": self.broken(),
            "flips": self.flips.values().collect::<Vec<_>>(),
            "unreadable_keys": self.unreadable_keys,
            "warnings": self.warnings,
        })
    }

    pub(super) fn to_text(&self) -> String {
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
