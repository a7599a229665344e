//! CreateGrant: stores a grant for a key.

use conclave_crypto::sha256;
use conclave_store::Kind;

use super::principal::resolve_principal;
use crate::engine::reads::{GRANTS_MAX, grant_record_id, key_record_id};
use crate::model::grant::{GrantOperation, GrantOperations};
use crate::model::identity::session::grant_issuer;
use crate::model::key_state::check_usable;
use crate::model::records::GrantRecord;
use crate::operations::access::unknown_names::Names;
use crate::operations::prelude::*;
use crate::params::{GrantConstraints, GrantName, GrantToken, PrincipalRef};

/// The limit for one grantee and one key. A decision may have to read all these grants.
const GRANTS_PER_GRANTEE_MAX: usize = 500;
/// A grantee who passes a grant on can use up only a part of the limit.
const DELEGATED_GRANTS_MAX: usize = 400;

#[derive(Debug)]
pub(crate) struct CreateGrant {
    key: KeyRef,
    grantee: PrincipalRef,
    retiring: Option<PrincipalRef>,
    operations: GrantOperations,
    constraints: GrantConstraints,
    name: Option<GrantName>,
    dry_run: bool,
}

impl CreateGrant {
    pub(crate) fn parse(request: v1::CreateGrantRequest) -> Result<Self, Refusal> {
        GrantTokens::parse(&request.grant_tokens)?;
        if !request.grantee_service_principal.is_empty()
            || !request.retiring_service_principal.is_empty()
        {
            return Err(Refusal::unsupported("A service principal"));
        }
        let operations = GrantOperations::parse(&request.operations)?;
        if operations == GrantOperations::new(vec![GrantOperation::CreateGrant]) {
            return Err(Invalid::OnlyCreateGrant.into());
        }
        Ok(Self {
            key: KeyRef::parse_id(&request.key_id)?,
            grantee: PrincipalRef::parse_in_grant("granteePrincipal", &request.grantee_principal)?,
            retiring: PrincipalRef::parse_optional(
                "retiringPrincipal",
                &request.retiring_principal,
            )?,
            operations,
            constraints: GrantConstraints::parse(request.constraints)?,
            name: GrantName::parse(request.name)?,
            dry_run: request.dry_run,
        })
    }
}

impl Operation for CreateGrant {
    fn action(&self) -> Action {
        Action::CreateGrant
    }

    fn describe(&self, audit: &mut AuditFields<'_>) {
        audit.add_key(&self.key);
        audit.put("GranteePrincipal", &self.grantee.as_given());
        if let Some(retiring) = &self.retiring {
            audit.put("RetiringPrincipal", &retiring.as_given());
        }
        audit.put("Operations", &self.operations.names().join(","));
        audit.put_non_empty("Name", self.name.as_ref().map_or("", GrantName::as_str));
        audit.put_all("EncryptionContextEquals.", self.constraints.equals.pairs());
        audit.put_all("EncryptionContextSubset.", self.constraints.subset.pairs());
        audit.put_dry_run(self.dry_run);
    }
}

