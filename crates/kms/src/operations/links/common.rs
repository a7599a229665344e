//! The shared part of all changes of a link.

use conclave_crypto::Secret;
use conclave_proto::record;
use conclave_proto::seal::SignedApproval;
use conclave_seal::approval;
use prost::Message;

use crate::engine::authorize::use_operator_approvals;
use crate::engine::reads::{DOMAIN, LINKS_MAX};
use crate::model::replication::Link;
use crate::operations::prelude::*;

/// Reads a link that the request may also create.
pub(super) fn find_link(txn: &mut TxnBuilder<'_>, name: &str) -> Result<Option<Link>, Abort> {
    txn.require(Feature::Links)?;
    if name == txn.domain.name {
        return Err(LinkRefusal::OwnDomain.into());
    }
    let link = txn.reads.link(name)?;
    if link.is_none() && !txn.reads.has_room_for_link() {
        return Err(LinkRefusal::LinkLimit { max: LINKS_MAX }.into());
    }
    Ok(link)
}

/// Checks that k operators have approved `action` after the last change of `link`, and advances the
/// time of the last change. So no approval works twice, and none undoes a later suspension.
pub(super) fn use_approvals(
    txn: &mut TxnBuilder<'_>,
    link: &mut record::Link,
    action: &approval::Action,
    approvals: &[SignedApproval],
) -> Result<(), Abort> {
    use_operator_approvals(txn, &mut link.changed_ms, (action, approvals), |source| {
        LinkRefusal::NotApproved { name: link.name.clone(), source }.into()
    })
}

pub(super) fn put_link(txn: &mut TxnBuilder<'_>, link: &record::Link) {
    let record = txn.reads.link_record_id(&link.name);
    txn.put_child(DOMAIN, record, &Secret::from_vec(link.encode_to_vec()));
}

pub(super) fn describe_link(audit: &mut AuditFields<'_>, name: &str) {
    audit.add_resource(format!("link/{name}"));
    audit.put("Link", name);
}
