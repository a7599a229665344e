//! ListResidencyViolations: finds the keys that a rule pins, although the rule does not cover
//! each domain with a copy. A new rule cannot recall key material, so these keys keep working.

use conclave_store::{Kind, RecordId};

use super::violation::{find_violation, may_violate};
use crate::model::residency::{Rule, Rules};
use crate::operations::prelude::*;
use crate::params::{parse_record_marker, record_marker};

const KEYS_PER_PAGE: usize = 1000;

#[derive(Debug)]
pub(crate) struct ListResidencyViolations {
    rules: Rules,
    after: Option<RecordId>,
}

impl ListResidencyViolations {
    pub(crate) fn parse(request: v1::ListResidencyViolationsRequest) -> Result<Self, Refusal> {
        let after = parse_record_marker(Kind::Key, &request.marker)?;
        Ok(Self { rules: Rules::parse(0, &request.rules)?, after })
    }
}

impl Operation for ListResidencyViolations {
    fn action(&self) -> Action {
        Action::ListResidencyViolations
    }

    fn describe(&self, audit: &mut AuditFields<'_>) {
        audit.put("Rules", &self.rules.iter().map(Rule::name).collect::<Vec<_>>().join(","));
        audit.put_non_empty("Marker", &self.after.as_ref().map(record_marker).unwrap_or_default());
    }
}

impl ReadOperation for ListResidencyViolations {
    fn perform(&self, txn: &mut TxnBuilder<'_>) -> Result<Response, Abort> {
        let allowed = txn.reads.allowed_regions()?;
        let (page, truncated) =
            txn.reads.unguarded_page(Kind::Key, self.after.as_ref(), KEYS_PER_PAGE);
        let mut violations = Vec::new();
        for record in &page {
            if may_violate(&self.rules, &allowed, KeyId::new(*record.id())) {
                let key = txn.reads.unguarded_key_tags(*record)?;
                violations.extend(find_violation(txn, &self.rules, &allowed, &key)?);
            }
        }
        let next_marker = page.last().filter(|_| truncated).map(record_marker);
        let response = v1::ListResidencyViolationsResponse { violations, next_marker, truncated };
        Ok(Response::ListResidencyViolations(response))
    }
}
