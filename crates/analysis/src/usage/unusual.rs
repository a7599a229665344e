//! Compares each day of a principal with the days before, the *baseline*.
//!
//! The rules are fixed thresholds and no statistical model, so that a reader can check a finding.

use std::collections::{BTreeMap, BTreeSet};
use std::net::IpAddr;
use std::ops::Range;

use conclave_audit::action::AuditAction;
use conclave_input::time::DAY_MS;
use serde::Serialize;

use super::summary::{Activity, Usage, network_text};
use crate::table::Table;
use crate::text::{date, key_id};

/// Five weeks include the last run of a monthly job.
const BASELINE_DAYS: u64 = 35;
/// In a shorter baseline, every weekly job would be new.
const BASELINE_DAYS_MIN: u64 = 7;
/// A new key has no habitual users yet.
const NEW_KEY_DAYS: u64 = 7;
/// A principal with first uses on so many of the last seven days serves many rarely used keys.
const HABIT_DAYS: usize = 4;
/// A jump exceeds the busiest day of the baseline by this factor, and by a margin.
const JUMP_FACTOR: u64 = 3;
const USES_MARGIN: u64 = 100;
const DENIALS_MARGIN: u64 = 20;
/// A failover repeats the requests in flight, so one repeat for so many requests is no jump.
const REQUESTS_PER_USUAL_REPEAT: u64 = 10;
/// A network is no news if so many principals have used it together with a network of the caller: a
/// service moves to the next zone, or a person works from home. The key of a team needs as many users.
const PEERS_MIN: usize = 2;
const SUBJECTS_SHOWN_MAX: usize = 5;

/// The rule behind a finding.
#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord, Serialize)]
#[serde(rename_all = "kebab-case")]
#[expect(missing_docs, reason = "the names are self-explanatory")]
pub enum UnusualKind {
    FirstUse,
    NewNetwork,
    DecryptionJump,
    DenialJump,
    RepeatJump,
    SignatureJump,
    /// A statement of a policy has raised an alert. This needs no baseline.
    Alert,
}

impl UnusualKind {
    /// Every rule.
    pub const ALL: [Self; 7] = [
        Self::FirstUse,
        Self::NewNetwork,
        Self::DecryptionJump,
        Self::DenialJump,
        Self::RepeatJump,
        Self::SignatureJump,
        Self::Alert,
    ];

    /// The name in tables, JSON and metrics.
    pub fn name(self) -> &'static str {
        match self {
            Self::FirstUse => "first-use",
            Self::NewNetwork => "new-network",
            Self::DecryptionJump => "decryption-jump",
            Self::DenialJump => "denial-jump",
            Self::RepeatJump => "repeat-jump",
            Self::SignatureJump => "signature-jump",
            Self::Alert => "alert",
        }
    }
}

/// A day on which a principal has met a rule.
#[derive(Clone, Debug, PartialEq, Eq, PartialOrd, Ord, Serialize)]
#[expect(missing_docs, reason = "the names are self-explanatory")]
pub struct UnusualFinding {
    pub day: String,
    pub kind: UnusualKind,
    pub principal: String,
    /// The ARNs of the keys, or the networks. Empty for a jump.
    pub subjects: Vec<String>,
    pub observed: String,
    /// For an alert, the statement.
    pub compared_with: String,
}

/// The findings of a period.
#[derive(Debug, Serialize)]
pub struct UnusualUse {
    /// Oldest first.
    pub findings: Vec<UnusualFinding>,
    /// The days of the period whose baseline is too short.
    pub days_not_judged: u64,
    /// The limits of the answer.
    pub notes: Vec<String>,
}

/// The time from which [`unusual_use`] needs the entries.
pub fn baseline_start_ms(since_ms: u64) -> u64 {
    (since_ms / DAY_MS).saturating_sub(BASELINE_DAYS) * DAY_MS
}

