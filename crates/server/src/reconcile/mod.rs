//! Background loops. Each loop compares the node with the replicated records or the clock, and
//! repairs the difference.

mod keyring;
mod leader_health;
mod reencrypt;
mod removal_check;
mod scheduler;
mod share_check;
mod shares;
mod shipping;
pub(crate) mod throttle_audit;

use std::sync::Arc;

use tokio::sync::watch;

use self::keyring::{ObservedRecords, follow_records_or_wipe, reconcile_keyring};
use self::reencrypt::start_reencryption;
use self::scheduler::start_scheduler;
use self::share_check::start_share_check;
use self::shares::start_share_reconcilers;
use self::shipping::start_shipping;
use crate::backup::schedule::start_backup_job;
use crate::hosted::HostedDomain;
use crate::node::Node;
use crate::unseal::open::run_opener;

/// Starts all loops of a domain. The loops end at shutdown, or when the node or the domain is
/// dropped.
pub(crate) fn start_reconcilers(
    node: &Arc<Node>,
    hosted: &Arc<HostedDomain>,
    stop: watch::Receiver<bool>,
) {
    // The seal must know the records before the first request of an operator.
    let mut observed = ObservedRecords::default();
    follow_records_or_wipe(hosted, &mut observed);
    start_shipping(node, hosted, &stop);
    start_share_reconcilers(node, hosted, stop.clone());
    start_share_check(node, hosted, stop.clone());
    tokio::spawn(run_opener(Arc::downgrade(hosted), stop.clone()));
    start_reencryption(hosted, stop.clone());
    start_scheduler(node, hosted, stop.clone());
    start_backup_job(node, hosted, stop.clone());
    tokio::spawn(reconcile_keyring(Arc::downgrade(node), Arc::downgrade(hosted), observed, stop));
}
