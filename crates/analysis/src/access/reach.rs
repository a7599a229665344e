//! The past requests that a plan can decide differently, and the searches that find the requests.
//!
//! A decision reads the settings, the caller's principal and roles, and the key. A request for
//! which the plan changes none of these gets the same decision twice, and needs no replay.
//! A limit is the exception, because its count depends on all earlier requests, in their order.

use std::{
    collections::{BTreeMap, BTreeSet},
    sync::Arc,
};

use conclave_audit::subject::session_role;
use conclave_proto::{audit::Entry, v1::ListAuditRequest};

use super::model::{Key, Model};

/// A search takes this many resources.
const KEYS_PER_SEARCH: usize = 64;
/// Each search is audited, and may read the same parts of the log. Beyond this number of searches,
/// a single pass is cheaper.
const SEARCHES_MAX: usize = 32;

/// The changed parts of a [`Model`].
#[derive(Debug, Default, PartialEq)]
pub(super) struct Reach {
    settings: bool,
    /// Whether a changed key, role or principal has a limit or an alert, before or after the change.
    pub(super) has_watches: bool,
    /// ARNs.
    pub(super) keys: BTreeSet<String>,
    /// The changed principals, and the holders of `roles`.
    principals: BTreeSet<String>,
    roles: BTreeSet<String>,
    /// The `roles` that subjects may take. No search finds the sessions of a role.
    trusted_roles: BTreeSet<String>,
}

/// One search of the audit log.
#[derive(Debug, PartialEq)]
pub(super) enum Selection {
    All,
    Keys(Vec<String>),
    Principal(String),
    TemporaryRoles,
}

impl Reach {
    pub(super) fn between(current: &Model, planned: &Model) -> Self {
        let roles = (current.roles.keys().chain(planned.roles.keys())).filter(|name| {
            let [old, new] = [current, planned]
                .map(|model| model.roles.get(*name).map(|it| &it.info().policies));
            old != new
        });
        let roles: BTreeSet<String> = roles.cloned().collect();
        let principals =
            (current.principals.iter().chain(&planned.principals)).filter(|(name, principal)| {
                rights_of(current, name) != rights_of(planned, name)
                    || principal.roles.iter().any(|role| roles.contains(role))
            });
        // A new key has no past requests.
        let keys = (current.keys.iter())
            .filter(|(arn, old)| planned.keys.get(*arn).is_none_or(|new| !decide_alike(old, new)));
        let keys: BTreeSet<String> = keys.map(|(arn, _)| arn.clone()).collect();
        let principals: BTreeSet<String> = principals.map(|(name, _)| name.clone()).collect();
        let has_watches = [current, planned].into_iter().any(|model| {
            let held = principals.iter().filter_map(|name| model.principals.get(name));
            has_watches(model, roles.iter().chain(held.flat_map(|it| &it.roles)), keys.iter())
        });
        Self {
            settings: current.settings.info() != planned.settings.info(),
            has_watches,
            keys,
            principals,
            trusted_roles: current
                .trusts
                .keys()
                .filter(|it| roles.contains(*it))
                .cloned()
                .collect(),
            roles,
        }
    }

    /// Whether the plan can change the decision for `entry`.
    pub(super) fn includes(&self, entry: &Entry) -> bool {
        self.settings
            || self.has_watches
            || self.principals.contains(&entry.principal)
            || entry.temporary_roles.iter().any(|role| self.roles.contains(&role.name))
            || session_role(entry).is_some_and(|role| self.trusted_roles.contains(role))
            || entry.checks.iter().any(|check| self.keys.contains(&check.resource))
    }

    /// Searches that together find every entry that [`Reach::includes`].
    pub(super) fn selections(&self) -> Vec<Selection> {
        let keys: Vec<String> = self.keys.iter().cloned().collect();
        let mut selections: Vec<_> =
            keys.chunks(KEYS_PER_SEARCH).map(|arns| Selection::Keys(arns.to_vec())).collect();
        selections.extend(self.principals.iter().cloned().map(Selection::Principal));
        if !self.roles.is_empty() {
            selections.push(Selection::TemporaryRoles);
        }
        if self.settings
            || self.has_watches
            || !self.trusted_roles.is_empty()
            || selections.len() > SEARCHES_MAX
        {
            vec![Selection::All]
        } else {
            selections
        }
    }
}