impl WriteOperation for CreateGrant {
    /// The id of a named grant derives from all parameters, so equal requests yield a single grant.
    /// The id of an unnamed grant derives from the idempotency key, an HMAC of the caller's name
    /// and the request id. A retry therefore finds the first attempt's grant, even after the store
    /// has forgotten the outcome of that attempt.
    fn perform(&self, txn: &mut TxnBuilder<'_>) -> Result<WriteOutcome, Abort> {
        let key = txn.find_key(&self.key)?;
        let arn = txn.key_arn(&key);
        check_usable(key.state, &arn)?;
        self.operations.check_key(key.spec, key.usage).map_err(Refusal::from)?;
        if key.spec != KeySpec::SymmetricDefault && !self.constraints.is_empty() {
            return Err(Invalid::ConstraintsNeedSymmetricKey.into());
        }
        let mut principals = self.retiring.iter().chain([&self.grantee]);
        if let Some(role) = principals.find(|principal| principal.has_path())
            && !txn.reads.has(Feature::RolePaths)?
        {
            return Err(Refusal::RolePathTooEarly { given: role.as_given() }.into());
        }
        let mut grant = self.grant(txn, &key)?;
        grant.id = self.id(txn, &key, &grant);
        if let Some(twin) = txn.reads.unguarded_migrated_twin(&key, &grant)? {
            (grant.id, grant.former_id) = (twin.id, twin.former_id);
        }
        match txn.reads.grant(grant.id)? {
            Some(existing) if existing.encode_parameters() == grant.encode_parameters() => {
                txn.check_dry_run(self.dry_run)?;
            }
            // Equal ids with different parameters: two unnamed grants have the same request id.
            Some(_) => {
                let request_id = txn.caller.request_id.as_str().to_owned();
                return Err(Invalid::RequestIdReused { request_id }.into());
            }
            None => {
                if !txn.reads.has_room_for_grant(key.id) {
                    return Err(Refusal::GrantLimit { arn, max: GRANTS_MAX }.into());
                }
                // Concurrent requests can exceed this limit a little, without harm.
                let is_delegated = txn.entry.decided_by.iter().any(|it| it.starts_with("grant:"));
                let max = if is_delegated { DELEGATED_GRANTS_MAX } else { GRANTS_PER_GRANTEE_MAX };
                if txn.reads.unguarded_grants_for(&key, &grant.grantee).len() >= max {
                    return Err(Refusal::GranteeLimit { arn, max }.into());
                }
                txn.check_dry_run(self.dry_run)?;
                let record = grant_record_id(grant.id);
                txn.put_child(key_record_id(key.id), record, &grant.encode());
            }
        }
        txn.annotations.add_result("GrantId", grant.public_id().to_string());
        let versions = key.versions();
        let outcome = WriteOutcome::for_key(
            txn.now_ms,
            KeySummary { id: key.id, state: key.state, versions },
        );
        let warning = self.names(txn.domain).find_unknown(txn)?;
        Ok(WriteOutcome { item_id: grant.public_id().bytes().to_vec(), warning, ..outcome })
    }

    fn response(&self, outcome: &WriteOutcome, domain: &DomainInfo) -> Response {
        let (Some(key), Ok(grant)) = (outcome.key, outcome.item_id.as_slice().try_into()) else {
            return Response::Done;
        };
        let grant = GrantId::new(grant);
        let grant_token = GrantToken { key: key.id, grant }.to_string();
        Response::CreateGrant(v1::CreateGrantResponse {
            grant_token,
            grant_id: grant.to_string(),
            unknown_names: self.names(domain).unknown(outcome),
        })
    }
}

impl CreateGrant {
    fn names(&self, domain: &DomainInfo) -> Names {
        Names::in_grant(&self.grantee, self.retiring.as_ref(), domain)
    }

    /// Builds the record with a placeholder id.
    fn grant(&self, txn: &mut TxnBuilder<'_>, key: &KeyRecord) -> Result<GrantRecord, Abort> {
        let grantee = resolve_principal(txn, &self.grantee, key.account)?;
        let retiring = self.retiring.as_ref().map(|it| resolve_principal(txn, it, key.account));
        Ok(GrantRecord {
            id: GrantId::new([0; 16]),
            former_id: None,
            key: key.id,
            name: self.name.as_ref().map(|name| name.as_str().to_owned()),
            grantee,
            retiring: retiring.transpose()?,
            operations: self.operations.clone(),
            context_equals: self.constraints.equals.pairs().to_vec(),
            context_subset: self.constraints.subset.pairs().to_vec(),
            issuer: grant_issuer(txn.domain, &txn.entry),
            created_ms: txn.now_ms,
        })
    }

    fn id(&self, txn: &TxnBuilder<'_>, key: &KeyRecord, grant: &GrantRecord) -> GrantId {
        let unique = if self.name.is_none() {
            txn.keyring.derived_grant_id(&txn.idempotency_key())
        } else {
            let digest = hex::encode(sha256(&[&grant.encode_parameters()]));
            *txn.keyring.name_id(Kind::Grant, &txn.domain.account, &digest).id()
        };
        txn.reads.grant_id(key, &grant.grantee, unique)
    }
}
