//! The chapters of the report.

use std::collections::BTreeMap;

use conclave_audit::action::{AuditAction, Class};
use conclave_audit::annotation::policy_digest;
use conclave_audit::archive::SUMMARIES_NOTE;
use conclave_audit::residency::Verdict;
use conclave_kms::access::default_key_policy;
use conclave_proto::DrillVerdict;
use conclave_proto::v1::StatusResponse;

use super::changes::ChangeRow;
use super::html::{Chapter, ROWS_MAX, title};
use super::log::LogEvidence;
use crate::access::Model;
use crate::health::restart_readiness;
use crate::html::WARNING;
use crate::inventory::Inventory;
use crate::table::Table;
use crate::text::{key_id, utc};
use crate::unused::{TooYoung, UnusedItem, find_unused};
use crate::usage::{UsageFilter, baseline_start_ms, unusual_use};

/// The inputs of a report.
pub struct Evidence<'a> {
    /// With at least the keys of a `KeySelection` over the inventory.
    pub model: &'a Model,
    /// The keys at the time of the report.
    pub inventory: &'a Inventory,
    /// The cluster at the time of the report.
    pub status: &'a StatusResponse,
    /// The fold over the entries that `verified` covers.
    pub log: &'a LogEvidence,
    /// The result of the log's verification. `None` for a further account, which gets no export.
    pub verified: Option<&'a conclave_audit::Report>,
    /// The worst verdict of the residency reports.
    pub residency: Verdict,
}