impl Selection {
    pub(super) fn request(&self, since_ms: u64) -> ListAuditRequest {
        let mut request = ListAuditRequest { since_ms, ..ListAuditRequest::default() };
        match self {
            Self::All => {}
            Self::Keys(arns) => {
                let mut arns = arns.iter().cloned();
                request.resource = arns.next().unwrap_or_default();
                request.more_resources = arns.collect();
            }
            Self::Principal(name) => request.principal.clone_from(name),
            Self::TemporaryRoles => request.emergency = true,
        }
        request
    }

    /// Whether the search finds `entry` for certain. A node may match further entries.
    pub(super) fn finds(&self, entry: &Entry) -> bool {
        match self {
            Self::All => true,
            Self::Keys(arns) => entry.checks.iter().any(|check| arns.contains(&check.resource)),
            Self::Principal(name) => entry.principal == *name,
            Self::TemporaryRoles => !entry.temporary_roles.is_empty(),
        }
    }
}

/// Whether one of these roles or keys has a limit or an alert.
pub(super) fn has_watches<'a>(
    model: &Model,
    roles: impl Iterator<Item = &'a String>,
    keys: impl Iterator<Item = &'a String>,
) -> bool {
    let owners = roles.filter_map(|it| model.roles.get(it)).flat_map(|it| it.identity_policies());
    let of_keys = keys.filter_map(|arn| model.keys.get(arn)).map(|key| &*key.policy);
    let mut policies = owners.map(|owner| owner.policy).chain(of_keys);
    policies.any(|policy| policy.has_alerts() || policy.use_limits().next().is_some())
}

/// The parts of a principal that a decision reads.
fn rights_of<'a>(
    model: &'a Model,
    principal: &str,
) -> Option<(BTreeSet<&'a String>, &'a BTreeMap<String, String>)> {
    model.principals.get(principal).map(|info| (info.roles.iter().collect(), &info.tags))
}

/// A plan replaces the parsed policy only if the text differs.
fn decide_alike(old: &Key, new: &Key) -> bool {
    Arc::ptr_eq(&old.policy, &new.policy)
        && old.metadata == new.metadata
        && old.grants == new.grants
}

#[cfg(test)]
mod tests {
    use conclave_proto::audit::{AccessCheck, Pair};

    use super::*;

    fn names(prefix: &str, count: usize) -> BTreeSet<String> {
        (0..count).map(|number| format!("{prefix}{number}")).collect()
    }

    #[test]
    fn the_searches_find_every_included_entry() {
        for (keys, principals, roles, searches) in
            [(0, 0, 0, 0), (1, 0, 0, 1), (65, 2, 1, 5), (0, 32, 0, 32), (1, 32, 0, 1)]
        {
            let (keys, principals) = (names("k", keys), names("p", principals));
            let reach = Reach { keys, principals, roles: names("r", roles), ..Reach::default() };
            let selections = reach.selections();
            assert_eq!(selections.len(), searches);
            for number in 0..70 {
                let check = AccessCheck { resource: format!("k{number}"), ..Default::default() };
                let role = Pair { name: format!("r{number}"), ..Pair::default() };
                for (entry, changed) in [
                    (Entry { checks: vec![check], ..Entry::default() }, &reach.keys),
                    (
                        Entry { principal: format!("p{number}"), ..Entry::default() },
                        &reach.principals,
                    ),
                    (Entry { temporary_roles: vec![role], ..Entry::default() }, &reach.roles),
                ] {
                    assert_eq!(reach.includes(&entry), number < changed.len());
                    assert!(
                        number >= changed.len() || selections.iter().any(|it| it.finds(&entry))
                    );
                }
            }
        }
        let settings = Reach { settings: true, ..Reach::default() };
        assert_eq!(settings.selections(), [Selection::All]);
        assert!(settings.includes(&Entry::default()));
    }
}
