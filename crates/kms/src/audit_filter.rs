//! The filter of a listing of the audit log, on a node and in the archive.
//!
//! An empty listing reads as "this never happened". So the filter accepts a name in the spellings
//! of policies, events and error messages, and refuses a value that cannot match.

use std::sync::Arc;

use conclave_audit::action::ActionName;
use conclave_audit::index::{MORE_RESOURCES_MAX, Query, ResourceName};
use conclave_audit::subject::split_subject_name;
use conclave_proto::audit::Outcome;
use conclave_proto::v1::ListAuditRequest;

use crate::KeyId;

/// Longest filter value, bytes.
const FILTER_LEN_MAX: usize = 2_048;
/// The bytes of all further resources, which the audit entry of the listing must hold.
const MORE_RESOURCES_LEN_MAX: usize = 32 << 10;

/// The validated parameters of a listing.
pub struct Filter {
    /// The index at which the search begins.
    pub first: u64,
    /// The maximum number of entries.
    pub limit: u64,
    /// Whether the search goes backwards.
    pub newest_first: bool,
    /// Whether the caller understands progress reports.
    pub wants_progress: bool,
    /// Whether the node searches its archive too, for a further account.
    pub wants_archive: bool,
    /// The conditions.
    pub query: Arc<Query>,
    /// The texts are as the caller wrote them.
    request: ListAuditRequest,
}

/// The reason why no entry can match a filter.
#[derive(Debug, thiserror::Error)]
#[error("{0}")]
pub struct InvalidFilter(pub String);

impl Filter {
    /// Checks the limits, and expands each name to its spellings in the log.
    pub fn parse(request: &ListAuditRequest) -> Result<Self, InvalidFilter> {
        let texts = [&request.principal, &request.action, &request.resource, &request.request_id];
        let more = &request.more_resources;
        if texts.into_iter().chain(more).any(|text| text.len() > FILTER_LEN_MAX) {
            return Err(invalid("a filter has at most 2048 bytes"));
        }
        if more.len() > MORE_RESOURCES_MAX || more.concat().len() > MORE_RESOURCES_LEN_MAX {
            return Err(invalid("more_resources has at most 64 names, with 32 KiB in all"));
        }
        if request.archived && !request.progress {
            return Err(invalid("archived needs progress, whose reports name the unread entries"));
        }
        let outcome = match request.outcome.to_ascii_lowercase().as_str() {
            "" => None,
            "success" => Some(Outcome::Success),
            "denied" => Some(Outcome::Denied),
            "refused" => Some(Outcome::Refused),
            _ => return Err(invalid("outcome is success, denied or refused")),
        };
        let until_ms = if request.until_ms == 0 { u64::MAX } else { request.until_ms };
        if request.since_ms > until_ms {
            return Err(invalid("since_ms is after until_ms, so no entry can match"));
        }
        let query = Query {
            period_ms: request.since_ms..=until_ms,
            request_id: Some(request.request_id.clone()).filter(|id| !id.is_empty()),
            caller: given(&request.principal).map(parse_principal).transpose()?,
            action: given(&request.action).map(parse_action).transpose()?,
            resources: resources(request).filter_map(|it| given(it)).flat_map(spellings).collect(),
            outcome,
            emergency: request.emergency,
            alerts: request.alerts,
            further_account: None,
        };
        Ok(Self {
            first: request.first,
            limit: if request.limit == 0 { u64::MAX } else { request.limit },
            newest_first: request.newest_first,
            wants_progress: request.progress,
            wants_archive: request.archived,
            query: Arc::new(query),
            request: request.clone(),
        })
    }

    /// Whether the filter names an alias or a role that several accounts can have.
    pub fn depends_on_account(&self) -> bool {
        let mut names = self.query.resources.iter();
        names.any(|name| matches!(name, ResourceName::Exact(it) if it.starts_with("alias/") || it.starts_with("role/")))
    }

    /// Adapts the filter to a domain with several accounts. `further_account` is the reader's,
    /// unless it is the first. An alias or a role without an ARN then means the reader's account.
    pub fn read_in(&mut self, first_account: &str, further_account: Option<&str>) {
        let own = further_account.unwrap_or(first_account);
        let mut names = Vec::new();
        for text in resources(&self.request).filter_map(|it| given(it)) {
            let account = split_iam_arn(text).map_or(own, |(account, _)| account);
            names.extend(spellings(text).into_iter().map(|name| match name {
                ResourceName::ArnEnd(end) if end.starts_with("alias/") => {
                    ResourceName::ArnEnd(format!("{own}:{end}"))
                }
                ResourceName::Exact(name) if name.starts_with("role/") => {
                    let further_account = (account != first_account).then(|| account.to_owned());
                    ResourceName::OfCallers { name, further_account }
                }
                name => name,
            }));
        }
        let query = Arc::make_mut(&mut self.query);
        query.resources = names;
        query.further_account = further_account.map(str::to_owned);
    }

