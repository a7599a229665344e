//! The filter of a listing.

use conclave_proto::audit::{Entry, Outcome};
use conclave_proto::v1::ListAuditRequest;

use crate::error::{RequestError, invalid};

/// The validated parameters of a listing.
pub(crate) struct Filter {
    pub(crate) first: u64,
    pub(crate) limit: u64,
    principal: String,
    action: String,
    resource: String,
    request_id: String,
    outcome: Option<Outcome>,
    since_ms: u64,
    until_ms: u64,
    pub(crate) newest_first: bool,
    emergency: bool,
}

/// Longest filter value, bytes.
const FILTER_LEN_MAX: usize = 2_048;

impl Filter {
    pub(crate) fn parse(request: &ListAuditRequest) -> Result<Self, RequestError> {
        let texts = [&request.principal, &request.action, &request.resource, &request.request_id];
        if texts.iter().any(|text| text.len() > FILTER_LEN_MAX) {
            return Err(invalid("a filter has at most 2048 bytes"));
        }
        let outcome = match request.outcome.as_str() {
            "" => None,
            "success" => Some(Outcome::Success),
            "denied" => Some(Outcome::Denied),
            "refused" => Some(Outcome::Refused),
            _ => return Err(invalid("outcome is success, denied or refused")),
        };
        Ok(Self {
            first: request.first,
            limit: if request.limit == 0 { u64::MAX } else { request.limit },
            principal: request.principal.clone(),
            action: request.action.clone(),
            resource: request.resource.clone(),
            request_id: request.request_id.clone(),
            outcome,
            since_ms: request.since_ms,
            until_ms: if request.until_ms == 0 { u64::MAX } else { request.until_ms },
            newest_first: request.newest_first,
            emergency: request.emergency,
        })
    }

    pub(crate) fn parameters(&self) -> Vec<(String, String)> {
        [
            ("principal", &self.principal),
            ("action", &self.action),
            ("resource", &self.resource),
            ("requestId", &self.request_id),
        ]
        .into_iter()
        .filter(|(_, value)| !value.is_empty())
        .map(|(name, value)| (name.to_owned(), value.clone()))
        .collect()
    }

    pub(crate) fn matches(&self, time_ms: u64, entry: &Entry) -> bool {
        let is = |wanted: &str, found: &str| wanted.is_empty() || wanted == found;
        let is_emergency = !entry.temporary_roles.is_empty() || entry.action == "RequestRole";
        // The checks have the key behind an alias, also for a denial. A key id stands for its ARN.
        let checked = entry.checks.iter().map(|check| &check.resource);
        let is_wanted = |found: &String| {
            found
                .strip_suffix(&self.resource)
                .is_some_and(|rest| rest.is_empty() || rest.ends_with(":key/"))
        };
        is(&self.principal, &entry.principal)
            && is(&self.action, &entry.action)
            && is(&self.request_id, &entry.request_id)
            && (self.resource.is_empty() || entry.resources.iter().chain(checked).any(is_wanted))
            && self.outcome.is_none_or(|outcome| outcome == entry.outcome())
            && (!self.emergency || is_emergency)
            && (self.since_ms..=self.until_ms).contains(&time_ms)
    }
}

/// For the fuzzer.
pub(crate) fn is_valid_audit_filter(request: &ListAuditRequest) -> bool {
    Filter::parse(request).is_ok()
}

#[cfg(test)]
mod tests {
    use conclave_proto::audit::Pair;

    use super::*;

    #[test]
    fn the_emergency_filter_finds_temporary_roles_and_their_requests() {
        let filter =
            Filter::parse(&ListAuditRequest { emergency: true, ..Default::default() }).unwrap();
        let found = [("Decrypt", 0), ("Decrypt", 1), ("RequestRole", 0)].map(|(action, roles)| {
            let temporary_roles = vec![Pair::default(); roles];
            filter.matches(0, &Entry { action: action.into(), temporary_roles, ..Entry::default() })
        });
        assert_eq!(found, [false, true, true]);
    }
}
