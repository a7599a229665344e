//! Every action, sent by a principal of a further account whose role allows `*`.

use std::collections::BTreeSet;

use conclave_kms::{Action, Request};

use super::*;
use crate::common::created;
use crate::every_request::every_request;

/// The actions of Conclave itself that concern only the caller's account. All others administer the
/// domain, so a new action is expected to be denied until it is listed here.
const OF_ACCOUNT: &str = "\
    CreatePrincipal SetPrincipalRoles SetPrincipalTags DeletePrincipal ListPrincipals \
    GetCallerIdentity CreateAccessKey DeleteAccessKey CreateRole UpdateRole DeleteRole ListRoles \
    RequestRole EndRole EnrollMfa VerifyMfa ResetMfa AddTrust RemoveTrust RequestTrustPlan \
    AssumeRoleWithWebIdentity ListApprovals Approve DeleteApproval ListCertificates \
    RevokeCertificate RenewCertificate CreateEnrolmentToken EnrolClient ListAudit SetPrincipalMark \
    SuspendPrincipal ResumePrincipal";
/// The settings of the domain that an account must read for its own work.
const READ_BY_ALL: &str = "GetAccessSettings ListIssuers GetIssuingCa";
/// The actions that may cross accounts, besides the cryptographic operations.
const SHARED: &str =
    "DescribeKey GetPublicKey GetKeyRotationStatus CreateGrant ListGrants RetireGrant RevokeGrant";

fn lists(names: &str, action: Action) -> bool {
    names.split(' ').any(|name| name == action.name())
}

/// Whether the request is denied, and changes nothing.
fn is_denied(service: &mut Service, principal: &str, request: &Request) -> bool {
    let caller = service.caller(principal);
    let plan = service.decide(&caller, request);
    plan.reply.is_err_and(|refusal| refusal.name() == "AccessDeniedException")
        && plan.body.writes.is_empty()
        && plan.body.uses.is_empty()
}

#[test]
fn a_further_account_is_denied_every_action_of_the_domain() {
    let mut service = three_teams();
    let key = created(service.call("pay.ada", v1::CreateKeyRequest::default())).key_id;
    let requests = every_request(&key, &key, b"no ciphertext");
    for &action in Action::ALL {
        let Some(request) = requests.iter().find(|request| request.action() == action) else {
            // Only a node can send such an action.
            assert!(action.roles().is_empty(), "{action:?} has no request");
            continue;
        };
        let is_of_domain = action.policy_name().starts_with("conclave:")
            && !lists(OF_ACCOUNT, action)
            && !lists(READ_BY_ALL, action);
        // This request names a principal of the first account.
        let is_of_domain = is_of_domain || action == Action::RevokeCertificate;
        for principal in ["pay.max", "pay.olga"] {
            let caller = service.caller(principal);
            let reply = service.decide(&caller, request).reply;
            let names_scope =
                reply.is_err_and(|it| it.message().contains("only the first account"));
            assert_eq!(names_scope, is_of_domain, "{principal} {action:?}");
            assert!(!is_of_domain || is_denied(&mut service, principal, request), "{action:?}");
        }
        // The same role suffices in the first account, so the account is the cause.
        let caller = service.caller("max");
        let reply = service.decide(&caller, request).reply;
        assert!(!reply.is_err_and(|it| it.message().contains("only the first account")));
    }
}

#[test]
fn no_action_reaches_a_foreign_key_unless_both_sides_name_each_other_and_it_is_shared() {
    for owner in [FIRST, SHOP] {
        let mut service = three_teams();
        let named = allow_resource(&owner.kms_arn("*"));
        service.must("pay.olga", create_role("partner", &[allow_resource("*"), named]));
        service.must("pay.olga", create_principal("pay.pat".to_owned(), "partner"));
        for (in_key_policy, caller, is_mutual) in [
            ("*".to_owned(), "pay.max", false),
            ("*".to_owned(), "pay.pat", false),
            (PAY.iam_arn("root"), "pay.max", false),
            (PAY.iam_arn("user/pay.max"), "pay.max", false),
            (PAY.iam_arn("root"), "pay.pat", true),
        ] {
            let statements = [owner.iam_arn("root"), in_key_policy].map(|it| allow_principal(&it));
            let request =
                v1::CreateKeyRequest { policy: policy(&statements), ..Default::default() };
            let arn = created(service.call(&owner.name("max"), request)).arn;
            let sealed: v1::EncryptResponse =
                service.call(&owner.name("max"), crate::common::encrypt(&arn, b"x")).response();
            let mut walked = BTreeSet::new();
            let mut wrong = Vec::new();
            for request in every_request(&arn, &arn, &sealed.ciphertext_blob) {
                let action = request.action();
                let by_owner = service.caller(&owner.name("max"));
                let audit = service.decide(&by_owner, &request).body.audit;
                if !service.keyring.decrypt_entry(&audit).unwrap().entry.resources.contains(&arn) {
                    continue;
                }
                walked.insert(action.name());
                let is_use = conclave_audit::action::Class::of(action.name()).is_key_use();
                // Stored keys stay in their account.
                let is_use = is_use && action != Action::GetStoredKey;
                let is_allowed = is_mutual && (is_use || lists(SHARED, action));
                if action == Action::ListAliases {
                    // The key only filters the caller's own aliases.
                    let by_caller = service.caller(caller);
                    let refusal = service.decide(&by_caller, &request).reply.unwrap_err();
                    assert_eq!(refusal.name(), "NotFoundException");
                    continue;
                }
                let is_denied = is_denied(&mut service, caller, &request);
                wrong.extend((is_denied == is_allowed).then_some(action));
            }
            assert!(wrong.is_empty(), "{caller} {wrong:?} {statements:?}");
            assert!(walked.len() >= 40, "{walked:?}");
        }
    }
}