impl Evidence<'_> {
    /// The reasons why the report lacks entries of the period, or keys.
    pub fn gaps(&self) -> Vec<String> {
        [self.log.coverage.notes(self.log.since_ms), self.inventory.notes()].concat()
    }

    /// The parts of the domain that are outside the report. Empty with a single account.
    pub fn not_read(&self) -> Vec<String> {
        let account = &self.model.account;
        let others = account.others().map(|others| {
            format!("Not read: the keys, rights and requests of {others}, except their requests for this account's keys.")
        });
        let domain = account.is_further().then(|| {
            "Only the first account's report verifies the audit log, and covers nodes, residency, drills and backups.".to_owned()
        });
        let summaries =
            self.verified.filter(|it| it.summarized > 0).map(|_| SUMMARIES_NOTE.to_owned());
        others.into_iter().chain(domain).chain(summaries).collect()
    }

    /// The size and the root hash of a verified log, for `--expect`.
    pub fn expectation(&self) -> Option<String> {
        self.verified.map(expectation)
    }

    fn end_ms(&self) -> u64 {
        self.verified.map_or(self.model.now_ms, |it| it.checkpoint.time_ms)
    }

    /// The domain, the period and the author.
    pub fn scope(&self) -> Table {
        let Self { status, log, .. } = self;
        let mut table = facts([
            (
                "Domain",
                format!(
                    "{} in the cluster {}, id {}",
                    status.domain,
                    status.cluster,
                    hex::encode(&status.domain_id)
                ),
            ),
            ("Period", format!("{} to {}", utc(log.since_ms.max(1)), utc(self.end_ms()))),
            ("The log begins", utc(log.coverage.start_ms())),
            (
                "Made by",
                format!("{}, with Conclave {}", self.model.caller, env!("CARGO_PKG_VERSION")),
            ),
        ]);
        if let Some(label) = self.model.account.label() {
            table.rows.insert(1, vec!["Account".to_owned(), label]);
        }
        table
            .with_notes(&self.gaps())
            .with_notes(&self.not_read())
            .with_notes(self.restart_readiness().filter(|it| it.starts_with(WARNING)).as_slice())
    }

    /// All chapters but residency.
    pub fn chapters(&self) -> Vec<Chapter> {
        let mut chapters = Vec::from_iter(self.verified.map(|it| self.checkpoint(it)));
        chapters.extend([
            self.keys(),
            self.custody(),
            self.rights(),
            self.usage(),
            self.unusual(),
            self.unused(),
            self.policies(),
            self.dual_control(),
        ]);
        if !self.model.account.is_further() {
            chapters.extend([self.drills(), self.backups()]);
        }
        chapters
    }

    fn checkpoint(&self, verified: &conclave_audit::Report) -> Chapter {
        let point = &verified.checkpoint;
        let table = facts([
            ("Checkpoint", expectation(verified)),
            ("Signed at", utc(point.time_ms)),
            ("Audit key", verified.signed_by.to_string()),
            ("Earlier checkpoints confirmed", verified.expectations_met.to_string()),
        ]);
        let table = table.with_notes(&self.log.coverage.notes(0)).with_notes(&[
            "The hash chain, the signature of the checkpoint and the signatures of approvers are verified. Past events in this report come from these entries. The present keys, rights and settings come from the API.",
            "Pass the checkpoint as --expect next time, to prove that the log has only grown.",
        ]);
        let summaries = format!(
            "For the entries before {}, only the signed summaries of the archive were read. With --expect, every entry is read.",
            verified.summarized
        );
        let table =
            table.with_notes(&Vec::from_iter((verified.summarized > 0).then_some(summaries)));
        let gaps = if self.log.coverage.is_complete(0) { "" } else { ", with gaps" };
        let summary = format!("verified up to a signed checkpoint of {} entries{gaps}", point.size);
        Chapter { title: title::LOG, summary, command: "audit verify", tables: vec![table] }
    }

    fn keys(&self) -> Chapter {
        let Inventory { keys, unreadable, .. } = self.inventory;
        let rotating = keys.iter().filter(|key| key.rotation_days.is_some()).count();
        let events = self.change_table("Creation, rotation and retirement", &self.log.changes.keys)
            .with_notes(&["The report names a key by its present alias, and adds the aliases that the key has lost."]);
        let summary =
            format!("keys: {}, with automatic rotation: {rotating}", keys.len() + unreadable.len());
        let mut tables = vec![self.inventory.to_table(ROWS_MAX), events];
        if keys.len() > ROWS_MAX {
            "The first keys by name".clone_into(&mut tables[0].title);
            tables.insert(0, self.inventory.to_overview());
        }
        tables.extend(self.inventory.to_store_table());
        Chapter { title: title::KEYS, summary, command: "key inventory", tables }
    }

    fn usage(&self) -> Chapter {
        let mut rows = self
            .log
            .usage
            .rows(&UsageFilter { since_ms: self.log.since_ms, ..UsageFilter::default() });
        rows.retain(|row| Class::of(&row.action).is_key_use());
        let notes = self.log.usage.notes(&rows);
        let mut by_key: BTreeMap<_, [u64; 4]> = BTreeMap::new();
        let mut by_day: BTreeMap<_, [u64; 4]> = BTreeMap::new();
        let mut total = [0; 4];
        for row in rows {
            let column = match row.outcome {
                "success" => 0,
                "denied" => 1,
                _ => 2,
            };
            let of_key =
                by_key.entry([self.name(&row.key), row.principal, row.action]).or_default();
            for counts in [of_key, by_day.entry(row.day).or_default(), &mut total] {
                counts[column] += row.count;
                counts[3] += row.repeats;
            }
        }
        let by_key = by_key.into_iter().map(|([key, principal, action], counts)| {
            let [success, denied, refused, repeats] = counts.map(|count| count.to_string());
            [key, principal, action, success, denied, refused, repeats]
        });
        let by_day = by_day.into_iter().rev().map(|(day, counts)| {
            let [success, denied, refused, repeats] = counts.map(|count| count.to_string());
            [day, success, denied, refused, repeats]
        });
        let columns = ["KEY", "PRINCIPAL", "ACTION", "SUCCESS", "DENIED", "REFUSED", "REPEATS"];
        let scope = "Cryptographic operations in whole days (UTC). A request with two keys counts for both.";
        let tables = vec![
            Table::of_first("By key", columns, by_key, ROWS_MAX)
                .with_notes(&[scope])
                .with_notes(&notes),
            Table::new("By day", ["DAY", "SUCCESS", "DENIED", "REFUSED", "REPEATS"], by_day),
        ];
        let [success, denied, refused, repeats] = total;
        let summary = format!(
            "successful: {success}, denied: {denied}, refused: {refused}, repeats: {repeats}"
        );
        Chapter { title: "Use of the keys", summary, command: "audit usage", tables }
    }

    fn unusual(&self) -> Chapter {
        let LogEvidence { usage, since_ms, coverage, .. } = self.log;
        let mut unusual = unusual_use(usage, *since_ms, self.model.now_ms);
        unusual.findings.reverse();
        let summary = format!(
            "findings: {}, days not judged: {}",
            unusual.findings.len(),
            unusual.days_not_judged
        );
        let table = unusual.to_table().with_notes(&coverage.notes(baseline_start_ms(*since_ms)));
        Chapter { title: title::UNUSUAL, summary, command: "audit unusual", tables: vec![table] }
    }

    fn unused(&self) -> Chapter {
        let mut items = find_unused(self.model, self.inventory, &self.log.usage, self.log.since_ms);
        let keys = items.iter().filter(|item| item.kind == "key").count();
        let young = TooYoung::count(self.model, self.inventory, self.log.since_ms);
        let summary = format!(
            "keys: {keys}, rights: {}, too young to judge: {}",
            items.len() - keys,
            young.total()
        );
        let rows_left_out = items.len().saturating_sub(ROWS_MAX);
        if rows_left_out > 0 {
            // Keys and grants must not crowd out the roles and the trusts.
            items.sort_by_key(|item| (item.kind == "key", item.kind == "grant"));
            items.truncate(ROWS_MAX);
        }
        let table = Table { rows_left_out, ..UnusedItem::to_table(&items, young) };
        let tables = vec![table.with_notes(&self.gaps())];
        Chapter { title: "Unused keys and rights", summary, command: "audit unused", tables }
    }

    fn custody(&self) -> Chapter {
        let outside = self.log.exposures.to_table(self.inventory, |arn| self.name(arn));
        if self.model.account.is_further() {
            let summary = format!("ways outside: {}", outside.rows.len());
            let note = "Backups and the disks of nodes also have these keys; the first account's report covers them.";
            let notes = [vec![note.to_owned()], self.log.coverage.notes(0)].concat();
            let tables = vec![Table { notes, ..outside }];
            return Chapter { title: title::CUSTODY, summary, command: "audit list", tables };
        }
        let changes = self.change_table(
            "Nodes, shares, regions, links and recoveries",
            &self.log.changes.custody,
        );
        let summary =
            format!("ways outside: {}, changes: {}", outside.rows.len(), changes.row_count());
        let tables = vec![outside.with_notes(&self.log.coverage.notes(0)), changes];
        Chapter { title: title::CUSTODY, summary, command: "audit list", tables }
    }

    fn policies(&self) -> Chapter {
        let default = policy_digest(&default_key_policy(&self.model.domain));
        let changes = self.log.policies.versions(|it| {
            it.time_ms.is_some_and(|ms| ms >= self.log.since_ms)
                && (it.action == AuditAction::PutKeyPolicy.name()
                    || it.resource.starts_with("role/")
                    || it.sha256.as_ref().is_some_and(|digest| *digest != default))
        });
        let rows = changes.iter().rev().map(|it| {
            [
                it.start_text(),
                self.name(&it.resource),
                it.name.clone(),
                it.principal.clone(),
                it.diff_text().to_owned(),
            ]
        });
        let table =
            Table::of_first("", ["TIME", "OF", "POLICY", "PRINCIPAL", "DIFF"], rows, ROWS_MAX);
        let rights = self.change_table("Every change of rights", &self.log.changes.rights).with_notes(&[
            "The chapter Keys has the first tags and the alias of a new key. An offline CA issues certificates without an entry.",
        ]);
        let summary =
            format!("policies: {}, changes of rights: {}", changes.len(), rights.row_count());
        Chapter {
            title: title::CHANGES,
            summary,
            command: "policy history KEY",
            tables: vec![table, rights, self.authentications()],
        }
    }

    /// These are too frequent for a row each.
    fn authentications(&self) -> Table {
        let filter = UsageFilter { since_ms: self.log.since_ms, ..UsageFilter::default() };
        let mut sums: BTreeMap<_, (u64, String)> = BTreeMap::new();
        for row in self.log.usage.rows(&filter) {
            if row.outcome == "success" && Class::of(&row.action) == Class::Authenticates {
                let (count, last_day) = sums.entry([row.principal, row.action]).or_default();
                *count += row.count;
                *last_day = row.day;
            }
        }
        let rows = sums.into_iter().map(|([principal, action], (count, last_day))| {
            [principal, action, count.to_string(), last_day]
        });
        Table::new(
            "Logins, second factors and renewals",
            ["PRINCIPAL", "ACTION", "COUNT", "LAST DAY"],
            rows,
        )
    }

    fn dual_control(&self) -> Chapter {
        let (status, settings) = (self.status, self.model.settings.info());
        let shares = format!("{} of {}", status.operator_threshold, status.operator_shares);
        let approvers = match settings.approvers.as_slice() {
            [] if settings.approval_threshold > 0 && self.model.account.is_further() => {
                format!("{} of the first account", settings.approval_threshold)
            }
            [] => "none".to_owned(),
            names => format!("{} of {}", settings.approval_threshold, names.join(", ")),
        };
        let seals: Vec<_> =
            status.nodes.iter().map(|it| format!("{}: {}", it.id, it.seal)).collect();
        let proofs = status.restart_readiness.iter().flat_map(|it| &it.operator_shares).map(|it| {
            match it.proved_ms {
                0 => format!("{}: never", it.share),
                ms => format!("{}: {}", it.share, utc(ms)),
            }
        });
        let mut summary = format!("approvers: {approvers}");
        let of_shares = facts([
            ("Operator shares needed", shares.clone()),
            ("Last proof of each share", proofs.collect::<Vec<_>>().join(", ")),
            ("Node shares needed", status.share_threshold.to_string()),
            ("Seals of the nodes", seals.join(", ")),
        ])
        .with_notes(&["The log cannot show that different people hold the shares."]);
        let mut settings = facts([
            ("Approvers", approvers),
            (
                "Deletion protection",
                match (settings.deletion_protection_days, settings.deletion_protection_except()) {
                    (0, _) => "off".to_owned(),
                    (days, "") => format!("{days} days after the last use"),
                    (days, tag) => {
                        format!(
                            "{days} days after the last use, except for keys with the tag {tag}"
                        )
                    }
                },
            ),
        ]);
        // The status of a further account has nothing about shares.
        if !self.model.account.is_further() {
            summary = format!("operator shares: {shares}, {summary}");
            settings = Table { rows: [of_shares.rows, settings.rows].concat(), ..of_shares };
        }
        let columns = ["TIME", "PRINCIPAL", "REQUEST", "WITH", "OUTCOME", "ENTRY"];
        let events = Table::new(
            "Requests with approvals or shares",
            columns,
            self.log.dual_control.iter().rev().cloned(),
        );
        Chapter {
            title: "Dual control",
            summary,
            command: "audit list",
            tables: vec![settings, events],
        }
    }

    fn drills(&self) -> Chapter {
        let mut rows: Vec<_> = self.log.drills.values().cloned().collect();
        rows.sort_by(|a, b| b.cmp(a));
        let succeeded = rows
            .iter()
            .filter(|[_, _, verdict, ..]| verdict == DrillVerdict::Succeeded.as_str())
            .count();
        let summary = format!("drills: {}, succeeded: {succeeded}", rows.len());
        let table = Table::new(
            "",
            ["TIME", "KIND", "VERDICT", "RTO", "RPO", "RUN BY", "REPORT SHA-256"],
            rows,
        )
        .with_notes(&["The operator's command has measured and reported each result."]);
        Chapter {
            title: title::DRILLS,
            summary,
            command: "audit list --action RunDrill",
            tables: vec![table],
        }
    }

    fn backups(&self) -> Chapter {
        let LogEvidence { backups, failed_backups, since_ms, coverage, .. } = self.log;
        let rows = backups.iter().map(|(location, times)| {
            let start = coverage.start_ms().max(*since_ms);
            let marks = [&[start], times.as_slice(), &[self.end_ms()]].concat();
            let longest_ms =
                marks.windows(2).map(|pair| pair[1].saturating_sub(pair[0])).max().unwrap_or(0);
            let newest = times.last().copied().map(utc).unwrap_or_default();
            [
                location.clone(),
                times.len().to_string(),
                newest,
                format!("{:.1} hours", longest_ms as f64 / 3.6e6),
            ]
        });
        let readiness = self.restart_readiness();
        let tables = vec![
            Table::new("", ["LOCATION", "VERIFIED", "NEWEST", "LONGEST TIME WITHOUT"], rows)
                .with_notes(readiness.as_slice()),
            Table::new(
                "Failures",
                ["TIME", "PRINCIPAL", "REASON"],
                failed_backups.iter().rev().cloned(),
            ),
        ];
        let verified: usize = backups.values().map(Vec::len).sum();
        let summary = format!("verified: {verified}, failed: {}", failed_backups.len());
        Chapter {
            title: title::BACKUPS,
            summary,
            command: "audit list --action CreateBackup",
            tables,
        }
    }

    fn restart_readiness(&self) -> Option<String> {
        let readiness = self.status.restart_readiness.as_ref()?;
        let mark = if readiness.ways.is_empty() { WARNING } else { "" };
        let summary = restart_readiness::summary(readiness, &self.status.nodes).replace('`', "");
        Some(format!("{mark}Restart readiness: {summary}."))
    }

    fn change_table(&self, title: &str, changes: &[ChangeRow]) -> Table {
        ChangeRow::to_table(title, changes, |resource| self.name(resource))
    }

    /// The first alias of a key, or else its id, with the aliases that the key has lost. Another
    /// resource, and a key of another account, keeps its name.
    pub(super) fn name(&self, arn: &str) -> String {
        if !self.model.owns(arn) {
            return arn.to_owned();
        }
        let alias = self.model.keys.get(arn).and_then(|key| key.metadata.aliases.first());
        let alias = alias.or_else(|| self.inventory.find(arn)?.aliases.first());
        let name = alias.map_or(key_id(arn), String::as_str);
        match self.log.aliases.former_aliases_of(key_id(arn)).as_slice() {
            [] => name.to_owned(),
            former => format!("{name} (formerly {})", former.join(", ")),
        }
    }
}

fn expectation(verified: &conclave_audit::Report) -> String {
    format!("{}:{}", verified.checkpoint.size, hex::encode(verified.checkpoint.root))
}

fn facts<const N: usize>(pairs: [(&str, String); N]) -> Table {
    Table {
        rows: pairs.map(|(name, value)| vec![name.to_owned(), value]).into(),
        ..Table::default()
    }
}
