//! The keys and the rights that nobody has used in a period.

use std::collections::BTreeSet;

use conclave_audit::subject::{split_subject_name, subject_name};
use conclave_policy::{Principal, without_role_path};
use serde::Serialize;

use crate::access::{Key, Model, is_trusted};
use crate::inventory::Inventory;
use crate::table::Table;
use crate::text::{date, key_id};
use crate::usage::Usage;

/// A candidate for removal.
#[derive(Clone, Debug, PartialEq, Eq, Serialize)]
pub struct UnusedItem {
    /// `key`, `grant`, `role` or `trust`.
    pub kind: &'static str,
    /// The id of the key or the grant, or the name of the role.
    pub name: String,
    /// The holder of the right. Empty for a key.
    pub holder: String,
    /// The evidence and the caveats.
    pub detail: String,
}

/// The numbers of the objects that are younger than the period, and so are not judged.
#[derive(Clone, Copy, Debug, PartialEq, Eq, Serialize)]
pub struct TooYoung {
    keys: usize,
    grants: usize,
    principals: usize,
}

impl TooYoung {
    /// Counts the objects that [`find_unused`] leaves out.
    pub fn count(model: &Model, inventory: &Inventory, since_ms: u64) -> Self {
        let grants = model.keys.values().flat_map(|key| &key.grants);
        let principals = model.principals.values();
        let principals = principals.filter(|it| split_subject_name(&it.name).is_none());
        Self {
            keys: inventory.keys.iter().filter(|it| it.created_ms >= since_ms).count(),
            grants: grants.filter(|it| it.creation_date_ms >= since_ms).count(),
            principals: principals.filter(|it| it.created_ms >= since_ms).count(),
        }
    }

    /// The sum of all kinds.
    pub fn total(self) -> usize {
        self.keys + self.grants + self.principals
    }

    fn note(self) -> Option<String> {
        let Self { keys, grants, principals } = self;
        (self.total() > 0).then(|| {
            format!(
                "Younger than the period, and not judged: keys: {keys}, grants: {grants}, principals: {principals}."
            )
        })
    }
}

/// Leaves out the keys, grants and principals that are younger than the period, and the parents of
/// stored keys. `model` has at least the keys that have grants, or whose policies name roles.
pub fn find_unused(
    model: &Model,
    inventory: &Inventory,
    usage: &Usage,
    since_ms: u64,
) -> Vec<UnusedItem> {
    let account = model.account.further_id();
    let mut items = Vec::new();
    let mut add = |kind, name: &str, holder: &str, detail: String| {
        items.push(UnusedItem { kind, name: name.to_owned(), holder: holder.to_owned(), detail });
    };
    let judged = inventory.keys.iter().filter(|key| key.stored_keys == 0);
    for key in judged.filter(|it| it.last_use_ms.unwrap_or(it.created_ms) < since_ms) {
        let mut facts = key.aliases.clone();
        facts.push(key.state.clone());
        facts.push(
            key.last_use_ms
                .map_or("never used".to_owned(), |ms| format!("last used on {}", date(ms))),
        );
        facts.extend(key.copies.iter().map(|domain| format!("the copy in {domain} may be in use")));
        add("key", key_id(&key.arn), "", facts.join(", "));
    }
    for (arn, key) in &model.keys {
        for grant in key.grants.iter().filter(|grant| grant.creation_date_ms < since_ms) {
            if usage.users_of(account, &format!("grant:{}", grant.grant_id), since_ms).is_empty() {
                let detail = format!("{} on {}", grant.operations.join(", "), key_id(arn));
                let grantee = grant.grantee_principal.as_str();
                let name = grantee.rsplit(':').next().filter(|_| model.owns(grantee));
                add("grant", &grant.grant_id, name.unwrap_or(grantee), detail);
            }
        }
    }
    let needed = find_needed_roles(model, usage, since_ms);
    let is_old = |name, created_ms| created_ms < since_ms && split_subject_name(name).is_none();
    for principal in model.principals.values().filter(|it| is_old(&it.name, it.created_ms)) {
        for name in
            principal.roles.iter().filter(|it| !needed.contains(&((*it).clone(), &*principal.name)))
        {
            let Some(role) = model.role(name) else { continue };
            let statements = role.identity_policies().flat_map(|it| &it.policy.statements);
            let detail = match statements.map(|it| it.effect).filter(|it| it.is_restrictive()).min()
            {
                Some(effect) => {
                    format!("has allowed no request, but its {} may be needed", effect.name())
                }
                None => "has allowed no request".to_owned(),
            };
            add("role", name, &principal.name, detail);
        }
    }
    for (role, trusts) in &model.trusts {
        let users = usage.users_of(account, &format!("trust:{role}"), since_ms);
        for pattern in trusts.iter().map(|trust| subject_name(&trust.issuer, &trust.subject)) {
            if !users.iter().any(|name| is_trusted(&pattern, name)) {
                add("trust", role, &pattern, "no session has made a request".to_owned());
            }
        }
    }
    items
}

impl UnusedItem {
    /// The items for people.
    pub fn to_table(items: &[Self], young: TooYoung) -> Table {
        let rows =
            items.iter().cloned().map(|it| [it.kind.to_owned(), it.name, it.holder, it.detail]);
        Table::new("Unused keys and rights", ["KIND", "NAME", "HOLDER", "DETAIL"], rows).with_notes(young.note().as_slice()).with_notes(&[
            "An unused key may still protect stored data. A role or a trust may be newer than the period.",
            "A key with stored keys is never listed, and their clients may need their roles only when they start.",
        ])
    }
}

/// Whether the key's grants or policy matter to [`find_unused`].
pub(crate) fn gives_rights(key: &Key) -> bool {
    !key.grants.is_empty() || key.policy.principals().any(|it| matches!(it, Principal::Role { .. }))
}

/// Pairs of role and principal. A role also counts if a grant or a key policy names the role, although
/// the audit entry then names only the grant or the statement.
fn find_needed_roles<'a>(
    model: &Model,
    usage: &'a Usage,
    since_ms: u64,
) -> BTreeSet<(String, &'a str)> {
    let account = model.account.further_id();
    let mut needed = BTreeSet::new();
    let mut add = |role: &str, users: Vec<&'a str>| {
        needed.extend(users.into_iter().map(|user| (role.to_owned(), user)))
    };
    for role in model.principals.values().flat_map(|it| &it.roles).collect::<BTreeSet<_>>() {
        add(role, usage.users_of(account, &format!("role:{role}"), since_ms));
    }
    for (arn, key) in &model.keys {
        for named in key.policy.principals() {
            if let Principal::Role { name, account: id } = named
                && id.as_str() == model.domain.account
            {
                add(name, usage.callers_of(arn, since_ms));
            }
        }
        for grant in &key.grants {
            if let Some((_, role)) =
                without_role_path(&grant.grantee_principal).split_once(":role/")
                && model.owns(&grant.grantee_principal)
            {
                add(role, usage.users_of(account, &format!("grant:{}", grant.grant_id), since_ms));
            }
        }
    }
    needed
}
