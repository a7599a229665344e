//! What the auditors of a further account see of an entry.

use conclave_proto::audit::{AccessCheck, ApprovalSignature, ConditionValue, Entry, Outcome, Pair};

use super::domain_changes::is_common_parameter;
use super::explanation::{has_parts, keep_part};
use super::{
    caller_account, changes_account, concerns, is_recovery, key_account, key_accounts,
    replace_resource,
};
use crate::action::AuditAction;
use crate::alerts::alerts_of_account;
use crate::annotation::USER_AGENT;
use crate::entry::VALUES_OMITTED;
use crate::parameters::{
    ACCOUNT, ALERT, ALL_ACCOUNTS, CALLER_ACCOUNT, CALLER_REASON, PROXY_ADDRESS, Step,
    TOKEN_APPROVERS, UNSHARED_KEY,
};
use crate::rejected;
use crate::subject::SESSION_NAME;

/// Stands in `decided_by` for the statements of another account.
pub const OTHER_ACCOUNT: &str = "other-account";

/// The starts of the reasons in `decided_by` that belong to a key.
const KEY_REASONS: [&str; 2] = ["key-policy#", "grant:"];
/// The parameters that describe the caller, and not the request.
const CALLER_PARAMETERS: [&str; 6] =
    [ALERT, CALLER_ACCOUNT, CALLER_REASON, PROXY_ADDRESS, SESSION_NAME, USER_AGENT];
const NOT_SHARED: &str = "The key does not exist, or is not shared with the caller: the key policy \
    or a grant must name the caller, and a role of the caller must name this account.";

/// The log as a further account may read it.
#[derive(Clone, Debug)]
pub struct AccountView {
    /// The 12 digits of the reader's account.
    pub account: String,
    /// The name with which the names of its principals begin.
    pub name: String,
    /// The 12 digits of the first account.
    pub first_account: String,
    /// The creation of the account, in milliseconds since the Unix epoch. An older entry can name
    /// the account's number only by chance, and an older version has indexed it without the number.
    pub since_ms: u64,
}

impl AccountView {
    /// The visible part of `entry`, if any. Apply a reader's filter to the result, or else the
    /// filter would reveal the hidden parts.
    pub fn show(&self, entry: Entry) -> Option<Entry> {
        if caller_account(&entry) == Some(self.account.as_str()) {
            return Some(self.hide_approvers(self.hide_other_keys(self.hide_owner(entry))));
        }
        let is_visible = entry.time_ms >= self.since_ms && concerns(&entry, &self.account);
        is_visible.then(|| self.hide_caller(&entry))
    }

    /// Gives a key that is not shared with the caller the ARN that a missing key would have.
    fn hide_owner(&self, mut entry: Entry) -> Entry {
        if let Some(position) = entry.parameters.iter().position(|pair| pair.name == UNSHARED_KEY) {
            let arn = entry.parameters.remove(position).value;
            let owner = key_account(&arn).unwrap_or_default();
            let assumed =
                arn.replace(&format!(":{owner}:key/"), &format!(":{}:key/", self.account));
            replace_resource(&mut entry, &arn, &assumed);
        }
        entry
    }

    /// Removes the policies of other accounts' keys from the entry of an own caller.
    fn hide_other_keys(&self, mut entry: Entry) -> Entry {
        let is_foreign = |check: &&mut AccessCheck| {
            key_account(&check.resource).is_some_and(|account| account != self.account)
        };
        let mut has_foreign_check = false;
        for check in entry.checks.iter_mut().filter(is_foreign) {
            has_foreign_check = true;
            check.values = omitted_values();
            // Without parts, the explanation is that of a key that does not exist.
            if has_parts(&check.explanation) {
                check.explanation = keep_part(&check.explanation, &self.account);
            }
        }
        if has_foreign_check {
            entry.decided_by = keep_reasons(&entry.decided_by, |reason| !is_key_reason(reason));
            if let Some(at) = entry.parameters.iter().position(|pair| pair.name == ALERT) {
                let own = alerts_of_account(&entry, None);
                entry.parameters.splice(at..=at, own);
            }
        }
        entry
    }

    /// Keeps the number of the first account's approvers, but not their names.
    fn hide_approvers(&self, mut entry: Entry) -> Entry {
        let is_own = |name: &str| name.split_once('.').is_some_and(|(start, _)| start == self.name);
        let anonymous = anonymous_name(&self.first_account);
        for signature in entry.approval.iter_mut().flat_map(|approval| &mut approval.signatures) {
            if !is_own(&signature.approver) {
                *signature =
                    ApprovalSignature { approver: anonymous.clone(), ..Default::default() };
            }
        }
        if let Some(pair) = entry.parameters.iter_mut().find(|pair| pair.name == TOKEN_APPROVERS) {
            let names = pair.value.split_terminator(',');
            let names: Vec<_> =
                names.map(|name| if is_own(name) { name } else { anonymous.as_str() }).collect();
            pair.value = names.join(",");
        }
        entry
    }

