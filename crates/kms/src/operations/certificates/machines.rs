//! A token for several machines of one service.
//!
//! Each machine founds a family of its own. In a common family, the revocation of a forgotten
//! certificate would hit all machines, and the renewals of one could fill the family for the others.

use conclave_audit::parameters::EXTENDS;
use conclave_crypto::sha256;
use conclave_pki::lineage::Lineage;
use conclave_proto::record;

use crate::operations::access::principals::common::find_principal;
use crate::operations::prelude::*;

/// The most machines that one token enrols.
pub const MACHINES_MAX: u32 = 100;
const EXTENDERS_MAX: usize = 32;

/// Whether the certificate `found` comes from the enrolment token `token`, also through renewals.
pub fn comes_from_token(token: &Lineage, found: &Lineage) -> bool {
    token.may_precede(found)
        || (0..MACHINES_MAX as usize).any(|number| machine_origin(token, number).may_precede(found))
}

/// The lineage that precedes the first certificate of the token's machine `number`.
pub(super) fn machine_origin(token: &Lineage, number: usize) -> Lineage {
    token.of_relative(&hex::encode(sha256(&[&token.entry_id(), number.to_string().as_bytes()])))
}

/// Records who has let further machines in as `name`. They may hold its credential from now on, so
/// only new approvals of the share holders can mark it.
pub(super) fn extend_service(
    txn: &mut TxnBuilder<'_>,
    name: &str,
    further: record::Enrolment,
) -> Result<(), Abort> {
    let mut stored = find_principal(txn, name)?.to_stored();
    stored.mark_changed_ms = stored.mark_changed_ms.max(txn.now_ms);
    let enrolment = stored.enrolment.get_or_insert_with(|| further.clone());
    enrolment.is_bound = false;
    enrolment.has_machines |= further.has_machines;
    for consent in further.creator.into_iter().chain(further.approvers) {
        enrolment.extended_by.retain(|known| known.principal != consent.principal);
        enrolment.extended_by.push(consent);
    }
    let surplus = enrolment.extended_by.len().saturating_sub(EXTENDERS_MAX);
    enrolment.extended_by.drain(..surplus);
    txn.put_principal(&stored);
    txn.add_parameter(EXTENDS, true.to_string());
    Ok(())
}
