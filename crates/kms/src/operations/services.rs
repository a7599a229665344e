//! RegisterService, RemoveService and ListServices. `engine/managed_key` creates a service's key.

use conclave_policy::without_role_path;
use conclave_proto::record;

use crate::engine::reads::SERVICES;
use crate::model::key_ref::AliasName;
use crate::model::refusal::bounds::truncated;
use crate::operations::prelude::*;
use crate::params::PrincipalRef;

/// All services share a record.
const SERVICES_MAX: usize = 100;

#[derive(Debug)]
pub(crate) struct RegisterService {
    name: String,
    principal: PrincipalRef,
}

impl RegisterService {
    pub(crate) fn parse(request: v1::RegisterServiceRequest) -> Result<Self, Refusal> {
        let principal = PrincipalRef::parse("principal", &request.principal)?;
        Ok(Self { name: parse_name(request.name)?, principal })
    }
}

impl Operation for RegisterService {
    fn action(&self) -> Action {
        Action::RegisterService
    }

    fn describe(&self, audit: &mut AuditFields<'_>) {
        audit.add_resource(format!("service/{}", self.name));
        audit.put("ServicePrincipal", &self.principal.as_given());
    }
}

impl WriteOperation for RegisterService {
    fn perform(&self, txn: &mut TxnBuilder<'_>) -> Result<WriteOutcome, Abort> {
        txn.require(Feature::ManagedKeys)?;
        let name = self.name.clone();
        let principal = without_role_path(&self.principal.arn(txn.domain)?).into_owned();
        check_exists(txn, &principal)?;
        let mut services = txn.reads.services()?;
        let position = match services.binary_search_by(|service| service.name.cmp(&name)) {
            Ok(found) => {
                let principal = services.swap_remove(found).principal;
                return Err(IntegrationRefusal::ServiceExists { name, principal }.into());
            }
            Err(position) => position,
        };
        if services.len() >= SERVICES_MAX {
            return Err(IntegrationRefusal::ServiceLimit { max: SERVICES_MAX }.into());
        }
        check_existing_key(txn, &name, &principal)?;
        let registered_ms = txn.now_ms;
        services.insert(position, record::RegisteredService { name, principal, registered_ms });
        txn.put_message(SERVICES, &record::Services { services });
        Ok(WriteOutcome::empty(txn.now_ms))
    }

    fn response(&self, _: &WriteOutcome, _: &DomainInfo) -> Response {
        Response::RegisterService(v1::RegisterServiceResponse {})
    }
}

#[derive(Debug)]
pub(crate) struct RemoveService {
    name: String,
}

impl RemoveService {
    pub(crate) fn parse(request: v1::RemoveServiceRequest) -> Result<Self, Refusal> {
        Ok(Self { name: parse_name(request.name)? })
    }
}

impl Operation for RemoveService {
    fn action(&self) -> Action {
        Action::RemoveService
    }

    fn describe(&self, audit: &mut AuditFields<'_>) {
        audit.add_resource(format!("service/{}", self.name));
    }
}

impl WriteOperation for RemoveService {
    fn perform(&self, txn: &mut TxnBuilder<'_>) -> Result<WriteOutcome, Abort> {
        let mut services = txn.reads.services()?;
        let Some(position) = services.iter().position(|service| service.name == self.name) else {
            return Err(IntegrationRefusal::UnknownService { name: self.name.clone() }.into());
        };
        services.remove(position);
        txn.put_message(SERVICES, &record::Services { services });
        Ok(WriteOutcome::empty(txn.now_ms))
    }

    fn response(&self, _: &WriteOutcome, _: &DomainInfo) -> Response {
        Response::RemoveService(v1::RemoveServiceResponse {})
    }
}

#[derive(Debug)]
pub(crate) struct ListServices;

impl ListServices {
    pub(crate) fn parse(_: v1::ListServicesRequest) -> Result<Self, Refusal> {
        Ok(Self)
    }
}

impl Operation for ListServices {
    fn action(&self) -> Action {
        Action::ListServices
    }

    fn describe(&self, _: &mut AuditFields<'_>) {}
}

impl ReadOperation for ListServices {
    fn perform(&self, txn: &mut TxnBuilder<'_>) -> Result<Response, Abort> {
        let mut services = Vec::new();
        for record::RegisteredService { name, principal, registered_ms } in txn.reads.services()? {
            let key = txn.reads.unguarded_managed_key(&name)?;
            let key_id = key.map(|id| id.to_string()).unwrap_or_default();
            services.push(v1::ServiceInfo { name, principal, registered_ms, key_id });
        }
        Ok(Response::ListServices(v1::ListServicesResponse { services }))
    }
}

/// Refuses the key of a registered service. After a deletion, the service would get a new key
/// without a word, and could read none of its data.
pub(super) fn check_no_service(txn: &mut TxnBuilder<'_>, key: KeyId) -> Result<(), Abort> {
    for record::RegisteredService { name, .. } in txn.reads.services()? {
        // A managed key has its alias from its creation to its end.
        if txn.reads.unguarded_managed_key(&name)? == Some(key) {
            return Err(IntegrationRefusal::ServiceNeedsKey { name }.into());
        }
    }
    Ok(())
}

/// A registration never hands an existing key to somebody else, and never takes a key whose
/// destruction is scheduled: [`check_no_service`] would come too late.
fn check_existing_key(txn: &mut TxnBuilder<'_>, name: &str, principal: &str) -> Result<(), Abort> {
    let Some(alias) = txn.reads.alias(&AliasName::of_service(name))? else { return Ok(()) };
    let name = name.to_owned();
    if let Some(stored) = txn.reads.key_policy(alias.key)?
        && stored.policy.principals().all(|named| named.to_string() != principal)
    {
        return Err(IntegrationRefusal::KeyOfOtherPrincipal { name }.into());
    }
    let key = txn.reads.key(alias.key)?;
    if key.is_some_and(|key| matches!(key.state, KeyState::PendingDeletion { .. })) {
        return Err(IntegrationRefusal::KeyAwaitsDeletion { name }.into());
    }
    Ok(())
}

/// A mistyped name would leave the service without a key.
fn check_exists(txn: &mut TxnBuilder<'_>, arn: &str) -> Result<(), Abort> {
    let (kind, name) = arn.rsplit_once('/').unwrap_or_default();
    let name = name.to_owned();
    match kind.ends_with(":role") {
        true if txn.reads.role(&name)?.is_none() => Err(Refusal::UnknownRole { name }.into()),
        false if txn.reads.principal(&name)?.is_none() => {
            Err(Refusal::UnknownPrincipal { name }.into())
        }
        _ => Ok(()),
    }
}

fn parse_name(name: String) -> Result<String, IntegrationRefusal> {
    let is_plain = name.bytes().all(|byte| matches!(byte, b'a'..=b'z' | b'0'..=b'9' | b'-'));
    match is_plain && (1..=63).contains(&name.len()) {
        true => Ok(name),
        false => Err(IntegrationRefusal::ServiceName { given: truncated(&name) }),
    }
}
