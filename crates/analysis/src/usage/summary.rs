//! Sums audit entries by key, principal, day, action and outcome.

use std::borrow::Cow;
use std::collections::{BTreeMap, BTreeSet, HashSet};
use std::net::IpAddr;
use std::sync::Arc;

use conclave_audit::accounts::caller_account;
use conclave_audit::action::{AuditAction, Class};
use conclave_audit::alerts::alerts_of;
use conclave_audit::archive::network;
use conclave_audit::repeats::RepeatDetector;
use conclave_audit::subject::session_role;
use conclave_input::time::DAY_MS;
use conclave_proto::audit::{Entry, Outcome};
use serde::Serialize;

use crate::audit::outcome;
use crate::table::Table;
use crate::text::{date, key_id};

/// A fold over audit entries in the order of the log, forwards or backwards.
///
/// The size grows with the distinct rows, and not with the requests.
#[derive(Clone, Debug, Default)]
pub struct Usage {
    /// Holds each text once.
    names: HashSet<Arc<str>>,
    pub(super) tallies: BTreeMap<Group, Tally>,
    /// By principal and day. Unlike in `tallies`, a request with two keys counts once.
    pub(super) days: BTreeMap<(Arc<str>, u64), Activity>,
    /// By day, principal and statement.
    pub(super) alerts: BTreeMap<(u64, Arc<str>, Arc<str>), Alerts>,
    /// The last request that a right has allowed, by right and principal.
    rights: BTreeMap<(Arc<str>, Arc<str>), u64>,
    pub(super) start_ms: Option<u64>,
    repeats: RepeatDetector,
}

/// Sorts by key first, so that the rows of a key cost the same in a domain of any size.
#[derive(Clone, Debug, Default, PartialEq, Eq, PartialOrd, Ord)]
pub(super) struct Group {
    pub(super) key: Arc<str>,
    pub(super) principal: Arc<str>,
    pub(super) day: u64,
    pub(super) action: Arc<str>,
    pub(super) outcome: &'static str,
}

#[derive(Clone, Copy, Debug, Default)]
pub(super) struct Tally {
    count: u64,
    repeats: u64,
    last_ms: u64,
}

/// A day of a principal.
#[derive(Clone, Debug, Default)]
pub(super) struct Activity {
    /// Without the re-encryptions, whose rare bursts would hide a theft for weeks.
    pub(super) decryptions: u64,
    pub(super) re_encryptions: u64,
    /// Including MACs.
    pub(super) signatures: u64,
    pub(super) denials: u64,
    /// The repeats of all these requests.
    pub(super) repeats: u64,
    pub(super) networks: BTreeSet<IpAddr>,
}

/// The entries of a principal and a day in which a statement has raised an alert.
#[derive(Clone, Debug, Default)]
pub(super) struct Alerts {
    pub(super) entries: u64,
    /// ARNs.
    pub(super) keys: BTreeSet<Arc<str>>,
}

/// A selection of rows.
#[derive(Clone, Debug, Default)]
pub struct UsageFilter {
    /// An ARN.
    pub key: Option<String>,
    /// The name in audit entries.
    pub principal: Option<String>,
    /// Any time of the first day.
    pub since_ms: u64,
    /// Any time of the last day.
    pub until_ms: Option<u64>,
}

/// The number of like requests on a day.
#[derive(Clone, Debug, PartialEq, Eq, PartialOrd, Ord, Serialize)]
#[expect(missing_docs, reason = "the names are self-explanatory")]
#[cfg_attr(feature = "typescript", derive(ts_rs::TS))]
pub struct UsageRow {
    pub day: String,
    pub principal: String,
    /// An ARN, or empty. A request with two keys counts for both.
    pub key: String,
    pub action: String,
    pub outcome: &'static str,
    pub count: u64,
    /// The further attempts of these requests, each with an entry of its own.
    pub repeats: u64,
}

