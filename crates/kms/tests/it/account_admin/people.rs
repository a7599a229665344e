//! Principals, roles, access keys and settings, seen from within an account.

use conclave_kms::{ACCOUNT_PRINCIPALS_MAX, ACCOUNT_ROLES_MAX, AccessKeyId, Caller};
use conclave_store::{Kind, RecordId, Write};

use super::*;
use crate::certificates::set_roles;
use crate::common::{encrypt, pairs};

const ALLOW_ALL: &str = r#"{"Statement": {"Effect": "Allow", "Action": "*", "Resource": "*"}}"#;

fn new_role(name: &str) -> v1::CreateRoleRequest {
    v1::CreateRoleRequest { name: name.into(), ..Default::default() }
}

/// The names on each page of two.
fn list_principals(service: &mut Service, viewer: &str) -> Vec<Vec<String>> {
    let mut request = v1::ListPrincipalsRequest { limit: Some(2), ..Default::default() };
    let mut pages = Vec::new();
    loop {
        let page: v1::ListPrincipalsResponse = service.call(viewer, request.clone()).response();
        pages.push(page.principals.into_iter().map(|it| it.name).collect());
        let Some(marker) = page.next_marker else { return pages };
        request.marker = marker;
    }
}

/// Adds records that only count, because no test reads them.
fn fill(service: &mut Service, kind: Kind, count: u32) {
    let team = RecordId::numbered(Kind::Account, TEAM.parse().unwrap());
    let filler = |number: u32| {
        let id = RecordId::new(kind, (u128::from(number) + 1).to_be_bytes());
        Write::put(id, vec![0]).under(team)
    };
    let writes: Vec<_> = (0..count).map(filler).collect();
    for chunk in writes.chunks(64) {
        service.store.write(chunk.to_vec());
    }
}

#[test]
fn a_new_name_has_the_prefix_of_its_account_whether_or_not_it_is_taken() {
    let mut service = with_teams();
    service.must("shop.olga", delete_principal("shop.ivy"));
    for name in ["kim", "uma", "team", "shop.uma", "shop.ivy", "shop.new", "none.new"] {
        let expected = AccountRefusal::LacksPrefix { account: "team".into(), name: name.into() };
        assert_refused(service.call("team.olga", new_principal(name, &[])), expected);
    }
    for name in ["shop.uma", "shop.ivy", "shop.new"] {
        let expected = AccountRefusal::PrefixReserved { account: "shop".into() };
        assert_refused(service.call("olga", new_principal(name, &[])), expected);
    }
    service.must("team.olga", new_principal("team.shop.kim", &[]));
    let identity: v1::GetCallerIdentityResponse =
        service.call("team.shop.kim", v1::GetCallerIdentityRequest {}).response();
    assert_eq!(identity.account, TEAM);
}

#[test]
fn the_principals_and_access_keys_of_another_account_look_unknown_even_to_the_first() {
    let mut service = with_teams();
    for (operator, other) in [("team.olga", "uma"), ("team.olga", "shop.uma"), ("olga", "team.uma")]
    {
        let name = || other.to_owned();
        let requests: [Request; 5] = [
            set_roles(other, &["operator"]).try_into().unwrap(),
            v1::SetPrincipalTagsRequest { name: name(), tags: pairs(&[("a", "b")]) }
                .try_into()
                .unwrap(),
            v1::ResetMfaRequest { name: name() }.try_into().unwrap(),
            v1::EndRoleRequest { principal: name(), role: "auditor".into() }.try_into().unwrap(),
            delete_principal(other).try_into().unwrap(),
        ];
        for request in &requests {
            let caller = service.caller(operator);
            let refusal = service.call_as(&caller, request).reply.unwrap_err();
            assert_eq!(refusal, Refusal::UnknownPrincipal { name: name() }, "{request:?}");
        }

        let create = v1::CreateAccessKeyRequest { nonce: vec![1; 16], for_xks: false };
        let key: v1::CreateAccessKeyResponse = service.call(other, create).response();
        let id = AccessKeyId::parse(&key.access_key_id).unwrap();
        let delete = v1::DeleteAccessKeyRequest { access_key_id: key.access_key_id };
        let refused = service.call(operator, delete.clone());
        assert!(!format!("{:?}", refused.entry).contains(other), "{:?}", refused.entry);
        assert_eq!(refused.reply.unwrap_err(), Refusal::UnknownAccessKey { id });
        service.must(&other.replace("uma", "olga"), delete);
    }
}

#[test]
fn the_pages_of_principals_do_not_depend_on_other_accounts() {
    let mut service = new_service();
    service.add_principal("with.dot", &[]);
    let alone = list_principals(&mut service, "aud");
    add_staffed_account(&mut service, "team", TEAM);
    let of_team = list_principals(&mut service, "team.aud");
    add_staffed_account(&mut service, "shop", SHOP);
    service.must("shop.olga", delete_principal("shop.ivy"));
    assert_eq!(list_principals(&mut service, "aud"), alone);
    assert_eq!(list_principals(&mut service, "team.aud"), of_team);
    let mut names = of_team.concat();
    names.sort();
    assert_eq!(names, ["team.ada", "team.aud", "team.ben", "team.ivy", "team.olga", "team.uma"]);
}

