//! Names the records that this node cannot read. Whatever depends on them fails meanwhile, and the
//! status leaves them out.

use std::collections::BTreeMap;
use std::time::Duration;

use conclave_store::{ReadError, public};
use tracing::error;

use crate::findings::FindingKind;
use crate::node::domain_host::DomainHost;

pub(super) const INTERVAL: Duration = Duration::from_secs(5);

pub(super) async fn check_records(DomainHost { node, hosted }: DomainHost) {
    let mut errors: Vec<ReadError> = hosted.replica.view().lasting_read_errors();
    errors.extend(public::ALL.iter().filter_map(|it| it.read(&hosted.replica.view()).err()));
    errors.extend(hosted.share_epochs().err());
    errors.extend(hosted.operator_key().err());
    let found: BTreeMap<String, String> =
        errors.iter().map(|error| (error.record().to_string(), error.to_string())).collect();
    for (record, reason) in node.findings.replace_all(FindingKind::RecordUnreadable, found) {
        error!(record, reason, "cannot read a record; requests that need it fail on this node");
    }
}
