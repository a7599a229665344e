//! The conditions of a search, and the terms that a matching entry must have.

use std::ops::RangeInclusive;

use conclave_proto::audit::{Entry, Outcome};

use super::terms::Term;
use crate::accounts::{caller_account, concerns};
use crate::action::{ActionName, AuditAction};
use crate::alerts::alerts_of;
use crate::parameters::ALL_ACCOUNTS;

/// The limit for `more_resources` in a request: above the number of a key's aliases.
pub const MORE_RESOURCES_MAX: usize = 64;

/// The action that asks for a temporary role.
const REQUEST_ROLE: &str = AuditAction::RequestRole.name();
const RECOVER_DOMAIN: &str = AuditAction::RecoverDomain.name();

/// The conditions of a search. An entry must meet all conditions; the default matches every entry.
#[derive(Clone, Debug)]
pub struct Query {
    /// The times of the chain entries, in milliseconds since the Unix epoch.
    pub period_ms: RangeInclusive<u64>,
    /// The exact id.
    pub request_id: Option<String>,
    /// The name of a principal or an access key id, in any case.
    pub caller: Option<String>,
    /// The action, in any case.
    pub action: Option<ActionName>,
    /// The entry or one of its checks names any of these resources. Empty: no condition.
    pub resources: Vec<ResourceName>,
    /// The exact outcome.
    pub outcome: Option<Outcome>,
    /// Only requests for a temporary role, and entries of callers with a temporary role.
    pub emergency: bool,
    /// Only the entries with an alert.
    pub alerts: bool,
    /// Only the entries that concern the further account with these 12 digits.
    pub further_account: Option<String>,
}

/// A name under which the log may have a resource.
#[derive(Clone, Debug)]
pub enum ResourceName {
    /// The whole name.
    Exact(String),
    /// The end of an ARN after a colon, such as `key/ID` or `ACCOUNT:alias/NAME`.
    ArnEnd(String),
    /// A whole name that each account can have, such as `role/NAME`.
    OfCallers {
        /// The name in the entry.
        name: String,
        /// The account of the entry's caller. `None`: the first account.
        further_account: Option<String>,
    },
}

impl Default for Query {
    fn default() -> Self {
        Self {
            period_ms: 0..=u64::MAX,
            request_id: None,
            caller: None,
            action: None,
            resources: Vec::new(),
            outcome: None,
            emergency: false,
            alerts: false,
            further_account: None,
        }
    }
}

impl Query {
    /// Whether an entry meets the conditions. `time_ms` is the time of the chain entry.
    pub fn matches(&self, time_ms: u64, entry: &Entry) -> bool {
        let is_caller = |name: &String| {
            [&entry.principal, &entry.access_key_id].iter().any(|it| it.eq_ignore_ascii_case(name))
        };
        let is_emergency = !entry.temporary_roles.is_empty() || entry.action == REQUEST_ROLE;
        self.period_ms.contains(&time_ms)
            && self.request_id.as_ref().is_none_or(|id| *id == entry.request_id)
            && self.caller.as_ref().is_none_or(is_caller)
            && self.action.as_ref().is_none_or(|action| action.matches(&entry.action))
            && (self.resources.is_empty() || self.resources.iter().any(|it| it.is_in(entry)))
            && self.outcome.is_none_or(|outcome| outcome == entry.outcome())
            && (!self.emergency || is_emergency)
            && (!self.alerts || alerts_of(entry).next().is_some())
            && self.further_account.as_ref().is_none_or(|account| concerns(entry, account))
    }

    /// A matching entry has at least one term of each clause. The most selective clause is first.
    ///
    /// Protobuf omits an empty text and a zero, so a condition on such a value gives no clause.
    pub(super) fn clauses(&self) -> Vec<Vec<Term<'_>>> {
        let mut clauses = Vec::new();
        if let Some(id) = self.request_id.as_ref().filter(|id| !id.is_empty()) {
            clauses.push(vec![Term::RequestId(id.as_bytes())]);
        }
        let names = || self.resources.iter().map(ResourceName::text);
        if !self.resources.is_empty() && names().all(|name| !name.is_empty()) {
            clauses.push(names().map(|name| Term::Resource(name.as_bytes())).collect());
        }
        if let Some(name) = self.caller.as_ref().filter(|name| !name.is_empty()) {
            clauses.push(vec![Term::Caller(name.as_bytes())]);
        }
        if let Some(account) = self.further_account.as_ref().filter(|id| !id.is_empty()) {
            let recovery = Term::Action(RECOVER_DOMAIN.as_bytes());
            let for_all = Term::Account(ALL_ACCOUNTS.as_bytes());
            clauses.push(vec![Term::Account(account.as_bytes()), for_all, recovery]);
        }
        if self.alerts {
            clauses.push(vec![Term::Alert]);
        }
        if self.emergency {
            clauses.push(vec![Term::TemporaryRole, Term::Action(REQUEST_ROLE.as_bytes())]);
        }
        if let Some(action) = &self.action {
            clauses.push(vec![Term::Action(action.as_str().as_bytes())]);
        }
        if let Some(outcome) = self.outcome.filter(|outcome| *outcome != Outcome::Unspecified) {
            clauses.push(vec![Term::Outcome(outcome as u64)]);
        }
        clauses
    }
}

impl ResourceName {
    /// Whether the entry names the resource. The checks have the key behind an alias, also for a
    /// denial.
    pub fn is_in(&self, entry: &Entry) -> bool {
        let checked = entry.checks.iter().map(|check| &check.resource);
        entry.resources.iter().chain(checked).any(|found| match self {
            Self::Exact(name) => found == name,
            Self::ArnEnd(end) => {
                found.strip_suffix(end.as_str()).is_some_and(|start| start.ends_with(':'))
            }
            Self::OfCallers { name, further_account } => {
                found == name && caller_account(entry) == further_account.as_deref()
            }
        })
    }

    fn text(&self) -> &str {
        match self {
            Self::Exact(text) | Self::ArnEnd(text) | Self::OfCallers { name: text, .. } => text,
        }
    }
}