    /// Builds the entry of a node or of another account's caller from the fields that may be seen,
    /// so that a new field stays hidden.
    fn hide_caller(&self, entry: &Entry) -> Entry {
        let is_own = |resource: &str| key_account(resource) == Some(self.account.as_str());
        let checks: Vec<_> = entry.checks.iter().filter(|it| is_own(&it.resource)).collect();
        let has_other_keys = key_accounts(entry).any(|account| account != self.account);
        let is_success = entry.outcome() == Outcome::Success;
        let is_by_node = entry.principal.starts_with("node/");
        // A caller stays anonymous until both sides have named each other.
        let is_shared = !checks.is_empty()
            && (is_success
                || checks.iter().any(|check| has_parts(&check.explanation))
                || !has_other_keys && entry.decided_by.iter().any(|it| is_key_reason(it)));
        let binds_all = changes_account(entry, ALL_ACCOUNTS);
        let changes_account = changes_account(entry, &self.account);
        let caller_account = caller_account(entry).unwrap_or(&self.first_account);

        let own_principals = format!("principal/{}.", self.name);
        let is_common =
            |name: &str| name.starts_with("issuer/") || name.starts_with(&own_principals);
        let resources = entry
            .resources
            .iter()
            .filter(|it| changes_account || is_own(it) || binds_all && is_common(it));
        let mut shown = Entry {
            time_ms: entry.time_ms,
            principal: anonymous_name(caller_account),
            node: entry.node.clone(),
            region: entry.region.clone(),
            action: entry.action.clone(),
            resources: resources.cloned().collect(),
            outcome: entry.outcome,
            reason: exception_name(&entry.reason).to_owned(),
            checks: checks.iter().map(|check| self.show_own_check(check, is_shared)).collect(),
            ..Entry::default()
        };
        if is_shared || is_by_node {
            shown.principal.clone_from(&entry.principal);
            shown.request_id.clone_from(&entry.request_id);
            shown.retry_of.clone_from(&entry.retry_of);
            shown.source_address.clone_from(&entry.source_address);
            // A reason does not tell to which of several keys it belongs.
            let is_visible = |reason: &str| is_by_node || !has_other_keys && is_key_reason(reason);
            shown.decided_by = keep_reasons(&entry.decided_by, is_visible);
        }
        if is_recovery(entry) {
            let step = Step::of(entry).map(Step::to_parameter);
            shown.parameters.extend(step.map(|(name, value)| Pair { name: name.into(), value }));
        } else if entry.action == AuditAction::RejectChange.name() {
            let is_visible = |pair: &&Pair| rejected::is_visible(entry, &pair.name, &self.account);
            shown.parameters = entry.parameters.iter().filter(is_visible).cloned().collect();
        } else if binds_all {
            let is_common = |pair: &&Pair| {
                pair.name == ACCOUNT || is_common_parameter(&entry.action, &pair.name)
            };
            shown.parameters = entry.parameters.iter().filter(is_common).cloned().collect();
        } else if (is_shared || is_success) && !has_other_keys {
            let of_request = |pair: &&Pair| !CALLER_PARAMETERS.contains(&pair.name.as_str());
            shown.parameters = entry.parameters.iter().filter(of_request).cloned().collect();
            shown.encryption_context.clone_from(&entry.encryption_context);
        }
        if !is_by_node {
            let value = caller_account.to_owned();
            shown.parameters.push(Pair { name: CALLER_ACCOUNT.to_owned(), value });
            shown.parameters.extend(alerts_of_account(entry, Some(&self.account)));
            shown.parameters.sort_by(|a, b| a.name.cmp(&b.name));
        }
        shown
    }

    fn show_own_check(&self, check: &AccessCheck, is_shared: bool) -> AccessCheck {
        AccessCheck {
            action: check.action.clone(),
            resource: check.resource.clone(),
            values: omitted_values(),
            allowed: is_shared && check.allowed,
            explanation: match is_shared {
                true => keep_part(&check.explanation, &self.account),
                false => NOT_SHARED.to_owned(),
            },
        }
    }
}

/// Stands for any principal of `account`. No principal can have this name.
fn anonymous_name(account: &str) -> String {
    format!("account/{account}")
}

/// The condition keys of a check would show what the other side's policies ask for.
fn omitted_values() -> Vec<ConditionValue> {
    vec![ConditionValue { key: VALUES_OMITTED.to_owned(), values: Vec::new() }]
}

fn is_key_reason(reason: &str) -> bool {
    KEY_REASONS.iter().any(|start| reason.starts_with(start))
}

/// The visible reasons, and a single [`OTHER_ACCOUNT`] for all others.
fn keep_reasons(reasons: &[String], is_visible: impl Fn(&str) -> bool) -> Vec<String> {
    let mut kept: Vec<String> = reasons.iter().filter(|it| is_visible(it)).cloned().collect();
    if kept.len() < reasons.len() {
        kept.push(OTHER_ACCOUNT.to_owned());
    }
    kept
}

/// The message after the name may quote the caller's names.
fn exception_name(reason: &str) -> &str {
    reason.split(':').next().filter(|name| name.ends_with("Exception")).unwrap_or_default()
}