/// Judges the whole days from `since_ms` to `now_ms`.
pub fn unusual_use(usage: &Usage, since_ms: u64, now_ms: u64) -> UnusualUse {
    let start_ms = usage.start_ms.unwrap_or(now_ms);
    let (first, today) = (since_ms / DAY_MS, now_ms / DAY_MS);
    let first_judged = first.max(start_ms.div_ceil(DAY_MS) + BASELINE_DAYS_MIN);
    let first_uses = find_first_uses(usage);
    let teams = Teams::new(usage);
    let mut visits = Visits::new();
    for ((principal, day), activity) in &usage.days {
        visits.extend(activity.networks.iter().map(|network| (*network, *day, &**principal)));
    }
    let mut findings = find_alerts(usage, first);
    // No upper limit, because the cluster's clock may be ahead.
    for ((principal, day), activity) in
        usage.days.iter().filter(|((_, day), _)| *day >= first_judged)
    {
        let from = day.saturating_sub(BASELINE_DAYS).max(start_ms / DAY_MS);
        let earlier = usage.days.range((principal.clone(), from)..(principal.clone(), *day));
        let baseline = earlier.map(|(_, activity)| activity).collect();
        let comparison = Comparison { principal, day: *day, from, activity, baseline };
        let first_use = comparison.first_use(&first_uses, &teams);
        // A newcomer's first day is a single event.
        if first_use.is_none() || !comparison.baseline.is_empty() {
            let jump = |kind, noun, count| comparison.jump(kind, noun, USES_MARGIN, count);
            findings.extend(jump(UnusualKind::DecryptionJump, "decryptions", |it| it.decryptions));
            findings.extend(jump(UnusualKind::DecryptionJump, "re-encryptions", |it| {
                it.re_encryptions
            }));
            findings.extend(jump(UnusualKind::SignatureJump, "signatures and MACs", |it| {
                it.signatures
            }));
        }
        findings.extend(first_use);
        findings.extend(comparison.new_network(&visits));
        findings.extend(comparison.jump(
            UnusualKind::DenialJump,
            "denials",
            DENIALS_MARGIN,
            |it| it.denials,
        ));
        // Otherwise a caller could stay below these limits by marking new requests as retries.
        let Activity { decryptions, re_encryptions, signatures, denials, .. } = activity;
        if activity.repeats * REQUESTS_PER_USUAL_REPEAT
            > decryptions + re_encryptions + signatures + denials
        {
            findings.extend(comparison.jump(
                UnusualKind::RepeatJump,
                "repeats of decryptions, signatures or denials",
                DENIALS_MARGIN,
                |it| it.repeats,
            ));
        }
    }
    findings.sort_unstable();
    let days_not_judged = first_judged.min(today + 1).saturating_sub(first);
    let note = format!(
        "The days before {} are not judged: a comparison needs {BASELINE_DAYS_MIN} whole days, and the log begins on {}.",
        date(first_judged * DAY_MS),
        date(start_ms)
    );
    UnusualUse {
        findings,
        days_not_judged,
        notes: (days_not_judged > 0).then_some(note).into_iter().chain(usage.notes(&[])).collect(),
    }
}

impl UnusualUse {
    /// The findings for people.
    pub fn to_table(&self) -> Table {
        let rows = self.findings.iter().cloned().map(|it| {
            [it.day, it.kind.name().to_owned(), it.principal, it.observed, it.compared_with]
        });
        Table::new(
            "Unusual use",
            ["DAY", "FINDING", "PRINCIPAL", "OBSERVED", "COMPARED WITH"],
            rows,
        )
        .with_notes(&self.notes)
    }
}

fn find_alerts(usage: &Usage, first_day: u64) -> Vec<UnusualFinding> {
    let mut findings = Vec::new();
    for ((day, principal, statement), alerts) in
        usage.alerts.iter().filter(|it| it.0.0 >= first_day)
    {
        let ids: Vec<String> = alerts.keys.iter().map(|arn| key_id(arn).to_owned()).collect();
        let keys = if ids.is_empty() { String::new() } else { format!(" for {}", list(&ids)) };
        findings.push(UnusualFinding {
            day: date(day * DAY_MS),
            kind: UnusualKind::Alert,
            principal: principal.to_string(),
            subjects: alerts.keys.iter().map(ToString::to_string).collect(),
            observed: format!(
                "{} request{}{keys}",
                alerts.entries,
                if alerts.entries == 1 { "" } else { "s" }
            ),
            compared_with: statement.to_string(),
        });
    }
    findings
}

/// Each network, with the days and the principals of its requests.
type Visits<'a> = BTreeSet<(IpAddr, u64, &'a str)>;

/// By principal and day: the keys that the principal has not used in the baseline, except new keys.
type FirstUses<'a> = BTreeMap<(&'a str, u64), Vec<&'a str>>;

fn find_first_uses(usage: &Usage) -> FirstUses<'_> {
    let creations = usage
        .tallies
        .keys()
        .filter(|it| &*it.action == AuditAction::CreateKey.name() && it.outcome == "success");
    let created: BTreeMap<&str, u64> = creations.map(|it| (&*it.key, it.day)).collect();
    let mut first_uses = FirstUses::new();
    let mut previous = None;
    for group in usage.tallies.keys().filter(|group| group.is_use()) {
        let pair = (&*group.key, &*group.principal);
        let is_known =
            previous.is_some_and(|(last, day)| last == pair && group.day <= day + BASELINE_DAYS);
        let is_new_key = created.get(pair.0).is_some_and(|day| group.day <= day + NEW_KEY_DAYS);
        if !is_known && !is_new_key {
            first_uses.entry((pair.1, group.day)).or_default().push(pair.0);
        }
        previous = Some((pair, group.day));
    }
    first_uses
}

/// Who has used which key. The *team* of a principal are the other users of the principal's keys.
#[derive(Default)]
struct Teams<'a> {
    keys_by_principal: BTreeMap<&'a str, Vec<(&'a str, u64)>>,
    principals_by_key: BTreeMap<&'a str, Vec<(&'a str, u64)>>,
}

impl<'a> Teams<'a> {
    fn new(usage: &'a Usage) -> Self {
        let mut teams = Self::default();
        for group in usage.tallies.keys().filter(|group| group.is_use()) {
            let (key, principal) = (&*group.key, &*group.principal);
            teams.keys_by_principal.entry(principal).or_default().push((key, group.day));
            teams.principals_by_key.entry(key).or_default().push((principal, group.day));
        }
        teams
    }

