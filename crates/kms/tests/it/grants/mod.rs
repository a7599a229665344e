//! Creating, listing, retiring and revoking grants. Grants are not enforced yet.

mod listing;
mod validation;

use std::collections::BTreeSet;

use crate::common::{self, ACCOUNT, CallResult, Service, created, encrypt, pairs};
use conclave_kms::params::GrantOperation;
use conclave_kms::{AwsEnum, GRANTS_MAX, KeyId, KeySpec, KeyUsage, Refusal, Request};
use conclave_proto::v1;
use conclave_store::{ChildSet, FailedGuard, Kind, Outcome, RecordId, View, Write};

const NO_GRANT: &str = "0123456789abcdef0123456789abcdef";

fn arn(name: &str) -> String {
    format!("arn:aws:iam::{ACCOUNT}:user/{name}")
}

fn names(operations: &[&str]) -> Vec<String> {
    operations.iter().map(|name| (*name).to_owned()).collect()
}

fn create(key: &str, grantee: &str, operations: &[&str]) -> v1::CreateGrantRequest {
    v1::CreateGrantRequest {
        key_id: key.to_owned(),
        grantee_principal: grantee.to_owned(),
        operations: names(operations),
        ..Default::default()
    }
}

fn list(key: &str) -> v1::ListGrantsRequest {
    v1::ListGrantsRequest { key_id: key.to_owned(), ..Default::default() }
}

fn retire(key: &str, grant: &str) -> v1::RetireGrantRequest {
    v1::RetireGrantRequest {
        key_id: key.to_owned(),
        grant_id: grant.to_owned(),
        ..Default::default()
    }
}

fn by_token(token: &str) -> v1::RetireGrantRequest {
    v1::RetireGrantRequest { grant_token: token.to_owned(), ..Default::default() }
}

fn revoke(key: &str, grant: &str) -> v1::RevokeGrantRequest {
    v1::RevokeGrantRequest {
        key_id: key.to_owned(),
        grant_id: grant.to_owned(),
        ..Default::default()
    }
}

fn granted(result: CallResult) -> v1::CreateGrantResponse {
    result.reply.unwrap().try_into().unwrap()
}

trait Grants {
    fn grant(&mut self, request: v1::CreateGrantRequest) -> v1::CreateGrantResponse;

    /// Lists grants as the auditor.
    fn page(&mut self, request: impl TryInto<Request, Error = Refusal>) -> v1::ListGrantsResponse;

    /// Returns "ok" or the refusal, including refusals from parsing.
    fn reply_text(&mut self, who: &str, request: impl TryInto<Request, Error = Refusal>) -> String;
}

impl Grants for Service {
    fn grant(&mut self, request: v1::CreateGrantRequest) -> v1::CreateGrantResponse {
        granted(self.call("ada", request))
    }

    fn page(&mut self, request: impl TryInto<Request, Error = Refusal>) -> v1::ListGrantsResponse {
        self.call("aud", request).reply.unwrap().try_into().unwrap()
    }

    fn reply_text(&mut self, who: &str, request: impl TryInto<Request, Error = Refusal>) -> String {
        let reply = request.try_into().and_then(|request| {
            let caller = self.caller(who);
            self.call_as(&caller, &request).reply
        });
        reply.map_or_else(|no| format!("{}: {}", no.name(), no.message()), |_| "ok".to_owned())
    }
}

