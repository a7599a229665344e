//! After a promotion, asks the former members whether one of them was promoted too.
//!
//! The question is `GetNodeInfo`, which every release answers. It carries neither approvals nor a
//! recovery time, so it stops no node. Only operators can decide which group to give up.

use std::collections::BTreeMap;
use std::time::{Duration, Instant};

use conclave_proto::peer::GetNodeInfoRequest;
use conclave_proto::record::SilentVoter;
use conclave_seal::DomainId;
use conclave_seal::membership::Roster;
use conclave_transport::call;
use futures::future::join_all;
use tracing::error;

use crate::findings::FindingKind;
use crate::node::Node;
use crate::node::domain_host::DomainHost;
use crate::peer::client::{STATUS_TIMEOUT, look_up_peer};
use crate::peer::dialer::RequiredProof;

const ROUND_INTERVAL: Duration = Duration::from_secs(10);
/// How long a finding outlasts the last answer that has shown it. A group that has revoked this node
/// answers only every 30 s.
const ANSWER_LIFETIME: Duration = Duration::from_secs(60);

/// Keeps the finding `SecondPromotion` in step with the answers of the former members.
pub(crate) async fn watch_former_members(DomainHost { node, hosted }: DomainHost) {
    let mut found = BTreeMap::<String, (Instant, String)>::new();
    loop {
        // Until the txn of its own recovery, a restored node has the records of its source.
        if hosted.is_open()
            && !hosted.is_recovery_pending()
            && let Ok(roster) = hosted.roster()
            && let Some((domain, voters)) = roster.left_voters(hosted.replica.own_clock_ms())
        {
            let answers = join_all(voters.iter().map(|it| ask(&node, &roster, domain, it))).await;
            for (voter, detail) in voters.into_iter().zip(answers) {
                found.extend(detail.map(|detail| (voter.name, (Instant::now(), detail))));
            }
        }
        found.retain(|_, (answered, _)| answered.elapsed() < ANSWER_LIFETIME);
        let details = found.iter().map(|(name, (_, detail))| (name.clone(), detail.clone()));
        for (member, detail) in
            node.findings.replace_all(FindingKind::SecondPromotion, details.collect())
        {
            error!(
                member,
                detail,
                "a former member was promoted too, so two groups serve: keep clients away from one of them, and run `conclave doctor`"
            );
        }
        tokio::time::sleep(ROUND_INTERVAL).await;
    }
}

/// Describes the recovery of `voter`, if it proves the identity key and belongs to another new group.
async fn ask(node: &Node, own: &Roster, domain: DomainId, voter: &SilentVoter) -> Option<String> {
    look_up_peer(&voter.peer).await.ok()?;
    // This group may have revoked the voter's certificate, or given up its region.
    let dialer = node.dialer.without_root().any_certificate();
    let client = dialer.client(&voter.name, &voter.peer, None, RequiredProof::Domain(domain));
    let info =
        call(STATUS_TIMEOUT, client.ok()?.get_node_info(GetNodeInfoRequest {})).await.ok()?;
    let theirs = own.find_foreign_recovery(&info.recovery)?;
    let order = if theirs.time_ms > own.last_recovery().time_ms { "later" } else { "earlier" };
    Some(format!("the group at {} was promoted or recovered {order} than this one", voter.peer))
}
