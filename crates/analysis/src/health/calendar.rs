//! The calendar in `doctor` and in the console: its due rows as problems, and all rows as JSON.

use conclave_input::time::DAY_MS;
use conclave_kms::calendar::{Actor, Facts, Row, RowKind, list_ends};
use conclave_kms::certificates::find_expiring_certificates;
use conclave_proto::v1::{Finding, FindingKind};
use serde::Serialize;

use super::code::Code;
use super::problem::{Problem, Severity, runbook};
use crate::text::utc;

/// The check of the rows that come from records. No change of the nodes affects them.
pub const CHECK: &str = "calendar";
pub(super) const CERTIFICATES: &str = "certificates";
pub(super) const SHARES: &str = "shares";

/// The longest notice that version 0.5 gives for a certificate in a file.
const OLDER_NOTICE_MS: u64 = 21 * DAY_MS;
/// The subject of the leader's finding that the issuing CA is near its end.
const ISSUING_CA_SUBJECT: &str = "ca";

/// Everything that ends, as far as one caller can see it.
#[derive(Debug, Default)]
pub struct Calendar {
    /// The earliest end first.
    pub rows: Vec<Row>,
    /// What the rows leave out and why, each as a phrase.
    pub gaps: Vec<String>,
    now_ms: u64,
    /// Whether all nodes have told their end dates, and the terms of the issuing CA are known.
    has_all_files: bool,
    /// The certificates of further accounts that are in use and near their end. `None` unless the
    /// caller has the inventory of the whole domain.
    expiring_in_accounts: Option<usize>,
}

/// The calendar, as scripts and the console get it.
#[derive(Serialize)]
#[cfg_attr(feature = "typescript", derive(ts_rs::TS), ts(rename = "Calendar"))]
pub struct CalendarJson {
    /// The earliest end first.
    rows: Vec<CalendarRowJson>,
    /// What the rows leave out, and why.
    left_out: Vec<String>,
}

/// A [`Row`] at one time.
#[derive(Serialize)]
#[cfg_attr(feature = "typescript", derive(ts_rs::TS), ts(rename = "CalendarRow"))]
pub struct CalendarRowJson {
    kind: &'static str,
    subject: String,
    /// The id of a further account.
    account: Option<String>,
    title: String,
    serial: Option<String>,
    is_own: bool,
    /// `None` if the end has passed at an unknown time.
    end_ms: Option<u64>,
    due_ms: u64,
    is_due: bool,
    has_ended: bool,
    needs: &'static str,
    next_step: String,
}

impl Calendar {
    /// Lists the ends in `facts`.
    pub fn new(facts: &Facts) -> Self {
        let Facts { now_ms, status, records, .. } = facts;
        let is_of_account = |name: &str| {
            let prefix = name.split_once('.').map(|(prefix, _)| prefix);
            records.accounts.iter().any(|account| Some(account.name.as_str()) == prefix)
        };
        let has_all_accounts = status.further_accounts == 0 || !records.accounts.is_empty();
        let inventory = records.inventory.as_ref().filter(|_| has_all_accounts);
        let expiring = inventory.map(|it| find_expiring_certificates(it, *now_ms));
        Self {
            rows: list_ends(facts),
            gaps: Vec::new(),
            now_ms: *now_ms,
            has_all_files: records.ca.is_some()
                && status.nodes.iter().all(|node| !node.end_dates.is_empty()),
            expiring_in_accounts: expiring
                .map(|all| all.iter().filter(|it| is_of_account(&it.name)).count()),
        }
    }

    /// The due rows that belong to `check`, as warnings.
    pub fn problems_of(&self, check: &str) -> Vec<Problem> {
        let rows = self.due_rows().filter(|row| check_of(row) == check);
        let mut problems = Vec::from_iter(rows.map(|row| self.to_problem(row)));
        if let Some(count @ 1..) = self.expiring_in_accounts.filter(|_| check == CHECK) {
            let message = format!(
                "further accounts use certificates that are near their end: {count} in all"
            );
            let next = "their own `conclave doctor` names the next step, and `conclave certificate list --all-accounts` the certificates";
            let code = FindingKind::CertificatesExpiring.code();
            problems.push(warning(code, "accounts", message, next));
        }
        problems
    }

    /// The first end to come that needs a person, as a sentence.
    pub fn describe_next(&self) -> Option<String> {
        let needs_person = |row: &&Row| row.actor != Actor::Nobody || row.is_due(self.now_ms);
        let mut coming = self.rows.iter().filter(|row| !row.has_ended(self.now_ms));
        coming.find(needs_person).map(|row| self.describe(row))
    }

    /// All rows. They have no `code`, which in the output of `doctor` means that something is wrong.
    pub fn to_json(&self) -> CalendarJson {
        let rows = self.rows.iter().map(|row| self.row_to_json(row));
        CalendarJson { rows: rows.collect(), left_out: self.gaps.clone() }
    }

    /// One of the rows, at the time of the calendar.
    pub fn row_to_json(&self, row: &Row) -> CalendarRowJson {
        let or_null = |text: &String| Some(text.clone()).filter(|text| !text.is_empty());
        CalendarRowJson {
            kind: row.kind.name(),
            subject: row.subject.clone(),
            account: or_null(&row.account),
            title: row.title.clone(),
            serial: or_null(&row.serial),
            is_own: row.is_own,
            end_ms: Some(row.end_ms).filter(|end_ms| *end_ms != 0),
            due_ms: row.due_ms,
            is_due: row.is_due(self.now_ms),
            has_ended: row.has_ended(self.now_ms),
            needs: row.actor.name(),
            next_step: row.remedy.clone(),
        }
    }

