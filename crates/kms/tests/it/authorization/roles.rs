//! SetPrincipalRoles, and the hints that lead to the right `conclave principal` command.

use conclave_kms::Request;
use conclave_proto::v1;
use conclave_store::Outcome;

use crate::common::{CallResult, NOW_MS, Service, encrypt};

fn set_roles(name: &str, roles: &[&str]) -> v1::SetPrincipalRolesRequest {
    let roles = roles.iter().map(|role| (*role).to_owned()).collect();
    v1::SetPrincipalRolesRequest { name: name.to_owned(), roles }
}

fn principal(result: CallResult) -> v1::PrincipalInfo {
    v1::SetPrincipalRolesResponse::try_from(result.reply.unwrap()).unwrap().principal.unwrap()
}

fn list_principals(service: &mut Service) -> Vec<v1::PrincipalInfo> {
    let response = service.call("aud", v1::ListPrincipalsRequest::default()).reply.unwrap();
    v1::ListPrincipalsResponse::try_from(response).unwrap().principals
}

#[test]
fn roles_are_replaced_and_both_sets_are_audited() {
    let mut service = Service::new();
    let key = service.key("");
    service.now_ms += 1000;
    let result = service.call("olga", set_roles("ada", &["auditor", "key-user"]));
    assert_eq!(result.line(), "ok | SetPrincipalRoles Success role:operator");
    assert_eq!(result.entry.resources, ["principal/ada"]);
    let parameters: Vec<_> =
        result.entry.parameters.iter().map(|it| (it.name.as_str(), it.value.as_str())).collect();
    assert_eq!(parameters, [("PreviousRoles", "key-administrator"), ("Roles", "auditor,key-user")]);

    let ada = principal(result);
    assert_eq!(ada.roles, ["auditor", "key-user"]);
    assert_eq!(ada.created_ms, NOW_MS);
    assert!(list_principals(&mut service).contains(&ada));
    assert!(service.call("ada", encrypt(&key, b"x")).reply.is_ok());
    let denied = service.call("ada", v1::CreateKeyRequest::default());
    assert_eq!(denied.line(), "AccessDeniedException | CreateKey Denied default:deny");
}

#[test]
fn own_roles_unknown_principals_and_invalid_roles_are_refused() {
    let mut service = Service::new();
    let before = list_principals(&mut service);
    for roles in [&["auditor"][..], &["operator", "key-user"]] {
        let result = service.call("olga", set_roles("olga", roles));
        assert_eq!(result.line(), "AccessDeniedException | SetPrincipalRoles Denied role:operator");
    }
    let result = service.call("olga", set_roles("nobody", &["auditor"]));
    assert_eq!(result.line(), "NotFoundException | SetPrincipalRoles Refused role:operator");
    let result = service.call("olga", set_roles("ada", &["root"]));
    assert_eq!(result.line(), "NotFoundException | SetPrincipalRoles Refused role:operator");
    let refusal = Request::try_from(set_roles("ada", &["a b"])).unwrap_err();
    assert_eq!(refusal.name(), "ValidationException");
    assert_eq!(list_principals(&mut service), before);
}

/// Covers every combination of demotion and deletion.
#[test]
fn the_last_two_operators_cannot_remove_each_other_concurrently() {
    let removals: [fn(&str) -> Request; 2] = [
        |name| set_roles(name, &["auditor"]).try_into().unwrap(),
        |name| v1::DeletePrincipalRequest { name: name.to_owned() }.try_into().unwrap(),
    ];
    for remove_first in removals {
        for remove_second in removals {
            let mut service = Service::new();
            service.set_principal("oskar", "operator");
            let (olga, oskar) = (service.caller("olga"), service.caller("oskar"));
            let (first, second) = (remove_first("oskar"), remove_second("olga"));
            let stale = service.decide(&oskar, &second);
            assert!(stale.reply.is_ok());
            assert!(service.call_as(&olga, &first).reply.is_ok());
            let outcome = service.store.commit(stale.body, service.now_ms);
            assert!(matches!(outcome, Outcome::Conflict { .. }), "{outcome:?}");
            let refusal = service.call_as(&oskar, &second).reply.unwrap_err();
            assert_eq!(refusal.name(), "AccessDeniedException");
        }
    }
}

#[test]
fn a_retry_gets_the_first_response_and_does_not_undo_a_later_change() {
    let mut service = Service::new();
    service.now_ms += 1000;
    let caller = service.caller("olga");
    let request = set_roles("uma", &["operator"]).try_into().unwrap();
    let first = principal(service.call_as(&caller, &request));
    let later = principal(service.call("olga", set_roles("uma", &["auditor"])));
    assert_eq!(principal(service.call_as(&caller, &request)), first);
    assert!(list_principals(&mut service).contains(&later));
}

#[test]
fn unchanged_roles_cause_no_write() {
    let mut service = Service::new();
    let caller = service.caller("olga");
    let plan = service.decide(&caller, &set_roles("uma", &["key-user"]).try_into().unwrap());
    assert!(plan.reply.is_ok() && plan.body.writes.is_empty());
}

#[test]
fn refusals_name_the_command_that_helps() {
    let mut service = Service::new();
    let existing = v1::CreatePrincipalRequest {
        name: "uma".to_owned(),
        roles: vec!["auditor".to_owned()],
        ..Default::default()
    };
    for (result, hint) in [
        (
            service.call("olga", v1::CreateKeyRequest::default()),
            "ask another operator for a role that allows only kms:CreateKey",
        ),
        (
            service.call("uma", v1::ListPrincipalsRequest::default()),
            "ask an operator for a role that allows only conclave:ListPrincipals",
        ),
        (
            service.call("nobody", encrypt("alias/a", b"x")),
            "`conclave principal create nobody --role ROLE`, with a role that allows kms:Encrypt",
        ),
        (service.call("olga", existing), "`conclave principal set-roles uma --role auditor`"),
    ] {
        let message = result.reply.unwrap_err().message();
        assert!(message.contains(hint), "{message}");
    }
}

#[test]
fn an_explanation_proposes_no_edit_of_a_built_in_policy() {
    let mut service = Service::with_default_settings();
    let key = service.key("");
    let denied = service.call("ada", encrypt(&key, b"x")).entry.checks.remove(0).explanation;
    assert!(denied.contains("add the statement") && !denied.contains("built-in"), "{denied}");
    service.encrypt(&key, b"x");
    let delete = v1::ScheduleKeyDeletionRequest { key_id: key, pending_window_in_days: None };
    let denied = service.call("ada", delete).entry.checks.remove(0).explanation;
    assert!(denied.contains("#DeletionProtection") && !denied.contains("To allow"), "{denied}");
}