#[test]
fn a_grant_is_listed_as_it_was_created() {
    let mut service = Service::new();
    let key = service.key("");
    let mut request = create(&key, "uma", &["Encrypt", "Decrypt", "Encrypt"]);
    request.retiring_principal = arn("ada");
    request.name = "a:name/of_it-1".to_owned();
    request.constraints = Some(v1::GrantConstraints {
        encryption_context_equals: pairs(&[("a", "1")]),
        encryption_context_subset: pairs(&[("b", "2"), ("c", "3")]),
        source_arn: None,
    });
    let result = service.call("ada", request.clone());
    assert_eq!(result.line(), "ok | CreateGrant Success role:key-administrator");
    let parameters: BTreeSet<_> =
        result.entry.parameters.iter().map(|it| (it.name.as_str(), it.value.as_str())).collect();
    for parameter in [("GranteePrincipal", "uma"), ("Operations", "Decrypt,Encrypt")] {
        assert!(parameters.contains(&parameter), "{parameters:?}");
    }
    let output = granted(result);
    let page = service.page(list(&key));
    assert!(!page.truncated && page.next_marker.is_none());
    let shown = v1::GrantListEntry {
        key_id: format!("arn:aws:kms:eu:{ACCOUNT}:key/{key}"),
        grant_id: output.grant_id.clone(),
        name: Some(request.name),
        creation_date_ms: common::NOW_MS,
        grantee_principal: arn("uma"),
        retiring_principal: Some(arn("ada")),
        issuing_account: format!("arn:aws:iam::{ACCOUNT}:root"),
        operations: names(&["Decrypt", "Encrypt"]),
        constraints: request.constraints,
        issuer: arn("ada"),
    };
    assert_eq!(page.grants, [shown]);
    // The grant is a child of the key, with a separate id.
    let record = |kind, id: &[u8]| RecordId::new(kind, id.try_into().unwrap());
    let child_set =
        ChildSet::new(record(Kind::Key, KeyId::parse(&key).unwrap().bytes()), Kind::Grant);
    let id = hex::decode(&output.grant_id).unwrap();
    assert_eq!(service.store.children(&child_set, None, 9), [record(Kind::Grant, &id)]);
    assert_ne!(output.grant_id, key.replace('-', ""));
}

/// Equal named requests and retries return the existing grant. Every unnamed request creates a new
/// grant.
#[test]
fn names_and_retries_make_no_second_grant() {
    let mut service = Service::new();
    let (key, other_key) = (service.key(""), service.key(""));
    let named = |key: &str, name: &str, operations: &[&str]| v1::CreateGrantRequest {
        name: name.to_owned(),
        ..create(key, "uma", operations)
    };
    let first = service.grant(named(&key, "n", &["Encrypt", "Decrypt"]));
    let mut by_arn = named(&key, "n", &["Decrypt", "Encrypt"]);
    by_arn.grantee_principal = arn("uma");
    assert_eq!(service.grant(by_arn), first, "a different spelling");
    service.set_principal("alf", "key-administrator");
    let again = granted(service.call("alf", named(&key, "n", &["Encrypt", "Decrypt"])));
    assert_eq!(again, first, "a different caller");
    let mut all = BTreeSet::from([first.grant_id.clone()]);
    for other in [
        named(&key, "m", &["Encrypt", "Decrypt"]),
        named(&key, "n", &["Encrypt"]),
        named(&other_key, "n", &["Encrypt", "Decrypt"]),
        create(&key, "uma", &["Encrypt", "Decrypt"]),
        create(&key, "uma", &["Encrypt", "Decrypt"]),
    ] {
        assert!(all.insert(service.grant(other).grant_id), "every request creates a new grant");
    }
    let caller = service.caller("ada");
    let request = create(&key, "uma", &["Sign"]).try_into().unwrap();
    let refused = service.call_as(&caller, &request).reply.unwrap_err();
    assert_eq!(service.call_as(&caller, &request).reply.unwrap_err().name(), refused.name());
    let caller = service.caller("ada");
    let request = create(&key, "uma", &["Encrypt"]).try_into().unwrap();
    let output = granted(service.call_as(&caller, &request));
    assert_eq!(granted(service.call_as(&caller, &request)), output);
    assert_eq!(service.page(list(&key)).grants.len(), 6);
    // Revoking the grant frees the name.
    assert!(service.call("ada", revoke(&key, &first.grant_id)).reply.is_ok());
    assert_eq!(service.grant(named(&key, "n", &["Encrypt", "Decrypt"])), first);
}

/// Without the idempotency record, a retry still finds the grant or detects a reused request id.
#[test]
fn a_very_late_retry_makes_no_second_grant() {
    let mut service = Service::new();
    let key = service.key("");
    let caller = service.caller("ada");
    let request: Request = create(&key, "uma", &["Encrypt"]).try_into().unwrap();
    let output = granted(service.call_as(&caller, &request));
    let plan = service.decide(&caller, &request);
    assert!(plan.body.writes.is_empty());
    let again: v1::CreateGrantResponse = plan.reply.unwrap().try_into().unwrap();
    assert_eq!(again, output);
    let other = create(&key, "uma", &["Decrypt"]).try_into().unwrap();
    let refused = service.decide(&caller, &other).reply.unwrap_err();
    assert!(refused.message().contains("was already used for another request"), "{refused}");
}

