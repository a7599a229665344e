//! ListAudit and ExportAudit: authorize a read of the audit log.

use crate::engine::request::{Request, RequestKind};
use crate::operations::prelude::*;

/// A request to read the audit log. The server streams the entries after authorization.
#[derive(Debug)]
pub struct ReadAudit {
    /// True for a verifiable export, false for a listing.
    pub export: bool,
    /// Filters and bounds for the audit entry, in any order.
    pub parameters: Vec<(String, String)>,
}

impl From<ReadAudit> for Request {
    fn from(read: ReadAudit) -> Self {
        Self::internal(RequestKind::List(Box::new(read)))
    }
}

impl Operation for ReadAudit {
    fn action(&self) -> Action {
        if self.export { Action::ExportAudit } else { Action::ListAudit }
    }

    fn describe(&self, audit: &mut AuditFields<'_>) {
        audit.put_all("", &self.parameters);
    }
}

impl ReadOperation for ReadAudit {
    /// Only the audit entry is needed, with the reader's name and the requested range.
    fn perform(&self, _: &mut TxnBuilder<'_>) -> Result<Response, Abort> {
        Ok(Response::Done)
    }
}
