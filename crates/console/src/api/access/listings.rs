//! Lists principals, roles, certificates and accounts, a page at a time.

use conclave_analysis::account::account_json;
use conclave_analysis::enrolments::Enrolment;
use conclave_proto::v1::{
    CertificateInfo, ListAccountsRequest, ListCertificatesRequest, ListPrincipalsRequest,
    ListRolesRequest, PrincipalInfo,
};
use serde::Deserialize;
use serde_json::{Value, json};

use crate::api::call::Call;
use crate::web::response::CallResult;

#[derive(Default, Deserialize)]
#[serde(default, deny_unknown_fields)]
pub(in crate::api) struct PageRequest {
    marker: String,
}

pub(in crate::api) async fn principals(
    call: Call,
    PageRequest { marker }: PageRequest,
) -> CallResult {
    let request = ListPrincipalsRequest { limit: None, marker };
    let page = call.client().list_principals(request).await?.value;
    let items = page.principals.iter().map(principal_json);
    Ok(json!({ "items": items.collect::<Value>(), "next": page.next_marker }))
}

pub(in crate::api) async fn roles(call: Call, PageRequest { marker }: PageRequest) -> CallResult {
    let page = call.client().list_roles(ListRolesRequest { limit: None, marker }).await?.value;
    let items = page.roles.iter().map(|role| {
        let subjects = role.trusts.iter().map(|it| format!("oidc/{}/{}", it.issuer, it.subject));
        json!({
            "name": role.name,
            "description": role.description,
            "built_in": role.built_in,
            "policies": role.policies.keys().collect::<Vec<_>>(),
            "trusted_subjects": subjects.collect::<Value>(),
        })
    });
    Ok(json!({ "items": items.collect::<Value>(), "next": page.next_marker }))
}

pub(in crate::api) async fn certificates(
    call: Call,
    PageRequest { marker }: PageRequest,
) -> CallResult {
    let request = ListCertificatesRequest { marker, ..Default::default() };
    let page = call.client().list_certificates(request).await?.value;
    let items = page.certificates.iter().map(certificate_json);
    Ok(json!({ "items": items.collect::<Value>(), "next": page.next_marker }))
}

pub(in crate::api) async fn accounts(
    call: Call,
    PageRequest { marker }: PageRequest,
) -> CallResult {
    let page = call
        .client()
        .list_accounts(ListAccountsRequest { limit: None, marker, ..Default::default() })
        .await?
        .value;
    let items = page.accounts.iter().map(account_json);
    Ok(json!({ "items": items.collect::<Value>(), "next": page.next_marker }))
}

pub(super) fn principal_json(principal: &PrincipalInfo) -> Value {
    let temporary = principal.temporary_roles.iter();
    let temporary = temporary.map(|it| json!({ "role": it.role, "until_ms": it.until_ms }));
    let tags = principal.tags.iter().map(|(name, value)| json!({ "name": name, "value": value }));
    let enrolled_by =
        principal.enrolment.iter().flat_map(|it| it.creator.iter().chain(&it.approvers));
    json!({
        "name": principal.name,
        "roles": principal.roles,
        "temporary_roles": temporary.collect::<Value>(),
        "tags": tags.collect::<Value>(),
        "has_mfa": principal.has_mfa,
        "access_keys": principal.access_keys.iter().map(|it| &it.access_key_id).collect::<Vec<_>>(),
        "created_ms": principal.created_ms,
        "enrolled_by": enrolled_by.map(|it| &it.principal).collect::<Vec<_>>(),
    })
}

pub(super) fn certificate_json(certificate: &CertificateInfo) -> Value {
    json!({
        "name": certificate.name,
        "kind": certificate.kind,
        "serial": certificate.serial,
        "state": certificate.state,
        "not_before_ms": certificate.not_before_ms,
        "not_after_ms": certificate.not_after_ms,
        "last_use_ms": certificate.last_use_ms,
        "token": Enrolment::of_token(certificate).map(|token| token.to_json()),
    })
}