#[test]
fn who_may_retire_a_grant() {
    let mut service = Service::new();
    service.set_principal("ulf", "key-user");
    let key = service.key("");
    let with = |retiring: &str, operations: &[&str]| v1::CreateGrantRequest {
        retiring_principal: retiring.to_owned(),
        ..create(&key, "uma", operations)
    };
    let cases: [(&str, &str, &[&str], bool); 8] = [
        ("uma", "", &["Encrypt"], false),
        ("uma", "", &["Encrypt", "RetireGrant"], true),
        ("uma", "uma", &["Encrypt"], true),
        ("uma", "ulf", &["Encrypt"], false),
        ("ulf", "ulf", &["Encrypt"], true),
        ("ulf", "", &["RetireGrant"], false),
        ("ada", "", &["Encrypt"], true),
        // The retiring principal needs no role for the action.
        ("aud", "aud", &["Encrypt"], true),
    ];
    for (caller, retiring, operations, may) in cases {
        let output = service.grant(with(retiring, operations));
        let result = service.call(caller, by_token(&output.grant_token));
        match may {
            true => assert!(result.reply.is_ok(), "{caller} {retiring}"),
            false => {
                let refused = result.reply.unwrap_err();
                assert_eq!(refused.name(), "AccessDeniedException", "{caller} {retiring}");
                assert!(refused.message().contains("kms:RetireGrant on resource: arn:aws:kms:eu:"));
                assert_eq!(result.entry.outcome, conclave_proto::audit::Outcome::Denied as i32);
                assert_eq!(result.entry.decided_by, ["default:deny"]);
            }
        }
        let by_id = v1::ListGrantsRequest { grant_id: output.grant_id.clone(), ..list(&key) };
        assert_eq!(service.page(by_id).grants.is_empty(), may, "{caller} {retiring}");
    }
}

#[test]
fn retiring_and_revoking_name_one_grant() {
    let mut service = Service::new();
    let (key, other) = (service.key(""), service.key(""));
    let output = service.grant(create(&key, "uma", &["Encrypt"]));
    let id = output.grant_id.as_str();
    let both =
        v1::RetireGrantRequest { grant_token: output.grant_token.clone(), ..retire(&key, id) };
    let gone = "NotFoundException: Grant '";
    let tried = v1::RetireGrantRequest { dry_run: true, ..retire(&key, id) };
    for (request, expected) in [
        (both, "ValidationException: Please specify either a grant token"),
        (by_token(""), "ValidationException: Please specify either a grant token"),
        (retire(&key, ""), "ValidationException: 1 validation error"),
        (retire("", id), "ValidationException: 1 validation error"),
        (by_token("AQ=="), "InvalidGrantTokenException: "),
        (by_token("no token"), "InvalidGrantTokenException: "),
        (by_token(&output.grant_token[4..]), "InvalidGrantTokenException: "),
        (retire(&key, "0123"), "InvalidGrantIdException: Invalid grant id '0123'"),
        (retire(&key, NO_GRANT), gone),
        (retire(&key, &id.repeat(2)), gone),
        (retire(&other, id), gone),
        (tried, "DryRunOperationException: "),
    ] {
        let result = service.reply_text("ada", request);
        assert!(result.starts_with(expected), "{result}\n{expected}");
    }
    for (request, expected) in [
        (revoke(&key, "0123"), "InvalidGrantIdException: Invalid grant id '0123'"),
        (revoke(&key, NO_GRANT), gone),
        (revoke(&key, &id.repeat(2)), gone),
        (revoke(&other, id), gone),
        (
            v1::RevokeGrantRequest { dry_run: true, ..revoke(&key, id) },
            "DryRunOperationException: ",
        ),
    ] {
        let result = service.reply_text("ada", request);
        assert!(result.starts_with(expected), "{result}\n{expected}");
    }
    assert_eq!(service.reply_text("ada", retire(&key, id)), "ok");
    for request in [retire(&key, id), by_token(&output.grant_token)] {
        assert!(service.reply_text("ada", request).starts_with(gone));
    }
    let output = service.grant(create(&key, "uma", &["Encrypt"]));
    assert!(service.call("uma", revoke(&key, &output.grant_id)).reply.is_err());
    assert!(service.call("ada", revoke(&key, &output.grant_id)).reply.is_ok());
    assert!(service.page(list(&key)).grants.is_empty());
}

