//! The entry `RejectChange`, which keeps the evidence of a change that a restore has rejected.
//!
//! The entry of the change itself is in the abandoned history. The recovered node writes the new
//! entry in its own name, so that no answer over the log counts the change as made.

use conclave_proto::audit::Entry;

use crate::action::Class;
use crate::parameters::{ACCOUNT, CALLER_ACCOUNT, parameter};

const ACTION: &str = "RejectedAction";
const TIME_MS: &str = "RejectedTimeMs";
const PRINCIPAL: &str = "RejectedPrincipal";
const REQUEST_ID: &str = "RejectedRequestId";
/// The further account of the principal.
const PRINCIPAL_ACCOUNT: &str = "RejectedCallerAccount";

/// The part of a rejected change's entry that the new log keeps. `None` for a node's upkeep, and for a
/// use that has only noted its time.
pub fn select_evidence(entry: &Entry) -> Option<Entry> {
    let is_upkeep = match Class::of(&entry.action) {
        Class::Reads | Class::UsesKey | Class::Decrypts | Class::Authenticates => true,
        Class::Routine | Class::Operates | Class::CopiesKeys => {
            entry.principal.starts_with("node/")
        }
        _ => false,
    };
    let accounts =
        entry.parameters.iter().filter(|it| [ACCOUNT, CALLER_ACCOUNT].contains(&&*it.name));
    (!is_upkeep).then(|| Entry {
        time_ms: entry.time_ms,
        principal: entry.principal.clone(),
        request_id: entry.request_id.clone(),
        action: entry.action.clone(),
        resources: entry.resources.clone(),
        outcome: entry.outcome,
        parameters: accounts.cloned().collect(),
        ..Entry::default()
    })
}

/// The parameters of the `RejectChange` for `evidence`. With its resources, they show the entry to the
/// accounts that have seen the change.
pub fn describe_rejection(evidence: &Entry) -> Vec<(&'static str, String)> {
    let caller = parameter(evidence, CALLER_ACCOUNT);
    let parameters = [
        (ACTION, Some(evidence.action.clone())),
        (TIME_MS, Some(evidence.time_ms.to_string())),
        (PRINCIPAL, Some(evidence.principal.clone())),
        (REQUEST_ID, Some(evidence.request_id.clone())),
        (PRINCIPAL_ACCOUNT, caller.map(str::to_owned)),
        (ACCOUNT, caller.or(parameter(evidence, ACCOUNT)).map(str::to_owned)),
    ];
    parameters.into_iter().filter_map(|(name, value)| Some((name, value?))).collect()
}

/// The rejected action and its caller, in a few words. `None` for other entries.
pub fn summarize(entry: &Entry) -> Option<String> {
    let action = parameter(entry, ACTION)?;
    Some(parameter(entry, PRINCIPAL).map_or(action.to_owned(), |by| format!("{action} by {by}")))
}

/// Whether the auditors of the further `account` see the parameter `name` of a `RejectChange`. The
/// caller of another account stays anonymous.
pub(crate) fn is_visible(entry: &Entry, name: &str, account: &str) -> bool {
    [ACTION, TIME_MS].contains(&name) || parameter(entry, PRINCIPAL_ACCOUNT) == Some(account)
}

#[cfg(test)]
mod tests {
    use conclave_proto::audit::{Outcome, Pair};

    use super::*;
    use crate::accounts::AccountView;

    const OWN: &str = "222222222222";
    const OWNER: &str = "333333333333";

    #[test]
    fn a_rejection_reaches_the_accounts_of_the_caller_and_the_key_and_names_only_an_own_caller() {
        let pair = |(name, value): (&str, String)| Pair { name: name.to_owned(), value };
        let change = Entry {
            principal: "pay.kim".to_owned(),
            action: "CreateGrant".to_owned(),
            resources: vec![format!("arn:aws:kms:eu:{OWNER}:key/1")],
            parameters: vec![pair((CALLER_ACCOUNT, OWN.to_owned()))],
            outcome: Outcome::Success.into(),
            ..Entry::default()
        };
        let evidence = select_evidence(&change).unwrap();
        crate::entry::check_entry(&evidence).unwrap();
        let rejection = Entry {
            principal: "node/n1".to_owned(),
            action: "RejectChange".to_owned(),
            parameters: describe_rejection(&evidence).into_iter().map(pair).collect(),
            ..evidence
        };
        let show = |account: &str| {
            let (account, first_account) = (account.to_owned(), "0".repeat(12));
            let view = AccountView { account, name: "team".to_owned(), first_account, since_ms: 0 };
            let shown = view.show(rejection.clone())?;
            assert_eq!(parameter(&shown, ACTION), Some("CreateGrant"));
            Some(shown.parameters.iter().any(|pair| pair.value == "pay.kim"))
        };
        assert_eq!([OWN, OWNER, "444444444444"].map(show), [Some(true), Some(false), None]);
    }

    #[test]
    fn of_a_nodes_changes_only_those_of_keys_and_rights_are_evidence() {
        let of_node = |action: &str| Entry {
            principal: "node/n1".to_owned(),
            action: action.to_owned(),
            ..Entry::default()
        };
        let kept = ["SaveKeys", "DescribeKey", "DestroyKey"]
            .map(|it| select_evidence(&of_node(it)).is_some());
        assert_eq!(kept, [false, false, true]);
    }
}
