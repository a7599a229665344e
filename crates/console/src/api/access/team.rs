//! Divides an account into its people and its services, for the overview and for the tab Services.

use std::collections::BTreeSet;

use conclave_analysis::access::{Kinds, Manifest, Model, SERVICE_POLICY_NAME, ServiceRights};
use conclave_audit::subject::subject_name;
use conclave_inspect::access::load;
use conclave_kms::access::BuiltInRole;
use conclave_proto::v1::{PrincipalInfo, RoleInfo};
use serde::Serialize;

use super::credentials::{Credentials, SignIn};
use super::listings::Principal;
use crate::api::call::Call;
use crate::web::response::CallResult;

#[derive(Serialize)]
#[cfg_attr(test, derive(ts_rs::TS))]
pub(in crate::api) struct Team {
    people: Option<Vec<Principal>>,
    services: Option<Vec<Service>>,
    may_read_audit: bool,
}

#[derive(Serialize)]
#[cfg_attr(test, derive(ts_rs::TS))]
pub(in crate::api) struct Service {
    name: String,
    kind: ServiceKind,
    roles: Vec<ServiceRole>,
    /// Null unless it is a principal, and the person may list the certificates.
    sign_in: Option<SignIn>,
}

#[derive(Serialize)]
#[serde(rename_all = "lowercase")]
#[cfg_attr(test, derive(ts_rs::TS))]
enum ServiceKind {
    Principal,
    /// A trusted subject.
    Workload,
    /// The role of a service that has no credential yet, or has lost it.
    Role,
}

#[derive(Serialize)]
#[cfg_attr(test, derive(ts_rs::TS))]
struct ServiceRole {
    name: String,
    /// Whether the console has made the role, which then has the page of a service.
    has_page: bool,
    /// Null unless its policy is as the console has written it.
    actions: Option<Vec<String>>,
}

/// Also tells whether the person may read the account's denials. To try that would add one.
pub(in crate::api) async fn show(call: Call) -> CallResult<Team> {
    let model = load(call.client(), Kinds::default(), &Manifest::default()).await?;
    let may_read_audit = model.denial_of_caller("conclave:ListAudit", "*").is_none();
    if !model.known.principals {
        return Ok(Team { people: None, services: None, may_read_audit });
    }
    let credentials = Credentials::read(&call, &model).await?;
    let people = model.principals.values().filter(|it| is_person(it));
    Ok(Team {
        people: Some(people.map(|it| Principal::new(it, &credentials)).collect()),
        services: model.known.roles.then(|| find_services(&model, &credentials)),
        may_read_audit,
    })
}

pub(in crate::api) async fn services(call: Call) -> CallResult<Vec<Service>> {
    let required = Kinds { roles: true, principals: true, settings: false };
    let model = load(call.client(), required, &Manifest::default()).await?;
    let credentials = Credentials::read(&call, &model).await?;
    Ok(find_services(&model, &credentials))
}

fn is_person(principal: &PrincipalInfo) -> bool {
    principal.marked || BuiltInRole::Operator.is_in(&principal.roles)
}

/// All services by name, however they got their access.
fn find_services(model: &Model, credentials: &Credentials) -> Vec<Service> {
    let mut services = Vec::new();
    for principal in model.principals.values().filter(|it| !is_person(it)) {
        services.push(Service {
            name: principal.name.clone(),
            kind: ServiceKind::Principal,
            roles: principal.roles.iter().map(|role| describe_role(model, role)).collect(),
            sign_in: credentials.describe_sign_in(principal),
        });
    }
    let without_principal = |name: String, kind: ServiceKind, role: &str| Service {
        name,
        kind,
        roles: vec![describe_role(model, role)],
        sign_in: None,
    };
    for (role, trusts) in &model.trusts {
        // Several trusts of one subject differ only in their claims.
        let names: BTreeSet<_> =
            trusts.iter().map(|it| subject_name(&it.issuer, &it.subject)).collect();
        for name in names {
            services.push(without_principal(name, ServiceKind::Workload, role));
        }
    }
    let held: BTreeSet<_> =
        services.iter().flat_map(|it| &it.roles).map(|role| role.name.clone()).collect();
    for name in model.roles.keys() {
        if !held.contains(name) && find_service_role(model, name).is_some() {
            services.push(without_principal(name.clone(), ServiceKind::Role, name));
        }
    }
    services.sort_by(|a, b| a.name.cmp(&b.name));
    services
}

fn describe_role(model: &Model, name: &str) -> ServiceRole {
    let role = find_service_role(model, name);
    ServiceRole {
        name: name.to_owned(),
        has_page: role.is_some(),
        actions: role.and_then(ServiceRights::of_role).map(|rights| rights.actions),
    }
}

fn find_service_role<'a>(model: &'a Model, name: &str) -> Option<&'a RoleInfo> {
    let role = model.roles.get(name)?.info();
    role.policies.contains_key(SERVICE_POLICY_NAME).then_some(role)
}