    /// Refuses the ARN of a user or a role outside `account`, the domain's only account.
    pub fn check_account(&self, account: &str) -> Result<(), InvalidFilter> {
        let texts = [&self.request.principal].into_iter().chain(resources(&self.request));
        match texts.filter_map(|it| split_iam_arn(it.trim())).find(|it| it.0 != account) {
            Some((other, _)) => Err(invalid(format!(
                "the filter names the account {other:?}, and this domain has the account {account}"
            ))),
            None => Ok(()),
        }
    }

    /// The parameters in the audit entry of the listing.
    pub fn parameters(&self) -> Vec<(String, String)> {
        [
            ("principal", &self.request.principal),
            ("action", &self.request.action),
            ("resource", &self.request.resource),
            ("moreResources", &self.request.more_resources.join(",")),
            ("requestId", &self.request.request_id),
        ]
        .into_iter()
        .filter(|(_, value)| !value.is_empty())
        .map(|(name, value)| (name.to_owned(), value.clone()))
        .collect()
    }
}

fn resources(request: &ListAuditRequest) -> impl Iterator<Item = &String> {
    [&request.resource].into_iter().chain(&request.more_resources)
}

/// The names under which the log may have a resource.
fn spellings(text: &str) -> Vec<ResourceName> {
    let mut names = vec![text.to_owned()];
    // The log has a key id in lower case.
    let key_id = |id: &str| KeyId::parse(id).map_or_else(|| id.to_owned(), |id| id.to_string());
    names.extend(text.split_once(":key/").map(|(start, id)| format!("{start}:key/{}", key_id(id))));
    names.extend(text.strip_prefix("node/").map(str::to_owned));
    let identity = split_iam_arn(text).map_or(text, |(_, identity)| identity);
    names.extend(name_after("user/", identity).map(|name| format!("principal/{name}")));
    names.extend(name_after("role/", identity).map(|name| format!("role/{name}")));
    let arn_end = match text.split_once('/') {
        None => Some(format!("key/{}", key_id(text))),
        Some(("key", id)) => Some(format!("key/{}", key_id(id))),
        Some(("alias", _)) => Some(text.to_owned()),
        Some(_) => None,
    };
    names.into_iter().map(ResourceName::Exact).chain(arn_end.map(ResourceName::ArnEnd)).collect()
}

/// A value of only spaces is given, and matches nothing.
fn given(text: &str) -> Option<&str> {
    (!text.is_empty()).then(|| text.trim())
}

fn parse_action(text: &str) -> Result<ActionName, InvalidFilter> {
    ActionName::parse(text).ok_or_else(|| {
        invalid(
            "the filter takes a single action without a wildcard, such as Decrypt or kms:Decrypt",
        )
    })
}

fn parse_principal(text: &str) -> Result<String, InvalidFilter> {
    if split_subject_name(text).is_some_and(|(_, it)| !it.is_empty() && !it.ends_with('*')) {
        return Ok(text.to_owned());
    }
    let identity = split_iam_arn(text).map_or(text, |(_, identity)| identity);
    let user = name_after("user/", identity).or_else(|| identity.strip_prefix("principal/"));
    let name = user.unwrap_or(text);
    let own_name = name.strip_prefix("node/").unwrap_or(name);
    if own_name.is_empty() || own_name.contains([':', '/', '*', '?', ',', ' ']) {
        return Err(invalid(
            "the filter takes a single principal: a name, the ARN of a user, an access key id, oidc/ISSUER/SUBJECT, or node/NAME. An entry names its caller, not a role or an account",
        ));
    }
    Ok(name.to_owned())
}

/// The account of an IAM ARN, and the rest, such as `user/alice`.
fn split_iam_arn(text: &str) -> Option<(&str, &str)> {
    text.strip_prefix("arn:aws:iam::")?.split_once(':')
}

/// The name of a user or a role, without the path.
fn name_after<'a>(prefix: &str, identity: &'a str) -> Option<&'a str> {
    identity.strip_prefix(prefix)?.rsplit('/').next()
}

fn invalid(reason: impl Into<String>) -> InvalidFilter {
    InvalidFilter(reason.into())
}

#[cfg(test)]
mod tests {
    use conclave_proto::audit::{Entry, Pair};

    use super::*;

    const ACCOUNT: &str = "111122223333";
    const KEY_ID: &str = "92a95ed3-b7e6-4864-8657-2298c70d414a";

    /// Searches an entry of `alice` with the filter `field`.
    fn finds(field: &str, value: &str) -> Result<bool, String> {
        let mut request = ListAuditRequest::default();
        *match field {
            "principal" => &mut request.principal,
            "action" => &mut request.action,
            "resource" => &mut request.resource,
            "more_resources" => {
                request.resource = "other".to_owned();
                request.more_resources.push_mut(String::new())
            }
            _ => &mut request.outcome,
        } = value.replace("IAM", &format!("arn:aws:iam::{ACCOUNT}"));
        let [key, alias] = [format!("key/{KEY_ID}"), "alias/Pay".to_owned()]
            .map(|name| format!("arn:aws:kms:eu:{ACCOUNT}:{name}"));
        let entry = Entry {
            principal: "alice".into(),
            access_key_id: "AKIAEXAMPLE".into(),
            action: "ReEncrypt".into(),
            resources: vec![key, alias, "principal/bob".into(), "role/pay".into(), "n1".into()],
            outcome: Outcome::Denied.into(),
            ..Entry::default()
        };
        let filter = Filter::parse(&request).map_err(|error| error.0)?;
        filter.check_account(ACCOUNT).map_err(|error| error.0)?;
        Ok(filter.query.matches(0, &entry))
    }