#[test]
fn a_page_of_the_first_account_ends_after_many_foreign_records_and_the_listing_goes_on() {
    let mut service = with_teams();
    let before = list_principals(&mut service, "aud");
    fill(&mut service, Kind::Principal, 20_500);
    let after = list_principals(&mut service, "aud");
    assert_eq!(after, [&[Vec::new()][..], &before].concat());
}

#[test]
fn each_account_has_its_own_roles_under_equal_names() {
    let mut service = with_teams();
    let policies = pairs(&[("all", ALLOW_ALL)]);
    service.must("olga", v1::CreateRoleRequest { policies, ..new_role("app") });
    assert_eq!(outcome(service.call("team.olga", new_principal("team.app", &["app"]))), NOT_FOUND);
    service.must("team.olga", new_role("app"));
    service.must("team.olga", new_principal("team.app", &["app"]));
    assert_eq!(outcome(service.call("team.app", v1::ListKeysRequest::default())), DENIED);

    service.must("team.olga", v1::DeleteRoleRequest { name: "app".into() });
    service.must("shop.olga", new_role("app"));
    for (viewer, expected) in [("aud", &[1][..]), ("team.aud", &[]), ("shop.aud", &[0])] {
        let listed: v1::ListRolesResponse =
            service.call(viewer, v1::ListRolesRequest::default()).response();
        let stored = listed.roles.iter().filter(|role| !role.built_in);
        assert_eq!(
            stored.map(|role| role.policies.len()).collect::<Vec<_>>(),
            expected,
            "{viewer}"
        );
    }
}

#[test]
fn a_further_account_has_limits_that_deletions_free_and_that_do_not_stop_a_repair() {
    let mut service = with_teams();
    fill(&mut service, Kind::Principal, ACCOUNT_PRINCIPALS_MAX - 7);
    let last = ["team.x", "team.y"].map(|name| call_of("team.olga", new_principal(name, &[])));
    assert_exclusive(&mut service, last);
    service.must("team.olga", new_principal("team.x", &[]));
    let full = AccountRefusal::PrincipalLimit { max: ACCOUNT_PRINCIPALS_MAX };
    assert_refused(service.call("team.olga", new_principal("team.y", &[])), full);
    service.must("team.olga", delete_principal("team.x"));
    service.must("team.olga", new_principal("team.y", &[]));
    service.must("olga", add_operator("team", "team.z"));

    fill(&mut service, Kind::Role, ACCOUNT_ROLES_MAX - 1);
    service.must("team.olga", new_role("x"));
    let full = AccountRefusal::RoleLimit { max: ACCOUNT_ROLES_MAX };
    assert_refused(service.call("team.olga", new_role("y")), full);
    service.must("shop.olga", new_role("y"));
    service.must("team.olga", v1::DeleteRoleRequest { name: "x".into() });
    service.must("team.olga", new_role("y"));
}

#[test]
fn the_settings_bind_every_account_and_only_the_first_has_approvers() {
    let mut service = with_teams();
    assert_eq!(outcome(service.call("olga", set_approvers(&["team.aud"]))), NOT_FOUND);
    assert_eq!(outcome(service.call("team.olga", set_approvers(&["team.aud"]))), DENIED);
    service.must("olga", set_approvers(&["ivy"]));

    let [own, of_team] = ["aud", "team.aud"].map(|viewer| {
        let read = service.call(viewer, v1::GetAccessSettingsRequest {});
        read.response::<v1::GetAccessSettingsResponse>().settings.unwrap()
    });
    assert_eq!(own.approvers, ["ivy"]);
    assert_eq!(of_team, v1::AccessSettings { approvers: Vec::new(), ..own });
    assert_eq!(Settings::parse_listed(of_team.clone()).unwrap().info(), &of_team);
    assert!(Settings::parse(of_team).is_err());
}

#[test]
fn a_role_from_the_share_holders_acts_only_within_the_account_of_its_holder() {
    let mut service = with_teams();
    let key = service.key("");
    let caller: Caller = service.caller("team.ivy");
    for role in ["operator", "key-user"] {
        let until_ms = service.now_ms + 60_000;
        let given = Request::role_from_operators(role.into(), "why".into(), until_ms, "1,2".into());
        service.call_as(&caller, &given.unwrap()).reply.unwrap();
    }
    service.must("team.ivy", new_principal("team.new", &[]));
    assert_eq!(outcome(service.call("team.ivy", set_approvers(&["aud"]))), DENIED);
    assert_eq!(outcome(service.call("team.ivy", delete_principal("uma"))), NOT_FOUND);
    assert_eq!(outcome(service.call("team.ivy", encrypt(&key, b"x"))), NOT_FOUND);
}
