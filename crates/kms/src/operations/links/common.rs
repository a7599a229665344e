//! The shared part of all changes of a link.

use conclave_crypto::Secret;
use conclave_proto::record;
use conclave_proto::seal::{Approval, SignedApproval};
use conclave_seal::approval;
use prost::Message;

use crate::engine::reads::{DOMAIN, LINKS_MAX};
use crate::model::replication::Link;
use crate::operations::prelude::*;

/// The tolerated lead of an operator's clock over cluster time, in milliseconds.
const CLOCK_LEAD_MS_MAX: u64 = 15 * 60_000;

/// Reads a link that the request may also create.
pub(super) fn find_link(txn: &mut TxnBuilder<'_>, name: &str) -> Result<Option<Link>, Abort> {
    if !txn.reads.has_links_level()? {
        return Err(LinkRefusal::TooEarly.into());
    }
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
    let ((operator_key, theft_ms), domain) = (txn.reads.operator_key()?, txn.keyring.domain());
    let period = (theft_ms.max(link.changed_ms), txn.now_ms);
    let operators = approval::check(action, approvals, domain, &operator_key, period)
        .map_err(|source| LinkRefusal::NotApproved { name: link.name.clone(), source })?;
    let operators: Vec<_> = operators.iter().map(u8::to_string).collect();
    txn.add_parameter("Operators", operators.join(","));

    link.changed_ms = link.changed_ms.max(txn.now_ms);
    for signed in approvals {
        let signers =
            approval::find_signers(action, std::slice::from_ref(signed), domain, &operator_key);
        if let Some(genuine) =
            Approval::decode(&*signed.approval).ok().filter(|_| !signers.is_empty())
        {
            let signed_ms = genuine.signed_ms.min(txn.now_ms + CLOCK_LEAD_MS_MAX);
            link.changed_ms = link.changed_ms.max(signed_ms + 1);
        }
    }
    Ok(())
}

pub(super) fn put_link(txn: &mut TxnBuilder<'_>, link: &record::Link) {
    let record = txn.reads.link_record_id(&link.name);
    txn.put_child(DOMAIN, record, &Secret::from_vec(link.encode_to_vec()));
}

pub(super) fn describe_link(audit: &mut AuditFields<'_>, name: &str) {
    audit.add_resource(format!("link/{name}"));
    audit.put("Link", name);
}