    #[test]
    fn every_usual_spelling_finds_the_entry_and_no_other_name_does() {
        let upper = KEY_ID.to_uppercase();
        let keys = format!("{KEY_ID} {upper} key/{upper} arn:aws:kms:eu:{ACCOUNT}:key/{upper}");
        for (field, found, missed) in [
            (
                "principal",
                "alice Alice IAM:user/alice IAM:user/team/alice user/alice principal/alice AKIAEXAMPLE",
                "alic bob IAM:user/alice/bob node/alice",
            ),
            (
                "action",
                "ReEncrypt reencrypt kms:ReEncrypt KMS:ReEncryptTo kms:ReEncryptFrom re-encrypt",
                "Encrypt kms:Encrypt ReEncryptRecords",
            ),
            ("resource", keys.as_str(), "414a key/414a"),
            (
                "resource",
                "alias/Pay principal/bob IAM:user/bob role/pay IAM:role/team/pay n1 node/n1",
                "alias/pay Pay bob IAM:user/pay IAM:role/bob",
            ),
            ("more_resources", "alias/Pay node/n1", "alias/pay"),
            ("outcome", "denied Denied", "success"),
        ] {
            for (values, expected) in [(found, true), (missed, false)] {
                for value in values.split(' ') {
                    assert_eq!(finds(field, value), Ok(expected), "{field} {value}");
                }
            }
        }
    }

    #[test]
    fn a_value_that_cannot_match_is_refused() {
        for (field, value, cause) in [
            ("principal", "IAM:role/pay", "not a role"),
            ("principal", "IAM:root", "or an account"),
            ("principal", "arn:aws:sts::111122223333:assumed-role/pay/alice", "not a role"),
            ("principal", "alice,bob", "a single principal"),
            ("principal", " ", "a single principal"),
            ("principal", "arn:aws:iam::999999999999:user/alice", "has the account 111122223333"),
            ("resource", "arn:aws:iam::999999999999:user/bob", "has the account 111122223333"),
            ("action", "kms:ReEncrypt*", "without a wildcard"),
            ("action", "Encrypt,Decrypt", "a single action"),
            ("action", "iam:CreateRole", "a single action"),
        ] {
            assert!(finds(field, value).is_err_and(|error| error.contains(cause)), "{value}");
        }
        for more_resources in [vec!["a".to_owned(); 65], vec!["a".repeat(2_048); 17]] {
            let request = ListAuditRequest { more_resources, ..Default::default() };
            assert!(Filter::parse(&request).is_err());
        }
        let backwards = ListAuditRequest { since_ms: 2, until_ms: 1, ..Default::default() };
        assert!(Filter::parse(&backwards).is_err());
    }

    #[test]
    fn the_emergency_filter_finds_temporary_roles_and_their_requests() {
        let filter =
            Filter::parse(&ListAuditRequest { emergency: true, ..Default::default() }).unwrap();
        let found = [("Decrypt", 0), ("Decrypt", 1), ("RequestRole", 0)].map(|(action, roles)| {
            let temporary_roles = vec![Pair::default(); roles];
            filter
                .query
                .matches(0, &Entry { action: action.into(), temporary_roles, ..Entry::default() })
        });
        assert_eq!(found, [false, true, true]);
    }

    #[test]
    fn equal_aliases_and_roles_of_two_accounts_stay_apart() {
        const TEAM: &str = "444455556666";
        let entries = [None, Some(TEAM)].map(|further| {
            let alias = format!("arn:aws:kms:eu:{}:alias/app", further.unwrap_or(ACCOUNT));
            let pair = |id: &str| Pair { name: "CallerAccount".into(), value: id.into() };
            let parameters = Vec::from_iter(further.map(pair));
            Entry { resources: vec![alias, "role/app".into()], parameters, ..Entry::default() }
        });
        for (reader, resource, expected) in [
            (None, "alias/app", [true, false]),
            (None, "role/app", [true, false]),
            (None, "arn:aws:kms:eu:444455556666:alias/app", [false, true]),
            (None, "arn:aws:iam::444455556666:role/app", [false, true]),
            (None, "", [true, true]),
            (Some(TEAM), "alias/app", [false, true]),
            (Some(TEAM), "role/app", [false, true]),
            (Some(TEAM), "arn:aws:iam::111122223333:role/app", [false, false]),
            (Some(TEAM), "", [false, true]),
        ] {
            let request = ListAuditRequest { resource: resource.into(), ..Default::default() };
            let mut filter = Filter::parse(&request).unwrap();
            filter.read_in(ACCOUNT, reader);
            let found = entries.each_ref().map(|entry| filter.query.matches(0, entry));
            assert_eq!(found, expected, "{reader:?} {resource}");
        }
    }
}
