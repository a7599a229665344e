//! RetireGrant: deletes a grant, usually for the grantee or the retiring principal.

use std::sync::Arc;

use conclave_policy::without_role_path;

use crate::engine::authorize::removals::count_removal;
use crate::engine::reads::grant_record_id;
use crate::model::records::GrantRecord;
use crate::model::removal::Right;
use crate::operations::prelude::*;
use crate::params::GrantToken;

#[derive(Debug)]
pub(crate) struct RetireGrant {
    key: KeyRef,
    grant: GrantRef,
    dry_run: bool,
}

impl RetireGrant {
    pub(crate) fn parse(request: v1::RetireGrantRequest) -> Result<Self, Refusal> {
        let by_ids = !request.key_id.is_empty() || !request.grant_id.is_empty();
        let (key, grant) = match request.grant_token.as_str() {
            "" if by_ids => {
                (KeyRef::parse_id(&request.key_id)?, GrantRef::parse(&request.grant_id)?)
            }
            token if !by_ids && !token.is_empty() => {
                let GrantToken { key, grant } = GrantToken::parse(token)?;
                (KeyRef::in_any_account(key), GrantRef::Own(grant))
            }
            _ => return Err(Invalid::AmbiguousGrant.into()),
        };
        Ok(Self { key, grant, dry_run: request.dry_run })
    }
}

impl Operation for RetireGrant {
    fn action(&self) -> Action {
        Action::RetireGrant
    }

    fn describe(&self, audit: &mut AuditFields<'_>) {
        audit.add_key(&self.key);
        audit.put("GrantId", &self.grant.to_string());
        audit.put_dry_run(self.dry_run);
    }
}

impl WriteOperation for RetireGrant {
    fn perform(&self, txn: &mut TxnBuilder<'_>) -> Result<WriteOutcome, Abort> {
        let grant = find_grant(txn, &self.key, self.grant)?;
        txn.check_dry_run(self.dry_run)?;
        txn.delete(grant_record_id(grant.id));
        // Applications retire their own grants all the time, which takes nothing from anybody else.
        if !is_grantee(txn, &grant) {
            let key = txn.domain.key_arn(grant.key);
            count_removal(txn, Right::Grants, &[key])?;
        }
        Ok(WriteOutcome::empty(txn.now_ms))
    }

    fn response(&self, _: &WriteOutcome, _: &DomainInfo) -> Response {
        Response::RetireGrant(v1::RetireGrantResponse {})
    }
}

fn is_grantee(txn: &TxnBuilder<'_>, grant: &GrantRecord) -> bool {
    let grantee = without_role_path(&grant.grantee);
    grantee == txn.domain.principal_arn(&txn.caller.principal)
        || txn.entry.roles.iter().any(|role| grantee == txn.domain.role_arn(role))
}

/// Finds a grant of a key. The key may be in any state.
pub(super) fn find_grant(
    txn: &mut TxnBuilder<'_>,
    key: &KeyRef,
    id: GrantRef,
) -> Result<Arc<GrantRecord>, Abort> {
    let key = txn.find_key(key)?;
    let grant = match id {
        GrantRef::Own(id) => txn.reads.grant_of_key(key.id, id)?,
        GrantRef::Foreign(_) => None,
    };
    let unknown = || Refusal::UnknownGrant { id: id.to_string(), arn: txn.key_arn(&key) };
    grant.ok_or_else(|| unknown().into())
}