    pub(super) fn has_all_files(&self) -> bool {
        self.has_all_files
    }

    /// Whether the problems of the calendar say all that a finding of `node` says.
    pub(super) fn covers(&self, node: &str, finding: &Finding) -> bool {
        let mut due = self.due_rows();
        match finding.kind() {
            FindingKind::CertificatesExpiring => self.expiring_in_accounts.is_some(),
            FindingKind::IssuingCaEnding if finding.subject == ISSUING_CA_SUBJECT => {
                due.any(|row| row.kind == RowKind::IssuingCa)
            }
            FindingKind::XksCertificate => {
                due.any(|row| row.kind == RowKind::XksListener && row.subject == node)
            }
            _ => false,
        }
    }

    /// The remedy for the end of a node's certificate.
    pub(super) fn advise_node(&self, node: &str) -> Option<&str> {
        let is_of_node = |row: &&Row| {
            matches!(row.kind, RowKind::NodeRenewal | RowKind::NodeCertificate)
                && row.subject == node
        };
        self.rows.iter().find(is_of_node).map(|row| row.remedy.as_str())
    }

    /// The problems of files that version 0.5 does not report, or reports later or in another form.
    pub(super) fn list_newer_problems(&self) -> Vec<Problem> {
        let is_older = |row: &Row| {
            let is_known = matches!(
                row.kind,
                RowKind::NodeRenewal
                    | RowKind::NodeCertificate
                    | RowKind::KmsSeal
                    | RowKind::XksListener
            );
            (is_known || row.is_own) && row.end_ms < self.now_ms + OLDER_NOTICE_MS
        };
        let rows = self.due_rows().filter(|row| check_of(row) != CHECK && !is_older(row));
        rows.map(|row| self.to_problem(row)).collect()
    }

    fn due_rows(&self) -> impl Iterator<Item = &Row> {
        self.rows.iter().filter(|row| row.is_due(self.now_ms))
    }

    fn describe(&self, row: &Row) -> String {
        match row.end_ms {
            0 => format!("{} has ended", row.title),
            end_ms if row.has_ended(self.now_ms) => {
                format!("{} ended at {}", row.title, utc(end_ms))
            }
            end_ms => format!("{} ends at {}", row.title, utc(end_ms)),
        }
    }

    fn to_problem(&self, row: &Row) -> Problem {
        let subject = if row.is_own { "" } else { row.subject.as_str() };
        warning(code_of(row, self.now_ms), subject, self.describe(row), &row.remedy)
    }
}

/// Unlike [`Problem::warning`], also takes the code of a finding.
fn warning(code: String, subject: &str, message: String, next_step: &str) -> Problem {
    Problem {
        runbook: runbook(&code),
        code,
        subject: subject.to_owned(),
        severity: Severity::Warning,
        message,
        next_step: next_step.to_owned(),
    }
}

fn code_of(row: &Row, now_ms: u64) -> String {
    let code = match row.kind {
        _ if row.is_own => Code::ClientCertificateExpiry,
        RowKind::CaFile | RowKind::AgentListener => Code::ClientCertificateExpiry,
        RowKind::NodeRenewal | RowKind::NodeCertificate => Code::CertificateExpiry,
        RowKind::ConfiguredCertificate => Code::ConfiguredCertificateExpiry,
        RowKind::RootCa | RowKind::IntermediateCa => Code::CaExpiry,
        RowKind::Link => Code::LinkCertificateExpiry,
        RowKind::KmsSeal => Code::KmsCertificateExpiry,
        RowKind::AccessKey => Code::AccessKeyExpiry,
        RowKind::KeyMaterial => Code::KeyMaterialExpiry,
        RowKind::IssuerCa => Code::IssuerCaExpiry,
        RowKind::AccountPeople => Code::AccountPeopleExpiry,
        RowKind::AccountLockedOut => Code::AccountLockedOut,
        RowKind::ShareProof if row.has_ended(now_ms) => Code::ShareNotProved,
        RowKind::ShareProof => Code::ShareProofExpiry,
        RowKind::IssuingCa => return FindingKind::IssuingCaEnding.code(),
        RowKind::XksListener => return FindingKind::XksCertificate.code(),
        RowKind::Person
        | RowKind::Client
        | RowKind::ClientRenewal
        | RowKind::ClientWithoutPrincipal => return FindingKind::CertificatesExpiring.code(),
    };
    code.as_str().to_owned()
}

fn check_of(row: &Row) -> &'static str {
    match row.kind {
        _ if row.is_own => CERTIFICATES,
        RowKind::NodeRenewal
        | RowKind::NodeCertificate
        | RowKind::ConfiguredCertificate
        | RowKind::RootCa
        | RowKind::IntermediateCa
        | RowKind::IssuingCa
        | RowKind::Link
        | RowKind::XksListener
        | RowKind::CaFile
        | RowKind::AgentListener => CERTIFICATES,
        RowKind::KmsSeal | RowKind::ShareProof => SHARES,
        RowKind::Person
        | RowKind::Client
        | RowKind::ClientRenewal
        | RowKind::ClientWithoutPrincipal
        | RowKind::AccessKey
        | RowKind::KeyMaterial
        | RowKind::IssuerCa
        | RowKind::AccountPeople
        | RowKind::AccountLockedOut => CHECK,
    }
}