    /// The `keys`, except the keys that most of the principal's team has used on `days`. Two users
    /// alone do not suffice, because a single key that everybody uses makes all principals one team.
    fn foreign_keys(&self, principal: &str, keys: &[&'a str], days: &Range<u64>) -> Vec<&'a str> {
        let names = |uses: Option<&Vec<(&'a str, u64)>>| -> BTreeSet<&'a str> {
            let uses = uses.into_iter().flatten();
            uses.filter(|(_, day)| days.contains(day)).map(|(name, _)| *name).collect()
        };
        let users = |key: &str| names(self.principals_by_key.get(key));
        let own_keys = names(self.keys_by_principal.get(principal));
        let mut team: BTreeSet<&str> = own_keys.into_iter().flat_map(users).collect();
        team.remove(principal);
        let needed = PEERS_MIN.max(team.len() / 2 + 1);
        keys.iter().copied().filter(|key| users(key).intersection(&team).count() < needed).collect()
    }
}

/// A day of a principal, with its baseline.
struct Comparison<'a> {
    principal: &'a str,
    day: u64,
    /// The first day of the baseline.
    from: u64,
    activity: &'a Activity,
    /// Only the days with requests.
    baseline: Vec<&'a Activity>,
}

impl<'a> Comparison<'a> {
    fn first_use(&self, first_uses: &FirstUses<'a>, teams: &Teams<'a>) -> Option<UnusualFinding> {
        let keys = first_uses.get(&(self.principal, self.day))?;
        let week = first_uses
            .range((self.principal, self.day - BASELINE_DAYS_MIN)..(self.principal, self.day));
        let counts: Vec<u64> = week.map(|(_, keys)| keys.len() as u64).collect();
        let usual = counts.iter().max().filter(|_| counts.len() >= HABIT_DAYS);
        if usual.is_some_and(|most| keys.len() as u64 <= most * JUMP_FACTOR) {
            return None;
        }
        let keys = teams.foreign_keys(self.principal, keys, &(self.from..self.day));
        if keys.is_empty() {
            return None;
        }
        let ids: Vec<String> = keys.iter().map(|arn| key_id(arn).to_owned()).collect();
        let before = match usual {
            Some(most) => {
                format!("at most {most} first uses a day in the last week, and no such use")
            }
            None if self.baseline.is_empty() => "no request".to_owned(),
            None => format!("no such use on {} active days", self.baseline.len()),
        };
        let subjects = keys.iter().map(|arn| (*arn).to_owned()).collect();
        Some(self.finding(UnusualKind::FirstUse, subjects, format!("used {}", list(&ids)), &before))
    }

    fn new_network(&self, visits: &Visits<'a>) -> Option<UnusualFinding> {
        let known: BTreeSet<_> =
            self.baseline.iter().flat_map(|day| &day.networks).copied().collect();
        let users = |network: &IpAddr| {
            visits.range((*network, self.from, "")..(*network, self.day, "")).map(|visit| visit.2)
        };
        let is_foreign = |network: &&IpAddr| {
            let peers: BTreeSet<_> = known.iter().flat_map(users).collect();
            peers.intersection(&users(network).collect()).count() < PEERS_MIN
        };
        let new: Vec<String> = self
            .activity
            .networks
            .difference(&known)
            .filter(is_foreign)
            .map(network_text)
            .collect();
        if known.is_empty() || new.is_empty() {
            return None;
        }
        let known: Vec<String> = known.iter().map(network_text).collect();
        let observed = format!("called from {}", list(&new));
        Some(self.finding(
            UnusualKind::NewNetwork,
            new,
            observed,
            &format!("only {}", list(&known)),
        ))
    }

    fn jump(
        &self,
        kind: UnusualKind,
        noun: &str,
        margin: u64,
        count: fn(&Activity) -> u64,
    ) -> Option<UnusualFinding> {
        let most = self.baseline.iter().copied().map(count).max().unwrap_or(0);
        let limit = (most * JUMP_FACTOR).max(most + margin);
        let observed = count(self.activity);
        (observed > limit).then(|| {
            let observed = format!("{observed} {noun}, above the limit of {limit}");
            self.finding(kind, Vec::new(), observed, &format!("at most {most} a day"))
        })
    }

    fn finding(
        &self,
        kind: UnusualKind,
        subjects: Vec<String>,
        observed: String,
        before: &str,
    ) -> UnusualFinding {
        let [from, to, day] = [self.from, self.day - 1, self.day].map(|day| date(day * DAY_MS));
        let compared_with = format!("{before} from {from} to {to}");
        UnusualFinding {
            day,
            kind,
            principal: self.principal.to_owned(),
            subjects,
            observed,
            compared_with,
        }
    }
}

fn list(items: &[String]) -> String {
    match items.split_at_checked(SUBJECTS_SHOWN_MAX) {
        Some((shown, rest @ [_, ..])) => format!("{} and {} more", shown.join(", "), rest.len()),
        _ => items.join(", "),
    }
}