impl Usage {
    /// Counts an entry. The caller passes each entry once.
    pub fn add(&mut self, entry: &Entry) {
        let is_repeat = self.repeats.is_repeat(entry);
        self.add_many(entry, 1, is_repeat.into());
    }

    /// Takes an entry that a summary has counted already, so that its later repeats are recognized.
    pub fn remember(&mut self, entry: &Entry) {
        self.repeats.is_repeat(entry);
    }

    /// Counts `entries` entries like `entry`, of which `repeats` are repeats.
    pub fn add_many(&mut self, entry: &Entry, entries: u64, repeats: u64) {
        self.cover_from(entry.time_ms);
        let count = entries - repeats;
        let (principal, day) = (self.intern(&entry.principal), entry.time_ms / DAY_MS);
        // Only the check has the key behind the alias of a denied request.
        let named = entry.resources.iter().chain(entry.checks.iter().map(|check| &check.resource));
        let is_key = |arn: &&str| arn.starts_with("arn:aws:kms:") && arn.contains(":key/");
        let mut keys: BTreeSet<&str> = named.map(String::as_str).filter(is_key).collect();
        for statement in alerts_of(entry) {
            let keys: Vec<_> = keys.iter().map(|arn| self.intern(arn)).collect();
            let place = (day, principal.clone(), self.intern(statement));
            let alerts = self.alerts.entry(place).or_default();
            alerts.entries += entries;
            alerts.keys.extend(keys);
        }
        if keys.is_empty() {
            keys.insert("");
        }
        for key in keys {
            let (key, action) = (self.intern(key), self.intern(&entry.action));
            let group =
                Group { key, principal: principal.clone(), day, action, outcome: outcome(entry) };
            let tally = self.tallies.entry(group).or_default();
            tally.count += count;
            tally.repeats += repeats;
            tally.last_ms = tally.last_ms.max(entry.time_ms);
        }
        let activity = self.days.entry((principal.clone(), day)).or_default();
        let is_denied = entry.outcome() == Outcome::Denied;
        let sum = match AuditAction::of(entry) {
            _ if is_denied => Some(&mut activity.denials),
            _ if entry.outcome() != Outcome::Success => None,
            Some(AuditAction::ReEncrypt) => Some(&mut activity.re_encryptions),
            Some(AuditAction::Sign | AuditAction::GenerateMac) => Some(&mut activity.signatures),
            _ => (Class::of(&entry.action) == Class::Decrypts).then_some(&mut activity.decryptions),
        };
        if let Some(sum) = sum {
            *sum += count;
            activity.repeats += repeats;
        }
        // Without a check, the caller may only have claimed the name.
        if !entry.checks.is_empty() {
            activity.networks.extend(network(&entry.source_address));
        }
        if !is_denied {
            let trust = session_role(entry).map(|role| format!("trust:{role}"));
            let deciders = entry.decided_by.iter().filter(|it| !it.starts_with("key-policy#"));
            for right in deciders.chain(&trust) {
                let right = right.split_once('/').map_or(right.as_str(), |(role, _)| role);
                let right = self.intern(&qualified(caller_account(entry), right));
                let last_ms = self.rights.entry((right, principal.clone())).or_default();
                *last_ms = entry.time_ms.max(*last_ms);
            }
        }
    }

    /// States that the summary gets all entries from this time on, even if the first entry is later.
    pub fn cover_from(&mut self, time_ms: u64) {
        self.start_ms = Some(self.start_ms.map_or(time_ms, |start| start.min(time_ms)));
    }