#[test]
fn the_state_of_the_key_matters_only_to_new_grants() {
    let mut service = Service::new();
    let key = service.key("");
    let grants: Vec<_> = (0..4)
        .map(|_| service.grant(create(&key, "uma", &["Encrypt", "RetireGrant"])).grant_id)
        .collect();
    assert!(service.call("ada", v1::DisableKeyRequest { key_id: key.clone() }).reply.is_ok());
    let result = service.reply_text("ada", create(&key, "uma", &["Encrypt"]));
    assert!(result.starts_with("DisabledException: "), "{result}");
    assert_eq!(service.reply_text("uma", retire(&key, &grants[0])), "ok");
    assert_eq!(service.reply_text("ada", revoke(&key, &grants[1])), "ok");
    let deletion =
        v1::ScheduleKeyDeletionRequest { key_id: key.clone(), pending_window_in_days: Some(7) };
    assert!(service.call("ada", deletion).reply.is_ok());
    let result = service.reply_text("ada", create(&key, "uma", &["Encrypt"]));
    assert!(result.starts_with("KMSInvalidStateException: "), "{result}");
    assert_eq!(service.page(list(&key)).grants.len(), 2);
    assert_eq!(service.reply_text("uma", retire(&key, &grants[2])), "ok");
    assert_eq!(service.reply_text("ada", revoke(&key, &grants[3])), "ok");
}

/// The store counts at apply time. Of two grants for the last place, the second conflicts and is
/// then refused.
#[test]
fn the_grant_quota_holds() {
    let mut service = Service::new();
    let key = service.key("");
    let parent = RecordId::new(Kind::Key, *KeyId::parse(&key).unwrap().bytes());
    let child_set = ChildSet::new(parent, Kind::Grant);
    let filled = 1..u64::from(GRANTS_MAX);
    let put = |n| Write::put(RecordId::numbered(Kind::Grant, n), b"x".to_vec()).under(parent);
    for chunk in filled.map(put).collect::<Vec<_>>().chunks(50) {
        service.store.write(chunk.to_vec());
    }
    let request: Request = create(&key, "uma", &["Encrypt"]).try_into().unwrap();
    let decide = |service: &mut Service| {
        let caller = service.caller("ada");
        service.decide(&caller, &request)
    };
    let (one, other) = (decide(&mut service), decide(&mut service));
    assert!(one.reply.is_ok() && other.reply.is_ok());
    assert!(matches!(service.store.commit(one.body, service.now_ms), Outcome::Committed(_)));
    let outcome = service.store.commit(other.body, service.now_ms);
    assert!(
        matches!(outcome, Outcome::Conflict { on, .. } if on == Some(FailedGuard::CountBelow(child_set))),
        "{outcome:?}"
    );
    let refused = decide(&mut service);
    assert_eq!(refused.reply.unwrap_err().name(), "LimitExceededException");
    // The refusal guards the child set, so a deletion forces a new decision.
    service.store.write(vec![Write::delete(RecordId::numbered(Kind::Grant, 1))]);
    let outcome = service.store.commit(refused.body, service.now_ms);
    assert!(matches!(outcome, Outcome::Conflict { .. }), "{outcome:?}");
    assert!(decide(&mut service).reply.is_ok());
}

/// A concurrent revocation and retirement conflict.
#[test]
fn a_grant_ends_once() {
    let mut service = Service::new();
    let key = service.key("");
    let output = service.grant(create(&key, "uma", &["Encrypt"]));
    let mut plan = |request: Request| {
        let caller = service.caller("ada");
        service.decide(&caller, &request)
    };
    let one = plan(revoke(&key, &output.grant_id).try_into().unwrap());
    let other = plan(retire(&key, &output.grant_id).try_into().unwrap());
    assert!(one.reply.is_ok() && other.reply.is_ok());
    assert!(matches!(service.store.commit(one.body, service.now_ms), Outcome::Committed(_)));
    assert!(matches!(service.store.commit(other.body, service.now_ms), Outcome::Conflict { .. }));
}

/// Grant tokens are only validated: a grant works without its token, and a token gives no rights.
#[test]
fn a_grant_token_changes_no_decision() {
    let mut service = Service::new();
    service.set_principal("op", "operator");
    let key = service.key("");
    let output = service.grant(create(&key, "op", &["Encrypt"]));
    let with =
        |token: &str| v1::EncryptRequest { grant_tokens: names(&[token]), ..encrypt(&key, b"x") };
    assert_eq!(service.reply_text("op", encrypt(&key, b"x")), "ok");
    let result = service.reply_text("aud", with(&output.grant_token));
    assert!(result.starts_with("AccessDeniedException: "), "{result}");
    assert_eq!(service.reply_text("uma", with(&output.grant_token)), "ok");
    assert!(service.reply_text("uma", with("t")).starts_with("InvalidGrantTokenException: "));
}
