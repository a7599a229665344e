//! Lists principals, roles, certificates and accounts, a page at a time.

use conclave_analysis::Pair;
use conclave_analysis::access::{Kinds, Manifest};
use conclave_analysis::account::AccountJson;
use conclave_inspect::access::load;
use conclave_proto::v1::{
    ListAccountsRequest, ListCertificatesRequest, ListPrincipalsRequest, ListRolesRequest,
    PrincipalInfo,
};
use serde::{Deserialize, Serialize};

use super::credentials::{Certificate, Credentials, SignIn};
use crate::api::call::Call;
use crate::api::output::Page;
use crate::web::response::CallResult;

#[derive(Default, Deserialize)]
#[serde(default, deny_unknown_fields)]
pub(in crate::api) struct PageRequest {
    marker: String,
}

#[derive(Serialize)]
#[cfg_attr(test, derive(ts_rs::TS))]
pub(in crate::api) struct Role {
    name: String,
    description: String,
    built_in: bool,
    policies: Vec<String>,
    trusted_subjects: Vec<String>,
}

#[derive(Serialize)]
#[cfg_attr(test, derive(ts_rs::TS))]
pub(in crate::api) struct Principal {
    name: String,
    roles: Vec<String>,
    temporary_roles: Vec<TemporaryRole>,
    tags: Vec<Pair>,
    has_mfa: bool,
    access_keys: Vec<String>,
    created_ms: u64,
    /// The creator and the approvers of its token.
    enrolled_by: Vec<String>,
    is_marked: bool,
    /// The start of its suspension; 0: none.
    suspended_ms: u64,
    /// Null if the person may not list the certificates.
    sign_in: Option<SignIn>,
}

#[derive(Serialize)]
#[cfg_attr(test, derive(ts_rs::TS))]
struct TemporaryRole {
    role: String,
    until_ms: u64,
}

pub(in crate::api) async fn principals(
    call: Call,
    PageRequest { marker }: PageRequest,
) -> CallResult<Page<Principal>> {
    let request = ListPrincipalsRequest { marker, ..Default::default() };
    let page = call.client().list_principals(request).await?.value;
    let model = load(call.client(), Kinds::default(), &Manifest::default()).await?;
    let credentials = Credentials::read(&call, &model).await?;
    let items = page.principals.iter().map(|it| Principal::new(it, &credentials));
    Ok(Page { items: items.collect(), next: page.next_marker })
}

pub(in crate::api) async fn roles(
    call: Call,
    PageRequest { marker }: PageRequest,
) -> CallResult<Page<Role>> {
    let page = call.client().list_roles(ListRolesRequest { limit: None, marker }).await?.value;
    let items = page.roles.iter().map(|role| {
        let subjects = role.trusts.iter().map(|it| format!("oidc/{}/{}", it.issuer, it.subject));
        Role {
            name: role.name.clone(),
            description: role.description.clone(),
            built_in: role.built_in,
            policies: role.policies.keys().cloned().collect(),
            trusted_subjects: subjects.collect(),
        }
    });
    Ok(Page { items: items.collect(), next: page.next_marker })
}

pub(in crate::api) async fn certificates(
    call: Call,
    PageRequest { marker }: PageRequest,
) -> CallResult<Page<Certificate>> {
    let request = ListCertificatesRequest { marker, ..Default::default() };
    let page = call.client().list_certificates(request).await?.value;
    let model = load(call.client(), Kinds::default(), &Manifest::default()).await?;
    let credentials = Credentials::read_with_nodes(&call, &model).await?;
    let items = page.certificates.iter().map(|it| credentials.describe_certificate(it));
    Ok(Page { items: items.collect(), next: page.next_marker })
}

pub(in crate::api) async fn accounts(
    call: Call,
    PageRequest { marker }: PageRequest,
) -> CallResult<Page<AccountJson>> {
    let page = call
        .client()
        .list_accounts(ListAccountsRequest { limit: None, marker, ..Default::default() })
        .await?
        .value;
    let items = page.accounts.iter().map(AccountJson::from);
    Ok(Page { items: items.collect(), next: page.next_marker })
}

impl Principal {
    pub(super) fn new(principal: &PrincipalInfo, credentials: &Credentials) -> Self {
        let temporary = principal.temporary_roles.iter();
        let temporary =
            temporary.map(|it| TemporaryRole { role: it.role.clone(), until_ms: it.until_ms });
        let enrolled_by =
            principal.enrolment.iter().flat_map(|it| it.creator.iter().chain(&it.approvers));
        Self {
            name: principal.name.clone(),
            roles: principal.roles.clone(),
            temporary_roles: temporary.collect(),
            tags: Pair::list(&principal.tags),
            has_mfa: principal.has_mfa,
            access_keys: principal.access_keys.iter().map(|it| it.access_key_id.clone()).collect(),
            created_ms: principal.created_ms,
            enrolled_by: enrolled_by.map(|it| it.principal.clone()).collect(),
            is_marked: principal.marked,
            suspended_ms: principal.suspended_ms,
            sign_in: credentials.describe_sign_in(principal),
        }
    }
}
