//! Finds a client that still has a domain id from before new operator shares.
//!
//! Nodes prove every id that their domain has had, so such a client works. But whoever has the old
//! identity key can prove the old id too.

use conclave_pki::domain::DomainId;
use conclave_proto::v1::StatusResponse;

use super::code::Code;
use super::problem::Problem;
use super::status::is_current;

/// The name and the problem of the check, if it finds one. `proven` is the client's id, if the
/// answering node has proved it.
///
/// The text leaves the new id out, because an attacker with the old key could have chosen it.
pub fn check_domain_id(
    status: &StatusResponse,
    proven: Option<DomainId>,
) -> Option<(&'static str, Vec<Problem>)> {
    let own = proven?;
    // A node without a quorum may not know the newest id.
    if own.0[..] == status.domain_id[..] || !is_current(status) {
        return None;
    }
    let message = format!(
        "you still have the domain id {own}, from before new operator shares, so an attacker with the old keys can pose as the cluster to you"
    );
    let next = "ask an operator for the file domain-id beside the new shares, put the id into CONCLAVE_DOMAIN_ID or your profile, and restart your agent";
    Some(("domain id", vec![Problem::warning(Code::DomainIdOld, "", message, next)]))
}