    /// The selected rows, oldest day first.
    pub fn rows(&self, filter: &UsageFilter) -> Vec<UsageRow> {
        let days = filter.since_ms / DAY_MS..=filter.until_ms.unwrap_or(u64::MAX) / DAY_MS;
        let mut rows = Vec::new();
        for (group, tally) in self.tallies_of(filter.key.as_deref()) {
            if days.contains(&group.day)
                && filter.principal.as_deref().is_none_or(|name| *name == *group.principal)
            {
                rows.push(UsageRow {
                    day: date(group.day * DAY_MS),
                    principal: group.principal.to_string(),
                    key: group.key.to_string(),
                    action: group.action.to_string(),
                    outcome: group.outcome,
                    count: tally.count,
                    repeats: tally.repeats,
                });
            }
        }
        rows.sort_unstable();
        rows
    }

    /// The limits of the counts in `rows`.
    pub fn notes(&self, rows: &[UsageRow]) -> Vec<String> {
        let meaning = "Repeats are further attempts with the same request id, key and parameters. The log cannot show that they had the same data, so each may have been another use.";
        let has_repeats = rows.iter().any(|row| row.repeats > 0);
        has_repeats.then(|| meaning.to_owned()).into_iter().chain(self.repeats.note()).collect()
    }

    /// The time of the last use of the key with this ARN.
    pub fn last_use(&self, key: &str) -> Option<u64> {
        let uses = self.tallies_of(Some(key)).filter(|(group, _)| group.is_use());
        uses.map(|(_, tally)| tally.last_ms).max()
    }

    /// The principals with an allowed request for a key, possibly repeated.
    pub(crate) fn callers_of(&self, key: &str, since_ms: u64) -> Vec<&str> {
        let allowed = self
            .tallies_of(Some(key))
            .filter(|(group, tally)| group.outcome != "denied" && tally.last_ms >= since_ms);
        allowed.map(|(group, _)| &*group.principal).collect()
    }

    /// The principals who have exercised `role:NAME`, `grant:ID` or `trust:ROLE`. `account` is the id
    /// of the role's account, unless that is the first account.
    pub(crate) fn users_of(&self, account: Option<&str>, right: &str, since_ms: u64) -> Vec<&str> {
        let right = &*qualified(account, right);
        let later = self.rights.range((Arc::from(right), Arc::default())..);
        let own = later.take_while(|((name, _), _)| **name == *right);
        own.filter(|(_, ms)| **ms >= since_ms).map(|((_, principal), _)| &**principal).collect()
    }

    fn tallies_of(&self, key: Option<&str>) -> impl Iterator<Item = (&Group, &Tally)> {
        let first = Group { key: key.unwrap_or_default().into(), ..Group::default() };
        self.tallies.range(first..).take_while(move |(it, _)| key.is_none_or(|key| *key == *it.key))
    }

    fn intern(&mut self, text: &str) -> Arc<str> {
        self.names.get(text).cloned().unwrap_or_else(|| {
            let name = Arc::from(text);
            self.names.insert(Arc::clone(&name));
            name
        })
    }
}

impl UsageRow {
    /// The rows for people.
    pub fn to_table(rows: &[Self]) -> Table {
        let cells = |row: &Self| {
            let Self { day, principal, key, action, outcome, count, repeats } = row.clone();
            [
                day,
                principal,
                key_id(&key).to_owned(),
                action,
                outcome.to_owned(),
                count.to_string(),
                repeats.to_string(),
            ]
        };
        Table::new(
            "Requests by day",
            ["DAY", "PRINCIPAL", "KEY", "ACTION", "OUTCOME", "COUNT", "REPEATS"],
            rows.iter().map(cells),
        )
    }
}

impl Group {
    pub(super) fn is_use(&self) -> bool {
        self.outcome == "success" && Class::of(&self.action).is_key_use()
    }
}

/// Accounts can have roles of the same name. The id of a grant is unique in the domain.
fn qualified<'a>(account: Option<&str>, right: &'a str) -> Cow<'a, str> {
    match account.filter(|_| !right.starts_with("grant:")) {
        Some(account) => format!("{account}:{right}").into(),
        None => right.into(),
    }
}

pub(super) fn network_text(first: &IpAddr) -> String {
    format!("{first}/{}", if first.is_ipv4() { 24 } else { 48 })
}
