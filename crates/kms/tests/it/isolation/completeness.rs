//! What an account has made, by the responses that it got. Its listings must show exactly that.

use std::collections::BTreeSet;

use conclave_kms::{Action, Request, Response};
use conclave_proto::audit::Entry;

use super::*;

/// Lines such as `role/r0` and `role/r0 pod:a`.
pub(super) type Inventory = BTreeSet<String>;

/// Follows a successful request.
pub(super) fn update(inventory: &mut Inventory, action: Action, entry: &Entry) {
    let named = |kind: &str| {
        entry.resources.iter().find_map(|it| it.find(kind).map(|at| it[at..].to_owned())).unwrap()
    };
    let parameter = |name| conclave_audit::parameters::parameter(entry, name).unwrap();
    let trust = || format!("{} {}", named("role/"), parameter("Subject"));
    match action {
        Action::CreateKey => inventory.extend([named("key/")]),
        Action::CreateRole => inventory.extend([named("role/")]),
        Action::CreatePrincipal => inventory.extend([named("principal/")]),
        Action::AddTrust => inventory.extend([trust()]),
        Action::DeleteRole => {
            inventory.retain(|line| line.split(' ').next().unwrap() != named("role/"))
        }
        Action::DeletePrincipal => assert!(inventory.remove(&named("principal/"))),
        Action::RemoveTrust => inventory.retain(|line| *line != trust()),
        _ => {}
    }
}

/// Reads the listings in pages of two. A key of `expected` that has a tombstone counts as listed.
pub(super) fn list(
    expected: &Inventory,
    mut send: impl FnMut(Request) -> Option<Response>,
) -> Inventory {
    let mut found = Inventory::new();
    let limit = Some(2);
    for listing in 0..3 {
        let mut next = Some(String::new());
        while let Some(marker) = next {
            let request = match listing {
                0 => v1::ListKeysRequest { limit, marker, ..Default::default() }.try_into(),
                1 => v1::ListPrincipalsRequest { limit, marker, ..Default::default() }.try_into(),
                _ => v1::ListRolesRequest { limit, marker }.try_into(),
            };
            next = match send(request.unwrap()).unwrap() {
                Response::ListKeys(page) => {
                    found.extend(page.keys.iter().map(|it| format!("key/{}", it.key_id)));
                    page.next_marker
                }
                Response::ListPrincipals(page) => {
                    found.extend(page.principals.iter().map(|it| format!("principal/{}", it.name)));
                    page.next_marker
                }
                Response::ListRoles(page) => {
                    for role in &page.roles {
                        found.insert(format!("role/{}", role.name));
                        found.extend(
                            role.trusts
                                .iter()
                                .map(|it| format!("role/{} {}", role.name, it.subject)),
                        );
                    }
                    page.next_marker
                }
                other => panic!("{other:?}"),
            };
        }
    }
    for line in expected - &found {
        let tombstone =
            line.strip_prefix("key/").map(|id| v1::GetKeyTombstoneRequest { key_id: id.into() });
        if tombstone.is_some_and(|request| send(request.try_into().unwrap()).is_some()) {
            found.insert(line);
        }
    }
    found
}
